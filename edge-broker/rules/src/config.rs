//! The settings of a `[[rule]]` section, and their validation. Does no I/O.

mod alarm;
mod compile;
mod keys;
mod publishing;
mod times;
mod warnings;

use edge_site::{CursorConfig, CursorKind, CursorStart, check_topic_name, is_internal};

pub use self::times::with_inherited_times;

/// The maximum number of rules in a gateway.
pub const RULES_MAX: usize = 64;

/// The prefix of a rule's cursor name. It cannot clash with an uplink's, whose name never has a
/// colon.
const CURSOR_PREFIX: &str = "rule:";

/// The value of `decode` for Sparkplug B.
const SPARKPLUG: &str = "sparkplug";

settings::settings! {
    /// One `[[rule]]` section.
    pub struct RuleConfig {
        name: String = String::new(), Name,
            "The name of the rule. Its progress is stored under this name, so a renamed rule \
             starts afresh.";
        from: String = "mqtt".into(), Text,
            "The topic that the rule reads. The topic \"mqtt\" has all messages that no route \
             sends elsewhere.";
        alarm: String = String::new(), Text,
            "An SQL condition, such as \"payload.temp > 80\". At each change, the rule retains \
             true or false at alarm/NAME, or at alarm/NAME/KEY if it watches several sensors.";
        clear: String = String::new(), Text,
            "An SQL condition that ends the alarm, such as \"payload.temp < 75\". If it is empty, \
             the alarm ends when its own condition is false.";
        to: String = String::new(), Text,
            "The topic to which the rule writes its output. It is created if it is missing.";
        publish: String = String::new(), Text,
            "Use this instead of the key \"to\" if MQTT subscribers are to get the output. It is \
             an SQL expression for the output's MQTT topic, such as \"'alarm/' || topic\".";
        payload: String = String::new(), Text,
            "An SQL expression whose bare value becomes the payload, such as \"payload.temp\" or \
             \"'ON'\". It needs publish, and is used instead of select.";
        retain: bool = false, Bool,
            "With true, the output is published as a retained message. This needs publish.";
        expiry_s: Option<u64> = None, Int(0, 2_592_000),
            "A rule with publish ignores input that is older than this. 0 means no limit, which \
             suits alarms and states, and is the default with retain. Without retain, the key \
             must be set.", unset "60";
        silence_s: u64 = 0, Int(0, 604_800),
            "When a key has had no message for this long, the rule publishes an extra output, for \
             which the SQL value silent is true. This needs publish. 0 turns it off.";
        hold_s: u64 = 0, Int(0, 604_800),
            "A change is published only once it has lasted this long. This needs alarm, or \
             publish and deadband.";
        decode: String = "json".into(), Choice(&["json", SPARKPLUG]),
            "The format of the payloads. With \"sparkplug\", the rule sees Sparkplug B messages as \
             JSON, with the names from their births.";
        plain_text: bool = false, Bool,
            "With true, a payload that is not JSON, such as ON, is read as a string. With false, \
             the rule cannot read such a message.";
        each: String = String::new(), Text,
            "An SQL expression for a list, such as \"payload.values\". Each element of the list is \
             then handled as a message of its own, and other expressions call it item. The list \
             may have up to 10000 elements.";
        timestamp: String = String::new(), Text,
            "An SQL expression for the time at which a reading was taken, such as \"item.t\", in \
             milliseconds since 1970 or in RFC 3339. Windows, InfluxDB and history then use it.";
        filter "where": String = String::new(), Text,
            "An SQL condition that a message must meet, such as \"payload.rpm > 0 AND topic LIKE \
             'plant/%'\". If it is empty, the rule takes all messages.";
        select: String = String::new(), Text,
            "The fields of the output, such as \"payload.temp, payload.rpm / 60 AS hz\". With \
             window_s, use aggregates, such as \"avg(payload.temp) AS temp, count(*) AS n\". If it \
             is empty, the output is the message as it is.";
        key: String = String::new(), Text,
            "An SQL expression for the key of the output, such as \"payload.id\". Each key has its \
             own deadband or window. If it is empty, the key of the input is used, or for each \
             Sparkplug metric its group, node, device and name.";
        mqtt_topic: String = String::new(), Text,
            "An SQL expression for the MQTT topic of the output, such as \"topic || '/mean'\". If \
             it is empty, the MQTT topic of the input is used.";
        deadband: Vec<String> = Vec::new(), Texts,
            "Fields or expressions, each with a threshold, such as { \"payload.temp\" = 0.5, \
             \"payload.flow\" = \"5%\" }. A message is written only if one of them has changed by \
             more than its threshold since the last message that was written for the same key.";
        heartbeat_s: u64 = 600, Int(0, 2_592_000),
            "A deadband also lets an unchanged message through if the last one that it wrote for \
             that key is this old. 0 turns that off.";
        window_s: u64 = 0, Int(0, 86_400),
            "The rule sums up each period of this length in one message for each key. 0 turns \
             windows off.";
        window_from: String = String::new(), Text,
            "A local time such as \"06:00\", at which a window begins each day. window_s must \
             divide a day. If it is empty, windows count from midnight in UTC.";
        keys_max: usize = 10_000, Int(1, 1_000_000),
            "The number of keys that a deadband or the open windows can remember. Messages with \
             further keys are skipped if the rule has select or publish, and otherwise pass \
             through unchanged.";
        #[serde(with = "settings::text")]
        start: CursorStart = CursorStart::Now, Choice(CursorStart::NAMES),
            "Where a new rule begins to read. \"now\" takes only new messages, and \"oldest\" also \
             takes those that are already stored.";
    }
}

