//! The settings of `[site]`.

settings::settings! {
    /// `[site]`
    pub struct SiteSettings {
        name: String = String::new(), Name,
            r#"shown in status, replaces {site}; a-z 0-9 -; "" = node id"#, needs restart;
        listen: String = ":4883".into(), Address,
            "UDP address for the other gateways of the site; open as soon as there are others",
            needs restart;
        addresses: Vec<String> = Vec::new(), Addresses,
            "host:port by which they reach this gateway, where a router translates addresses; [] = \
             the addresses of this machine", needs restart;
        referee: String = "auto".into(), Text,
            "says which one of two gateways goes on when they do not see each other: central | \
             host:port of edge-broker referee | none = a person; auto = central where there is \
             one, else none", needs restart;
        spool_after_ms: u64 = 1000, Int(100, 60_000),
            "a message that the site has not stored by then is kept on this gateway's own disk, \
             acknowledged, and submitted later", needs restart;
        #[serde(with = "settings::size")]
        spool_bytes_max: Option<u64> = None, BytesAuto(4 << 20, 64 << 40),
            "most that such messages may take; auto = a quarter of storage.bytes_max",
            needs restart;
        copy_mbit_max: u64 = 0, Int(0, 100_000),
            "megabits a second for copying the log when a gateway joins; 0 = no limit",
            needs restart;
    }
}
