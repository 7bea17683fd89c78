//! The limits of one connection, from the settings and from CONNACK. A message that exceeds one of
//! them is never sent, because most brokers would close the connection.

use mqtt_door::codec::client::ServerProperties;
use mqtt_door::codec::packet::{Publish, Version};
use mqtt_door::codec::text::is_accepted;
use mqtt_door::codec::topic::{check_name, level_count};

use crate::config::Profile;
use crate::settings::Settings;

/// The defaults for `in_flight_max`. An MQTT 3.1.1 broker cannot announce its limit, so its default
/// is lower.
const IN_FLIGHT_V5: u16 = 100;
const IN_FLIGHT_V311: u16 = 20;

/// The limits that depend on the broker's CONNACK.
#[derive(Clone, Debug)]
pub(super) struct Granted {
    pub(super) in_flight_max: usize,
    pub(super) retain: bool,
    pub(super) subscription_ids: bool,
    /// The broker's own limit for a packet.
    pub(super) packet_bytes_max: Option<u32>,
    /// The keep-alive that the broker imposes, whatever CONNECT has announced.
    pub(super) keep_alive_s: Option<u16>,
}

impl Granted {
    pub(super) fn new(settings: &Settings, version: Version, broker: &ServerProperties) -> Granted {
        let version_default = if version == Version::V5 {
            IN_FLIGHT_V5
        } else {
            IN_FLIGHT_V311
        };
        let configured = settings.limits.in_flight_max.unwrap_or(version_default);
        Granted {
            in_flight_max: configured
                .min(broker.receive_maximum.unwrap_or(u16::MAX))
                .into(),
            retain: settings.limits.retain && !broker.refuses_retain,
            subscription_ids: version == Version::V5 && !broker.refuses_subscription_ids,
            packet_bytes_max: broker.packet_bytes_max,
            keep_alive_s: broker.keep_alive_s.filter(|seconds| *seconds > 0),
        }
    }

    /// The reason why a message with a packet of this size cannot be sent, if there is one.
    pub(super) fn violation(
        &self,
        settings: &Settings,
        publish: &Publish,
        bytes: usize,
    ) -> Option<String> {
        let topic = &publish.topic[..];
        let is_long = topic.len() > usize::from(u16::MAX);
        if check_name(topic).is_err() || !is_accepted(topic) || is_long {
            let why = "its topic at the broker would be empty or too long, or contain a wildcard \
                       or a control character";
            return Some(why.to_owned());
        }
        match self.packet_bytes_max.filter(|max| bytes > *max as usize) {
            Some(max) => Some(format!(
                "packet too large: it has {bytes} bytes, the broker takes {max}"
            )),
            None => settings_violation(settings, topic, bytes),
        }
    }
}

fn settings_violation(settings: &Settings, topic: &[u8], bytes: usize) -> Option<String> {
    let check = |key, max: u64, what, (actual, unit): (usize, &str)| {
        let message = || {
            format!(
                "{what}: it has {actual} {unit}, {} is {max}",
                settings.label.key(key)
            )
        };
        (max > 0 && actual as u64 > max).then(message)
    };
    let limits = &settings.limits;
    let topic = counted_part(settings.config.profile, topic);
    let levels = (level_count(topic), "levels");
    let (size, length) = ((bytes, "bytes"), (topic.len(), "bytes"));
    let [levels_max, length_max] = [limits.topic_levels_max, limits.topic_bytes_max].map(u64::from);
    let size_max = limits.packet_bytes_max;
    check("packet_bytes_max", size_max, "packet too large", size)
        .or_else(|| check("topic_levels_max", levels_max, "topic too deep", levels))
        .or_else(|| check("topic_bytes_max", length_max, "topic too long", length))
}

/// AWS does not count the prefix `$aws/rules/NAME/` of a message that goes straight to a rule.
fn counted_part(profile: Profile, topic: &[u8]) -> &[u8] {
    if profile != Profile::AwsIot || !topic.starts_with(b"$aws/rules/") {
        return topic;
    }
    let mut parts = topic.splitn(4, |byte| *byte == b'/');
    parts.nth(3).unwrap_or_default()
}
