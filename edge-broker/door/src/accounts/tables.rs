//! The account tables, and the rules that they give each client. This module does no I/O.
//!
//! | client | rules that apply |
//! |---|---|
//! | a user that was added | its own, and those of its groups |
//! | a user of a password file, a name in a certificate | those of the group `default` |
//! | a client without a name | those of the group `anonymous`, else of `default` |
//! | each of them | those of groups that name its client id, and those of the access file |
//!
//! While there is neither a group `default` nor an access file, the members of `default` may do
//! everything. A removed user therefore leaves a tombstone. Without one, its certificate would
//! count as an unregistered name, and get the rights of `default`.
//!
//! Added users and groups apply at every listener. The password file and the access file depend on
//! the client's realm, and [`Tables::at`] substitutes them for the files of `[mqtt]`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Identity, Removal, RemovalHistory, Why};
use crate::mosquitto::AccessFile;
use crate::passwords::Stored;
use crate::quota::{Holder, Quota};
use crate::rights::{Dollar, Realm, Rights, Rules};
use crate::scram::{CHOSEN_ITERATIONS, CHOSEN_ITERATIONS_SHA512, DRAWN_ITERATIONS, Hash, Verifier};
use crate::stands_for;

/// Group of all clients that have no rules of their own.
pub const DEFAULT: &str = "default";
/// Group of clients without a user name.
pub const ANONYMOUS: &str = "anonymous";

/// A user that was added by a command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct User {
    /// The user's password, or `None` for a user that has a certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Stored>,
    /// The same password for clients that log in by SCRAM-SHA-256.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scram: Option<Verifier>,
    /// The same password for SCRAM-SHA-512. Versions that do not support log format level 6 reject
    /// this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scram_sha512: Option<Verifier>,
    /// The groups that the user belongs to.
    pub groups: Vec<String>,
    /// The user's own rules.
    pub rules: Rules,
    /// Whether the user is barred from connecting.
    pub locked: bool,
    /// When the user was added.
    pub added_ms: i64,
}

/// The `added_ms` of a tombstone.
const REMOVED_MS: i64 = i64::MIN;

impl User {
    /// The entry that remains when a user is removed.
    pub fn tombstone() -> User {
        User {
            locked: true,
            added_ms: REMOVED_MS,
            ..User::default()
        }
    }

    /// Whether the user was removed. A log of version 0.2 can have such an entry with a later
    /// password or without its lock, which makes it a user again.
    pub fn is_tombstone(&self) -> bool {
        self.added_ms == REMOVED_MS && self.locked && self.password.is_none()
    }

    /// Sets the password hash and both SCRAM verifiers. This is slow unless `is_drawn` says that
    /// the password was generated at random. Returns false if there was not enough memory for
    /// hashing.
    pub fn set_password(&mut self, text: &str, is_drawn: bool, salts: [[u8; 16]; 2]) -> bool {
        let [salt, scram_salt] = salts;
        let (stored, [rounds_256, rounds_512]) = match is_drawn {
            true => (Stored::drawn(text, salt), [DRAWN_ITERATIONS; 2]),
            false => (
                Stored::chosen(text, salt),
                [CHOSEN_ITERATIONS, CHOSEN_ITERATIONS_SHA512],
            ),
        };
        self.scram = Some(Verifier::of(Hash::Sha256, text, scram_salt, rounds_256));
        self.scram_sha512 = Some(Verifier::of(Hash::Sha512, text, scram_salt, rounds_512));
        self.password = stored;
        self.password.is_some()
    }
}

/// A set of rules that several users or clients share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Group {
    /// Client ids that belong to the group, in addition to its users. `*` matches any characters.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub client_ids: Vec<String>,
    /// The group's rules.
    pub rules: Rules,
}

/// The contents of the password file and the access file that apply at a listener.
#[derive(Clone, Debug, Default)]
pub struct Files {
    /// Users of a password file. `None` means that there is no such file.
    pub passwords: Option<Arc<BTreeMap<String, Stored>>>,
    /// Rules of an access file. `None` means that there is no such file.
    pub access: Option<Arc<AccessFile>>,
    /// Whether the access file has never been read, so that an empty one stands in for it.
    pub lacks_access: bool,
    /// Whether the password file has never been read or has unusable lines. Any name might then
    /// belong to a user.
    pub lacks_users: bool,
    decoys: Arc<[Stored]>,
}

