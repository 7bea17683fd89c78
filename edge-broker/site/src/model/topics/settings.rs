//! The table of topic settings, with the allowed values, default and effect of each.
//!
//! The names are Kafka's, except for `edge.*`. Some settings have no meaning here, because there
//! are no segments or replicas in Kafka's sense. Tools set them anyway, so they are validated,
//! stored and shown.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::{
    CleanupPolicy, MESSAGE_BYTES, Priority, RETENTION_MS_DEFAULT, TopicConfig, TopicWhenFull,
};
use crate::model::collect::CollectTree;
use crate::model::error::TopicError;

/// The definition of a topic setting.
#[derive(Debug)]
pub struct TopicSetting {
    /// The setting's name.
    pub name: &'static str,
    /// The values that it may have.
    pub values: Values,
    /// The default value. `None` means that the setting is a field of [`TopicConfig`].
    default: Option<&'static str>,
    /// The setting's effect here.
    pub about: &'static str,
}

/// Values that a setting may have.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Values {
    /// `true` or `false`.
    Bool,
    /// One of the listed strings.
    Choice(&'static [&'static str]),
    /// A 32-bit integer within this inclusive range.
    Int(i32, i32),
    /// A 64-bit integer with this minimum.
    Long(i64),
    /// A number from 0 to 1.
    Ratio,
    /// A comma-separated list.
    List,
}

const NO_EFFECT: &str = "kept and shown; it has no effect here";
const NEVER: &str = "9223372036854775807";
const CODECS: &[&str] = &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"];
const TIMESTAMP_TYPE: &str = "message.timestamp.type";
const FORWARD: &str = "edge.forward";
/// The setting that only topics of Kafka clients have: forwarding is opt-in for them.
pub const FORWARD_DEFAULT: &str = "edge.forward.default";
const LOG_APPEND_TIME: &str = "LogAppendTime";

/// Defines a setting that is a field of `TopicConfig`.
const fn field(name: &'static str, values: Values, about: &'static str) -> TopicSetting {
    TopicSetting {
        name,
        values,
        default: None,
        about,
    }
}

/// Defines a setting that is stored only as text, in `TopicConfig::given`.
const fn text(
    name: &'static str,
    values: Values,
    default: &'static str,
    about: &'static str,
) -> TopicSetting {
    TopicSetting {
        default: Some(default),
        ..field(name, values, about)
    }
}

/// Defines a setting that is accepted for compatibility and has no effect.
const fn without_effect(name: &'static str, values: Values, default: &'static str) -> TopicSetting {
    text(name, values, default, NO_EFFECT)
}

