//! Accounts, which determine who may connect and what each client may do.
//!
//! A *drawn* password was generated at random, and a *chosen* one comes from a person.
//!
//! ```text
//!             ┌─ certificate ──────────────────────────┐
//!  CONNECT ─▶ ├─ generated password: one hash ─────────┼─▶ Rights, rebuilt when `version` grows
//!             ├─ chosen password: slow, one at a time ─┤
//!             └─ no user name, where that is allowed ──┘
//! ```
//! [`Tables`] hold the users, and are filled from the site's log and from files. All doors
//! authenticate here, without touching the disk. A listener may have its own files. A client's
//! rights follow from the [`Realm`] in which it logged in, even when its will is sent days later.

mod access;
mod challenge;
mod identity;
mod locked_out;
mod slow;
mod tables;
mod usage;

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::Anonymous;
pub use crate::certified::{AUTHORITY, Certified, Removal, RemovalHistory};
use crate::passwords::{PASSWORD_BYTES_MAX, Stored};
use crate::rights::{Action, Dollar, Origin, Proof, Realm, Resource, Rights, Rules};
pub use access::Access;
pub use challenge::Challenge;
pub use identity::Identity;
pub use locked_out::LockedOut;
use locked_out::Refusals;
use slow::SlowChecker;
pub use tables::{ANONYMOUS, DEFAULT, Files, Group, Tables, User};
use usage::Usages;
pub use usage::{QuotaLease, Throttled, TooManyConnections, Waits};

/// The longest user name that is accepted unverified. It is limited because it is stored with wills
/// and sessions.
const CLAIMED_BYTES_MAX: usize = 1024;

/// All accounts. If there are none, clients can connect only where anonymous access is allowed.
#[derive(Default)]
pub struct Accounts {
    tables: Mutex<Tables>,
    /// When both are needed, this mutex is locked after `tables`.
    usages: Mutex<Usages>,
    version: AtomicU64,
    /// Whether denied operations are hidden from clients.
    silent_denials: AtomicBool,
    refusals: Mutex<Refusals>,
    slow: SlowChecker,
    hasher: RandomState,
}

/// The credentials from a CONNECT, and facts about its connection.
#[derive(Clone, Copy, Debug)]
pub struct Login<'a> {
    /// User name. `None` means that the client gave none.
    pub user: Option<&'a str>,
    /// Password.
    pub password: Option<&'a [u8]>,
    /// The client id, or the id that will be assigned if the client sent none.
    pub client_id: &'a str,
    /// A verified certificate. If present, it identifies the user, and `user` and
    /// `password` are ignored.
    pub certificate: Option<&'a Certified>,
    /// Whether the listener admits this client without a user name. See [`Anonymous::for_peer`].
    pub anonymous: Anonymous,
    /// The address that wrong passwords are counted against, or `None` for a local socket.
    pub address: Option<IpAddr>,
}

/// A login that was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied {
    /// The user name that the client gave, for logging.
    pub user: Option<String>,
    /// Why the login was refused.
    pub why: Why,
}

/// Reasons to refuse a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// The listener does not admit clients without a user name.
    NoName,
    /// The client has not logged in, and its listener admits such clients only until there are
    /// users.
    NeedsLogin,
    /// The client gave a user name, but no users exist.
    NoUsers,
    /// No user has this name. The client gets the same response as for a wrong password.
    UnknownUser,
    /// The password is wrong.
    WrongPassword,
    /// The user has a certificate and no password.
    NoPassword,
    /// The user's password came from a file or an older version, without the keys for SCRAM.
    NoScramKeys,
    /// The client's messages are not valid SCRAM.
    NoScram,
    /// The account is locked.
    Locked,
    /// The certificate was made before a user of its name was removed.
    OldCertificate,
    /// Too many wrong passwords came from this address. The client may retry later.
    TooManyGuesses,
    /// The users have not been read from the log yet. The client may retry later.
    NotReady,
}

