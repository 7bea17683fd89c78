//! Decides which accounts a joining gateway adds to a site, and what its clients will notice. Does
//! no I/O.
//!
//! The site's users must keep their passwords, rights and quotas. The gateway therefore adds no
//! account whose name already has a meaning in the site, even if the site's log has no record of
//! it. For example, the group `default` applies without a record, and an added user would shadow
//! one in a password file.

use std::collections::{BTreeMap, BTreeSet};

use door::accounts::{ANONYMOUS, DEFAULT};
use door::quota::Holder;
use serde::{Deserialize, Serialize};

use crate::api::JoinWarning;

/// The kinds of accounts. They are serialised by position, so the order must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    User,
    /// A user in a password file.
    FileUser,
    Device,
    Group,
    Quota,
}

/// The kind and the name of an account.
pub type AccountId = (Kind, String);
/// All accounts of a gateway or a site.
pub type Accounts = BTreeMap<AccountId, Account>;

/// Enough of an account to compare it with another. The default stands for a deleted one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The account is neither locked nor removed.
    pub is_active: bool,
    /// A digest of the salted hash of a password, or of a device's random key.
    pub credential: Option<[u8; 8]>,
    /// A digest of the account's own filters.
    pub rules: [u8; 8],
    /// The groups of a user.
    pub groups: Vec<String>,
    /// The group applies to certain client ids, whichever user has them.
    pub has_client_ids: bool,
}

impl Account {
    /// A user in a password file, whose password is not compared.
    pub fn of_file() -> Account {
        Account {
            is_active: true,
            credential: Some([0; 8]),
            groups: vec![DEFAULT.to_owned()],
            ..Account::default()
        }
    }
}

fn get<'a>(accounts: &'a Accounts, kind: Kind, name: &str) -> Option<&'a Account> {
    accounts.get(&(kind, name.to_owned()))
}

fn user<'a>(accounts: &'a Accounts, name: &str) -> Option<&'a Account> {
    get(accounts, Kind::User, name).or_else(|| get(accounts, Kind::FileUser, name))
}

/// The gateway's own accounts that must not enter the site.
pub fn withheld(own: &Accounts, site: &Accounts) -> BTreeSet<AccountId> {
    let mut groups = BTreeSet::from([DEFAULT, ANONYMOUS]);
    groups.extend(site.values().flat_map(|it| &it.groups).map(String::as_str));
    let has_group = |name: &str| groups.contains(name) || get(site, Kind::Group, name).is_some();
    let mut withheld = BTreeSet::new();
    for (id @ (kind, name), account) in own {
        let affects_site = match kind {
            Kind::User => user(site, name).is_some(),
            Kind::Group => account.has_client_ids || has_group(name),
            Kind::Quota => match Holder::parse(name) {
                Some(Holder::User(name)) => user(site, name).is_some(),
                Some(Holder::Group(name)) => has_group(name),
                None => true,
            },
            Kind::Device | Kind::FileUser => false,
        };
        if affects_site || site.contains_key(id) {
            withheld.insert(id.clone());
        }
    }
    withheld
}

/// The accounts that apply at the gateway once it has joined. It keeps using its own password
/// files.
fn merged(own: &Accounts, site: &Accounts, adds_own: bool) -> Accounts {
    let withheld = withheld(own, site);
    let stays = |id: &AccountId| id.0 == Kind::FileUser || adds_own && !withheld.contains(id);
    let mut merged = site.clone();
    merged.retain(|id, _| id.0 != Kind::FileUser);
    for (id, account) in own.iter().filter(|(id, _)| stays(id)) {
        merged.insert(id.clone(), account.clone());
    }
    merged
}

/// The users and devices that can log in.
fn logins(accounts: &Accounts) -> impl Iterator<Item = (&AccountId, &Account)> {
    accounts
        .iter()
        .filter(|((kind, name), account)| match kind {
            Kind::User | Kind::Device => account.is_active,
            Kind::FileUser => get(accounts, Kind::User, name).is_none(),
            Kind::Group | Kind::Quota => false,
        })
}

