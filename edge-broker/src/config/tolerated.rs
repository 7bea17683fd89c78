//! Mistakes that an earlier release accepted, and that must therefore not prevent a start. Pure.
//!
//! The gateway warns, and runs without the part that is wrong. `check-config` still fails, and a
//! reload or `--last-good` still rejects a file that adds such a mistake. Every check that refuses
//! a value which a release has accepted belongs here.

use admin::uplinks::Target;

use super::{Config, Problem, Refused};

impl Config {
    /// Refuses the tolerated mistakes, too, for a command that checks or writes a file.
    pub fn without_mistakes(self) -> Result<Config, Refused> {
        match self.tolerated.is_empty() {
            true => Ok(self),
            false => Err(Refused::sorted(self.tolerated)),
        }
    }

    /// The tolerated mistakes that `earlier` does not have, at whatever position.
    pub fn new_mistakes(&self, earlier: &Config) -> Vec<Problem> {
        let reason = |it: &Problem| it.message.replacen(&it.key, "", 1);
        let known: Vec<_> = earlier.tolerated.iter().map(reason).collect();
        let mut mistakes = self.tolerated.clone();
        mistakes.retain(|it| !known.contains(&reason(it)));
        mistakes
    }
}

/// Version 0.3 read more forms of SQL. Such a rule stops with an alarm, and its input waits.
pub(super) fn is_sql(key_of_rule: &str) -> bool {
    matches!(key_of_rule, "where" | "select")
}

/// Version 0.4 accepted MQTT filters among an uplink's topics, where they match nothing.
pub(super) fn filters_in_topics(topics: &[String]) -> Vec<(String, String)> {
    let filters = topics.iter().filter(|it| it.contains(['/', '#', '+']));
    let mistake = |filter| {
        let reason = format!(
            "takes topics of the log, but {filter:?} is an MQTT filter: add a [[route]] with this \
             filter, and name its topic here"
        );
        ("topics".to_owned(), reason)
    };
    filters.map(mistake).collect()
}

/// Version 0.3 took `$share` behind a `remote_prefix` for an ordinary level. Removes such `in`
/// lines if they cannot be shared subscriptions, and moves their mistakes out of `found`.
pub(super) fn remove_unshareable(
    target: &mut Target,
    found: &mut Vec<(String, String)>,
) -> Vec<(String, String)> {
    let (Target::Mqtt(config), mut mistakes) = (target, Vec::new()) else {
        return Vec::new();
    };
    for at in (0..config.r#in.len()).rev() {
        let (line, key) = (&config.r#in[at], format!("in[{at}].filter"));
        if line.filter.starts_with("$share/")
            && !line.remote_prefix.is_empty()
            && let Some(mistake) = found.iter().position(|it| it.0 == key)
        {
            mistakes.push(found.remove(mistake));
            config.r#in.remove(at);
        }
    }
    mistakes
}