impl Why {
    /// A human-readable description of the reason.
    pub fn words(self) -> &'static str {
        match self {
            Why::NoName => "clients without a user name may not connect there",
            Why::NeedsLogin => {
                "this gateway has users, so give the client one with edge-broker user add, or set \
                 allow_anonymous = \"loopback\" in its listener"
            }
            Why::NoUsers => "there are no users yet",
            Why::UnknownUser => "there is no user of this name",
            Why::WrongPassword => "the password is wrong",
            Why::NoPassword => "the user logs in by its certificate, it has no password",
            Why::NoScramKeys => "the user's password was set without the keys for this SCRAM",
            Why::NoScram => "the client's messages are not those of SCRAM",
            Why::Locked => "the user is locked",
            Why::OldCertificate => {
                "the certificate was made before a user of this name was removed; make a new one \
                 at the gateway"
            }
            Why::TooManyGuesses => "too many wrong passwords came from this address",
            Why::NotReady => "the users are not read yet",
        }
    }

    /// The setting or command with which an operator can resolve the refusal.
    pub fn decided_by(self) -> &'static str {
        match self {
            Why::NoName | Why::NeedsLogin => "mqtt.listener.allow_anonymous",
            Why::NoUsers | Why::UnknownUser => "edge-broker user add",
            Why::WrongPassword | Why::NoPassword | Why::NoScramKeys => "edge-broker user password",
            Why::NoScram => "sasl.mechanism of the client",
            Why::Locked => "edge-broker user set --unlock",
            Why::OldCertificate => "edge-broker certificate client",
            Why::TooManyGuesses | Why::NotReady => "wait",
        }
    }

    /// Whether the same login may succeed later.
    pub fn is_temporary(self) -> bool {
        matches!(self, Why::TooManyGuesses | Why::NotReady)
    }
}

impl fmt::Display for Denied {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(user) = &self.user {
            write!(out, "user {user:?}: ")?;
        }
        write!(out, "{} ({})", self.why.words(), self.why.decided_by())
    }
}

impl std::error::Error for Denied {}

impl Accounts {
    /// Creates an empty set of accounts. For `silent_denials`, see [`Rights::new`].
    pub fn new(silent_denials: bool) -> Accounts {
        Accounts {
            silent_denials: silent_denials.into(),
            ..Accounts::default()
        }
    }

    /// Changes whether clients are told what they may not do. See [`Rights::new`].
    pub fn set_silent(&self, silent_denials: bool) {
        self.update(|_| self.silent_denials.store(silent_denials, Ordering::Relaxed));
    }

    /// Forbids all clients to publish to topics that match `filter`, replacing any previous
    /// reservation.
    pub fn reserve(&self, filter: Option<&str>) {
        if self.lock().reserved.as_deref() != filter {
            self.update(|tables| tables.reserved = filter.map(Arc::from));
        }
    }

    fn silent_denials(&self) -> bool {
        self.silent_denials.load(Ordering::Relaxed)
    }