fn label((kind, name): &AccountId) -> String {
    match kind {
        Kind::Device => format!("device {name}"),
        _ => format!("user {name}"),
    }
}

fn group<'a>(accounts: &'a Accounts, name: &str) -> Option<&'a Account> {
    get(accounts, Kind::Group, name).filter(|it| it.is_active)
}

fn has_passwords(accounts: &Accounts) -> bool {
    let mut accounts = accounts.iter();
    accounts.any(|(id, account)| id.0 != Kind::Device && account.credential.is_some())
}

fn has_users(accounts: &Accounts) -> bool {
    let mut kinds = accounts.keys().map(|id| id.0);
    kinds.any(|kind| matches!(kind, Kind::User | Kind::FileUser))
}

fn warning(text: &str, names: &[String], fix: &str) -> Option<JoinWarning> {
    (!names.is_empty()).then(|| JoinWarning {
        text: format!("{text}: {}", names.join(", ")),
        fix: fix.to_owned(),
    })
}

const LOGIN_FIX: &str = "the site's users and device keys count from then on: give these clients \
                         a login of the site, or invite from this gateway instead";
const RIGHTS_FIX: &str = "the site's rights count, and may be wider: check them after the join \
                          with edge-broker user list";

/// The warning for the site's users whose names the gateway has `removed`.
pub fn ended_certificates<'n>(
    removed: impl Iterator<Item = &'n String>,
    site: &Accounts,
) -> Option<JoinWarning> {
    let is_active = |name: &&String| user(site, name).is_some_and(|it| it.is_active);
    let names = Vec::from_iter(removed.filter(is_active).cloned());
    let text = "this gateway has removed users of these names, which ends their certificates in \
                the site, too";
    let fix = "if one of them logs in by a certificate, make a new one after the join: \
               edge-broker certificate client NAME";
    warning(text, &names, fix)
}

/// The changes that a join means for clients. Without `adds_own`, the gateway adds no account.
pub fn warnings(own: &Accounts, site: &Accounts, adds_own: bool) -> Vec<JoinWarning> {
    let after = merged(own, site, adds_own);
    let differs = |name: &str| group(own, name) != group(&after, name);
    let (mut stopped, mut changed) = (Vec::new(), Vec::new());
    for (id, old) in logins(own) {
        let new = match id.0 {
            Kind::Device => after.get(id),
            _ => user(&after, &id.1),
        };
        // A user without a password logs in by its certificate.
        let admits = |new: &Account| old.credential.is_none() || old.credential == new.credential;
        let Some(new) = new.filter(|new| new.is_active && admits(new)) else {
            stopped.push(label(id));
            continue;
        };
        let has_other_groups = old.groups != new.groups || old.groups.iter().any(|it| differs(it));
        if old.rules != new.rules || has_other_groups {
            changed.push(label(id));
        }
    }
    if differs(ANONYMOUS) || group(own, ANONYMOUS).is_none() && differs(DEFAULT) {
        changed.push("clients without a user name".to_owned());
    }
    for ((_, name), _) in own.iter().chain(site).filter(|it| it.1.has_client_ids) {
        let clients = format!("the client ids of group {name}");
        if differs(name) && !changed.contains(&clients) {
            changed.push(clients);
        }
    }
    let is_new = |has: fn(&Accounts) -> bool| has(&after) && !(has(own) && has(site));
    let checks_names = is_new(has_passwords) || is_new(has_users);
    let names = checks_names.then(|| JoinWarning {
        text: "only one side has users so far: after the join, every gateway refuses a client \
               that sends an unknown user name, and by default also one that sends none"
            .to_owned(),
        fix: "give such a client a user first, with edge-broker user add NAME; for local clients \
              without a name, you can also set allow_anonymous = \"loopback\" in their listener"
            .to_owned(),
    });
    let stopped = warning("these logins will stop working", &stopped, LOGIN_FIX);
    let changed = warning("these clients will get other rights", &changed, RIGHTS_FIX);
    [stopped, changed, names].into_iter().flatten().collect()
}
