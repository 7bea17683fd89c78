//! The levels of the dashboard, and the rights of somebody who has logged in.

use std::fmt;

use door::accounts::Access;
use door::rights::{Action, Resource};
use hyper::StatusCode;

use crate::http::Refused;

/// A level that needs a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    View,
    Messages,
    Act,
}

impl Level {
    pub const ALL: [Level; 3] = [Level::View, Level::Messages, Level::Act];

    /// Splits `view/clients` into its level and its name. An open route has no level.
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

    /// The action that its rule is about, and the flag of `user set` for that.
    fn side(self) -> (Action, &'static str) {
        match self {
            Level::View | Level::Messages => (Action::Read, "--subscribe"),
            Level::Act => (Action::Write, "--publish"),
        }
    }
}

/// Somebody who has logged in.
#[derive(Debug, Clone)]
pub enum Visitor {
    /// With a ticket from the admin socket, which gives every right.
    Operator,
    /// With a password.
    User(Access),
}

impl Visitor {
    /// Decides by the accounts as they are at this moment.
    pub fn allows(&self, action: Action, resource: Resource<'_>) -> bool {
        match self {
            Visitor::Operator => true,
            Visitor::User(access) => access.allows(action, resource),
        }
    }

    pub fn has(&self, level: Level) -> bool {
        let right = format!("$admin/{}", level.name());
        self.allows(level.side().0, Resource::Admin(&right))
    }

    /// Refuses a level that the visitor lacks, or that the settings switch off.
    pub fn check(&self, level: Level, allows_actions: bool) -> Result<(), Refused> {
        if !self.has(level) {
            return Err(self.lacks(level));
        }
        if level == Level::Act && !allows_actions {
            return Err(
                Refused::new(StatusCode::FORBIDDEN, "actions are switched off")
                    .fix("set admin.actions = true, then: edge-broker reload"),
            );
        }
        Ok(())
    }

    pub fn lacks(&self, level: Level) -> Refused {
        let (name, flag) = (level.name(), level.side().1);
        let text = format!("{self} lacks the right $admin/{name}");
        let user = self.user().unwrap_or_default().replace('\'', r"'\''");
        Refused::new(StatusCode::FORBIDDEN, text).fix(format!(
            "to grant it: edge-broker user set '{user}' --add {flag} '$admin/{name}'"
        ))
    }

    pub fn user(&self) -> Option<&str> {
        match self {
            Visitor::Operator => None,
            Visitor::User(access) => access.user(),
        }
    }

    /// Takes over changes of the accounts. False if the user is gone, locked or has a new password.
    pub fn renew(&mut self) -> bool {
        match self {
            Visitor::Operator => true,
            Visitor::User(access) => access.renew(),
        }
    }
}

impl fmt::Display for Visitor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.user() {
            Some(user) => write!(out, "user {user:?}"),
            None => out.write_str("the holder of a ticket"),
        }
    }
}
