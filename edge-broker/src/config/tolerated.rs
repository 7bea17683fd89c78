//! Configuration errors that an earlier release accepted, and that must therefore not prevent a
//! start. This module does no I/O.
//!
//! The gateway warns, and runs without the part that is wrong. `check-config` still fails, and a
//! reload or `--last-good` still rejects a file that adds such a mistake. Every check that refuses
//! a value which a release has accepted belongs here.

use admin::uplinks::Target;

use super::{Config, Problem, Refused};

impl Config {
    /// Fails if there are any tolerated mistakes. Used by commands that check or write a file.
    pub fn without_mistakes(self) -> Result<Config, Refused> {
        match self.tolerated.is_empty() {
            true => Ok(self),
            false => Err(Refused::sorted(self.tolerated)),
        }
    }

    /// Returns the tolerated mistakes that `earlier` does not have. A mistake that has only moved
    /// to another list index is not new.
    pub fn new_mistakes(&self, earlier: &Config) -> Vec<Problem> {
        let reason = |it: &Problem| it.message.replacen(&it.key, "", 1);
        let known: Vec<_> = earlier.tolerated.iter().map(reason).collect();
        let mut mistakes = self.tolerated.clone();
        mistakes.retain(|it| !known.contains(&reason(it)));
        mistakes
    }
}

/// Whether a rule's key holds SQL. Errors there are tolerated, because version 0.3 accepted more
/// forms of SQL. The rule stops with an alarm, and its input waits.
pub(super) fn is_sql(key_of_rule: &str) -> bool {
    matches!(key_of_rule, "where" | "select")
}

/// Returns a mistake for each MQTT filter among an uplink's topics. Version 0.4 accepted them,
/// although they match nothing.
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

/// Removes the `in` entries that combine `$share` with a `remote_prefix` and are not valid shared
/// subscriptions. Their mistakes are taken out of `found` and returned. Version 0.3 treated such a
/// `$share` as an ordinary topic level.
pub(super) fn remove_unshareable(
    target: &mut Target,
    found: &mut Vec<(String, String)>,
) -> Vec<(String, String)> {
    let (Target::Mqtt(config), mut mistakes) = (target, Vec::new()) else {
        return Vec::new();
    };
    for at in (0..config.r#in.len()).rev() {
        let (entry, key) = (&config.r#in[at], format!("in[{at}].filter"));
        if entry.filter.starts_with("$share/")
            && !entry.remote_prefix.is_empty()
            && let Some(mistake) = found.iter().position(|it| it.0 == key)
        {
            mistakes.push(found.remove(mistake));
            config.r#in.remove(at);
        }
    }
    mistakes
}
