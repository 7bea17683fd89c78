//! The name and protocol of an uplink, from which error messages derive its configuration keys.

use std::sync::Arc;

use edge_site::{CENTRAL, CursorKind};

/// The protocol that an uplink speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// The uplink is a producer of a Kafka cluster.
    Kafka,
    /// The uplink is a client of an MQTT broker.
    Mqtt,
    /// The uplink writes an archive to an S3 bucket.
    S3,
    /// The uplink writes an archive to a folder.
    Folder,
    /// The uplink sends POST requests.
    Http,
}

impl Protocol {
    /// The kind of the uplink's cursor. The kind's name is also the server key in an `[[uplink]]`.
    pub fn cursor_kind(self) -> CursorKind {
        match self {
            Protocol::Kafka => CursorKind::Kafka,
            Protocol::Mqtt => CursorKind::Mqtt,
            Protocol::S3 => CursorKind::S3,
            Protocol::Folder => CursorKind::Folder,
            Protocol::Http => CursorKind::Http,
        }
    }
}

/// Identifies an uplink in messages and hints; cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Label {
    name: Arc<str>,
    protocol: Protocol,
}

impl Label {
    /// An uplink of any kind.
    pub fn new(name: &str, protocol: Protocol) -> Self {
        let name = name.into();
        Self { name, protocol }
    }

    /// The uplink that `[central]` configures.
    pub fn central() -> Self {
        Self::kafka(CENTRAL)
    }

    /// An uplink to a Kafka cluster.
    pub fn kafka(name: &str) -> Self {
        Self::new(name, Protocol::Kafka)
    }

    /// An uplink to an MQTT broker.
    pub fn mqtt(name: &str) -> Self {
        Self::new(name, Protocol::Mqtt)
    }

    /// The uplink's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The uplink's protocol.
    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Whether this is the uplink of `[central]`.
    pub fn is_central(&self) -> bool {
        self.protocol == Protocol::Kafka && self.name() == CENTRAL
    }

    /// The full name of one of its keys: `tls.ca_file` is `central.tls.ca_file` in `[central]`, and
    /// `uplink.aws.tls.ca_file` in the `[[uplink]]` named `aws`.
    pub fn key(&self, key: &str) -> String {
        if self.is_central() {
            format!("{CENTRAL}.{key}")
        } else {
            format!("uplink.{}.{key}", self.name)
        }
    }

    /// The full name of the key that holds the server's addresses.
    pub fn address_key(&self) -> String {
        self.key(match self.is_central() {
            true => "bootstrap",
            false => self.protocol.cursor_kind().as_str(),
        })
    }
}
