//! Why a rule has skipped a message, or has passed it on unchanged.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// What has kept a rule from working on a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Empty,
    NotJson,
    NotSparkplug,
    TooLarge,
    TooDeep,
    NotUtf8,
    NotFinite,
    NoList,
    NoKey,
    NoValue,
    LongList,
    KeysMax,
    LargeValue,
    LargeOutput,
    NoTopic,
    NoPayload,
    ForbiddenTopic,
}

/// The name in JSON and the wording of each [`Cause`], in the same order.
const WORDS: [(&str, &str); Cause::ForbiddenTopic as usize + 1] = [
    ("empty", "an empty payload"),
    ("not_json", "not JSON (see plain_text)"),
    ("not_sparkplug", "not Sparkplug B"),
    ("too_large", "a payload of more than 256 KiB"),
    (
        "too_deep",
        "a field that is nested more than 127 levels deep",
    ),
    ("not_utf8", "a field that is not UTF-8"),
    (
        "not_finite",
        "NaN or infinity in a field that the rule reads",
    ),
    ("no_list", "without the list that each names"),
    ("no_key", "key is NULL or longer than 1,024 bytes"),
    (
        "no_value",
        "without the fields of the deadband or the alarm",
    ),
    ("long_list", "a list of more than 10,000 elements"),
    ("keys_max", "more keys than keys_max"),
    (
        "large_value",
        "a key or a value that is too large for a window",
    ),
    ("large_output", "an output that is too large"),
    (
        "no_topic",
        "publish is NULL, empty or longer than 1,024 bytes",
    ),
    ("no_payload", "the output's payload is NULL"),
    ("forbidden_topic", "publish gives a forbidden MQTT topic"),
];

/// A number of messages for each cause. In JSON, it is an object with those that have occurred.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ByCause([u64; WORDS.len()]);

impl ByCause {
    pub(super) fn count(&mut self, cause: Cause) {
        self.0[cause as usize] += 1;
    }

    /// The number and the wording of each cause that has occurred.
    pub fn occurred(&self) -> impl Iterator<Item = (u64, &'static str)> {
        let all = self.0.into_iter().zip(WORDS.map(|(_, wording)| wording));
        all.filter(|(count, _)| *count > 0)
    }
}

impl AddAssign<&ByCause> for ByCause {
    fn add_assign(&mut self, more: &ByCause) {
        for (count, more) in self.0.iter_mut().zip(&more.0) {
            *count += more;
        }
    }
}

impl Serialize for ByCause {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let all = WORDS.iter().map(|(name, _)| name).zip(self.0);
        to.collect_map(all.filter(|(_, count)| *count > 0))
    }
}

impl<'de> Deserialize<'de> for ByCause {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<ByCause, D::Error> {
        let named = BTreeMap::<String, u64>::deserialize(from)?;
        let count = |(name, _)| named.get::<str>(name).copied().unwrap_or(0);
        Ok(ByCause(WORDS.map(count)))
    }
}
