//! Imports the paths of Mosquitto's password and ACL files, and checks that the gateway can read
//! and parse those files.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use door::filters_overlap;
use door::mosquitto::{AccessFile, Mistake, doubt_passwords, read_passwords};

use super::access::Access;
use super::draft::{Draft, Section, quoted};
use super::source::Line;

const PASSWORD_FILE: &str = "password_file";
const ACL_FILE: &str = "acl_file";

/// The files that all listeners share, which are set in `[mqtt]`. Other files are set on the
/// individual listeners.
pub struct Common<'l> {
    passwords: Option<&'l Line>,
    rights: Option<&'l Line>,
}

impl<'l> Common<'l> {
    /// Adds the shared files to `[mqtt]`, and reports any problems with all files. `is_2_1` means
    /// that the configuration has options that only Mosquitto 2.1 knows.
    pub fn take(draft: &mut Draft, accesses: &[Access<'l>], is_2_1: bool) -> Common<'l> {
        let password_based = accesses.iter().filter(|one| !one.needs_certificate);
        let common = Common {
            passwords: shared(password_based, |one| one.passwords),
            rights: shared(accesses.iter(), |one| one.rights),
        };
        for (key, line) in [(PASSWORD_FILE, common.passwords), (ACL_FILE, common.rights)] {
            if let Some(line) = line {
                let mqtt = draft.section("mqtt");
                mqtt.add(key, quoted(&line.value), Some(line));
            }
        }
        for line in accesses.iter().filter_map(|one| one.passwords) {
            check_file(draft, line, lint_passwords);
        }
        for line in accesses.iter().filter_map(|one| one.rights) {
            take_rights(draft, line, is_2_1);
        }
        common
    }

    /// Adds the files that are not shared to a listener's section.
    pub fn complete(&self, draft: &mut Draft, section: &mut Section, access: &Access) {
        for (key, own, common) in [
            (PASSWORD_FILE, access.passwords, self.passwords),
            (ACL_FILE, access.rights, self.rights),
        ] {
            if let Some(line) = own.filter(|_| common.is_none()) {
                // In a listener's section, a plain `none` would mean no file.
                let folder = if line.value == "none" { "./" } else { "" };
                section.add(key, quoted(&[folder, &line.value].concat()), Some(line));
            }
        }
        if let Some(line) = access.rights.filter(|_| access.takes_any_name()) {
            section.add("trust_user_names", "true".into(), Some(line));
            draft.report_unsupported(line, UNPROVED_NAMES);
        }
    }
}

/// Returns the file that `file` selects, if it is the same for all these listeners and at least one
/// of them is open.
fn shared<'a, 'l: 'a>(
    mut accesses: impl Iterator<Item = &'a Access<'l>> + Clone,
    file: fn(&Access<'l>) -> Option<&'l Line>,
) -> Option<&'l Line> {
    let first = file(accesses.clone().find(|one| one.is_open())?)?;
    let has_it = |one: &Access<'l>| file(one).is_some_and(|own| own.value == first.value);
    accesses.all(has_it).then_some(first)
}

fn take_rights(draft: &mut Draft, line: &Line, is_2_1: bool) {
    // Mosquitto denies access silently, and its clients may rely on that.
    (draft.section("mqtt")).add("not_permitted", quoted("ignore"), Some(line));
    let text = check_file(draft, line, lint_acl);
    let rules = text.and_then(|text| AccessFile::read(&text).ok());
    // If the file cannot be parsed, assume that it has patterns with `%c` or `%u`.
    if !is_2_1 && rules.as_ref().is_none_or(grants_by_placeholder) {
        (draft.section("mqtt")).add("acl_slashes_in_names", "true".into(), Some(line));
        draft.report_unsupported(line, SLASHES);
    }
}

fn grants_by_placeholder(file: &AccessFile) -> bool {
    let mut allowed = file.patterns.publish.iter().chain(&file.patterns.subscribe);
    allowed.any(|filter| has_placeholder(filter))
}

fn has_placeholder(filter: &str) -> bool {
    filter.contains("%c") || filter.contains("%u")
}

/// Checks the file that `line` names and reports any problems, including those that the callback
/// finds in its content. Returns the content if it is readable.
fn check_file(draft: &mut Draft, line: &Line, lint: fn(&str) -> Vec<String>) -> Option<String> {
    let (path, mut remedies) = (&line.value, Vec::new());
    if path.starts_with("/etc/mosquitto/") {
        remedies.push(DELETED_WITH_PACKAGE.to_owned());
    }
    if fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o004 == 0) {
        remedies.push(NOT_WORLD_READABLE.to_owned());
    }
    let text = fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    match &text {
        Ok(text) => remedies.extend(lint(text)),
        Err(error) => remedies.push(format!(
            "Nobody has anything by it until it can be read: {}.",
            base::why_unreadable(error)
        )),
    }
    if !remedies.is_empty() {
        draft.report_unsupported(line, &remedies.join("\n"));
    }
    text.ok()
}

