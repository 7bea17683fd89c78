//! Accounts: who may connect, and what he may do.
//!
//! ```text
//!             ┌─ certificate ──────────────────────────┐
//!  CONNECT ─▶ ├─ drawn password: one hash ─────────────┼─▶ Rights, made again as `version` grows
//!             ├─ chosen password: slow, one at a time ─┤
//!             └─ no user name, where that is allowed ──┘
//! ```
//! [`Tables`] hold the users. The program fills them from the log of the site and from files. Every
//! door asks here; none asks the disk. A listener may have files of its own. The rights of a client
//! follow from the [`Realm`] in which it logged in, also when its will is sent days later.

mod access;
mod challenge;
mod identity;
mod slow;
mod tables;
mod usage;

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::passwords::{PASSWORD_BYTES_MAX, Stored};
use crate::rights::{Action, Dollar, Origin, Proof, Realm, Resource, Rights, Rules};
pub use access::Access;
pub use challenge::Challenge;
pub use identity::Identity;
use slow::Slow;
pub use tables::{ANONYMOUS, DEFAULT, Files, Group, Tables, User};
use usage::Usages;
#[doc(hidden)]
pub use usage::{QuotaLease, Throttled, TooManyConnections, Waits};

/// A longer user name is not taken without proof, because it is stored with wills and sessions.
const CLAIMED_BYTES_MAX: usize = 1024;

/// All accounts. Without any, clients connect where that is allowed without a user name.
#[derive(Default)]
pub struct Accounts {
    tables: Mutex<Tables>,
    /// This mutex is locked after the tables.
    usages: Mutex<Usages>,
    version: AtomicU64,
    are_silent: AtomicBool,
    slow: Slow,
    hasher: RandomState,
}

/// Facts from a CONNECT and its connection.
#[derive(Clone, Copy, Debug)]
pub struct Login<'a> {
    /// User name. `None` means that the client gave none.
    pub user: Option<&'a str>,
    /// Password.
    pub password: Option<&'a [u8]>,
    /// Client id; for a client that gave none the one that it will get.
    pub client_id: &'a str,
    /// Name in a verified certificate; it is the user, and name and password do not count.
    pub certificate: Option<&'a str>,
    /// Clients without a user name may connect here.
    pub anonymous: bool,
    /// Address that wrong passwords are counted for. `None` means a socket of this machine.
    pub address: Option<IpAddr>,
}

/// A login that was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied {
    /// Name that was given, for the log.
    pub user: Option<String>,
    /// Reason.
    pub why: Why,
}

/// Reasons to refuse a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// Clients without a user name may not connect there.
    NoName,
    /// A name was given, and there is no user at all.
    NoUsers,
    /// No user has this name. The client hears the same as for a wrong password.
    UnknownUser,
    /// The password is wrong.
    WrongPassword,
    /// The user has a certificate and no password.
    NoPassword,
    /// The user's password came from a file or an older version, without the keys for SCRAM.
    NoScramKeys,
    /// The client's messages are not those of SCRAM.
    NoScram,
    /// The account is locked.
    Locked,
    /// Too many wrong passwords came from this address: later.
    TooManyGuesses,
    /// The users are not read from the log yet: later.
    NotReady,
}

