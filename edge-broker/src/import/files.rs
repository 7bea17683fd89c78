//! A look at the files with users and rights: whether this gateway understands them, and may read
//! them.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use door::filters_overlap;
use door::mosquitto::{AccessFile, Mistake, read_passwords};
use door::rights::Rules;

/// Remedies for all that would differ with this `password_file` or `acl_file`.
pub fn look(option: &str, path: &str) -> Vec<String> {
    let mut remedies = Vec::new();
    if path.starts_with("/etc/mosquitto/") {
        remedies.push(GOES_WITH_PACKAGE.to_owned());
    }
    match fs::read(path) {
        Ok(text) => {
            let mode = fs::metadata(path).map_or(0, |found| found.permissions().mode());
            if mode & 0o004 == 0 {
                remedies.push(NOT_FOR_OTHERS.to_owned());
            }
            remedies.extend(look_into(option, &String::from_utf8_lossy(&text)));
        }
        Err(error) => remedies.push(format!(
            "It cannot be read: {error}. Until it can, nobody has anything by it."
        )),
    }
    remedies
}

const GOES_WITH_PACKAGE: &str = "\
Removing the package mosquitto deletes this file: copy it, and name the copy.";

const NOT_FOR_OTHERS: &str = "\
The gateway runs as another user than mosquitto, and has to read this file. Let a group read it
(chmod 640). Then run `sudo systemctl edit edge-broker`, and write SupplementaryGroups=GROUP below
[Service].";

fn look_into(option: &str, text: &str) -> Vec<String> {
    let mistakes = match option {
        "password_file" => read_passwords(text).1,
        _ => match AccessFile::read(text) {
            Ok(file) => {
                let remedies = overruled(&file).into_iter();
                return remedies.chain(misleading(&file)).collect();
            }
            Err(mistakes) => mistakes,
        },
    };
    let told = |Mistake { line, what }: &Mistake| format!("Mend its line {line}: {what}.");
    mistakes.iter().map(told).collect()
}

/// Lines that mean something else than they seem to, in Mosquitto as well as here.
fn misleading(file: &AccessFile) -> Vec<String> {
    let filters = |rules: &Rules| [&*rules.publish, &rules.subscribe, &rules.deny_publish].concat();
    let users = file.users.values().chain([&file.anonymous]);
    let topics: Vec<String> = users.flat_map(filters).collect();
    let patterns = filters(&file.patterns);
    let named = topics
        .iter()
        .find(|one| one.contains("%c") || one.contains("%u"));
    let named = named.map(|filter| {
        format!("In `topic {filter}`, %c and %u are plain letters. Only `pattern` puts names in.")
    });
    let tabbed = topics
        .iter()
        .chain(&patterns)
        .find(|one| one.contains('\t'));
    let tabbed = tabbed.map(|filter| {
        format!("In `{filter}` the tab is a part of the topic. Write a space after read or write.")
    });
    named.into_iter().chain(tabbed).collect()
}

/// There a `topic` that allows wins over a `pattern` that denies, here a denial always wins.
fn overruled(file: &AccessFile) -> Option<String> {
    let users = file.users.values().chain([&file.anonymous]);
    let allowed = users.flat_map(|rules| rules.publish.iter().chain(&rules.subscribe));
    let allowed: Vec<&String> = allowed.collect();
    let mut denied = file.patterns.deny_publish.iter();
    let denied = denied.find(|denied| {
        let any = denied.replace("%u", "+").replace("%c", "+");
        let mut allowed = allowed.iter();
        allowed.any(|allowed| filters_overlap(any.as_bytes(), allowed.as_bytes()))
    })?;
    Some(format!(
        "`pattern deny {denied}` wins over every `topic` that allows the same. Where that takes\n\
         too much away, write it as `topic deny` below the users that it is for."
    ))
}
