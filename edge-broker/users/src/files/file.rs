//! Watches one password or ACL file, and holds its last usable contents.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use base::Stamp;
use door::mosquitto::{AccessFile, Mistake, doubt_passwords, read_passwords};
use door::passwords::Stored;

/// The maximum file size. Real files are much smaller: 100,000 users take 13 MB.
const FILE_BYTES_MAX: u64 = 32 << 20;

/// The maximum number of warnings reported for one file.
const WARNINGS_MAX: usize = 10;

/// The users of a password file.
pub(super) type Passwords = BTreeMap<String, Stored>;

/// The parsed contents of a password or ACL file.
pub(super) trait Contents: Sized {
    /// The key that names such a file.
    const KEY: &str;
    /// The permission bits that give other users too much access to such a file.
    const TOO_OPEN: u32;

    /// Parses a file, and returns whatever is usable along with the errors.
    fn parse(text: &str) -> (Option<Self>, Vec<Mistake>);

    /// Returns warnings about lines that are valid but probably not what their author meant.
    fn doubts(text: &str) -> Vec<Mistake>;

    /// Describes the contents for a log message.
    fn summary(&self) -> String;
}

impl Contents for Passwords {
    const KEY: &str = "password_file";
    const TOO_OPEN: u32 = 0o006;

    fn parse(text: &str) -> (Option<Self>, Vec<Mistake>) {
        let (users, mistakes) = read_passwords(text);
        (Some(users), mistakes)
    }

    fn doubts(text: &str) -> Vec<Mistake> {
        doubt_passwords(text)
    }

    fn summary(&self) -> String {
        format!("has {} users", self.len())
    }
}

impl Contents for AccessFile {
    const KEY: &str = "acl_file";
    const TOO_OPEN: u32 = 0o002;

    fn parse(text: &str) -> (Option<Self>, Vec<Mistake>) {
        match AccessFile::read(text) {
            Ok(rules) => (Some(rules), Vec::new()),
            Err(mistakes) => (None, mistakes),
        }
    }

    fn doubts(text: &str) -> Vec<Mistake> {
        AccessFile::doubts(text)
    }

    fn summary(&self) -> String {
        "is in use".to_owned()
    }
}

/// A file that is polled for changes.
pub(super) struct File<T> {
    /// The first setting that names the file.
    pub(super) key: String,
    pub(super) path: String,
    /// The last usable contents, or `None` if there have never been any.
    pub(super) contents: Option<Arc<T>>,
    /// Whether the file has contents, and no line is missing from them.
    pub(super) is_complete: bool,
    /// Warnings about the contents. Each begins with the setting, the path and the line number.
    pub(super) doubts: Vec<String>,
    /// The file's stamp when it was read. `Some(None)` means that the file did not exist.
    read: Option<Option<Stamp>>,
    /// The file's stamp at the last check.
    last_stamp: Option<Option<Stamp>>,
    problem: Option<String>,
}

impl<T: Contents> File<T> {
    pub(super) fn of(section: &str, path: &str) -> File<T> {
        File {
            key: format!("{section}.{}", T::KEY),
            path: path.to_owned(),
            contents: None,
            is_complete: false,
            doubts: Vec::new(),
            read: None,
            last_stamp: None,
            problem: None,
        }
    }

    /// Makes the next check reread the file, even if it is unchanged.
    pub(super) fn invalidate(&mut self) {
        self.read = None;
    }

    /// Takes over the contents of `before` if this file has none.
    pub(super) fn inherit(&mut self, before: Option<&File<T>>) {
        if let Some(before) = before.filter(|_| self.contents.is_none()) {
            (self.contents, self.is_complete) = (before.contents.clone(), before.is_complete);
        }
    }

    /// Returns the file's setting, and what is wrong with it.
    pub(super) fn problem(&self) -> Option<(String, String)> {
        Some((self.key.clone(), self.problem.clone()?))
    }

    /// Reads the file if it changed, and returns whether it did. Reading is put off while somebody
    /// writes the file, because half a file would disconnect the clients in the other half.
    pub(super) fn read_if_changed(&mut self) -> bool {
        let stamp = Stamp::of(&self.path);
        let is_stable = self.last_stamp.replace(stamp) == Some(stamp);
        if self.read == Some(stamp) || self.read.is_some() && !is_stable {
            return false;
        }
        self.read = Some(stamp);
        let problem = match read(&self.path) {
            Ok(text) => self.take(&text),
            Err(error) => Some(format!(": {}", base::why_unreadable(&error))),
        };
        self.problem = problem.map(|what| format!("{}{what}", self.name()));
        if let Some(problem) = &self.problem {
            log::error!("{problem}");
        }
        true
    }

    /// Parses `text` and stores whatever is usable. Returns a message with the first error and the
    /// number of further ones.
    fn take(&mut self, text: &str) -> Option<String> {
        let (contents, mistakes) = T::parse(text);
        if let Some(contents) = contents {
            self.warn_of_mode();
            log::info!("{} {}", self.name(), contents.summary());
            (self.contents, self.is_complete) = (Some(Arc::new(contents)), mistakes.is_empty());
            let located = |one: &Mistake| format!("{}:{}: {}", self.name(), one.line, one.what);
            self.doubts = T::doubts(text)
                .iter()
                .take(WARNINGS_MAX)
                .map(located)
                .collect();
            self.doubts.iter().for_each(|doubt| log::warn!("{doubt}"));
        }
        let (first, rest) = mistakes.split_first()?;
        let more = match rest.len() {
            0 => String::new(),
            count => format!(" (and {count} more)"),
        };
        Some(format!(":{}: {}{more}", first.line, first.what))
    }

    /// The setting and the path, which identify the file in messages.
    fn name(&self) -> String {
        format!("{} {}", self.key, self.path)
    }

    /// Logs a warning if the file's permissions are too open.
    fn warn_of_mode(&self) {
        let mode = fs::metadata(&self.path).map_or(0, |found| found.permissions().mode() & 0o777);
        if mode & T::TOO_OPEN != 0 {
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

fn read(path: &str) -> io::Result<String> {
    let mut bytes = Vec::new();
    let file = fs::File::open(path)?;
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("it is larger than 32 MiB"));
    }
    // Lossy decoding is enough, because an MQTT user name is always valid UTF-8.
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