fn lint_passwords(text: &str) -> Vec<String> {
    let mistakes = describe("Fix", read_passwords(text).1);
    mistakes
        .chain(describe("Check", doubt_passwords(text)))
        .collect()
}

fn lint_acl(text: &str) -> Vec<String> {
    match AccessFile::read(text) {
        Ok(file) => {
            let doubts = describe("Check", AccessFile::doubts(text));
            doubts.chain(overruled(&file)).collect()
        }
        Err(mistakes) => describe("Fix", mistakes).collect(),
    }
}

fn describe(verb: &str, mistakes: Vec<Mistake>) -> impl Iterator<Item = String> {
    let mistakes = mistakes.into_iter();
    mistakes.map(move |Mistake { line, what }| format!("{verb} its line {line}: {what}."))
}

/// Warns about each `pattern deny` that overlaps an allowing `topic` line. In Mosquitto the `topic`
/// line wins, but in the gateway a denial always does.
fn overruled(file: &AccessFile) -> Vec<String> {
    let users = file.users.values().chain([&file.anonymous]);
    let allowed = users.flat_map(|rules| rules.publish.iter().chain(&rules.subscribe));
    let allowed: Vec<&String> = allowed.collect();
    let overrules = |denied: &&String| {
        // `%c` or `%u` may expand to several topic levels.
        let mut levels: Vec<&str> = denied
            .split('/')
            .take_while(|it| !has_placeholder(it))
            .collect();
        levels.extend(has_placeholder(denied).then_some("#"));
        let widened = levels.join("/");
        let mut allowed = allowed.iter();
        allowed.any(|allowed| filters_overlap(widened.as_bytes(), allowed.as_bytes()))
    };
    let describe = |denied| {
        format!(
            "`pattern deny {denied}` wins over every `topic` that allows the same. Where that \
             takes\ntoo much away, write it as `topic deny` below the users that it is for."
        )
    };
    let denied = file.patterns.deny_publish.iter();
    denied.filter(overrules).map(describe).collect()
}

const DELETED_WITH_PACKAGE: &str = "\
Removing the package mosquitto deletes this file: copy it, and name the copy.";

const NOT_WORLD_READABLE: &str = "\
The gateway runs as another user than mosquitto, and has to read this file. Let a group read it
(chmod 640). Then run `sudo systemctl edit edge-broker`, and write SupplementaryGroups=GROUP below
[Service].";

const UNPROVED_NAMES: &str = "\
A listener has this file and no passwords, so any client has the rights of the user name that it
gives. trust_user_names = true keeps it so. To end that, give the listener a password_file, and
remove the key.";

const SLASHES: &str = "\
In a `pattern` of Mosquitto 2.0, a user name or client id with / stands for several levels, so the
user a/b reaches topics of the user a. mqtt.acl_slashes_in_names = true keeps it so. Remove the key
if no name has a /, or if you come from Mosquitto 2.1, which grants such a name nothing.";
