//! The identity and rights of a person who is logged in to the dashboard.

use std::fmt;

use door::accounts::Access;
use door::rights::{Action, Resource};
use history::Filter;
use hyper::StatusCode;
use routes::View;

use crate::http::Refused;
use crate::level::Level;

/// A person who is logged in.
#[derive(Debug, Clone)]
pub enum Visitor {
    /// Logged in with a ticket from the admin socket, which grants every right.
    Operator,
    /// Logged in with a password.
    User(Access),
}

impl Visitor {
    /// Whether the current accounts allow this visitor to perform `action` on `resource`.
    pub fn allows(&self, action: Action, resource: Resource<'_>) -> bool {
        match self {
            Visitor::Operator => true,
            Visitor::User(access) => access.allows(action, resource),
        }
    }

    /// The MQTT topics that this visitor may subscribe to.
    pub fn topics(&self) -> Filter {
        let visitor = self.clone();
        Filter::new(move |topic| visitor.allows(Action::Read, Resource::Topic(topic)))
    }

    /// Whether this visitor would get a record as an MQTT subscriber.
    pub fn may_get(&self, view: &View<'_>) -> bool {
        view.may_be_read(false, &|resource: Resource<'_>| {
            self.allows(Action::Read, resource)
        })
    }

    pub fn has(&self, level: Level) -> bool {
        level.is_granted(|action, resource| self.allows(action, resource))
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

    /// The error for a visitor who lacks `level`.
    pub fn lacks(&self, level: Level) -> Refused {
        let (name, flag) = (level.name(), level.required_right().1);
        let text = format!("{self} lacks the right $admin/{name}");
        let user = settings::shell_word(self.user().unwrap_or_default());
        Refused::new(StatusCode::FORBIDDEN, text).fix(format!(
            "to grant it: edge-broker user set {user} --add {flag} '$admin/{name}'"
        ))
    }

    pub fn user(&self) -> Option<&str> {
        match self {
            Visitor::Operator => None,
            Visitor::User(access) => access.user(),
        }
    }

    /// Picks up changes to the accounts. Returns false if the user was removed, locked or given a
    /// new password.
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