    /// Changes the tables and increments the version, which makes connections renew their rights.
    pub fn update(&self, change: impl FnOnce(&mut Tables)) {
        let mut tables = self.lock();
        change(&mut tables);
        tables.refresh_decoys();
        base::lock(&self.usages).update_limits(&tables);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Counts a new connection towards its user's quota. `replaces` means that it takes over from
    /// another connection of the same user.
    pub fn lease_quota(
        &self,
        user: Option<&str>,
        replaces: bool,
    ) -> Result<QuotaLease, TooManyConnections> {
        let tables = self.lock();
        base::lock(&self.usages).enter(&tables, user, replaces)
    }

    /// The users that have been throttled by their quotas, in no particular order.
    pub fn throttled(&self) -> Vec<(Option<String>, Throttled)> {
        base::lock(&self.usages).throttled()
    }

    /// A counter that increases with each change to the accounts.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The tables as they are now.
    pub fn tables(&self) -> Tables {
        self.lock().clone()
    }

    /// What a listener's policy for anonymous clients amounts to with the present accounts. It is
    /// never `Auto`.
    pub fn in_effect(&self, anonymous: Anonymous) -> Anonymous {
        match anonymous {
            Anonymous::Auto if self.lock().needs_logins() => Anonymous::No,
            Anonymous::Auto => Anonymous::Loopback,
            policy => policy,
        }
    }

    /// Authenticates a client, and returns its rights or why it may not connect.
    ///
    /// Passwords with a slow hash are checked one at a time on a background thread. A check that
    /// has started completes even if the future is dropped, so the next login with that password is
    /// instant.
    pub async fn login(&self, login: Login<'_>) -> Result<Arc<Rights>, Denied> {
        self.login_at(Realm::default(), login).await
    }

    async fn login_at(&self, realm: Realm, login: Login<'_>) -> Result<Arc<Rights>, Denied> {
        let user = login.certificate.map(|it| &*it.name).or(login.user);
        let proof = self.authenticate(realm, &login).await.map_err(|why| {
            self.note_refusal(&login, why);
            let user = user.map(shorten);
            Denied { user, why }
        })?;
        let is_proved = proof != Proof::Nothing;
        let claimed = user.filter(|name| realm.trusts_names && !is_proved && !name.is_empty());
        let origin = Origin {
            realm,
            claimed: claimed.map(Into::into),
            is_from_realm_file: false,
            is_guest: !is_proved && login.anonymous == Anonymous::Auto,
        };
        let user = user.filter(|_| is_proved);
        Ok(Arc::new(self.rights(user, login.client_id, proof, origin)))
    }

    /// Notes the refusal of a client that would get in if the gateway had no users.
    fn note_refusal(&self, login: &Login<'_>, why: Why) {
        let user = match (why, login.user) {
            _ if login.anonymous != Anonymous::Auto || login.certificate.is_some() => return,
            (Why::NeedsLogin, _) => None,
            (Why::UnknownUser, Some(name)) if !self.lock().is_removed(name) => Some(shorten(name)),
            _ => return,
        };
        let client_id = shorten(login.client_id);
        base::lock(&self.refusals).handle_refusal(Instant::now(), LockedOut { client_id, user });
    }

    /// The clients on this machine that keep being refused for want of a login.
    pub fn locked_out(&self) -> Vec<LockedOut> {
        base::lock(&self.refusals).locked_out(Instant::now())
    }

    /// Recomputes a client's rights. `None` means that the connection must end, because its account
    /// was removed or locked, its password has changed, or it has no login and now needs one.
    pub fn renew(&self, rights: &Rights) -> Option<Arc<Rights>> {
        self.renew_at(rights.origin.realm, rights.origin.is_guest, rights)
    }

    /// Like `renew`, but uses the files of `realm`, which need not be the one in which the client
    /// logged in.
    fn renew_at(&self, realm: Realm, is_guest: bool, rights: &Rights) -> Option<Arc<Rights>> {
        let tables = self.tables();
        if is_guest && tables.needs_logins() {
            return None;
        }
        let tables = tables.at(realm)?;
        let is_proof_valid = match (rights.user(), rights.proof) {
            (Some(user), Proof::Password(fingerprint)) => {
                let stored = tables.password_of(user);
                stored.is_some_and(|stored| self.hasher.hash_one(stored) == fingerprint)
            }
            (Some(user), Proof::Certificate(maker)) => !maker.is_ended_by(tables.removal_of(user)),
            _ => true,
        };
        let is_admitted = is_proof_valid && tables.admits(&Identity::of(rights));
        let origin = Origin {
            realm,
            claimed: rights.origin.claimed.clone().filter(|_| realm.trusts_names),
            is_from_realm_file: false,
            is_guest,
        };
        let (user, client_id) = (rights.user(), rights.client_id());
        is_admitted.then(|| Arc::new(self.rights(user, client_id, rights.proof, origin)))
    }

    /// Checks a permission of a client that is not connected, using the current accounts.
    ///
    /// `who` is `None` for a will stored by version 0.2, which did not record the user. That
    /// version checked a will when its client connected, except if denials were silent. With silent
    /// denials, such a will is therefore allowed only while no client is restricted.
    pub fn allows(
        &self,
        who: Option<&Identity>,
        client_id: &str,
        action: Action,
        resource: Resource<'_>,
    ) -> bool {
        let admits = |who| self.tables_for(who).is_some_and(|it| it.admits(who));
        let rights = match who {
            Some(who) if admits(who) => self.rights_of_identity(who, client_id),
            None if !(self.silent_denials() && self.tables().restricts()) => {
                let mut rights = Rights::default();
                rights.add(&Rules::everything(), Dollar::Included);
                rights.reserved = self.tables().reserved;
                rights
            }
            _ => return false,
        };
        rights.allows(action, resource)
    }

    /// The rights that a client would have if it came back now, or once its user is unlocked.
    /// `None` if its user or its listener is gone.
    pub fn rights_on_return(&self, who: &Identity, client_id: &str) -> Option<Rights> {
        let exists = self.tables_for(who)?.has(who);
        exists.then(|| self.rights_of_identity(who, client_id))
    }

    /// Whether a listener of this gateway still uses the realm in which a client logged in.
    pub fn has_realm_of(&self, who: &Identity) -> bool {
        self.tables_for(who).is_some()
    }

    /// The rights that a user would have with this client id.
    pub fn rights_of(&self, user: &str, client_id: &str) -> Rights {
        self.rights_at(Realm::default(), user, client_id)
    }

    /// Like `rights_of`, but at a listener that may have files of its own.
    pub fn rights_at(&self, realm: Realm, user: &str, client_id: &str) -> Rights {
        let origin = Origin {
            realm,
            ..Origin::default()
        };
        self.rights(Some(user), client_id, Proof::Nothing, origin)
    }

    /// The tables that apply to a disconnected client, or `None` if no listener uses its realm any
    /// more.
    fn tables_for(&self, who: &Identity) -> Option<Tables> {
        let (tables, realm) = (self.tables(), who.realm());
        tables.at(realm).filter(|_| tables.serves(realm))
    }

    fn rights_of_identity(&self, who: &Identity, client_id: &str) -> Rights {
        self.rights(who.user(), client_id, Proof::Nothing, who.origin())
    }

    fn rights(&self, user: Option<&str>, client_id: &str, proof: Proof, origin: Origin) -> Rights {
        let Some(tables) = self.tables().at(origin.realm) else {
            return Rights::default();
        };
        // Denials are not silent while the access file is missing, or every message would be
        // acknowledged and dropped.
        let mut rights = Rights::new(
            user,
            client_id,
            self.silent_denials() && !tables.lacks_access,
        );
        let is_added = user.is_some_and(|name| tables.users.contains_key(name));
        rights.origin = Origin {
            is_from_realm_file: origin.realm.passwords != 0 && !is_added,
            ..origin
        };
        rights.proof = proof;
        tables.add_to(&mut rights);
        rights
    }

    async fn authenticate(&self, realm: Realm, login: &Login<'_>) -> Result<Proof, Why> {
        let tables = self.tables();
        let as_anonymous = |why| match login.anonymous {
            Anonymous::No => Err(why),
            Anonymous::Auto if tables.needs_logins() => Err(Why::NeedsLogin),
            _ => Ok(Proof::Nothing),
        };
        let tables = tables.at(realm).ok_or(Why::NotReady)?;
        if tables.is_unread {
            return Err(Why::NotReady);
        }
        if let Some(Certified { name, maker }) = login.certificate {
            tables.check_name(name)?;
            if maker.is_ended_by(tables.removal_of(name)) {
                return Err(Why::OldCertificate);
            }
            return Ok(Proof::Certificate(*maker));
        }
        let Some(name) = login.user else {
            return as_anonymous(Why::NoName);
        };
        let needs_proof = if realm.trusts_names && as_anonymous(Why::NoName).is_ok() {
            tables.lacks_users || tables.knows(name) || name.len() > CLAIMED_BYTES_MAX
        } else {
            tables.has_passwords()
        };
        match needs_proof {
            true => self.authenticate_by_password(&tables, name, login).await,
            // Many devices, such as those running Tasmota, send a user name even where none is
            // needed.
            false => tables.check_name(name).and(as_anonymous(Why::NoUsers)),
        }
    }

    async fn authenticate_by_password(
        &self,
        tables: &Tables,
        name: &str,
        login: &Login<'_>,
    ) -> Result<Proof, Why> {
        let user_password = tables.password_of(name);
        // Check an unknown name against a decoy, so that it takes as long as a known one. A given
        // name always gets the same decoy.
        let stored = user_password.or_else(|| tables.decoy(self.hasher.hash_one(name)));
        let is_correct = match (stored, login.password) {
            (Some(stored), Some(password)) if password.len() <= PASSWORD_BYTES_MAX => {
                let (is_known, address) = (user_password.is_some(), login.address);
                self.check(stored, password, is_known, address).await?
            }
            _ => false,
        };
        match user_password {
            None if !tables.users.contains_key(name) || tables.is_removed(name) => {
                Err(Why::UnknownUser)
            }
            None => Err(Why::NoPassword),
            Some(_) if !is_correct => Err(Why::WrongPassword),
            Some(_) if tables.is_locked(name) => Err(Why::Locked),
            Some(stored) => Ok(Proof::Password(self.hasher.hash_one(stored))),
        }
    }

    async fn check(
        &self,
        stored: &Stored,
        password: &[u8],
        is_known: bool,
        address: Option<IpAddr>,
    ) -> Result<bool, Why> {
        if stored.is_slow() {
            self.slow.check(stored, password, is_known, address).await
        } else {
            Ok(stored.check(password))
        }
    }

    fn lock(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Shows only the number of users, because debug output ends up in logs.
impl fmt::Debug for Accounts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Accounts({} users)", self.tables().users.len())
    }
}

/// Truncates a user name for logging, because a name may be 65,535 bytes long.
fn shorten(name: &str) -> String {
    name.chars().take(64).collect()
}

#[cfg(test)]
mod tests;
