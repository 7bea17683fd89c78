//! The key that a rule has by default, and what a change of its key leaves behind. Does no I/O.

use super::{RuleConfig, is_set};
use crate::expr::{self, Column, Expr};

/// `GROUP/NODE/DEVICE/METRIC`, without a device for a metric of the node itself.
const METRIC_KEY: &str = "topic_level(2) || '/' || topic_level(4) \
                          || coalesce('/' || topic_level(5), '') || '/' || item.name";

impl RuleConfig {
    /// Gives each Sparkplug metric a key of its own, unless the rule has `key`. The MQTT topic will
    /// not do, because it is shared by many metrics, and differs between a birth and the data.
    ///
    /// The result is stored with the rule's state, so a state under other keys is not continued.
    pub(crate) fn with_default_key(mut self) -> RuleConfig {
        if self.decodes_sparkplug() && is_set(&self.each) && !is_set(&self.key) {
            self.key = METRIC_KEY.to_owned();
        }
        self
    }

    pub(crate) fn has_metric_key(&self) -> bool {
        self.key == METRIC_KEY
    }

    /// This alarm with a condition that any reading meets at once, so that it shows its topics.
    pub(crate) fn raised_by_any(&self) -> RuleConfig {
        let alarm = if self.silence_s > 0 {
            "silent OR TRUE"
        } else {
            "TRUE"
        };
        RuleConfig {
            alarm: alarm.to_owned(),
            clear: String::new(),
            hold_s: 0,
            ..self.clone()
        }
    }

    /// If this is an alarm whose MQTT topics name keys that the `next` configuration may not have,
    /// returns how these topics begin.
    pub(crate) fn alarms_left_by(&self, next: &RuleConfig) -> Option<String> {
        if !self.is_alarm() || self.key.trim() == next.key.trim() {
            return None;
        }
        if !is_set(&self.publish) {
            return Some(format!("alarm/{}", self.name));
        }
        let topic = expr::condition(&self.publish).ok()?;
        let is_key = |part: &Expr| matches!(part, Expr::Column(Column::Key));
        topic.parts().into_iter().any(is_key).then(String::new)
    }
}
