//! The files with users and rights that `[mqtt]` names, read again when they change.
//!
//! A file that cannot be used changes nothing: its users and rules of before go on. Where there are
//! none, at the start, nobody logs in or has rights by it. The gateway itself starts all the same:
//! it may stand where nobody comes by for weeks.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;

use bridge::MqttConfig;
use door::Stamp;
use door::accounts::Accounts;
use door::mosquitto::{AccessFile, Mistake, read_passwords};

/// A larger file is none that people wrote: 100,000 users take 13 MB.
const FILE_BYTES_MAX: u64 = 32 << 20;

/// Both files.
pub(super) struct Files {
    passwords: File,
    access: File,
}

/// One file, as it was when it was read.
struct File {
    /// The setting that names it.
    key: &'static str,
    /// "" = there is none.
    path: String,
    /// As it was read; `Some(None)` = it was not there.
    read: Option<Option<Stamp>>,
    /// As it was at the last look.
    seen: Option<Option<Stamp>>,
    problem: Option<String>,
}

impl Files {
    pub(super) fn of(mqtt: &MqttConfig) -> Files {
        Files {
            passwords: File::of("mqtt.password_file", &mqtt.password_file),
            access: File::of("mqtt.acl_file", &mqtt.acl_file),
        }
    }

    pub(super) fn are_named(&self) -> bool {
        !self.passwords.path.is_empty() || !self.access.path.is_empty()
    }

    /// The next look reads them as if they were new.
    pub(super) fn forget(&mut self) {
        (self.passwords.read, self.access.read) = (None, None);
    }

    pub(super) fn problems(&self) -> Vec<String> {
        let files = [&self.passwords, &self.access].into_iter();
        files.filter_map(|file| file.problem.clone()).collect()
    }

    /// Takes over those that changed. Blocks.
    pub(super) fn read(&mut self, accounts: &Accounts) {
        self.read_passwords(accounts);
        self.read_access(accounts);
    }

    fn read_passwords(&mut self, accounts: &Accounts) {
        let file = &mut self.passwords;
        let users = file
            .changed()
            .map(|text| text.map(|text| read_passwords(&text)));
        match users {
            Some(Ok((users, mistakes))) => {
                file.warn_of_mode(0o006);
                file.judge(mistakes.first().map(|first| told(first, mistakes.len())));
                log::info!("{} has {} users", file.name(), users.len());
                accounts.update(|tables| tables.passwords = Some(users.into()));
            }
            Some(Err(what)) => {
                file.judge(Some(what));
                accounts.update(|tables| {
                    tables.passwords.get_or_insert_default();
                });
            }
            None => {}
        }
    }

    fn read_access(&mut self, accounts: &Accounts) {
        let file = &mut self.access;
        let read = |text: String| {
            let read = AccessFile::read(&text);
            read.map_err(|mistakes| told(&mistakes[0], mistakes.len()))
        };
        match file.changed().map(|text| text.and_then(read)) {
            Some(Ok(rules)) => {
                file.warn_of_mode(0o002);
                file.judge(None);
                log::info!("{} is in use", file.name());
                accounts.update(|tables| tables.access = Some(rules.into()));
            }
            Some(Err(what)) => {
                file.judge(Some(what));
                accounts.update(|tables| {
                    tables.access.get_or_insert_default();
                });
            }
            None => {}
        }
    }
}

impl File {
    fn of(key: &'static str, path: &str) -> File {
        File {
            key,
            path: path.to_owned(),
            read: None,
            seen: None,
            problem: None,
        }
    }

    /// Setting and path.
    fn name(&self) -> String {
        format!("{} {}", self.key, self.path)
    }

    /// The text of a file that changed; none while somebody writes it: half of it would send away
    /// the clients of the other half.
    fn changed(&mut self) -> Option<Result<String, String>> {
        if self.path.is_empty() {
            return None;
        }
        let now = Stamp::of(&self.path);
        let is_quiet = self.seen.replace(now) == Some(now);
        if self.read == Some(now) || self.read.is_some() && !is_quiet {
            return None;
        }
        self.read = Some(now);
        Some(read(&self.path).map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => {
                format!(": {error}; the user that the gateway runs as has to be able to read it")
            }
            _ => format!(": {error}"),
        }))
    }

    /// Notes what is wrong with it, for the log and for `status`.
    fn judge(&mut self, problem: Option<String>) {
        self.problem = problem.map(|what| format!("{}{what}", self.name()));
        if let Some(problem) = &self.problem {
            log::error!("{problem}");
        }
    }

    /// Says that others may do more with it than is good.
    fn warn_of_mode(&self, too_much: u32) {
        let mode = fs::metadata(&self.path).map_or(0, |found| found.permissions().mode() & 0o777);
        if mode & too_much != 0 {
            let may = match mode & 0o002 {
                0 => "read the hashes in it, and try out passwords",
                _ => "change it",
            };
            log::warn!(
                "everybody on this machine may {may}: {} (mode {mode:o}); chmod 640 it, and let \
                 the gateway read it by its group",
                self.name()
            );
        }
    }
}

/// The first mistake, and how many follow.
fn told(first: &Mistake, count: usize) -> String {
    let more = match count {
        1 => String::new(),
        count => format!(" (and {} more)", count - 1),
    };
    format!(":{}: {}{more}", first.line, first.what)
}

fn read(path: &str) -> io::Result<String> {
    let mut bytes = Vec::new();
    let file = fs::File::open(path)?;
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("it is larger than 32 MiB"));
    }
    // A name that is no UTF-8 cannot be that of an MQTT client.
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests;