/// A value that cannot work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The key within its `[[rule]]`.
    pub key: &'static str,
    /// The mistake and the remedy, phrased to follow the key's name in a sentence.
    pub reason: String,
}

fn wrong<T>(key: &'static str, reason: impl Into<String>) -> Result<T, Problem> {
    let reason = reason.into();
    Err(Problem { key, reason })
}

fn is_set(text: &str) -> bool {
    !text.trim().is_empty()
}

/// The name of a rule's cursor.
pub fn cursor_name(rule: &str) -> String {
    format!("{CURSOR_PREFIX}{rule}")
}

/// The name of a cursor's rule.
pub fn rule_name(cursor: &str) -> &str {
    cursor.strip_prefix(CURSOR_PREFIX).unwrap_or(cursor)
}

/// Everything that is wrong with the rules of a gateway, each with the position of its rule.
pub fn problems(rules: &[RuleConfig]) -> Vec<(usize, Problem)> {
    let check_rule = |(at, rule): (usize, &RuleConfig)| {
        let checks = [
            rule.check_name(&rules[..at]),
            check_topic("from", &rule.from),
            rule.check_to(&rules[..at]),
            rule.compile().map(drop),
        ];
        checks
            .into_iter()
            .filter_map(move |it| Some((at, it.err()?)))
    };
    rules.iter().enumerate().flat_map(check_rule).collect()
}

fn check_topic(key: &'static str, name: &str) -> Result<(), Problem> {
    match check_topic_name(name) {
        _ if name.is_empty() => wrong(
            key,
            format!("is missing: name a topic, as in {key} = \"raw\""),
        ),
        Err(_) => wrong(
            key,
            format!("needs a topic of the log, as a route names it, and no MQTT topic: {name:?}"),
        ),
        Ok(()) if is_internal(name) => wrong(key, format!("is the gateway's own topic: {name}")),
        Ok(()) => Ok(()),
    }
}

impl RuleConfig {
    /// The settings of the rule's cursor in the log.
    pub fn cursor(&self) -> CursorConfig {
        let mut cursor = CursorConfig::new(cursor_name(&self.name), CursorKind::Rule);
        (cursor.topics, cursor.start) = (vec![self.from.clone()], self.start);
        cursor
    }

