//! Decides when a topic's `max.message.bytes` grows for a message.
//!
//! Topics begin with Kafka's default, which is below what MQTT clients may send. A limit that a
//! user has set stays. The log does not record who set a limit, so the gateway recognises its own
//! by their last three digits, and can raise them again.

use std::collections::BTreeMap;

use edge_site::{MESSAGE_BYTES, TopicConfig};

const SETTING: &str = "max.message.bytes";

/// A record is larger than its packet by its key and its headers.
const HEADROOM_BYTES: usize = 256 << 10;

/// Returns the setting that lets a topic take a record of `bytes`, if it needs and may have one.
pub fn raised_limit(
    config: &TopicConfig,
    bytes: usize,
    packet_bytes_max: usize,
) -> Option<BTreeMap<String, String>> {
    if bytes <= config.max_message_bytes as usize {
        return None;
    }
    let raised = grown_limit(config, packet_bytes_max);
    (bytes <= raised as usize).then(|| [(SETTING.to_owned(), raised.to_string())].into())
}

/// The limit that a topic has once a message has needed more than its present one.
pub fn grown_limit(config: &TopicConfig, packet_bytes_max: usize) -> u32 {
    let current = config.max_message_bytes as usize;
    let default = TopicConfig::default().max_message_bytes as usize;
    let is_untouched = current == default && !config.given.contains_key(SETTING);
    let is_automatic = current > default && (current - HEADROOM_BYTES).is_multiple_of(1000);
    if !is_untouched && !is_automatic {
        return config.max_message_bytes;
    }
    let raised = packet_bytes_max.next_multiple_of(1000) + HEADROOM_BYTES;
    raised.min(*MESSAGE_BYTES.end() as usize).max(current) as u32
}