/// All data that determines logins and rights. Cloning is cheap.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    /// Users by name.
    pub users: Arc<BTreeMap<String, Arc<User>>>,
    /// The removals of each name, which stay when the name is added again.
    pub removals: Arc<BTreeMap<String, Arc<RemovalHistory>>>,
    /// Groups by name.
    pub groups: Arc<BTreeMap<String, Arc<Group>>>,
    /// Quotas by [`Holder::key`].
    pub quotas: Arc<BTreeMap<String, Arc<Quota>>>,
    /// Users of a password file. `None` means that there is no such file.
    pub passwords: Option<Arc<BTreeMap<String, Stored>>>,
    /// Rules of an access file. `None` means that there is no such file.
    pub access: Option<Arc<AccessFile>>,
    /// Whether the users and groups have yet to be read. Until then, all logins are refused.
    pub is_unread: bool,
    /// Whether a name that contains `/` may span several levels in a `pattern` of an access file.
    pub slashes_in_names: bool,
    /// See [`Accounts::reserve`](super::Accounts::reserve).
    pub(super) reserved: Option<Arc<str>>,
    /// See [`Files::lacks_access`].
    pub(super) lacks_access: bool,
    /// See [`Files::lacks_users`].
    pub(super) lacks_users: bool,
    /// The files of each realm that a listener uses. If this is empty, all listeners use the
    /// default realm.
    realms: Arc<BTreeMap<Realm, Files>>,
    /// A sample of stored passwords. Unknown names are checked against them, so that they take as
    /// long as known ones.
    decoys: Arc<[Stored]>,
}

/// The size of the decoy sample, which is enough to represent the hashing costs of all passwords.
const DECOYS_MAX: usize = 64;

impl Tables {
    /// Sets the files of `[mqtt]`, and those of every realm that a listener has.
    pub fn set_files(&mut self, common: Files, realms: BTreeMap<Realm, Files>) {
        self.use_files(common);
        self.realms = Arc::new(realms);
    }

    fn use_files(&mut self, files: Files) {
        (self.passwords, self.access) = (files.passwords, files.access);
        (self.lacks_access, self.lacks_users) = (files.lacks_access, files.lacks_users);
        self.decoys = files.decoys;
    }

    /// Returns the tables with the files of `realm`, or `None` if this gateway does not know that
    /// realm.
    pub fn at(&self, realm: Realm) -> Option<Tables> {
        let mut tables = self.clone();
        if realm != Realm::default() {
            tables.use_files(self.realms.get(&realm)?.clone());
        }
        Some(tables)
    }

    /// Whether an MQTT listener has this realm.
    pub(super) fn serves(&self, realm: Realm) -> bool {
        self.realms.is_empty() || self.realms.contains_key(&realm)
    }

    /// Recomputes the decoys after a change.
    pub(super) fn refresh_decoys(&mut self) {
        self.decoys = decoys(&self.users, self.passwords.as_deref());
        for files in Arc::make_mut(&mut self.realms).values_mut() {
            files.decoys = decoys(&self.users, files.passwords.as_deref());
        }
    }

    /// Whether any user can log in by a password.
    pub fn has_passwords(&self) -> bool {
        !self.decoys.is_empty() || self.passwords.is_some()
    }

    /// Whether the owner has asked for logins, by a user or by a password file at any listener, and
    /// has given the group `anonymous` no rights. A removed user counts, because a removal must not
    /// let anybody in.
    pub(super) fn needs_logins(&self) -> bool {
        self.has_logins() && !self.has_anonymous_rights()
    }

    /// Whether the next user makes logins necessary.
    pub fn is_open_until_a_user(&self) -> bool {
        !self.has_logins() && !self.has_anonymous_rights()
    }

    fn has_anonymous_rights(&self) -> bool {
        let anonymous = self.groups.get(ANONYMOUS).map(|group| &group.rules);
        anonymous.is_some_and(|it| !it.publish.is_empty() || !it.subscribe.is_empty())
    }

    /// Whether there is a user or a password file.
    pub(super) fn has_logins(&self) -> bool {
        let has_file = |files: &Files| files.passwords.is_some();
        !self.users.is_empty() || self.passwords.is_some() || self.realms.values().any(has_file)
    }

