//! Defines the settings of the `[central]` section.
//!
//! `edge-broker` reads and validates them, and passes them to [`crate::CloudSync`]. This module
//! opens no file or socket. Secrets are read for each connection, so a rotated password needs no
//! restart.
//!
//! The defaults of the profile `azure-event-hubs` follow from that service's limits. It accepts
//! only gzip compression, and only from the Premium tier on. It drops a connection after 240 idle
//! seconds, closes one for a request above 1,046,528 bytes, and needs a timeout above 20 seconds.

mod commands;
mod login;

use edge_site::{Compression, CursorKind};
use uplink::{Backoff, Files, Guarantee, Kind, TlsOptions, WrongKey, token};

pub use self::commands::CommandsConfig;
pub use self::login::{Mechanism, SaslConfig};
use crate::mapping::TopicTemplate;

/// The key of the password within the uplink's table.
pub(crate) const PASSWORD_FILE: &str = "sasl.password_file";

const KIB: i64 = 1 << 10;
const MIB: i64 = 1 << 20;
const TIB: i64 = 1 << 40;

uplink::link_settings! {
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
        guarantee: Guarantee = Guarantee::ExactlyOnce, Choice(&["exactly-once", "at-least-once"]),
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
        backlog_age_s_max: u64 = 300, Int(0, 31_536_000),
            "An alarm is raised when messages have waited longer than this although the server is \
             answering. 0 turns the alarm off.";
        drain_jitter_s: u64 = 5, Int(0, 3600),
            "After an outage, the gateway waits for a random time up to this long before it sends \
             its backlog. This keeps the gateways of a large fleet from all starting at once.";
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
    } with retries {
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

impl Kind for CentralConfig {
    fn protocol(&self) -> CursorKind {
        CursorKind::Kafka
    }

    fn addresses(&self) -> Vec<String> {
        self.bootstrap.clone()
    }

    fn guarantee(&self) -> Guarantee {
        self.guarantee
    }

    fn wrong_keys(&self) -> Vec<WrongKey> {
        if self.bootstrap.is_empty() {
            let reason = r#"is empty: name a server, as in "kafka-1.example.com:9092""#;
            return vec![WrongKey::new("kafka", reason)];
        }
        let mut wrong = self.problems("");
        for one in wrong.iter_mut().filter(|it| it.key == "bootstrap") {
            one.key = "kafka".into();
        }
        wrong
    }

    fn backoff(&self, seed: u64) -> Backoff {
        self.configured_backoff(seed)
    }

    fn linger_ms(&self) -> u64 {
        self.linger_ms.max(self.linger_ms_high)
    }

    fn signs_with_clock(&self) -> bool {
        !self.sasl.aws_credentials_file.is_empty()
    }

    fn files(&self) -> Files<'_> {
        let mut files = self.files_with(&[
            (PASSWORD_FILE, &self.sasl.password_file),
            (token::SECRET_FILE, &self.sasl.secret_file),
            (token::TOKEN_FILE, &self.sasl.token_file),
            (token::AWS_CREDENTIALS_FILE, &self.sasl.aws_credentials_file),
        ]);
        files.others.push(&self.sasl.token_ca_file);
        files
    }
}

impl CentralConfig {
    /// Returns all mistakes. Other keys that their reasons mention start with `prefix`.
    pub fn problems(&self, prefix: &str) -> Vec<WrongKey> {
        let addresses = self.bootstrap.iter();
        let addresses = addresses.map(|address| split_host_port(address).map(drop));
        let others = [
            TopicTemplate::parse(&self.topic).map(drop),
            self.validate_tls(prefix),
            self.validate_login(prefix),
            self.commands.validate(),
            self.validate_status_topic(),
        ];
        let own = addresses.chain(others).filter_map(Result::err);
        own.chain(self.wrong_retry_key())
            .chain(self.wrong_link_keys())
            .collect()
    }

    fn validate_status_topic(&self) -> Result<(), WrongKey> {
        let name = &self.status_topic;
        if name.is_empty() || edge_site::check_topic_name(name).is_ok() {
            return Ok(());
        }
        let reason =
            format!("may have letters, digits and . _ -, and is shared by all sites: {name:?}");
        Err(WrongKey::new("status_topic", reason))
    }

    fn validate_tls(&self, prefix: &str) -> Result<(), WrongKey> {
        if self.tls.enabled || self.tls == TlsConfig::default() {
            return Ok(());
        }
        let reason = format!("is false, but other keys of [{prefix}tls] are set: set it to true");
        Err(WrongKey::new("tls.enabled", reason))
    }
}

/// Splits `host:port` or `[v6]:port`. Both the host and the port are required.
pub(crate) fn split_host_port(address: &str) -> Result<(String, u16), WrongKey> {
    let parsed = base::parse_address(address).ok();
    let valid = parsed.filter(|(host, port)| !host.is_empty() && *port > 0);
    valid.ok_or_else(|| {
        let text = format!("host:port is needed, as in kafka-1.example.com:9092: {address}");
        WrongKey::new("bootstrap", text)
    })
}

#[cfg(test)]
mod tests;
