//! Expands `alarm` and `clear` into a rule that retains each change of a condition. Does no I/O.

use jiff::tz::TimeZone;
use serde_json::json;

use super::compile::expression;
use super::{Problem, RuleConfig, is_set, wrong};
use crate::engine::{Band, Reduction};
use crate::expr::{Binder, Expr, Function, Select};

/// The settings that an alarm decides by itself, each with the reason.
const DECIDED: [(&str, &str); 7] = [
    ("to", "an alarm is published"),
    ("mqtt_topic", "publish names the topic of an alarm"),
    ("select", "the payload is true or false"),
    ("payload", "the payload is true or false"),
    (
        "deadband",
        "each change is published; clear adds hysteresis",
    ),
    ("window_s", "let a second rule watch the output of a window"),
    ("window_from", "an alarm has no window"),
];

impl RuleConfig {
    pub(crate) fn is_alarm(&self) -> bool {
        is_set(&self.alarm)
    }

    /// Returns the rule with the settings that `alarm` implies.
    pub(super) fn with_alarm_defaults(&self) -> Result<RuleConfig, Problem> {
        if !self.is_alarm() && is_set(&self.clear) {
            return wrong("clear", "needs alarm, as in alarm = \"payload.temp > 80\"");
        } else if !self.is_alarm() {
            return Ok(self.clone());
        }
        let (own, default) = (json!(self), RuleConfig::default());
        let clash =
            |key, why: &str| wrong(key, format!("does not go with alarm: remove it; {why}"));
        if let Some((key, why)) = DECIDED.iter().find(|it| own[it.0] != json!(default)[it.0]) {
            return clash(key, why);
        } else if self.expiry_s.is_some_and(|seconds| seconds > 0) {
            return clash("expiry_s", "an alarm never expires");
        } else if ![0, default.heartbeat_s].contains(&self.heartbeat_s) {
            return clash("heartbeat_s", "an alarm is retained");
        }
        let mut expanded = RuleConfig {
            retain: true,
            publish: self.topic_expression(),
            ..self.clone()
        };
        if !is_set(&self.publish) && self.watches_one_topic() {
            // A route can give the messages of one topic different keys.
            expanded.key = "topic".to_owned();
        }
        Ok(expanded)
    }

    /// The expression for the MQTT topic to which the rule publishes.
    pub fn topic_expression(&self) -> String {
        if is_set(&self.publish) || !self.is_alarm() {
            self.publish.clone()
        } else if self.watches_one_topic() {
            format!("'alarm/{}'", self.name)
        } else {
            format!("'alarm/{}/' || coalesce(key, topic)", self.name)
        }
    }

    fn watches_one_topic(&self) -> bool {
        let mut binder = Binder::new("", &TimeZone::UTC);
        let filter = expression("where", &self.filter, &mut binder);
        let topics = filter.ok().flatten().and_then(|it| it.required_topics());
        !is_set(&self.key) && !is_set(&self.each) && topics.is_some_and(|it| it.is_single())
    }

    /// The payload of an alarm, and the deadband that notices its changes.
    pub(super) fn alarm_output(&self, binder: &mut Binder) -> Result<(Select, Reduction), Problem> {
        let conditions = [
            expression("alarm", &self.alarm, binder)?,
            expression("clear", &self.clear, binder)?,
        ];
        if self.silence_s > 0 && !binder.needs.has_silent {
            return wrong("silence_s", "has no effect: write alarm = \"silent\"");
        }
        let state = Expr::Call(Function::Alarm, conditions.into_iter().flatten().collect());
        let select = Select {
            fields: vec![(String::new(), state.clone())],
            aggregates: Vec::new(),
            is_bare: true,
        };
        let band = Band {
            value: state,
            width: 0.0,
            is_percent: false,
        };
        let reduction = Reduction::Deadband {
            bands: vec![band],
            identity: self.scope() + "alarm\0",
            heartbeat_ms: 0,
        };
        Ok((select, reduction))
    }
}
