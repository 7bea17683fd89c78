//! The tables of accounts, and the rules that follow from them for one client. Pure.
//!
//! | client | rules that count |
//! |---|---|
//! | a user that was added | its own, and those of its groups |
//! | a user of a password file, a name in a certificate | those of the group `default` |
//! | a client without a name | those of the group `anonymous`, else of `default` |
//! | each of them | those of groups that name its client id, and those of the access file |
//!
//! While there is no group `default` and no access file, its members may do everything.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::mosquitto::AccessFile;
use crate::passwords::Stored;
use crate::rights::{Dollar, Proof, Rights, Rules};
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
    /// Its password; none for one that has a certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Stored>,
    /// The same password for clients that log in by SCRAM-SHA-256.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scram: Option<Verifier>,
    /// And by SCRAM-SHA-512. A program that reads less than level 6 of the log refuses it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scram_sha512: Option<Verifier>,
    /// Groups that it is in.
    pub groups: Vec<String>,
    /// Rules for it alone.
    pub rules: Rules,
    /// It may not connect.
    pub locked: bool,
    /// When it was added.
    pub added_ms: i64,
}

impl User {
    /// Sets a password, with all that is kept for each way to log in. Takes long for one that was
    /// chosen. False = there was no memory for it.
    pub fn set_password(&mut self, text: &str, is_drawn: bool, salts: [[u8; 16]; 2]) -> bool {
        let [salt, salt_of_scram] = salts;
        let (stored, [of_256, of_512]) = match is_drawn {
            true => (Stored::drawn(text, salt), [DRAWN_ITERATIONS; 2]),
            false => (
                Stored::chosen(text, salt),
                [CHOSEN_ITERATIONS, CHOSEN_ITERATIONS_SHA512],
            ),
        };
        self.scram = Some(Verifier::of(Hash::Sha256, text, salt_of_scram, of_256));
        self.scram_sha512 = Some(Verifier::of(Hash::Sha512, text, salt_of_scram, of_512));
        self.password = stored;
        self.password.is_some()
    }
}

/// Rules for many.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Group {
    /// Client ids that belong to it, beside the users that are in it; `*` stands for any letters.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub client_ids: Vec<String>,
    /// Their rules.
    pub rules: Rules,
}

/// Everything that decides about logins and rights. A copy is cheap.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    /// Users by name.
    pub users: Arc<BTreeMap<String, Arc<User>>>,
    /// Groups by name.
    pub groups: Arc<BTreeMap<String, Arc<Group>>>,
    /// Users of a password file; `None` = there is no such file.
    pub passwords: Option<Arc<BTreeMap<String, Stored>>>,
    /// Rules of an access file; `None` = there is no such file.
    pub access: Option<Arc<AccessFile>>,
    /// Users and groups could not be read yet: nobody logs in.
    pub is_unread: bool,
    /// Passwords whose check costs unknown names as much as known ones.
    decoys: Arc<[Stored]>,
}

/// So many show how costs are spread over all passwords.
const DECOYS_MAX: usize = 64;

impl Tables {
    /// Prepares what follows from the tables.
    pub(super) fn settle(&mut self) {
        let passwords = || {
            let of_users = self
                .users
                .values()
                .filter_map(|user| user.password.as_ref());
            let of_file = self
                .passwords
                .iter()
                .flat_map(|passwords| passwords.values());
            of_users.chain(of_file)
        };
        let step = passwords().count().div_ceil(DECOYS_MAX).max(1);
        self.decoys = passwords().step_by(step).cloned().collect();
    }

    /// Whether any user can log in by a password.
    pub fn has_passwords(&self) -> bool {
        !self.decoys.is_empty() || self.passwords.is_some()
    }

    /// The password of a user. One that was added hides one of the file.
    pub(super) fn password_of(&self, name: &str) -> Option<&Stored> {
        match self.users.get(name) {
            Some(user) => user.password.as_ref(),
            None => self.passwords.as_ref()?.get(name),
        }
    }

    /// Whether the account of a client is there and may connect.
    pub(super) fn has(&self, rights: &Rights) -> bool {
        let Some(user) = rights.user() else {
            return true;
        };
        let is_there = match rights.proof {
            Proof::Password(_) => self.password_of(user).is_some(),
            _ => true,
        };
        is_there && !self.is_locked(user)
    }

    pub(super) fn is_locked(&self, name: &str) -> bool {
        self.users.get(name).is_some_and(|user| user.locked)
    }

    /// Some password, always the same for the same number.
    pub(super) fn decoy(&self, number: u64) -> Option<&Stored> {
        let at = number.checked_rem(self.decoys.len() as u64)?;
        self.decoys.get(at as usize)
    }

    /// Gives a client the rules that count for it.
    pub(super) fn add_to(&self, rights: &mut Rights) {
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
            .filter(|(_, group)| group.names(rights.client_id()));
        groups.extend(by_client_id.map(|(name, _)| name.as_str()));
        let mut rules: Vec<&Rules> = user.iter().map(|user| &user.rules).collect();
        let everything = Rules::everything();
        for name in groups {
            match self.groups.get(name) {
                Some(group) => rules.push(&group.rules),
                None if name == DEFAULT && self.access.is_none() => rules.push(&everything),
                None => {}
            }
        }
        rules
            .into_iter()
            .for_each(|rules| rights.add(rules, Dollar::Included));
        let of_file = self
            .access
            .iter()
            .flat_map(|file| file.rules_of(name.as_deref()));
        of_file.for_each(|rules| rights.add(rules, Dollar::Named));
    }
}

impl Group {
    fn names(&self, client_id: &str) -> bool {
        let mut patterns = self.client_ids.iter();
        patterns.any(|pattern| stands_for(pattern, client_id.as_bytes()))
    }
}
