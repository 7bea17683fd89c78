//! Mistakes in a rule, which do not prevent a start. This module does no I/O.
//!
//! The gateway warns, and runs without the part that is wrong. `check-config` still fails, and a
//! reload or `--last-good` still rejects a file that adds such a mistake.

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

/// Whether a rule's key holds SQL. A rule with an error there stops alone with an alarm, and its
/// input waits.
pub(super) fn is_sql(key_of_rule: &str) -> bool {
    matches!(key_of_rule, "where" | "select")
}
