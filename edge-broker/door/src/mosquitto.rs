//! The files in which Mosquitto keeps users and rights, read as they are. Pure.
//!
//! ```text
//! password_file                 acl_file
//!   anna:$7$101$SALT$HASH         topic read public/#         clients without a name
//!                                 user anna
//!                                 topic readwrite plant/#     anna
//!                                 pattern write dev/%u/#      every client
//! ```
//! Two things differ. A denial always wins here; there a `topic` that allows wins over a `pattern`
//! that denies. And a client is told what it may not do, unless the configuration says otherwise.

use std::collections::{BTreeMap, BTreeSet};

use crate::check_filter;
use crate::passwords::Stored;
use crate::rights::Rules;

const NO_LINE_FEED: &str = "a carriage return alone ends no line; save the file with line feeds";

/// A line that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// Number of the line.
    pub line: usize,
    /// Mistake in words.
    pub what: String,
}

/// The rules of an access file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessFile {
    /// Clients without a name.
    pub anonymous: Rules,
    /// Users by name.
    pub users: BTreeMap<String, Rules>,
    /// Every client.
    pub patterns: Rules,
}

/// The users of a password file, and the lines that name none.
///
/// A user with two different lines has neither password. Mosquitto 2.0 takes one of them, usually
/// the later one, and 2.1 refuses the file.
pub fn read_passwords(text: &str) -> (BTreeMap<String, Stored>, Vec<Mistake>) {
    let mut users = BTreeMap::new();
    let mut names = BTreeSet::new();
    let mut mistakes = Vec::new();
    for (line, text) in (1..).zip(text.lines().map(str::trim_ascii)) {
        if text.is_empty() || text.starts_with('#') && !text.contains('\r') {
            continue;
        }
        let mut mistake = |what: &str| {
            let what = what.to_owned();
            mistakes.push(Mistake { line, what });
        };
        let (name, password) = text.split_once(':').unwrap_or((text, ""));
        let name = name.trim_ascii_end();
        match password.trim_ascii_start().parse::<Stored>() {
            _ if text.contains('\r') => mistake(NO_LINE_FEED),
            _ if name.is_empty() => mistake("no user name stands before the colon"),
            Ok(same) if users.get(name) == Some(&same) => mistake("an earlier line says the same"),
            _ if !names.insert(name) => {
                users.remove(name);
                mistake("an earlier line names this user, who cannot log in until one is removed");
            }
            Ok(password) => drop(users.insert(name.to_owned(), password)),
            Err(what) => mistake(what),
        }
    }
    (users, mistakes)
}

impl AccessFile {
    /// Reads one; says all that is wrong with it. A line that was left out could be a denial, so a
    /// file with a mistake is not used.
    pub fn read(text: &str) -> Result<AccessFile, Vec<Mistake>> {
        let mut file = AccessFile::default();
        let mut user = None;
        let mut mistakes = Vec::new();
        for (line, text) in (1..).zip(text.lines().map(str::trim_ascii)) {
            let (word, rest) = first_word(text);
            let done = match word {
                "" => Ok(()),
                _ if text.contains('\r') => Err(NO_LINE_FEED.to_owned()),
                comment if comment.starts_with('#') => Ok(()),
                "user" if rest.is_empty() => Err("no name follows user".to_owned()),
                "user" => {
                    user = Some(rest.to_owned());
                    Ok(())
                }
                "topic" => match &user {
                    Some(name) => file.users.entry(name.clone()).or_default().allow(rest),
                    None => file.anonymous.allow(rest),
                },
                "pattern" => file.patterns.allow(rest),
                word => Err(format!("a line begins with user, topic or pattern: {word}")),
            };
            mistakes.extend(done.err().map(|what| Mistake { line, what }));
        }
        match mistakes.is_empty() {
            true => Ok(file),
            false => Err(mistakes),
        }
    }
}

impl Rules {
    /// `read plant/#`; without a first word, or where it is all there is, both ways.
    fn allow(&mut self, text: &str) -> Result<(), String> {
        // Only a space ends the first word. To Mosquitto, `read<tab>a/b` is the name of a topic.
        // A denial is taken as it was meant, since that grants nothing.
        let (access, filter) = match (first_word(text), text.split_once(' ')) {
            (("deny", filter), _) if !filter.is_empty() => ("deny", filter),
            (_, Some((access, filter))) => (access, filter.trim_ascii_start()),
            (_, None) => ("readwrite", text),
        };
        check_filter(filter)?;
        let lists = match access {
            "read" => vec![&mut self.subscribe],
            "write" => vec![&mut self.publish],
            "readwrite" => vec![&mut self.subscribe, &mut self.publish],
            "deny" => vec![&mut self.deny_subscribe, &mut self.deny_publish],
            word => return Err(format!("read, write, readwrite or deny is allowed: {word}")),
        };
        lists
            .into_iter()
            .for_each(|list| list.push(filter.to_owned()));
        Ok(())
    }
}

fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once([' ', '\t']).unwrap_or((text, ""));
    (word, rest.trim_ascii_start())
}

#[cfg(test)]
mod tests;
