//! Loads the password and ACL files that `[mqtt]` and its listeners name, and reloads them when
//! they change.
//!
//! If a file becomes unusable, its previous users and rules stay in effect. If it is unusable at
//! start-up, it grants no logins or rights. The gateway still starts, because it may be unattended
//! for weeks.

mod file;
mod normal_form;

use door::accounts::{self, Accounts};
use door::mosquitto::AccessFile;
use door::rights::Realm;

use self::file::{Contents, File, Passwords};
use crate::settings::{Listener, Paths, Settings};

/// All password and ACL files. A file that several listeners name is read only once.
pub(super) struct Files {
    pub(super) settings: Settings,
    passwords: Vec<File<Passwords>>,
    access: Vec<File<AccessFile>>,
}

/// A user from a password file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileUser {
    /// The user's name.
    pub name: String,
    /// The first setting that names the file.
    pub key: String,
    /// The realm of the first listener at which the user can log in.
    pub realm: Realm,
}

/// Reads the files as a gateway does at start-up. Returns the setting and error message for each
/// file that would raise an alarm.
pub fn check_files(settings: &Settings) -> Vec<(String, String)> {
    let mut files = Files::of(settings);
    files.read_changed();
    files.problems()
}

/// Returns warnings about entries that are valid but probably not what their author meant.
pub fn doubts(settings: &Settings) -> Vec<String> {
    let mut files = Files::of(settings);
    files.read_changed();
    let passwords = files.passwords.iter().flat_map(|file| &file.doubts);
    let access = files.access.iter().flat_map(|file| &file.doubts);
    let line_warnings = passwords.chain(access).cloned();
    let listeners = settings.listeners.iter().enumerate();
    let unproved = listeners.filter(|(_, listener)| files.cannot_authenticate_at(listener));
    let unproved = unproved.map(|(at, _)| {
        format!(
            "mqtt.listener[{at}] has an acl_file with `user` lines and no password_file, so those \
             lines count only for users of `edge-broker user add`; to take the names that clients \
             give, as Mosquitto does, set trust_user_names = true there"
        )
    });
    line_warnings.chain(unproved).collect()
}

impl Files {
    pub(super) fn of(settings: &Settings) -> Files {
        let mut files = Files {
            settings: settings.clone(),
            passwords: Vec::new(),
            access: Vec::new(),
        };
        files.add("mqtt", &settings.files);
        for (at, listener) in settings.listeners.iter().enumerate() {
            files.add(&format!("mqtt.listener[{at}]"), &listener.files);
        }
        files
    }

    fn add(&mut self, section: &str, paths: &Paths) {
        add(&mut self.passwords, section, &paths.passwords);
        add(&mut self.access, section, &paths.access);
    }

    /// Whether the configuration names any file.
    pub(super) fn any_configured(&self) -> bool {
        !self.passwords.is_empty() || !self.access.is_empty()
    }

    /// Makes the next check reread all files, even if they are unchanged.
    pub(super) fn invalidate(&mut self) {
        self.passwords.iter_mut().for_each(File::invalidate);
        self.access.iter_mut().for_each(File::invalidate);
    }

    /// Returns the setting and error message for each file that has an error.
    pub(super) fn problems(&self) -> Vec<(String, String)> {
        let passwords = self.passwords.iter().filter_map(File::problem);
        let access = self.access.iter().filter_map(File::problem);
        passwords.chain(access).collect()
    }

    /// The users of all password files.
    pub(super) fn users(&self) -> Vec<FileUser> {
        let mut users = Vec::new();
        for file in &self.passwords {
            let mut listeners = self.settings.listeners.iter();
            let listener = listeners.find(|one| one.files.passwords == file.path);
            let realm = listener.map_or_else(Realm::default, |one| one.realm);
            let names = file.contents.iter().flat_map(|users| users.keys());
            users.extend(names.map(|name| FileUser {
                name: name.clone(),
                key: file.key.clone(),
                realm,
            }));
        }
        users
    }

    /// Rereads the files that have changed, and updates `accounts`. Blocks.
    pub(super) fn read(&mut self, accounts: &Accounts) {
        // Publish even if there are no files, because the accounts need the listeners' realms.
        if !self.read_changed() && self.any_configured() {
            return;
        }
        self.publish(accounts);
    }

    /// Prepares to replace `before`. A file that is unusable now inherits its contents from
    /// `before`.
    pub(super) fn inherit_from(&mut self, before: &Files) {
        for file in &mut self.passwords {
            file.inherit(find(&before.passwords, &file.path));
        }
        for file in &mut self.access {
            file.inherit(find(&before.access, &file.path));
        }
    }

    /// Updates `accounts` with the contents of the files.
    pub(super) fn publish(&self, accounts: &Accounts) {
        let settings = &self.settings;
        let common = self.contents(&settings.files);
        let realm = |listener: &Listener| (listener.realm, self.contents(&listener.files));
        let realms = settings.listeners.iter().map(realm).collect();
        accounts.update(|tables| {
            tables.slashes_in_names = settings.slashes_in_names;
            tables.set_files(common, realms);
        });
    }

    /// Rereads the files that have changed, and returns whether there were any.
    pub(super) fn read_changed(&mut self) -> bool {
        let passwords = self.passwords.iter_mut().map(File::read_if_changed);
        let access = self.access.iter_mut().map(File::read_if_changed);
        passwords.chain(access).filter(|is_read| *is_read).count() > 0
    }

    /// Returns the contents of a password file and an ACL file. One that has never been read
    /// successfully counts as empty.
    fn contents(&self, paths: &Paths) -> accounts::Files {
        let passwords = find(&self.passwords, &paths.passwords);
        let access = find(&self.access, &paths.access);
        let mut files = accounts::Files::default();
        files.passwords = passwords.map(|file| file.contents.clone().unwrap_or_default());
        files.access = access.map(|file| file.contents.clone().unwrap_or_default());
        files.lacks_users = passwords.is_some_and(|file| !file.is_complete);
        files.lacks_access = access.is_some_and(|file| file.contents.is_none());
        files
    }

    /// Whether the listener's ACL file has per-user rules, although the listener has no password
    /// file or client CA to authenticate those users.
    fn cannot_authenticate_at(&self, listener: &Listener) -> bool {
        let paths = &listener.files;
        let rules = find(&self.access, &paths.access).and_then(|file| file.contents.as_ref());
        let has_names = !paths.passwords.is_empty() || listener.has_names_without_passwords;
        rules.is_some_and(|rules| !rules.users.is_empty()) && !has_names
    }
}

fn add<T: Contents>(files: &mut Vec<File<T>>, section: &str, path: &str) {
    if !path.is_empty() && find(files, path).is_none() {
        files.push(File::of(section, path));
    }
}

fn find<'f, T>(files: &'f [File<T>], path: &str) -> Option<&'f File<T>> {
    files.iter().find(|file| file.path == path)
}

#[cfg(test)]
mod tests;
