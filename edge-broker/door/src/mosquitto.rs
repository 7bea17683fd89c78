//! Parses Mosquitto's password files and ACL files.
//!
//! ```text
//! password_file                 acl_file
//!   anna:$7$101$SALT$HASH         topic read public/#         clients without a name
//!                                 user anna
//!                                 topic readwrite plant/#     anna
//!                                 pattern write dev/%u/#      every client
//! ```
//! Two things differ from Mosquitto. Here a denial always wins, whereas Mosquitto lets an allowing
//! `topic` override a denying `pattern`. And clients are notified of denials, unless the
//! configuration says otherwise.

mod slips;

use std::collections::{BTreeMap, BTreeSet};

use self::slips::{BYTE_ORDER_MARK, NO_LINE_FEED, TRAILING_COMMENT};
use crate::check_filter;
use crate::passwords::Stored;
use crate::rights::Rules;

const BOM_IN_NAME: &str = "a byte order mark is a part of the user name, as in Mosquitto; save the \
                           file as UTF-8 without one";
const NO_RULE: &str = "the file has no rule, so it allows nobody anything; `pattern #` allows all";
const NO_COLON: &str = "a line has a user name, a colon and a hash; mosquitto_passwd writes it";

/// A line that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// Number of the line.
    pub line: usize,
    /// A description of the mistake.
    pub what: String,
}

/// The rules of an access file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessFile {
    /// The rules for clients without a user name.
    pub anonymous: Rules,
    /// The rules for each user, by name.
    pub users: BTreeMap<String, Rules>,
    /// The `pattern` rules, which apply to every client.
    pub patterns: Rules,
}

/// Parses a password file into its users and a list of unusable lines.
///
/// If a user has two different lines, neither password is accepted. Mosquitto 2.0 uses one of them,
/// usually the later one, and 2.1 refuses the file.
pub fn read_passwords(text: &str) -> (BTreeMap<String, Stored>, Vec<Mistake>) {
    let mut users = BTreeMap::new();
    if let Some(mistake) = slips::check_encoding(text) {
        return (users, vec![mistake]);
    }
    let (mut names, mut mistakes) = (BTreeSet::new(), Vec::new());
    let has_bom = |line| line == 1 && text.starts_with(BYTE_ORDER_MARK);
    for (line, text) in lines(text) {
        let mut mistake = |what: &str| {
            let what = what.to_owned();
            mistakes.push(Mistake { line, what });
        };
        let name = text.split(':').next().unwrap_or(text).trim_ascii_end();
        match password_in(text) {
            _ if text.contains('\r') => mistake(NO_LINE_FEED),
            _ if has_bom(line) => mistake(BOM_IN_NAME),
            _ if name.is_empty() => mistake("no user name stands before the colon"),
            Ok(same) if users.get(name) == Some(&same) => mistake("an earlier line says the same"),
            _ if !names.insert(name) => {
                users.remove(name);
                mistake("an earlier line names this user, who cannot log in until one is removed");
            }
            Ok(password) => drop(users.insert(name.to_owned(), password)),
            Err(what) => mistake(&slips::check_characters(text).unwrap_or_else(|| what.to_owned())),
        }
    }
    (users, mistakes)
}

/// Warns of user names in a password file that contain invisible or wrongly encoded characters.
pub fn doubt_passwords(text: &str) -> Vec<Mistake> {
    let warning = |(line, text): (usize, &str)| {
        let what = slips::check_characters(text.split_once(':')?.0)?;
        Some(Mistake { line, what })
    };
    let lines = lines(text).filter(|(_, line)| !line.contains('\0'));
    lines.filter_map(warning).collect()
}

/// Parses the password hash in a line. As in Mosquitto, anything after a further colon is ignored.
fn password_in(line: &str) -> Result<Stored, &'static str> {
    let (_, fields) = line.split_once(':').ok_or(NO_COLON)?;
    let hash = fields.split(':').find(|field| !field.is_empty());
    match hash.unwrap_or_default().trim_ascii() {
        hash if hash.starts_with('$') && hash.contains(['#', ' ', '\t']) => Err(TRAILING_COMMENT),
        hash => hash.parse(),
    }
}

/// The numbered lines that are neither empty nor comments. A comment that contains a carriage
/// return is included, because it may hide the rest of the file.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    let is_comment = |line: &str| line.starts_with('#') && !line.contains('\r');
    let lines = (1..).zip(text.lines().map(str::trim_ascii));
    lines.filter(move |(_, line)| !line.is_empty() && !is_comment(line))
}

impl AccessFile {
    /// Parses an access file, or returns all of its mistakes. Any mistake rejects the whole file,
    /// because a skipped line could be a denial.
    pub fn read(text: &str) -> Result<AccessFile, Vec<Mistake>> {
        if let Some(mistake) = slips::check_encoding(text) {
            return Err(vec![mistake]);
        }
        let (mut file, mut user, mut mistakes) = (AccessFile::default(), None, Vec::new());
        for (line, text) in lines(text) {
            let what = match file.parse_line(text, &mut user) {
                _ if text.contains('\r') => NO_LINE_FEED.to_owned(),
                Ok(()) => continue,
                Err(_) if slips::has_trailing_comment(text) => TRAILING_COMMENT.to_owned(),
                Err(what) => slips::check_characters(text).unwrap_or(what),
            };
            mistakes.push(Mistake { line, what });
        }
        match mistakes.is_empty() {
            true => Ok(file),
            false => Err(mistakes),
        }
    }

    /// Warns of lines that are valid but probably do not do what their author intended, either here
    /// or in Mosquitto.
    pub fn doubts(text: &str) -> Vec<Mistake> {
        let warning = |(line, text)| slips::check_rule(text).map(|what| Mistake { line, what });
        let is_empty = lines(text).next().is_none();
        let what = NO_RULE.to_owned();
        let empty = is_empty.then_some(Mistake { line: 1, what });
        lines(text).filter_map(warning).chain(empty).collect()
    }

    /// Parses one line and adds its rule. `user` is the name in the last `user` line.
    fn parse_line<'t>(&mut self, line: &'t str, user: &mut Option<&'t str>) -> Result<(), String> {
        match (first_word(line), *user) {
            (("user", ""), _) => Err("no name follows user".to_owned()),
            (("user", name), _) => {
                *user = Some(name);
                Ok(())
            }
            (("topic", rest), Some(name)) => {
                self.users.entry(name.into()).or_default().add_rule(rest)
            }
            (("topic", rest), None) => self.anonymous.add_rule(rest),
            (("pattern", rest), _) => self.patterns.add_rule(rest),
            // The line is not quoted, because this may be a file with passwords.
            _ => Err("a line begins with user, topic or pattern".to_owned()),
        }
    }
}

impl Rules {
    /// Adds a rule such as `read plant/#`. A single word is always a filter, and grants both read
    /// and write access.
    fn add_rule(&mut self, text: &str) -> Result<(), String> {
        // Only a space ends the first word: to Mosquitto, `read<tab>a/b` is the name of a topic.
        // `deny` followed by a tab is still read as a denial, since that grants nothing.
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
