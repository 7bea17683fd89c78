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
            "The bootstrap servers of the cluster, such as [\"kafka-1.example.com:9093\"]. If the \
             list is empty, nothing is forwarded to central.";
        topic: String = "{topic}".into(), Text,
            "The name that a forwarded topic has in the cluster. {topic} stands for its name at \
             the gateway, and {site} for site.name.";
        include: Vec<String> = Vec::new(), Texts,
            "Topics that Kafka clients create are forwarded only if they match one of these \
             patterns, or if a route writes to them. In a pattern, * matches any characters. A \
             topic's own setting edge.forward overrides this.";
        exclude: Vec<String> = ["_*", "*-changelog", "*-repartition"].map(Into::into).into(), Texts,
            "Topics that Kafka clients create are not forwarded if they match one of these \
             patterns, even if they also match include.";
        #[serde(with = "settings::text")]
        guarantee: Delivery = Delivery::ExactlyOnce, Choice(Delivery::NAMES),
            "With \"exactly-once\", the gateway records each batch on its own disk before it sends \
             it. \"at-least-once\" saves that wait, but the newest messages may be sent twice \
             after a crash.";
        #[serde(with = "settings::size")]
        read_back_bytes_max: u64 = 4 << 20, Bytes(0, 1024 * MIB),
            "When a batch got no answer, the gateway reads the partition in the cluster to see \
             whether it arrived. This is the most that it reads from one partition.";
        create_topics: bool = true, Bool,
            "With true, topics that are missing in the cluster are created there, with as many \
             partitions as they have at the gateway.";
        #[serde(with = "settings::text")]
        on_rejected: OnRejected = OnRejected::DeadLetter, Choice(OnRejected::NAMES),
            "What happens when the cluster rejects a single message. With \"dead-letter\", it is \
             kept in the gateway's topic _dead_letter, and later messages are sent. With \"park\", \
             its whole topic waits.";
        park_after_s: u64 = 60, Int(1, 86_400),
            "A partition is parked, which sets it aside for later tries, when it has lacked a \
             leader or replicas in the cluster for this long. Nothing is parked while most topics \
             have that problem.";
        linger_ms: u64 = 500, Int(0, 600_000),
            "How long messages are collected before they are sent together. A longer time saves \
             bytes on the link. With 0, they are sent at once.";
        linger_ms_high: u64 = 20, Int(0, 600_000),
            "How long the messages of topics with priority = \"high\" are collected before they \
             are sent.";
        #[serde(with = "settings::text")]
        compression: Compression = Compression::Zstd,
            Choice(&["none", "gzip", "snappy", "lz4", "zstd"]),
            "How batches are compressed for sending: \"none\", \"gzip\", \"snappy\", \"lz4\" or \
             \"zstd\".";
        #[serde(with = "settings::size")]
        request_bytes_max: u64 = 512 << 10, Bytes(16 * KIB, 8 * MIB),
            "The largest request that is sent to a broker of the cluster.";
        in_flight_max: u32 = 5, Int(1, 5),
            "The number of requests to one broker that may be unanswered at the same time.";
        #[serde(with = "settings::size")]
        message_bytes_max: u64 = 0, Bytes(0, 1024 * MIB),
            "A message above this size is not sent, and is treated as if the cluster had rejected \
             it. Set it for a server that closes the connection instead of rejecting a large \
             message. With 0, only the topic's own limit applies.";
        acks_timeout_s: u64 = 15, Int(1, 600),
            "How long a broker may wait for its replicas before it answers.";
        #[serde(with = "settings::size")]
        bytes_per_s_max: u64 = 0, Bytes(0, TIB),
            "The number of bytes that may be sent in a second. 0 means no limit.";
        #[serde(with = "settings::number")]
        link_gb_per_month_max: f64 = 0.0, Number(0.0, 1_000_000.0),
            "An alarm is raised when this uplink sends and receives more than this many gigabytes \
             in a month. Sending does not stop. 0 turns the alarm off.";
        backlog_age_s_max: u64 = 300, Int(0, 31_536_000),
            "An alarm is raised when messages have waited longer than this although the server is \
             answering. 0 turns the alarm off.";
        drain_jitter_s: u64 = 5, Int(0, 3600),
            "After an outage, the gateway waits for a random time up to this long before it sends \
             its backlog. This keeps the gateways of a large fleet from all starting at once.";
        retry_ms_min: u64 = 250, Int(10, 60_000),
            "How long the uplink waits after a first failure before it tries again.";
        retry_ms_max: u64 = 30_000, Int(10, 3_600_000),
            "The wait between tries grows up to this time. While the server does not answer at \
             all, it grows only to a sixth of this time.";
        refused_retry_ms_max: u64 = uplink::DENIED_MS_MAX, Int(10, 3_600_000),
            "While a login, a right or a certificate is refused, the wait grows further, to a \
             tenth of the time that this has lasted, and at most to this time. If only \
             retry_ms_max is set, that is the limit.";
        source_headers: bool = false, Bool,
            "With true, each forwarded message gets two more headers. edge-id is its unique id, \
             and edge-src gives its origin as site/topic/partition/offset.";
        status_topic: String = "edge-status".into(), Text,
            "The compacted topic in the cluster to which each gateway writes its status, for \
             edge-broker fleet. If it is empty, no status is written.";
        status_interval_s: u64 = 300, Int(1, 86_400),
            "How often a gateway writes its status. It also writes it whenever its alarms change.";
        idle_s_max: u64 = 0, Int(0, 86_400),
            "A connection that has been idle for this long is not used again. Set it if your \
             network silently drops idle connections. 0 means no limit.";
        #[serde(with = "settings::text")]
        profile: Profile = Profile::None, Choice(Profile::NAMES),
            "With \"azure-event-hubs\", other keys get defaults that suit that service. Leave it \
             empty for any other cluster.";
        tcp_keep_alive_s: u64 = uplink::TCP_KEEP_ALIVE_S, Int(10, 7200),
            "After this time without traffic, TCP sends a probe of about 100 bytes with its \
             answer. Set it below the time after which your router or mobile network forgets an \
             idle connection.";
        proxy: String = String::new(), Text,
            "The proxy to connect through, such as \"http://proxy.example.com:3128\" or \
             \"socks5://…\". To log in, put USER@ before the host. If it is empty, no proxy is \
             used, even if an environment variable names one.",
            holds Address;
        proxy_password_file: String = String::new(), Text,
            "The file that contains the password for the proxy. The file must be readable only by \
             its owner (chmod 600).";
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
        enabled: bool = false, Bool,
            "With true, the gateway connects to the cluster with TLS.";
    } with files {
        server_name: String = String::new(), Text,
            "The name that the certificates of the brokers must have. If it is empty, the host \
             name of each broker is expected.";
        pinned_cert_file: String = String::new(), Text,
            "A PEM file with the brokers' own certificates, to use instead of ca_file. Only their \
             public keys are compared, and the issuer, name and dates are not checked.";
        legacy_certificates: bool = false, Bool,
            "With true, the broker's certificate may be of X.509 version 1, or may have the \
             broker's name only as its common name. This needs ca_file.";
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
        addresses.chain(others).filter_map(Result::err).collect()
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
