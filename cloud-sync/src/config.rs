//! Defines the settings of the `[central]` section.
//!
//! `edge-broker` reads and validates them, and passes them to [`crate::start`]. This module opens
//! no file or socket. Secrets are read for each connection, so a rotated password needs no restart.
//!
//! The defaults of the profile `azure-event-hubs` follow from that service's limits. It accepts
//! only gzip compression, and only from the Premium tier on. It drops a connection after 240 idle
//! seconds, closes one for a request above 1,046,528 bytes, and needs a timeout above 20 seconds.

mod commands;
mod login;

use edge_site::Compression;
use uplink::{Proxy, TlsOptions};

pub use self::commands::CommandsConfig;
pub use self::login::{Mechanism, SaslConfig};
use crate::{error::ConfigError, mapping::TopicTemplate};

const KIB: i64 = 1 << 10;
const MIB: i64 = 1 << 20;
const TIB: i64 = 1 << 40;

settings::settings! {
    /// Settings for connecting to central and forwarding records to it.
    pub struct CentralConfig {
        bootstrap: Vec<String> = Vec::new(), Addresses,
            r#"["kafka-1.example.com:9093"]; empty = nothing is forwarded"#;
        topic: String = "{topic}".into(), Text,
            "name of a topic there; {topic} = name here, {site} = site.name";
        include: Vec<String> = Vec::new(), Texts,
            "topics that Kafka clients create here stay here, but for those of routes and these; \
             * = any characters. A topic's own edge.forward wins";
        exclude: Vec<String> = ["_*", "*-changelog", "*-repartition"].map(Into::into).into(), Texts,
            "topics of Kafka clients that stay here, whatever include says";
        #[serde(with = "settings::text")]
        guarantee: Delivery = Delivery::ExactlyOnce, Choice(Delivery::NAMES),
            "exactly-once = each batch is written down here before it is sent | at-least-once = \
             no wait for that, and a crash may repeat the newest messages";
        #[serde(with = "settings::size")]
        read_back_bytes_max: u64 = 4 << 20, Bytes(0, 1024 * MIB),
            "most bytes read back from a partition there to find batches that got no answer";
        create_topics: bool = true, Bool,
            "create missing topics there, with as many partitions as here";
        #[serde(with = "settings::text")]
        on_rejected: OnRejected = OnRejected::DeadLetter, Choice(OnRejected::NAMES),
            "one message that central refuses: dead-letter = kept here in _dead_letter, the others \
             go on | park = its topic waits";
        park_after_s: u64 = 60, Int(1, 86_400),
            "a partition without leader or replicas there for so long is parked, but none while \
             most topics lack them";
        linger_ms: u64 = 500, Int(0, 600_000),
            "messages are collected this long before they are sent: more saves bytes on the link; \
             0 = at once";
        linger_ms_high: u64 = 20, Int(0, 600_000),
            r#"the same for topics with priority = "high""#;
        #[serde(with = "settings::text")]
        compression: Compression = Compression::Zstd,
            Choice(&["none", "gzip", "snappy", "lz4", "zstd"]),
            "of the batches that are sent: none | gzip | snappy | lz4 | zstd";
        #[serde(with = "settings::size")]
        request_bytes_max: u64 = 512 << 10, Bytes(16 * KIB, 8 * MIB),
            "largest request to one of its brokers";
        in_flight_max: u32 = 5, Int(1, 5),
            "requests to one broker that wait for an answer";
        #[serde(with = "settings::size")]
        message_bytes_max: u64 = 0, Bytes(0, 1024 * MIB),
            "a larger message counts as refused without being sent, for a server that closes the \
             connection instead; 0 = no limit but the topic's";
        acks_timeout_s: u64 = 15, Int(1, 600),
            "how long a broker may wait for its replicas before it answers";
        #[serde(with = "settings::size")]
        bytes_per_s_max: u64 = 0, Bytes(0, TIB),
            "most bytes sent in a second; 0 = no limit";
        #[serde(with = "settings::number")]
        link_gb_per_month_max: f64 = 0.0, Number(0.0, 1_000_000.0),
            "sent and received; more only raises an alarm; 0 = no alarm";
        backlog_age_s_max: u64 = 300, Int(0, 31_536_000),
            "messages that wait longer although the server answers raise an alarm; 0 = no alarm";
        drain_jitter_s: u64 = 5, Int(0, 3600),
            "longest random wait after an outage: 200 gateways then do not come at once";
        retry_ms_min: u64 = 250, Int(10, 60_000),
            "wait after the first failure";
        retry_ms_max: u64 = 30_000, Int(10, 3_600_000),
            "longest wait between tries; a sixth of it while nobody answers";
        source_headers: bool = false, Bool,
            "headers of each message: edge-id, and edge-src = site/topic/partition/offset";
        status_topic: String = "edge-status".into(), Text,
            "compacted topic there in which each gateway reports itself, for edge-broker fleet; \
             \"\" = no reports";
        status_interval_s: u64 = 300, Int(1, 86_400),
            "a gateway reports this often, and when its alarms change";
        idle_s_max: u64 = 0, Int(0, 86_400),
            "a connection that was idle for so long is not used again, for a network that drops \
             such connections in silence; 0 = no limit";
        #[serde(with = "settings::text")]
        profile: Profile = Profile::None, Choice(Profile::NAMES),
            "azure-event-hubs = other defaults, which suit that service; \"\" = any other cluster";
        proxy: String = String::new(), Text,
            "\"http://proxy.example.com:3128\" or \"socks5://…\", with USER@ before the host for a \
             login; \"\" = none, whatever the environment says",
            holds Address;
        proxy_password_file: String = String::new(), Text,
            "file with the password at the proxy; only its owner may read it (chmod 600)";
        ..
        /// Encryption.
        tls: TlsConfig = TlsConfig::default();
        ..
        /// Authentication.
        sasl: SaslConfig = SaslConfig::default();
        ..
        /// Commands for devices.
        commands: CommandsConfig = CommandsConfig::default();
    }
}

