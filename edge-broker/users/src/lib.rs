//! Internal to edge-broker: keeps the doors' accounts in sync with the log and the files.
//!
//! ```text
//!  users, groups and quotas in the log ────┐ polled every second
//!  each password_file and acl_file ────────┴──▶ door::accounts ◀── login, rights: every door
//!        ▲
//!        └── edge-broker user, edge-broker group
//! ```
//! Each gateway of a site follows the same log, so a user added at one can connect to all.
//!
//! Quotas have a table of their own. Setting one therefore changes no right.

mod files;
mod removals;
mod settings;
mod table;

use std::sync::{Arc, Mutex};

use base::{background, lock};
use door::accounts::{Accounts, Group, User};
use door::quota::{Quota, QuotaChange};
use edge_site::{ReadError, Site};

use files::Files;
pub use files::{FileUser, check_files, doubts};
pub use removals::{Removals, last_removal};
pub use settings::{Listener, Paths, Settings};
pub use table::Table;

/// The topic of the log that holds users and their password verifiers.
pub const USERS: &str = "_users";
/// The topic of the log that holds groups.
const GROUPS: &str = "_groups";
/// The topic of the log that holds quotas. They are stored separately from the accounts, so that
/// setting one changes no rights.
const QUOTAS: &str = "_edge_quotas";

/// Users, groups and files, and the accounts that follow from them.
pub struct Users {
    /// The accounts that the doors consult.
    pub accounts: Arc<Accounts>,
    /// Users that were added by a command, and the tombstones of those that were removed.
    pub users: Table<User>,
    /// The removals of each name.
    pub removals: Removals,
    /// Groups.
    pub groups: Table<Group>,
    quotas: Table<Quota>,
    /// Held while a quota is read, changed and stored.
    changing_quota: smol::lock::Mutex<()>,
    files: Mutex<Files>,
    /// Held while the log is read, so that older rows never replace newer ones.
    refreshing: smol::lock::Mutex<()>,
    follower: Mutex<Option<smol::Task<()>>>,
}

/// The password and ACL files of a new configuration, loaded but not yet in use.
pub struct PreparedUsers(Files);

impl PreparedUsers {
    /// Reads the files. Blocks.
    pub fn read(settings: &Settings) -> PreparedUsers {
        let mut files = Files::of(settings);
        files.read_changed();
        PreparedUsers(files)
    }
}

/// The substitute for a group that cannot be read, and whose deny rules are therefore unknown.
fn deny_all_group() -> Group {
    let mut group = Group::default();
    group.rules.deny_publish.push("#".to_owned());
    group.rules.deny_subscribe.push("#".to_owned());
    group
}

impl Users {
    /// Reads all users before any door opens, and follows their changes from then on.
    pub async fn start(site: &Site, settings: &Settings) -> Arc<Users> {
        let users = Users::open(site, settings).await;
        let follower = site.spawn("accounts", users.clone().follow());
        *lock(&users.follower) = Some(follower);
        users
    }

    /// Stops following the changes.
    pub fn stop(&self) {
        lock(&self.follower).take();
    }

    async fn open(site: &Site, settings: &Settings) -> Arc<Users> {
        let users = Arc::new(Users {
            accounts: Arc::new(Accounts::new(settings.are_denials_silent)),
            users: Table::new(site.clone(), USERS).with_stand_in(User::tombstone),
            removals: Removals::of(site),
            groups: Table::new(site.clone(), GROUPS).with_stand_in(deny_all_group),
            quotas: Table::new(site.clone(), QUOTAS),
            changing_quota: smol::lock::Mutex::new(()),
            files: Mutex::new(Files::of(settings)),
            refreshing: smol::lock::Mutex::new(()),
            follower: Mutex::default(),
        });
        users.accounts.update(|tables| tables.is_unread = true);
        users.clone().read_files().await;
        if let Err(error) = users.refresh().await {
            log::error!("nobody can log in until the users can be read from the log: {error}");
        }
        users
    }

    /// Updates the accounts from the current state of the log.
    pub async fn refresh(&self) -> Result<(), ReadError> {
        let _refreshing = self.refreshing.lock().await;
        let (users, groups) = (self.users.all().await?, self.groups.all().await?);
        // The removals are written before the users, so they are read after them.
        let removals = self.removals.all().await?;
        let current = self.accounts.tables();
        let is_same = Arc::ptr_eq(&current.users, &users)
            && Arc::ptr_eq(&current.groups, &groups)
            && Arc::ptr_eq(&current.removals, &removals);
        // Unreadable quotas must not lock anybody out.
        let quotas = self.quotas.all().await.unwrap_or_else(|error| {
            if current.is_unread {
                log::error!(
                    "no quota is enforced until the quotas can be read from the log: {error}"
                );
            }
            current.quotas.clone()
        });
        if current.is_unread || !is_same || !Arc::ptr_eq(&current.quotas, &quotas) {
            self.accounts.update(|tables| {
                (tables.users, tables.groups) = (users, groups);
                tables.removals = removals;
                tables.quotas = quotas;
                tables.is_unread = false;
            });
        }
        Ok(())
    }

    /// Applies `change` to the quota identified by `key`, which comes from `Holder::key`. The new
    /// values are in effect when this returns.
    pub async fn set_quota(&self, key: String, change: QuotaChange) -> Result<(), String> {
        if change.is_empty() {
            return Ok(());
        }
        let _changing = self.changing_quota.lock().await;
        let read_error = |error| format!("the quotas cannot be read: {error}");
        let before = self.quotas.get(&key).await.map_err(read_error)?;
        let mut quota = before.as_deref().copied().unwrap_or_default();
        for (limit, value) in change {
            quota.set(limit, value);
        }
        let stored = match quota.is_empty() {
            true if before.is_none() => return Ok(()),
            true => self.quotas.remove(&key).await,
            false => self.quotas.set(&key, &quota).await,
        };
        stored.map_err(|error| format!("the quota cannot be stored: {error}"))?;
        self.refresh().await.map_err(read_error)
    }

    /// Polls the log and the files for changes, for as long as the gateway runs.
    async fn follow(self: Arc<Self>) {
        loop {
            base::tick::next().await;
            // Ignore errors, because a damaged log repairs itself within seconds. `open` logs them
            // at start-up.
            let _ = self.refresh().await;
            if lock(&self.files).any_configured() {
                self.clone().read_files().await;
            }
        }
    }

    /// Reads the files again, whether they look changed or not.
    pub async fn reload(self: Arc<Self>) {
        lock(&self.files).invalidate();
        self.read_files().await;
    }

    /// Switches to new files, and to the keys of `[mqtt]` that say how they are applied.
    pub fn commit(&self, PreparedUsers(mut new): PreparedUsers) {
        let mut files = lock(&self.files);
        new.inherit_from(&files);
        new.publish(&self.accounts);
        self.accounts.set_silent(new.settings.are_denials_silent);
        *files = new;
    }

    /// Mistakes in the files, each with the setting that names its file.
    pub fn problems(&self) -> Vec<String> {
        let problems = lock(&self.files).problems().into_iter();
        problems.map(|(_, message)| message).collect()
    }

    /// The users of all password files.
    pub fn of_files(&self) -> Vec<FileUser> {
        lock(&self.files).users()
    }

    /// The names in the password files and the rules of the ACL files, as texts that are equal for
    /// files of equal meaning.
    pub fn normal_forms(&self) -> [String; 2] {
        lock(&self.files).normal_forms()
    }

    async fn read_files(self: Arc<Self>) {
        background::unblock(move || lock(&self.files).read(&self.accounts)).await;
    }
}

#[cfg(test)]
mod tests;
