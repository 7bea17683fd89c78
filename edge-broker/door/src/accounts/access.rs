//! The rights of a logged-in client, kept up to date as the accounts change.

use std::ops::Deref;
use std::sync::Arc;

use super::{Accounts, Denied, Login};
use crate::Anonymous;
use crate::rights::{Action, Realm, Resource, Rights};

/// A client's renewable rights. Dereferences to [`Rights`].
#[derive(Clone, Debug)]
pub struct Access {
    accounts: Arc<Accounts>,
    rights: Arc<Rights>,
    /// The version of the accounts from which the rights were computed.
    version: u64,
}

impl Access {
    /// Logs a client in.
    pub async fn log_in(accounts: &Arc<Accounts>, login: Login<'_>) -> Result<Access, Denied> {
        Access::log_in_at(accounts, Realm::default(), login).await
    }

    /// Like `log_in`, but at a listener that may have files of its own.
    pub async fn log_in_at(
        accounts: &Arc<Accounts>,
        realm: Realm,
        login: Login<'_>,
    ) -> Result<Access, Denied> {
        // Read the version first, so that the next check notices any change made during the login.
        let version = accounts.version();
        let rights = accounts.login_at(realm, login).await?;
        Ok(Access::new(accounts, rights, version))
    }

    /// `version` must have been read from the accounts before `rights` were computed.
    pub(super) fn new(accounts: &Arc<Accounts>, rights: Arc<Rights>, version: u64) -> Access {
        Access {
            accounts: accounts.clone(),
            rights,
            version,
        }
    }

    /// Checks a permission against the current accounts, even if they have changed since the last
    /// [`Access::renew`]. A client whose login is no longer valid may do nothing.
    #[inline(always)]
    pub fn allows(&self, action: Action, resource: Resource<'_>) -> bool {
        if self.is_current() {
            self.rights.allows(action, resource)
        } else {
            self.allows_after_change(action, resource)
        }
    }

    #[cold]
    fn allows_after_change(&self, action: Action, resource: Resource<'_>) -> bool {
        let renewed = self.accounts.renew(&self.rights);
        renewed.is_some_and(|rights| rights.allows(action, resource))
    }

    /// Whether the client may read a name under `$history` or `$last`. A gateway without any login
    /// grants that to the clients on its own machine.
    pub fn allows_history(&self, name: &[u8], is_local: bool) -> bool {
        let is_open = || is_local && !self.accounts.lock().has_logins();
        self.allows(Action::Read, Resource::History(name))
            || is_open() && !self.rights.denies_history(name)
    }

    /// Whether the accounts have not changed since the last [`Access::renew`].
    #[inline]
    pub fn is_current(&self) -> bool {
        self.accounts.version() == self.version
    }

    /// Updates the rights, at the cost of one atomic load if the accounts are unchanged. Returns
    /// false if the account was removed or locked, or its password has changed.
    pub fn renew(&mut self) -> bool {
        let version = self.accounts.version();
        if version == self.version {
            return true;
        }
        let renewed = self.accounts.renew(&self.rights);
        if let Some(rights) = &renewed {
            self.rights = rights.clone();
            self.version = version;
        }
        renewed.is_some()
    }

    /// Whether the client came without a login, and may stay only until the gateway has users.
    pub fn is_guest(&self) -> bool {
        self.rights.origin.is_guest
    }

    /// Whether these rights were made for a listener with such settings.
    pub fn is_at(&self, realm: Realm, anonymous: Anonymous) -> bool {
        self.realm() == realm && self.is_guest() == self.would_be_guest(anonymous)
    }

    fn would_be_guest(&self, anonymous: Anonymous) -> bool {
        self.user().is_none() && anonymous == Anonymous::Auto
    }

    /// Returns the client's access after the settings of its listener have changed, or `None` if
    /// its login is not valid with those.
    pub fn moved_to(&self, realm: Realm, anonymous: Anonymous) -> Option<Access> {
        let (version, is_guest) = (self.accounts.version(), self.would_be_guest(anonymous));
        let rights = self.accounts.renew_at(realm, is_guest, &self.rights)?;
        Some(Access::new(&self.accounts, rights, version))
    }

    /// The realm whose files apply to the client.
    pub fn realm(&self) -> Realm {
        self.rights.origin.realm
    }
}

impl Deref for Access {
    type Target = Rights;

    fn deref(&self) -> &Rights {
        &self.rights
    }
}
