//! The identity of a client, in a form that can be stored with its will or its session.
//!
//! ```text
//! password:anna             at a listener with the files of [mqtt]
//! @REALM:file:anna          at a listener with files of its own
//! ```

use std::fmt;

use crate::rights::{Origin, Proof, Realm, Rights};

const PASSWORD: &str = "password:";
/// The prefix for a user from the realm's own password file.
const FILE: &str = "file:";
const CERTIFICATE: &str = "certificate:";
/// The prefix for an unverified name. Such a client has no user.
const CLAIMED: &str = "claimed:";

/// A user, together with the realm and the method of its login. The default is a client without a
/// user name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity(Box<str>);

impl Identity {
    /// The identity of the client that has these rights.
    pub fn of(rights: &Rights) -> Identity {
        let origin = &rights.origin;
        let (kind, name) = match (rights.proof, rights.user()) {
            (_, None) => (CLAIMED, origin.claimed.as_deref()),
            (Proof::Password(_), user) if origin.is_from_realm_file => (FILE, user),
            (Proof::Password(_), user) => (PASSWORD, user),
            (Proof::Certificate(_) | Proof::Nothing, user) => (CERTIFICATE, user),
        };
        let login = name.map(|name| [kind, name].concat()).unwrap_or_default();
        match origin.realm == Realm::default() {
            true => Identity(login.into()),
            false => Identity(format!("@{}:{login}", origin.realm.text()).into()),
        }
    }

    /// Parses the output of [`Identity::as_str`], and returns `None` for any other text.
    pub fn parse(text: &str) -> Option<Identity> {
        let identity = Identity(text.into());
        let name = identity.name_if_kind(&[PASSWORD, FILE, CERTIFICATE, CLAIMED]);
        (name.is_some() || identity.parts().1.is_empty()).then_some(identity)
    }

    /// Returns the identity's stored form.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name of the user, if there is one.
    pub fn user(&self) -> Option<&str> {
        self.name_if_kind(&[PASSWORD, FILE, CERTIFICATE])
    }

    /// Whether both identities have the same user. The same name in two password files means two
    /// different users.
    pub fn has_user_of(&self, other: &Identity) -> bool {
        let file = |one: &Identity| one.name_if_kind(&[FILE]).map(|_| one.realm().passwords);
        self.user() == other.user() && file(self) == file(other)
    }

    /// Whether the client logged in by a password.
    pub(super) fn has_password(&self) -> bool {
        self.name_if_kind(&[PASSWORD, FILE]).is_some()
    }

    /// The unverified name that the client gave, if any.
    pub(super) fn claimed(&self) -> Option<&str> {
        self.name_if_kind(&[CLAIMED])
    }

    pub(super) fn realm(&self) -> Realm {
        self.parts().0
    }

    pub(super) fn origin(&self) -> Origin {
        Origin {
            is_guest: false,
            realm: self.realm(),
            claimed: self.claimed().map(Into::into),
            is_from_realm_file: false,
        }
    }

    fn name_if_kind(&self, kinds: &[&str]) -> Option<&str> {
        let login = self.parts().1;
        kinds.iter().find_map(|kind| login.strip_prefix(kind))
    }

    /// Returns the identity's realm, and the rest of its text.
    fn parts(&self) -> (Realm, &str) {
        let parts = || {
            let (realm, login) = self.0.strip_prefix('@')?.split_once(':')?;
            Some((Realm::parse(realm)?, login))
        };
        parts().unwrap_or((Realm::default(), &self.0))
    }
}

/// Formats the identity for the log.
impl fmt::Display for Identity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(user) = self.user().map(super::shorten) else {
            return out.write_str("a client without a user name");
        };
        match self.name_if_kind(&[FILE]) {
            Some(_) => write!(out, "user {user:?} of a listener's own password_file"),
            None => write!(out, "user {user:?}"),
        }
    }
}
