//! The settings of `[site]`.

settings::settings! {
    /// `[site]`
    pub struct SiteSettings {
        name: String = String::new(), Name,
            "The name of this site, made of a-z, 0-9 and hyphens. It is shown by status, and \
             replaces {site} in other keys. If it is empty, the node id is used.", needs restart;
        time_zone: String = String::new(), Text,
            "The time zone in which rules know the time of day, such as \"Europe/Berlin\". If it \
             is empty, that of the machine is used.";
        listen: String = ":4883".into(), Address,
            "The UDP address on which this gateway listens for the other gateways of its site. The \
             port is opened as soon as the site has other gateways.",
            needs restart;
        addresses: Vec<String> = Vec::new(), Addresses,
            "The addresses, as host:port, at which the other gateways can reach this one. Set them \
             if a router translates addresses. If the list is empty, the addresses of this machine \
             are used.", needs restart;
        referee: String = "auto".into(), Text,
            "The referee decides which of two gateways continues when they cannot reach each \
             other. It can be \"central\", or the host:port of a machine that runs edge-broker \
             referee. With \"none\", a person decides. \"auto\" means \"central\" if that is \
             configured, and \"none\" otherwise.", needs restart;
        spool_after_ms: u64 = 1000, Int(100, 60_000),
            "If the site has not stored a message within this time, this gateway writes it to the \
             spool on its own disk and acknowledges it. The message is submitted to the site \
             later.", needs restart;
        #[serde(with = "settings::size")]
        spool_bytes_max: Option<u64> = None, BytesAuto(4 << 20, 64 << 40),
            "The disk space that the messages in the spool may take. \"auto\" means a quarter of \
             storage.bytes_max.",
            needs restart;
        copy_mbit_max: u64 = 0, Int(0, 100_000),
            "The highest rate, in megabits a second, at which the log is copied to a gateway that \
             joins the site. 0 means no limit.",
            needs restart;
    }
}
