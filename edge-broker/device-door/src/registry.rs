//! The devices of the site: their keys, and the topics that each may use.
//!
//! Every gateway of a site has the same table, so a device may move from one to another.

use door::rights::{Dollar, Rights, Rules};
use firmware_client::proof::Key;
use serde::{Deserialize, Serialize};
use users::Table;

/// The internal topic that stores the devices.
pub const TOPIC: &str = "_devices";

/// The devices by name.
pub type Registry = Table<Device>;

/// A registered device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// The key that it shares with the gateway.
    #[serde(with = "hex")]
    pub key: Key,
    /// Filters of the topics that it may use.
    pub allow: Vec<String>,
    /// When the device was added.
    pub added_ms: i64,
}

impl Device {
    /// Returns the device's rights: each filter allows it to publish and to subscribe.
    pub fn rights(&self, name: &str) -> Rights {
        let rules = Rules {
            publish: self.allow.clone(),
            subscribe: self.allow.clone(),
            ..Rules::default()
        };
        let mut rights = Rights::new(None, name, false);
        rights.add_literal(&rules, Dollar::Included);
        rights
    }
}

/// Converts keys to and from hexadecimal.
pub mod hex {
    use data_encoding::HEXLOWER_PERMISSIVE;
    use firmware_client::proof::Key;
    use serde::{Deserialize, Deserializer, Serializer, de};

    /// Formats a key as 32 hexadecimal digits.
    pub fn text(key: &Key) -> String {
        HEXLOWER_PERMISSIVE.encode(key)
    }

    /// Parses a key from 32 hexadecimal digits.
    pub fn parse(text: &str) -> Option<Key> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?;
        bytes.try_into().ok()
    }

    /// Serializes a key for serde.
    pub fn serialize<S: Serializer>(key: &Key, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&text(key))
    }

    /// Deserializes a key for serde.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Key, D::Error> {
        let text = String::deserialize(from)?;
        parse(&text).ok_or_else(|| de::Error::custom("a key has 32 hexadecimal digits"))
    }
}
