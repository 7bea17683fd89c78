//! Validates and serialises the settings of rules that publish to MQTT. Does no I/O.

use serde_json::{Value as Json, json};

use super::{Problem, RuleConfig, is_set, wrong};
use crate::engine::{Delay, Publishing};
use crate::expr::{Column, Expr, Function, Needs, Row};

/// The settings that apply only to publishing rules.
const KEYS: [&str; 6] = [
    "publish",
    "payload",
    "retain",
    "expiry_s",
    "silence_s",
    "hold_s",
];

/// The settings that version 0.8 does not know.
const NEWER_KEYS: [&str; 5] = ["alarm", "clear", "decode", "timestamp", "window_from"];

/// The default of `expiry_s` up to version 0.8. A rule that lacks the key still starts with it.
const FORMER_EXPIRY_S: u64 = 60;

pub(super) const EXAMPLE: &str = "as in publish = \"'alarm/' || topic\"";

impl RuleConfig {
    /// Whether the rule's output goes to MQTT subscribers.
    pub fn publishes(&self) -> bool {
        is_set(&self.publish) || self.is_alarm()
    }

    fn retains(&self) -> bool {
        self.retain || self.is_alarm()
    }

    /// The `expiry_s` with which the rule runs.
    pub fn expiry_s_in_force(&self) -> u64 {
        let default = if self.retains() { 0 } else { FORMER_EXPIRY_S };
        self.expiry_s.unwrap_or(default)
    }

    /// The mistake of a rule that needs `expiry_s`, because no value suits both an alarm and a
    /// command.
    pub fn missing_expiry(&self) -> Option<Problem> {
        let is_missing = self.publishes() && !self.retains() && self.expiry_s.is_none();
        is_missing.then(|| Problem {
            key: "expiry_s",
            reason: format!(
                "is not set: write expiry_s = 0 for an alarm or a state, which must arrive after \
                 any outage, or expiry_s = {FORMER_EXPIRY_S} for a command, which must not come \
                 late"
            ),
        })
    }

    /// Returns the rule with every setting that it implies, so that two ways to write the same rule
    /// are equal.
    pub fn in_force(&self) -> RuleConfig {
        let expanded = self.with_alarm_defaults().unwrap_or_else(|_| self.clone());
        RuleConfig {
            expiry_s: self.publishes().then(|| self.expiry_s_in_force()),
            ..expanded
        }
    }

    /// Returns the rule as it is stored with its state. A gateway that is not updated yet, or is
    /// rolled back, drops that state if it meets a key that it does not know. So the keys that a
    /// rule does not use are left out.
    pub(crate) fn to_stored_json(&self) -> Json {
        let mut all = json!(self);
        all["expiry_s"] = self.expiry_s_in_force().into();
        let default = json!(RuleConfig::default());
        if let Some(keys) = all.as_object_mut() {
            keys.retain(|key, value| {
                let is_unused = NEWER_KEYS.contains(&&key[..]) && *value == default[key];
                !is_unused && (self.publishes() || !KEYS.contains(&&key[..]))
            });
        }
        all
    }

    /// Whether the last values and pending outputs stored under the `earlier` configuration are
    /// still valid for this one.
    pub(crate) fn continues(&self, earlier: RuleConfig) -> bool {
        let same_timer = |old: u64, new: u64| if old > 0 && new > 0 { new } else { old };
        let adjusted = RuleConfig {
            silence_s: same_timer(earlier.silence_s, self.silence_s),
            hold_s: same_timer(earlier.hold_s, self.hold_s),
            expiry_s: self.expiry_s,
            heartbeat_s: self.heartbeat_s,
            keys_max: self.keys_max,
            start: self.start,
            ..earlier
        };
        !self.publishes() || adjusted == *self
    }

    /// Whether the timers stored under the `earlier` configuration go on under this one, except
    /// those of the MQTT topics that `where` now excludes.
    pub(crate) fn keeps_timers_of(&self, earlier: &RuleConfig) -> bool {
        self.continues(RuleConfig {
            filter: self.filter.clone(),
            ..earlier.clone()
        })
    }