/// All settings of topics.
#[rustfmt::skip]
pub const TOPIC_SETTINGS: &[TopicSetting] = {
    use Values::{Bool, Choice, Int, List, Long, Ratio};
    const ANY: i32 = i32::MAX;
    const MESSAGE: Values = Int(*MESSAGE_BYTES.start() as i32, *MESSAGE_BYTES.end() as i32);
    &[
        field("retention.ms", Long(-1),
            "older records go, by default only once sent; only running time counts; -1 = never"),
        field("retention.bytes", Long(-1), "most bytes of one partition; -1 = no limit"),
        field("max.message.bytes", MESSAGE, "largest batch, as it is compressed"),
        field("cleanup.policy", List,
            "delete = old records go, compact = the newest record of each key stays, or both"),
        field("edge.forward", Bool, "the topic is sent to the central cluster"),
        text(FORWARD_DEFAULT, Bool, "true",
            "edge.forward while nobody sets that; each start sets it by central.include"),
        field("edge.priority", Choice(Priority::NAMES), "high = sent to central before all others"),
        field("edge.when_full", Choice(TopicWhenFull::NAMES),
            "with a full store the oldest records go, or new ones are refused"),
        text(TIMESTAMP_TYPE, Choice(&["CreateTime", LOG_APPEND_TIME]), "CreateTime",
            "records of Kafka clients keep their own time, or get that of the gateway"),
        text("message.timestamp.before.max.ms", Long(0), NEVER,
            "a record of a Kafka client that is so much behind the gateway's clock is refused"),
        text("message.timestamp.after.max.ms", Long(0), NEVER,
            "the same for one that is ahead; no limit at first, as a gateway may boot in 1970"),
        text("delete.retention.ms", Long(0), "86400000",
            "in a compacted topic, a record without a value stays so long"),
        text("min.compaction.lag.ms", Long(0), "0", "younger records are not compacted"),
        text("max.compaction.lag.ms", Long(1), NEVER,
            "replaced records go within this time, if it is from ten minutes to a day"),
        text("segment.ms", Long(1), "604800000",
            "in a compacted topic, the same as max.compaction.lag.ms; the lower one counts"),
        text("min.insync.replicas", Int(1, ANY), "1",
            "above 1, acks=all waits for a second gateway, if the site has one"),
        text("compression.type", Choice(CODECS), "producer",
            "kept and shown; batches are always stored as their producer compressed them"),
        without_effect("compression.gzip.level", Int(-1, 9), "-1"),
        without_effect("compression.lz4.level", Int(1, 17), "9"),
        without_effect("compression.zstd.level", Int(-131_072, 22), "3"),
        text("flush.messages", Long(1), NEVER,
            "kept and shown; each record is synced before it is acknowledged"),
        without_effect("flush.ms", Long(0), NEVER),
        without_effect("file.delete.delay.ms", Long(0), "60000"),
        without_effect("follower.replication.throttled.replicas", List, ""),
        without_effect("leader.replication.throttled.replicas", List, ""),
        without_effect("index.interval.bytes", Int(0, ANY), "4096"),
        without_effect("local.retention.bytes", Long(-2), "-2"),
        without_effect("local.retention.ms", Long(-2), "-2"),
        without_effect("message.downconversion.enable", Bool, "false"),
        without_effect("message.timestamp.difference.max.ms", Long(0), NEVER),
        without_effect("min.cleanable.dirty.ratio", Ratio, "0.5"),
        without_effect("preallocate", Bool, "false"),
        without_effect("remote.log.copy.disable", Bool, "false"),
        without_effect("remote.log.delete.on.disable", Bool, "false"),
        without_effect("remote.storage.enable", Bool, "false"),
        without_effect("segment.bytes", Int(14, ANY), "16777216"),
        without_effect("segment.index.bytes", Int(4, ANY), "10485760"),
        without_effect("segment.jitter.ms", Long(0), "0"),
        without_effect("unclean.leader.election.enable", Bool, "false"),
    ]
};

/// The longest value of a list.
const LIST_BYTES_MAX: usize = 256;

impl TopicSetting {
    /// The setting of that name.
    ///
    /// # Errors
    ///
    /// Fails if there is no such setting. `value` is used only in the error message.
    pub fn named(name: &str, value: &str) -> Result<&'static TopicSetting, TopicError> {
        let found = TOPIC_SETTINGS.iter().find(|one| one.name == name);
        found.ok_or_else(|| {
            let effective = TOPIC_SETTINGS.iter().filter(|one| one.about != NO_EFFECT);
            let known: Vec<_> = effective.map(|one| one.name).collect();
            let allowed = format!("one of the settings {}", known.join(", "));
            invalid(name, value, allowed)
        })
    }

    fn allowed(&self) -> String {
        match (self.name, self.values) {
            ("cleanup.policy", _) => "delete, compact or compact,delete".to_owned(),
            ("retention.ms", _) => "-1 (for ever) or milliseconds".to_owned(),
            ("retention.bytes", _) => "-1 (no limit) or bytes".to_owned(),
            ("max.message.bytes", Values::Int(least, most)) => format!("{least} to {most} bytes"),
            (_, Values::Bool) => "true or false".to_owned(),
            (_, Values::Choice([others @ .., last])) => format!("{} or {last}", others.join(", ")),
            (_, Values::Int(least, most)) => format!("{least} to {most}"),
            (_, Values::Long(least)) => format!("a whole number from {least} on"),
            (_, Values::Ratio) => "0 to 1".to_owned(),
            _ => format!("a list of at most {LIST_BYTES_MAX} bytes"),
        }
    }
}