impl Why {
    /// The reason in words.
    pub fn words(self) -> &'static str {
        match self {
            Why::NoName => "clients without a user name may not connect there",
            Why::NoUsers => "there are no users yet",
            Why::UnknownUser => "there is no user of this name",
            Why::WrongPassword => "the password is wrong",
            Why::NoPassword => "the user logs in by its certificate, it has no password",
            Why::NoScramKeys => "the user's password was set without the keys for this SCRAM",
            Why::NoScram => "the client's messages are not those of SCRAM",
            Why::Locked => "the user is locked",
            Why::TooManyGuesses => "too many wrong passwords came from this address",
            Why::NotReady => "the users are not read yet",
        }
    }

    /// The setting or the command that decides it.
    pub fn decided_by(self) -> &'static str {
        match self {
            Why::NoName => "mqtt.listener.allow_anonymous",
            Why::NoUsers | Why::UnknownUser => "edge-broker user add",
            Why::WrongPassword | Why::NoPassword | Why::NoScramKeys => "edge-broker user password",
            Why::NoScram => "sasl.mechanism of the client",
            Why::Locked => "edge-broker user set --unlock",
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
    /// Creates an empty set of accounts. For `are_silent`, see [`Rights::new`].
    pub fn new(are_silent: bool) -> Accounts {
        Accounts {
            are_silent: are_silent.into(),
            ..Accounts::default()
        }
    }

    /// Changes whether clients are told what they may not do. See [`Rights::new`].
    pub fn set_silent(&self, are_silent: bool) {
        self.update(|_| self.are_silent.store(are_silent, Ordering::Relaxed));
    }

    /// Closes the topics of a filter to all publishers, in the place of those that were closed.
    #[doc(hidden)]
    pub fn reserve(&self, filter: Option<&str>) {
        if self.lock().reserved.as_deref() != filter {
            self.update(|tables| tables.reserved = filter.map(Arc::from));
        }
    }

    fn are_silent(&self) -> bool {
        self.are_silent.load(Ordering::Relaxed)
    }

    /// Changes the tables; connections ask for their rights again.
    pub fn update(&self, change: impl FnOnce(&mut Tables)) {
        let mut tables = self.lock();
        change(&mut tables);
        tables.settle();
        crate::lock(&self.usages).follow(&tables);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Counts a new connection towards the quota of its user. `replaces`: it takes the place of
    /// another one of that user.
    #[doc(hidden)]
    pub fn lease_quota(
        &self,
        user: Option<&str>,
        replaces: bool,
    ) -> Result<QuotaLease, TooManyConnections> {
        let tables = self.lock();
        crate::lock(&self.usages).enter(&tables, user, replaces)
    }

    /// The users that had to wait for their quotas, in no order.
    #[doc(hidden)]
    pub fn throttled(&self) -> Vec<(Option<String>, Throttled)> {
        crate::lock(&self.usages).throttled()
    }

    /// Grows with each change.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The tables as they are now.
    pub fn tables(&self) -> Tables {
        self.lock().clone()
    }

    /// The rights of a client, or why it may not connect.
    ///
    /// A slow password waits until those before it are checked, on a thread for such work. Dropped
    /// midway, it is checked all the same, and the next login with it takes no time.
    pub async fn login(&self, login: Login<'_>) -> Result<Arc<Rights>, Denied> {
        self.login_at(Realm::default(), login).await
    }

    async fn login_at(&self, realm: Realm, login: Login<'_>) -> Result<Arc<Rights>, Denied> {
        let login = Login {
            certificate: login.certificate.filter(|name| !name.is_empty()),
            ..login
        };
        let user = login.certificate.or(login.user);
        let proof = self.prove(realm, &login).await.map_err(|why| Denied {
            user: user.map(shorten),
            why,
        })?;
        let is_proved = proof != Proof::Nothing;
        let claimed = user.filter(|name| realm.trusts_names && !is_proved && !name.is_empty());
        let origin = Origin {
            realm,
            claimed: claimed.map(Into::into),
            is_of_own_file: false,
        };
        let user = user.filter(|_| is_proved);
        Ok(Arc::new(self.rights(user, login.client_id, proof, origin)))
    }

    /// The rights of a client as they are now. `None` means that its account is gone, locked or has
    /// another password: its connection has to end.
    pub fn renew(&self, rights: &Rights) -> Option<Arc<Rights>> {
        self.renew_at(rights.origin.realm, rights)
    }

    /// Like `renew`, but by the files of a realm, which need not be the one in which the client
    /// logged in.
    fn renew_at(&self, realm: Realm, rights: &Rights) -> Option<Arc<Rights>> {
        let tables = self.tables().at(realm)?;
        let is_same = match (rights.user(), rights.proof) {
            (Some(user), Proof::Password(mark)) => {
                let stored = tables.password_of(user);
                stored.is_some_and(|stored| self.hasher.hash_one(stored) == mark)
            }
            _ => true,
        };
        let is_admitted = is_same && tables.admits(&Identity::of(rights));
        let origin = Origin {
            realm,
            claimed: rights.origin.claimed.clone().filter(|_| realm.trusts_names),
            is_of_own_file: false,
        };
        let (user, client_id) = (rights.user(), rights.client_id());
        is_admitted.then(|| Arc::new(self.rights(user, client_id, rights.proof, origin)))
    }

    /// Whether a client may publish its will now. Its user has to be there; another password is no
    /// reason to let a device look alive.
    pub fn may_publish_will(&self, rights: &Rights, topic: &[u8]) -> bool {
        let (owner, topic) = (Identity::of(rights), Resource::Topic(topic));
        self.allows(Some(&owner), rights.client_id(), Action::Write, topic)
    }

    /// Decides for a client that is not connected, by the accounts as they are now.
    ///
    /// Version 0.2 stored wills without their user, who is `None` here. It checked them when their
    /// client connected, unless clients are told nothing of their rights: then such a will counts
    /// only while everybody may do everything.
    pub fn allows(
        &self,
        who: Option<&Identity>,
        client_id: &str,
        action: Action,
        resource: Resource<'_>,
    ) -> bool {
        let admits = |who| self.tables_for(who).is_some_and(|it| it.admits(who));
        let rights = match who {
            Some(who) if admits(who) => self.rights_by(who, client_id),
            None if !(self.are_silent() && self.tables().restricts()) => {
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
        let is_there = self.tables_for(who)?.has(who);
        is_there.then(|| self.rights_by(who, client_id))
    }

    /// Whether a listener of this gateway has the files by which a client logged in.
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

    /// The tables that decide about a client that is away. Once no listener has its realm, the
    /// files of that realm say nothing about what it may do.
    fn tables_for(&self, who: &Identity) -> Option<Tables> {
        let (tables, realm) = (self.tables(), who.realm());
        tables.at(realm).filter(|_| tables.serves(realm))
    }

    fn rights_by(&self, who: &Identity, client_id: &str) -> Rights {
        self.rights(who.user(), client_id, Proof::Nothing, who.origin())
    }

    fn rights(&self, user: Option<&str>, client_id: &str, proof: Proof, origin: Origin) -> Rights {
        let Some(tables) = self.tables().at(origin.realm) else {
            return Rights::default();
        };
        // Without its access file, a silent gateway would acknowledge and drop every message.
        let mut rights = Rights::new(user, client_id, self.are_silent() && !tables.lacks_access);
        let is_added = user.is_some_and(|name| tables.users.contains_key(name));
        rights.origin = Origin {
            is_of_own_file: origin.realm.passwords != 0 && !is_added,
            ..origin
        };
        rights.proof = proof;
        tables.add_to(&mut rights);
        rights
    }

    async fn prove(&self, realm: Realm, login: &Login<'_>) -> Result<Proof, Why> {
        let tables = self.tables().at(realm).ok_or(Why::NotReady)?;
        if tables.is_unread {
            return Err(Why::NotReady);
        }
        if let Some(name) = login.certificate {
            return tables.check_name(name).map(|()| Proof::Certificate);
        }
        let Some(name) = login.user else {
            return allow(login.anonymous, Why::NoName);
        };
        let needs_proof = match realm.trusts_names && login.anonymous {
            true => tables.lacks_users || tables.knows(name) || name.len() > CLAIMED_BYTES_MAX,
            false => tables.has_passwords(),
        };
        match needs_proof {
            true => self.prove_name(&tables, name, login).await,
            // Many devices always send a name, as Tasmota does, and never needed one.
            false => tables
                .check_name(name)
                .and(allow(login.anonymous, Why::NoUsers)),
        }
    }

    async fn prove_name(
        &self,
        tables: &Tables,
        name: &str,
        login: &Login<'_>,
    ) -> Result<Proof, Why> {
        let known = tables.password_of(name);
        // An unknown name takes the time of a known one: that of the same one each time.
        let stored = known.or_else(|| tables.decoy(self.hasher.hash_one(name)));
        let is_right = match (stored, login.password) {
            (Some(stored), Some(password)) if password.len() <= PASSWORD_BYTES_MAX => {
                let (is_known, address) = (known.is_some(), login.address);
                self.check(stored, password, is_known, address).await?
            }
            _ => false,
        };
        match known {
            None if !tables.users.contains_key(name) || tables.is_removed(name) => {
                Err(Why::UnknownUser)
            }
            None => Err(Why::NoPassword),
            Some(_) if !is_right => Err(Why::WrongPassword),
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
        match stored.is_slow() {
            true => self.slow.check(stored, password, is_known, address).await,
            false => Ok(stored.check(password)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Says how many there are: what is printed for debugging ends in logs.
impl fmt::Debug for Accounts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Accounts({} users)", self.tables().users.len())
    }
}

fn allow(may: bool, why: Why) -> Result<Proof, Why> {
    match may {
        true => Ok(Proof::Nothing),
        false => Err(why),
    }
}

/// Names may have 65,535 bytes, and this one goes into the log.
fn shorten(name: &str) -> String {
    name.chars().take(64).collect()
}

#[cfg(test)]
mod tests;