    /// Says which running timers are dropped if this configuration replaces `earlier`.
    pub fn note_on_timers(&self, earlier: &RuleConfig) -> Option<String> {
        let name = &self.name;
        if earlier.silence_s == 0 && earlier.hold_s == 0 {
            None
        } else if !self.publishes() || !self.keeps_timers_of(earlier) {
            Some(format!(
                "the rule {name} drops its timers, so it reports nothing about a sensor until that \
                 sends again"
            ))
        } else if self.filter != earlier.filter {
            Some(format!(
                "the rule {name} keeps its timers, except for topics that where now excludes"
            ))
        } else {
            None
        }
    }

    /// Checks that the settings are compatible with each other.
    pub(super) fn check_publishing(&self) -> Result<(), Problem> {
        if !self.publishes() {
            let (mut own, default) = (json!(self), json!(RuleConfig::default()));
            // A file from `check-config --effective` of version 0.8 has this in every rule.
            if self.expiry_s == Some(FORMER_EXPIRY_S) {
                own["expiry_s"] = Json::Null;
            }
            return match KEYS[1..].iter().find(|key| own[**key] != default[**key]) {
                Some(key) => wrong(key, format!("needs publish instead of to, {EXAMPLE}")),
                None => Ok(()),
            };
        }
        let has_silence = self.silence_s > 0;
        let clash = |key, other: &str| wrong(key, format!("does not go with {other}: remove one"));
        match (is_set(&self.payload), is_set(&self.select)) {
            _ if is_set(&self.to) => clash("to", "publish"),
            _ if is_set(&self.mqtt_topic) => clash("mqtt_topic", "publish"),
            (true, true) => clash("select", "payload"),
            _ if has_silence && self.hold_s > 0 => clash("hold_s", "silence_s"),
            _ if has_silence && self.window_s > 0 => clash("window_s", "silence_s"),
            _ if self.is_alarm() => Ok(()),
            (false, false) if has_silence => {
                wrong("silence_s", "needs an output, as in payload = \"silent\"")
            }
            _ if self.hold_s > 0 && self.deadband.is_empty() => wrong(
                "hold_s",
                "needs a deadband, as in deadband = { \"payload.temp > 80\" = 0 }; move the \
                 threshold there from where, which would hide that the value has returned",
            ),
            _ => Ok(()),
        }
    }

    /// Checks the expression of `publish`, and gathers the settings for the engine.
    pub(super) fn publishing(
        &self,
        topic: Option<&Expr>,
        needs: &Needs,
    ) -> Result<Option<Publishing>, Problem> {
        if needs.has_silent && self.silence_s == 0 {
            let remedy = "write silence_s = 300, or payload.silent for a field";
            return wrong(
                "silence_s",
                format!("is missing, but the rule uses silent: {remedy}"),
            );
        }
        let Some(topic) = topic.filter(|_| self.publishes()) else {
            return Ok(None);
        };
        if !is_anchored(topic, true) {
            let needed = "must begin with a fixed level or with topic";
            return wrong("publish", format!("{needed}, {EXAMPLE}: {}", self.publish));
        }
        if self.silence_s > 0 && !topic.is_evaluable(&Row::default()) {
            let remedy = "write key = \"payload.id\" and publish = \"'silent/' || key\"";
            return wrong(
                "publish",
                format!("has no payload after a silence: {remedy}"),
            );
        }
        Ok(Some(Publishing {
            retain: self.retain,
            expiry_ms: self.expiry_s_in_force() * 1000,
            reads_payload: !needs.fields.is_empty(),
            delay: match (self.silence_s, self.hold_s) {
                (0, 0) => Delay::None,
                (0, _) => Delay::Hold,
                _ => Delay::Silence,
            },
            delay_ms: self.silence_s.max(self.hold_s) * 1000,
        }))
    }
}

/// Whether the start of a topic expression is beyond the control of the payload. `is_whole` means
/// that `expr` is the entire topic rather than its first part.
fn is_anchored(expr: &Expr, is_whole: bool) -> bool {
    match expr {
        Expr::Column(Column::Topic) => true,
        Expr::Literal(value) => is_whole || value.text().is_some_and(|it| it.contains('/')),
        Expr::Call(Function::Concat, parts) => match &parts[..] {
            // This is a fixed text in pieces, such as `site || '/alarm'`.
            [Expr::Literal(_), second @ Expr::Literal(_)] if is_anchored(second, is_whole) => true,
            _ => is_anchored(&parts[0], false),
        },
        Expr::Call(Function::Case, parts) => {
            let mut results = parts.chunks(2).filter_map(<[Expr]>::last);
            results.all(|it| is_anchored(it, is_whole))
        }
        _ => false,
    }
}
