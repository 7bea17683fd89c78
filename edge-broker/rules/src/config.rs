//! The settings of a `[[rule]]` section, and their validation. Does no I/O.

mod compile;
mod publishing;
mod warnings;

use edge_site::{CursorConfig, CursorKind, CursorStart, check_topic_name, is_internal};

/// The maximum number of rules in a gateway.
pub const RULES_MAX: usize = 64;

/// The prefix of a rule's cursor name. It cannot clash with an uplink's, whose name never has a
/// colon.
const CURSOR_PREFIX: &str = "rule:";

settings::settings! {
    /// One `[[rule]]` section.
    pub struct RuleConfig {
        name: String = String::new(), Name,
            "its progress is stored under this name, so a new name starts anew";
        from: String = String::new(), Text,
            "the topic that it reads, usually one with forward = false";
        to: String = String::new(), Text, "the topic that it writes; created if it is missing";
        publish: String = String::new(), Text,
            "instead of to: SQL for the MQTT topic on which subscribers get the output, as in \
             \"'alarm/' || topic\"";
        payload: String = String::new(), Text,
            "with publish, instead of select: SQL for a bare payload, as in \"payload.temp\" or \
             \"'ON'\"";
        retain: bool = false, Bool, "with publish: true = the output is retained";
        expiry_s: u64 = 60, Int(0, 2_592_000),
            "with publish: older input publishes nothing; 0 = no limit, for alarms and states";
        silence_s: u64 = 0, Int(0, 604_800),
            "with publish: a key that has no message for so long gets an output in which silent \
             is true; 0 = never";
        hold_s: u64 = 0, Int(0, 604_800),
            "with publish and deadband: a change is published once it has lasted so long";
        plain_text: bool = false, Bool,
            "true = a payload that is not JSON, such as ON, is read as a text; false = it passes \
             unchanged";
        each: String = String::new(), Text,
            "a list, as in \"payload.values\": each of its elements, at most 1000, counts as a \
             message, and is named item";
        filter "where": String = String::new(), Text,
            "SQL condition, as in \"payload.rpm > 0 AND topic LIKE 'plant/%'\"; \
             \"\" = all messages";
        select: String = String::new(), Text,
            "fields of the output, as in \"payload.temp, payload.rpm / 60 AS hz\"; with window_s, \
             as in \"avg(payload.temp) AS temp, count(*) AS n\"; \"\" = the message as it is";
        key: String = String::new(), Text,
            "SQL for the key of the output, of a deadband and of a window, as in \"payload.id\"; \
             \"\" = the key of the input";
        mqtt_topic: String = String::new(), Text,
            "SQL for the MQTT topic of the output, as in \"topic || '/mean'\"; \"\" = the MQTT \
             topic of the input";
        deadband: Vec<String> = Vec::new(), Texts,
            "as in { \"payload.temp\" = 0.5, \"payload.flow\" = \"5%\" }: a message is written \
             only if a field or an expression differs by more than that from the last one that \
             was written for its key";
        heartbeat_s: u64 = 600, Int(0, 2_592_000),
            "with deadband: a message is also written if the last one is so old; 0 = never";
        window_s: u64 = 0, Int(0, 86_400),
            "one message for each key and each period of this length; 0 = no windows";
        keys_max: usize = 10_000, Int(1, 1_000_000),
            "keys that a deadband or the open windows remember; messages of further keys pass \
             unchanged";
        #[serde(with = "settings::text")]
        start: CursorStart = CursorStart::Now, Choice(CursorStart::NAMES),
            "where a new rule begins: now | oldest = with the messages that are stored already";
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