impl Values {
    /// Returns the normalised value to store, or `None` if `text` is not allowed.
    fn read(self, text: &str) -> Option<String> {
        let text = text.trim();
        match self {
            Values::Bool => within(&text.to_ascii_lowercase(), false..=true),
            Values::Choice(names) => names.contains(&text).then(|| text.to_owned()),
            Values::Int(least, most) => within(text, least..=most),
            Values::Long(least) => within(text, least..=i64::MAX),
            Values::Ratio => within(text, 0.0..=1.0),
            Values::List => (text.len() <= LIST_BYTES_MAX).then(|| text.replace(' ', "")),
        }
    }
}

fn within<T: FromStr + PartialOrd + ToString>(
    text: &str,
    range: std::ops::RangeInclusive<T>,
) -> Option<String> {
    let value = text.parse().ok().filter(|value| range.contains(value))?;
    Some(value.to_string())
}

fn invalid(name: &str, value: &str, allowed: String) -> TopicError {
    let short = |text: &str| text.chars().take(LIST_BYTES_MAX).collect();
    TopicError::InvalidSetting {
        name: short(name),
        value: short(value),
        allowed,
    }
}

impl TopicConfig {
    /// Sets one setting by its name.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), TopicError> {
        let setting = TopicSetting::named(name, value)?;
        let normalised = setting.values.read(value);
        let set = normalised.and_then(|text| self.set_field(name, &text).map(|()| text));
        let text = set.ok_or_else(|| invalid(name, value, setting.allowed()))?;
        let text = self.field(name).unwrap_or(text);
        self.given.insert(name.to_owned(), text);
        self.follow_forward_default();
        Ok(())
    }

    fn follow_forward_default(&mut self) {
        if let Some(default) = self.given.get(FORWARD_DEFAULT)
            && !self.is_given(FORWARD)
        {
            self.forward = default == "true";
        }
    }

    /// Sets several settings. If any of them is invalid, none is changed.
    pub fn set_all(&mut self, settings: &BTreeMap<String, String>) -> Result<(), TopicError> {
        let mut config = self.clone();
        for (name, value) in settings {
            config.set(name, value)?;
        }
        *self = config;
        Ok(())
    }

    /// Sets several settings, and resets those without a value to their value in `defaults`.
    pub fn change_all(
        &mut self,
        settings: &BTreeMap<String, Option<String>>,
        defaults: &TopicConfig,
    ) -> Result<(), TopicError> {
        settings.iter().try_for_each(|(name, value)| match value {
            Some(value) => self.set(name, value),
            None => self.reset(name, defaults),
        })
    }

    /// Resets a setting to its value in `defaults`.
    pub fn reset(&mut self, name: &str, defaults: &TopicConfig) -> Result<(), TopicError> {
        // This setting is never reset, or a client that replaces all settings would start
        // forwarding its topic to central.
        if name == FORWARD_DEFAULT {
            return Ok(());
        }
        self.set(name, &defaults.get(TopicSetting::named(name, "")?))?;
        self.given.remove(name);
        self.follow_forward_default();
        Ok(())
    }

    /// The value of a setting, as text.
    pub fn get(&self, setting: &TopicSetting) -> String {
        let field = self.field(setting.name);
        field.unwrap_or_else(|| self.text(setting.name).to_owned())
    }

    /// The settings that every topic has, and the others that were set for this one, as text.
    pub fn to_map(&self) -> BTreeMap<&'static str, String> {
        let is_shown = |one: &&TopicSetting| one.default.is_none() || self.is_given(one.name);
        let shown = TOPIC_SETTINGS.iter().filter(is_shown);
        shown.map(|one| (one.name, self.get(one))).collect_tree()
    }

    /// Whether this setting was set explicitly for the topic.
    pub fn is_given(&self, name: &str) -> bool {
        self.given.contains_key(name)
    }

    /// Whether `message.timestamp.type` is `LogAppendTime`.
    pub fn has_log_append_time(&self) -> bool {
        self.text(TIMESTAMP_TYPE) == LOG_APPEND_TIME
    }

    /// `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms`.
    pub fn timestamp_ms_max(&self) -> (i64, i64) {
        let before = self.number("message.timestamp.before.max.ms");
        (before, self.number("message.timestamp.after.max.ms"))
    }

    /// `delete.retention.ms`.
    pub fn delete_retention_ms(&self) -> i64 {
        self.number("delete.retention.ms")
    }

    /// `min.compaction.lag.ms`.
    pub fn min_compaction_lag_ms(&self) -> i64 {
        self.number("min.compaction.lag.ms")
    }

    /// The lower of `max.compaction.lag.ms` and `segment.ms`.
    pub(crate) fn max_compaction_lag_ms(&self) -> u64 {
        let lag_ms = self.number("max.compaction.lag.ms");
        lag_ms.min(self.number("segment.ms")).unsigned_abs()
    }

    /// The value of `retention.ms`, or `None` if the topic's records do not expire by age.
    pub(crate) fn expires_after_ms(&self) -> Option<u64> {
        let retention_ms = u64::try_from(self.retention_ms).ok();
        retention_ms.filter(|_| self.cleanup_policy.expires())
    }

    /// Whether `retention.ms` was left at its default. Retention then spares the records that a
    /// holding uplink lacks.
    pub(crate) fn has_default_retention(&self) -> bool {
        self.retention_ms == RETENTION_MS_DEFAULT && !self.is_given("retention.ms")
    }

    /// `min.insync.replicas`.
    pub fn min_insync_replicas(&self) -> i64 {
        self.number("min.insync.replicas")
    }

    fn number(&self, name: &str) -> i64 {
        self.text(name).parse().unwrap_or(0)
    }

    fn text(&self, name: &str) -> &str {
        let default = || TOPIC_SETTINGS.iter().find(|one| one.name == name)?.default;
        let given = self.given.get(name).map(String::as_str);
        given.or_else(default).unwrap_or_default()
    }

    fn field(&self, name: &str) -> Option<String> {
        Some(match name {
            "retention.ms" => self.retention_ms.to_string(),
            "retention.bytes" => self.retention_bytes.to_string(),
            "max.message.bytes" => self.max_message_bytes.to_string(),
            "cleanup.policy" => self.cleanup_policy.to_string(),
            "edge.forward" => self.forward.to_string(),
            "edge.priority" => self.priority.to_string(),
            "edge.when_full" => self.when_full.to_string(),
            _ => return None,
        })
    }

    fn set_field(&mut self, name: &str, text: &str) -> Option<()> {
        match name {
            "retention.ms" => self.retention_ms = text.parse().ok()?,
            "retention.bytes" => self.retention_bytes = text.parse().ok()?,
            "max.message.bytes" => self.max_message_bytes = text.parse().ok()?,
            // Kafka takes the two in either order.
            "cleanup.policy" if text == "delete,compact" => {
                self.cleanup_policy = CleanupPolicy::CompactDelete;
            }
            "cleanup.policy" => self.cleanup_policy = text.parse().ok()?,
            "edge.forward" => self.forward = text.parse().ok()?,
            "edge.priority" => self.priority = text.parse().ok()?,
            "edge.when_full" => self.when_full = text.parse().ok()?,
            _ => {}
        }
        Some(())
    }
}
