//! The identity of a client, in a form that can be stored with its will or its session.

use std::fmt;

use crate::rights::{Proof, Rights};

const PASSWORD: &str = "password:";
const CERTIFICATE: &str = "certificate:";

/// A user and the way in which it logged in. The default is a client without a user name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity(Box<str>);

impl Identity {
    /// The identity of the client that has these rights.
    pub fn of(rights: &Rights) -> Identity {
        let kind = match rights.proof {
            Proof::Password(_) => PASSWORD,
            Proof::Certificate | Proof::Nothing => CERTIFICATE,
        };
        let text = rights.user().map(|user| [kind, user].concat());
        Identity(text.unwrap_or_default().into())
    }

    /// Reads what [`Identity::as_str`] gave; `None` if it is something else.
    pub fn parse(text: &str) -> Option<Identity> {
        let identity = Identity(text.into());
        (text.is_empty() || identity.user().is_some()).then_some(identity)
    }

    /// Its stored form.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name of the user, if there is one.
    pub fn user(&self) -> Option<&str> {
        let by_password = self.0.strip_prefix(PASSWORD);
        by_password.or_else(|| self.0.strip_prefix(CERTIFICATE))
    }

    /// Whether it logged in by a password.
    pub(super) fn has_password(&self) -> bool {
        self.0.starts_with(PASSWORD)
    }
}

/// For the log.
impl fmt::Display for Identity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.user() {
            Some(user) => write!(out, "user {:?}", super::shorten(user)),
            None => out.write_str("a client without a user name"),
        }
    }
}
