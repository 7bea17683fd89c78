//! The dashboard's access levels, and the right that each one requires.

use door::rights::{Action, Resource};

/// An access level. All of them require a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    View,
    Messages,
    Act,
}

impl Level {
    pub const ALL: [Level; 3] = [Level::View, Level::Messages, Level::Act];

    /// Splits a route such as `view/clients` into its level and its name. Public routes have no
    /// level.
    pub fn of(route: &str) -> (Option<Level>, &str) {
        let split = |level: Level| {
            let name = route.strip_prefix(level.name())?.strip_prefix('/')?;
            Some((Some(level), name))
        };
        let found = Level::ALL.into_iter().find_map(split);
        found.unwrap_or((None, route))
    }

    pub fn name(self) -> &'static str {
        match self {
            Level::View => "view",
            Level::Messages => "messages",
            Level::Act => "act",
        }
    }

    /// The action that a rule must allow for this level, and the `user set` flag that grants it.
    pub fn required_right(self) -> (Action, &'static str) {
        match self {
            Level::View | Level::Messages => (Action::Read, "--subscribe"),
            Level::Act => (Action::Write, "--publish"),
        }
    }

    /// Whether the rights check `allows` grants this level.
    pub fn is_granted(self, allows: impl Fn(Action, Resource<'_>) -> bool) -> bool {
        let right = format!("$admin/{}", self.name());
        allows(self.required_right().0, Resource::Admin(&right))
    }
}
