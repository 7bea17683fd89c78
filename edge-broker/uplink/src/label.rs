//! The name and protocol of an uplink, from which error messages derive its configuration keys.

use std::sync::Arc;

use edge_site::{CENTRAL, CursorKind};

/// Identifies an uplink in messages and hints; cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Label {
    name: Arc<str>,
    protocol: CursorKind,
}

impl Label {
    /// An uplink of any kind.
    pub fn new(name: &str, protocol: CursorKind) -> Self {
        let name = name.into();
        Self { name, protocol }
    }

    /// The uplink that `[central]` configures.
    pub fn central() -> Self {
        Self::kafka(CENTRAL)
    }

    /// An uplink to a Kafka cluster.
    pub fn kafka(name: &str) -> Self {
        Self::new(name, CursorKind::Kafka)
    }

    /// An uplink to an MQTT broker.
    pub fn mqtt(name: &str) -> Self {
        Self::new(name, CursorKind::Mqtt)
    }

    /// The uplink's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The uplink's protocol.
    pub fn protocol(&self) -> CursorKind {
        self.protocol
    }

    /// Whether this is the uplink of `[central]`.
    pub fn is_central(&self) -> bool {
        self.protocol == CursorKind::Kafka && self.name() == CENTRAL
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
        if self.is_central() {
            self.key("bootstrap")
        } else {
            self.key(self.protocol.as_str())
        }
    }
}
