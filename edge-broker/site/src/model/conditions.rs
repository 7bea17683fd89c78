//! Conditions on records that only a door can judge, because they depend on more than the
//! replicated state.
//!
//! A record from a spool reaches the leader long after it was published, and its own gateway does
//! not know what has happened meanwhile. So the leader asks its own door before it stores the
//! record.
//!
//! A condition travels as the fence of a session that cannot exist, since its name begins with a
//! NUL. A leader that does not judge conditions, such as one of version 0.7, stores the record.

use crate::model::append::Change;
use crate::model::clients::ClientChange;

/// Begins the name of a fence that is a condition. MQTT forbids this character in a client id.
const MARK: char = '\0';

/// Judges the conditions of records while its gateway leads.
pub trait ConditionJudge: Send + Sync {
    /// Whether the record with this condition is left out. This is called on the site's thread, so
    /// it must answer from memory and must not call the site.
    fn leaves_out(&self, condition: &str) -> bool;
}

impl Change {
    /// Has the leader ask its [`ConditionJudge`] about the record `item`. If that is left out, so
    /// is its copy in `_retained`. The site must keep the epochs of sessions.
    pub fn condition(item: usize, condition: &str) -> Change {
        let fence = ClientChange::Fence { unless_away: true };
        Change::client(Some(item), &format!("{MARK}{condition}"), fence)
    }
}

/// Returns the condition in the name of a fence, or `None` if the name is a client id.
pub(crate) fn condition_in(name: &str) -> Option<&str> {
    name.strip_prefix(MARK)
}