settings::choice! {
    /// A hosted service whose limits are known.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum Profile {
        /// Any other cluster.
        None = "",
        /// The Kafka endpoint of Azure Event Hubs.
        AzureEventHubs = "azure-event-hubs",
    }
}

settings::choice! {
    /// The delivery guarantee for records forwarded to central.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum Delivery {
        /// Each record arrives once, even across crashes and leader changes. Records for which this
        /// cannot be proved are counted.
        ExactlyOnce = "exactly-once",
        /// A record may be repeated after a crash or a leader change.
        AtLeastOnce = "at-least-once",
    }
}

settings::choice! {
    /// What happens to an individual record that central rejects.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum OnRejected {
        /// The record goes to the local topic `_dead_letter`, and forwarding continues.
        DeadLetter = "dead-letter",
        /// The record's topic is parked until the cause is fixed.
        Park = "park",
    }
}

uplink::tls_settings! {
    /// `[central.tls]`.
    pub struct TlsConfig {
        enabled: bool = false, Bool, "connect with TLS";
    } with files {
        server_name: String = String::new(), Text,
            r#"name in the certificate of central; "" = the host's name"#;
        pinned_cert_file: String = String::new(), Text,
            "in the place of ca_file: the certificates (PEM) of the brokers themselves. Only their \
             keys count, and no authority, name or date";
        legacy_certificates: bool = false, Bool,
            "with ca_file: also accept a certificate of X.509 version 1, and one that has the \
             broker's name only as its common name";
    }
}

impl TlsConfig {
    /// Returns the options for the dialer, or `None` if TLS is disabled.
    pub(crate) fn options(&self) -> Option<TlsOptions> {
        self.enabled.then(|| self.for_dialer())
    }
}

impl Eq for TlsConfig {}

impl CentralConfig {
    /// Validates the values and returns the first problem. The files that they name are not read
    /// until a connection is made.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.problems().into_iter().next().map_or(Ok(()), Err)
    }

    /// Returns all problems, so that they can be fixed in one go.
    pub fn problems(&self) -> Vec<ConfigError> {
        self.problems_with_prefix("central.")
    }

    /// Like `problems`, but keys mentioned in the reasons start with `prefix`.
    #[doc(hidden)]
    pub fn problems_with_prefix(&self, prefix: &str) -> Vec<ConfigError> {
        let addresses = self.bootstrap.iter();
        let addresses = addresses.map(|address| split_host_port(address).map(drop));
        let others = [
            TopicTemplate::parse(&self.topic).map(drop),
            self.validate_retries(prefix),
            self.validate_tls(prefix),
            self.validate_login(prefix),
            self.proxy().map(drop),
            self.commands.validate(),
            self.validate_status_topic(),
        ];
        let out_of_range = self.outside().into_iter();
        let out_of_range = out_of_range
            .map(|what| ConfigError::new(format!("central.{}", what.key), what.to_string()));
        let all = addresses.chain(others).filter_map(Result::err);
        all.chain(out_of_range).collect()
    }

    fn validate_retries(&self, prefix: &str) -> Result<(), ConfigError> {
        if self.retry_ms_max >= self.retry_ms_min {
            return Ok(());
        }
        let reason = format!(
            "must not be below {prefix}retry_ms_min: {}",
            self.retry_ms_max
        );
        Err(ConfigError::new("central.retry_ms_max", reason))
    }

    fn validate_status_topic(&self) -> Result<(), ConfigError> {
        let name = &self.status_topic;
        if name.is_empty() || edge_site::check_topic_name(name).is_ok() {
            return Ok(());
        }
        let reason =
            format!("may have letters, digits and . _ -, and is shared by all sites: {name:?}");
        Err(ConfigError::new("central.status_topic", reason))
    }

    fn validate_tls(&self, prefix: &str) -> Result<(), ConfigError> {
        let tls = &self.tls;
        if tls.cert_file.is_empty() != tls.key_file.is_empty() {
            return Err(ConfigError::new(
                "central.tls.key_file",
                "cert_file and key_file go together: set both or neither",
            ));
        }
        if !tls.enabled && *tls != TlsConfig::default() {
            return Err(ConfigError::new(
                "central.tls.enabled",
                format!("is false, but other keys of [{prefix}tls] are set: set it to true"),
            ));
        }
        match tls.options().and_then(|tls| tls.contradiction()) {
            Some((key, why)) => Err(ConfigError::new(format!("central.tls.{key}"), why)),
            None => Ok(()),
        }
    }

    /// The proxy, if there is one.
    pub(crate) fn proxy(&self) -> Result<Option<Proxy>, ConfigError> {
        let proxy = Proxy::of(&self.proxy, &self.proxy_password_file);
        proxy.map_err(|(key, why)| ConfigError::new(format!("central.{key}"), why))
    }
}

/// Splits `host:port` or `[v6]:port`. Both the host and the port are required.
pub(crate) fn split_host_port(address: &str) -> Result<(String, u16), ConfigError> {
    let parsed = door::parse_address(address).ok();
    let valid = parsed.filter(|(host, port)| !host.is_empty() && *port > 0);
    valid.ok_or_else(|| {
        let text = format!("host:port is needed, as in kafka-1.example.com:9092: {address}");
        ConfigError::new("central.bootstrap", text)
    })
}

#[cfg(test)]
mod tests;