    /// Whether the rule reads Sparkplug B.
    pub(crate) fn decodes_sparkplug(&self) -> bool {
        self.decode == SPARKPLUG
    }

    fn check_name(&self, earlier: &[RuleConfig]) -> Result<(), Problem> {
        match self.name.as_str() {
            "" => wrong(
                "name",
                "is missing: give the rule a name, as in name = \"temps\"",
            ),
            name if earlier.iter().any(|it| it.name == name) => {
                wrong("name", format!("is {name} twice: choose another name"))
            }
            name if earlier.len() == RULES_MAX => wrong(
                "name",
                format!("is {name}, which is one rule too many: at most {RULES_MAX} are allowed"),
            ),
            _ => Ok(()),
        }
    }

    fn check_to(&self, earlier: &[RuleConfig]) -> Result<(), Problem> {
        if self.publishes() {
            return Ok(());
        }
        check_topic("to", &self.to).map_err(|mut problem| {
            problem.reason += "; for an MQTT topic, write publish = \"'alarm/hot'\" instead";
            problem
        })?;
        self.check_cycle(earlier)
    }

    /// A rule must never read its own output, directly or through others.
    fn check_cycle(&self, earlier: &[RuleConfig]) -> Result<(), Problem> {
        let (mut reached, mut visited) = (vec![&self.to], 0);
        while let Some(&topic) = reached.get(visited) {
            for next in earlier.iter().filter(|it| it.from == *topic) {
                if !reached.contains(&&next.to) {
                    reached.push(&next.to);
                }
            }
            visited += 1;
        }
        match reached.contains(&&self.from) {
            true => wrong(
                "to",
                format!("leads back to {}: choose another topic", self.from),
            ),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(name: &str, from: &str, to: &str) -> RuleConfig {
        let [name, from, to] = [name, from, to].map(String::from);
        RuleConfig {
            name,
            from,
            to,
            ..RuleConfig::default()
        }
    }

    fn keys(rules: &[RuleConfig]) -> Vec<(usize, &'static str)> {
        problems(rules)
            .into_iter()
            .map(|(at, it)| (at, it.key))
            .collect()
    }

    #[test]
    fn rules_may_form_chains_but_not_cycles() {
        let chain = [
            rule("a", "raw", "x"),
            rule("b", "x", "y"),
            rule("c", "raw", "y"),
        ];
        assert_eq!(keys(&chain), []);
        assert_eq!(
            keys(&[&chain[..], &[rule("d", "y", "raw")]].concat()),
            [(3, "to")]
        );
        assert_eq!(keys(&[rule("a", "raw", "raw")]), [(0, "to")]);
    }

    #[test]
    fn each_mistake_names_its_key() {
        let rules = [
            rule("a", "plant/#", "x"),
            rule("a", "raw", "_retained"),
            rule("", "", "x"),
        ];
        let expected = [
            (0, "from"),
            (1, "name"),
            (1, "to"),
            (2, "name"),
            (2, "from"),
        ];
        assert_eq!(keys(&rules), expected);
        for (deadband, window_s, key) in [
            ("temp = 1", 0, "deadband"),
            ("payload.temp = -1", 0, "deadband"),
            ("payload.temp = '-5%'", 0, "deadband"),
            ("item.v = 1", 0, "each"),
            ("payload.temp = 1", 60, "deadband"),
            ("", 60, "window_s"),
        ] {
            let mut one = RuleConfig {
                window_s,
                ..rule("a", "raw", "x")
            };
            one.deadband
                .extend((!deadband.is_empty()).then(|| deadband.to_owned()));
            assert_eq!(keys(&[one]), [(0, key)]);
        }
    }

    #[test]
    fn a_fixed_part_of_an_mqtt_topic_must_be_valid() {
        for text in ["topic || '/#'", "'$SYS/' || key", "''", "plant/mean"] {
            let mut one = rule("a", "raw", "x");
            one.mqtt_topic = text.into();
            assert_eq!(keys(&[one]), [(0, "mqtt_topic")], "{text}");
        }
    }
}