    /// The password of a user. An added user takes precedence over an entry in the password file.
    pub(super) fn password_of(&self, name: &str) -> Option<&Stored> {
        match self.users.get(name) {
            Some(user) => user.password.as_ref(),
            None => self.passwords.as_ref()?.get(name),
        }
    }

    /// Whether a client's account exists, even if it is locked.
    pub(super) fn has(&self, identity: &Identity) -> bool {
        let Some(name) = identity.user() else {
            return !identity.claimed().is_some_and(|name| self.knows(name));
        };
        let lacks_password = identity.has_password() && self.password_of(name).is_none();
        !lacks_password && !self.is_removed(name)
    }

    /// Whether a name belongs to a current or removed user. Such a name is never accepted
    /// unverified.
    pub(super) fn knows(&self, name: &str) -> bool {
        self.users.contains_key(name) || self.password_of(name).is_some()
    }

    fn has_access_file(&self) -> bool {
        self.access.is_some() || self.realms.values().any(|files| files.access.is_some())
    }

    /// Whether a client's account exists and may connect.
    pub(super) fn admits(&self, identity: &Identity) -> bool {
        let is_locked = identity.user().is_some_and(|name| self.is_locked(name));
        !self.is_unread && !is_locked && self.has(identity)
    }

    /// Refuses a name that was removed or locked, however the client proves it.
    pub(super) fn check_name(&self, name: &str) -> Result<(), Why> {
        match self.is_locked(name) {
            true if self.is_removed(name) => Err(Why::UnknownUser),
            true => Err(Why::Locked),
            false => Ok(()),
        }
    }

    /// Whether a user of this name was removed.
    pub(super) fn is_removed(&self, name: &str) -> bool {
        self.users.get(name).is_some_and(|user| user.is_tombstone())
    }

    /// The last removal of a user of this name.
    pub(super) fn removal_of(&self, name: &str) -> Option<Removal> {
        self.removals.get(name).map(|history| history.last())
    }

    /// Whether the rights of any client may be restricted.
    pub(super) fn restricts(&self) -> bool {
        let is_open = |user: &Arc<User>| user.groups == [DEFAULT] && user.rules == Rules::default();
        self.has_access_file() || !self.groups.is_empty() || !self.users.values().all(is_open)
    }

    pub(super) fn is_locked(&self, name: &str) -> bool {
        self.users.get(name).is_some_and(|user| user.locked)
    }

    /// Picks a decoy password. The same number always gives the same one.
    pub(super) fn decoy(&self, number: u64) -> Option<&Stored> {
        let at = number.checked_rem(self.decoys.len() as u64)?;
        self.decoys.get(at as usize)
    }

    /// The part of a removed group that has to stay, so that nobody gains a right by the removal.
    ///
    /// The clients of `default` and `anonymous` would fall back on wider rights, and a denial
    /// matters as long as a member has a rule elsewhere that allows something.
    pub fn remainder_of(&self, name: &str) -> Option<Group> {
        let group = self.groups.get(name)?;
        let rules = Rules {
            publish: Vec::new(),
            subscribe: Vec::new(),
            ..group.rules.clone()
        };
        let has_client_ids =
            |(other, group): (&String, &Arc<Group>)| other != name && !group.client_ids.is_empty();
        let has_shared_rules = self.has_access_file() || self.groups.iter().any(has_client_ids);
        let mut members = self.users.values();
        let has_other_grants = members.any(|user| {
            let has_rules = !user.rules.publish.is_empty() || !user.rules.subscribe.is_empty();
            let is_member = user.groups.iter().any(|group| group == name);
            is_member && (has_shared_rules || has_rules || user.groups.len() > 1)
        });
        let denies =
            rules != Rules::default() && (has_other_grants || !group.client_ids.is_empty());
        let client_ids = group.client_ids.clone();
        (denies || [DEFAULT, ANONYMOUS].contains(&name)).then_some(Group { client_ids, rules })
    }

    /// Whether a user of this name was added, or is listed in the password file of any listener.
    pub fn has_user(&self, name: &str) -> bool {
        let realm_files = self.realms.values().flat_map(|files| &files.passwords);
        let mut files = self.passwords.iter().chain(realm_files);
        match self.users.get(name) {
            Some(user) => !user.is_tombstone(),
            None => files.any(|file| file.contains_key(name)),
        }
    }

    /// The quota set directly on a user or group, without inherited values.
    pub fn quota_of(&self, holder: Holder<'_>) -> Quota {
        let quota = self.quotas.get(&holder.key());
        quota.map_or_else(Quota::default, |quota| **quota)
    }

    /// The effective limits of a user, or of the anonymous clients.
    pub fn limits_of(&self, user: Option<&str>) -> Quota {
        if self.quotas.is_empty() {
            return Quota::default();
        }
        let own = self.quota_of(user.map_or(Holder::Group(ANONYMOUS), Holder::User));
        let groups = user.and_then(|name| self.users.get(name));
        let groups = groups.iter().flat_map(|user| &user.groups);
        let groups = groups.filter(|name| *name != DEFAULT);
        let groups = Vec::from_iter(groups.map(|name| self.quota_of(Holder::Group(name))));
        Quota::effective(own, &groups, self.quota_of(Holder::Group(DEFAULT)))
    }

    /// Adds all rules that apply to a client to its rights.
    pub(super) fn add_to(&self, rights: &mut Rights) {
        rights.reserved.clone_from(&self.reserved);
        let name = rights.user().map(str::to_owned);
        let user = name.as_ref().and_then(|name| self.users.get(name));
        let mut groups: Vec<&str> = match (&name, user) {
            (_, Some(user)) => user.groups.iter().map(String::as_str).collect(),
            (None, _) if self.groups.contains_key(ANONYMOUS) => vec![ANONYMOUS],
            _ => vec![DEFAULT],
        };
        let by_client_id = self
            .groups
            .iter()
            .filter(|(_, group)| group.matches_client_id(rights.client_id()));
        groups.extend(by_client_id.map(|(name, _)| name.as_str()));
        let mut rules: Vec<&Rules> = user.iter().map(|user| &user.rules).collect();
        let mut is_unset = false;
        for name in groups {
            match self.groups.get(name) {
                Some(group) => rules.push(&group.rules),
                None => is_unset |= name == DEFAULT,
            }
        }
        rules
            .into_iter()
            .for_each(|rules| rights.add(rules, Dollar::Included));
        if let Some(file) = &self.access {
            let name = name.or_else(|| rights.origin.claimed.as_deref().map(str::to_owned));
            add_file(file, name.as_deref(), self.slashes_in_names, rights);
        } else if is_unset {
            rights.add_default();
        }
    }
}

/// Takes an evenly spaced sample of all stored passwords.
fn decoys(
    users: &BTreeMap<String, Arc<User>>,
    file: Option<&BTreeMap<String, Stored>>,
) -> Arc<[Stored]> {
    let passwords = || {
        let added = users.values().filter_map(|user| user.password.as_ref());
        added.chain(file.into_iter().flat_map(BTreeMap::values))
    };
    let step = passwords().count().div_ceil(DECOYS_MAX).max(1);
    passwords().step_by(step).cloned().collect()
}

/// Gives a client the rules of an access file.
fn add_file(file: &AccessFile, name: Option<&str>, with_slashes: bool, rights: &mut Rights) {
    let own = match name {
        Some(name) => file.users.get(name),
        None => Some(&file.anonymous),
    };
    own.inspect(|rules| rights.add_literal(rules, Dollar::Named));
    // As in Mosquitto, no pattern grants anything to a name with a wildcard in it.
    let is_wild = |name: &str| name.contains(['+', '#']);
    match is_wild(rights.client_id()) || name.is_some_and(is_wild) {
        true => rights.add_patterns(&denials_of(&file.patterns), with_slashes),
        false => rights.add_patterns(&file.patterns, with_slashes),
    }
}

fn denials_of(rules: &Rules) -> Rules {
    Rules {
        deny_publish: rules.deny_publish.clone(),
        deny_subscribe: rules.deny_subscribe.clone(),
        ..Rules::default()
    }
}

impl Group {
    fn matches_client_id(&self, client_id: &str) -> bool {
        let mut patterns = self.client_ids.iter();
        patterns.any(|pattern| stands_for(pattern, client_id.as_bytes()))
    }
}
