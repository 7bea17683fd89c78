//! Reads the lines of a `mosquitto.conf` and its included files, in the order in which Mosquitto
//! applies them.

use std::path::Path;
use std::{fs, io};

/// An option with its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The location, such as `mosquitto.conf:12`.
    pub location: String,
    /// The index of the line's file. The main file is 0, and included files are numbered from 1.
    pub file: usize,
    /// The line's number in that file.
    pub number: usize,
    /// Name of the option.
    pub key: String,
    /// The rest of the line after the name.
    pub value: String,
}

impl Line {
    /// The first word of the value, which is all that Mosquitto reads of a number, flag or choice.
    /// A comment may follow it, and after a number needs no space. For a path, use the whole value
    /// instead.
    pub fn word(&self) -> &str {
        let word = self.value.split_ascii_whitespace().next().unwrap_or("");
        let before = word.split('#').next();
        let number = before.filter(|before| before.parse::<i64>().is_ok());
        number.unwrap_or(word)
    }

    /// The second word of the value, unless it begins a comment.
    pub fn second_word(&self) -> &str {
        let word = self.value.split_ascii_whitespace().nth(1);
        word.filter(|word| !word.starts_with('#')).unwrap_or("")
    }

    /// Parses the value as a boolean, or returns `None` if Mosquitto would reject it.
    pub fn flag(&self) -> Option<bool> {
        match self.word() {
            "true" | "1" => Some(true),
            "false" | "0" => Some(false),
            _ => None,
        }
    }

    /// Returns the line in a form that is safe to print. Passwords are removed even if their option
    /// is misspelt, and so is everything after a lone carriage return.
    pub fn redacted(&self) -> String {
        let whole = format!("{} {}", self.key, self.value);
        let first = whole.split('\r').next().unwrap_or_default();
        let option = first.split([' ', '=', ':']).next().unwrap_or_default();
        let name = option.replace('\0', "").to_ascii_lowercase();
        let before_at = first.rsplit_once('@').map(|(before, _)| before);
        let has_login = before_at.is_some_and(|it| it.contains(':') || name.starts_with("addr"));
        let is_secret =
            name.contains("pass") && !name.contains("file") || name == "bridge_psk" || has_login;
        match () {
            () if is_secret => format!("{option} …"),
            () if first.len() < whole.len() => format!("{first} …"),
            () => whole,
        }
    }

    /// Whether the value of a `listener` or a `port` is a port, or 0 and the path of a socket.
    pub fn is_valid_endpoint(&self) -> bool {
        match self.word() {
            "0" => self.key == "listener" && !self.second_word().is_empty(),
            // 2.1 reads a number that begins with 0 as octal, and 2.0 as decimal.
            port => !port.starts_with(['0', '+']) && port.parse::<u16>().is_ok(),
        }
    }
}

/// Reads a file, replacing each `include_dir` line with the lines of the files in that folder.
pub fn read(file: &Path) -> io::Result<Vec<Line>> {
    let mut lines = Vec::new();
    let mut included_count = 0;
    for line in lines_of(file)? {
        match line.key.as_str() {
            "include_dir" => {
                for included in files_in(Path::new(&line.value))? {
                    included_count += 1;
                    let file = included_count;
                    let more = lines_of(&included)?.into_iter();
                    lines.extend(more.map(|line| Line { file, ..line }));
                }
            }
            _ => lines.push(line),
        }
    }
    Ok(lines)
}

fn lines_of(file: &Path) -> io::Result<Vec<Line>> {
    let text = fs::read(file).map_err(|error| with_path(file, &error))?;
    if text.contains(&0) {
        let error = io::Error::new(io::ErrorKind::InvalidData, UTF_16);
        return Err(with_path(file, &error));
    }
    let name = file.file_name().unwrap_or(file.as_os_str());
    let name = name.to_string_lossy();
    let mut lines = parse(&name, &String::from_utf8_lossy(&text));
    lines.iter_mut().for_each(strip_comment);
    Ok(lines)
}

const UTF_16: &str = "it is in UTF-16, which Mosquitto does not read either; save it as UTF-8";

/// Strips a trailing comment from a path, unless a file with the full name exists. Mosquitto would
/// treat the comment as part of the path and fail to find the file.
fn strip_comment(line: &mut Line) {
    let ends = ["file", "path", "_dir", "_location"];
    let is_path = ends.iter().any(|end| line.key.ends_with(end)) && line.key != "persistence_file";
    let marks = [" #", "\t#"].into_iter();
    let comment_start = marks.filter_map(|mark| line.value.find(mark)).min();
    // Keep a value with a carriage return, which may hide further lines and must be reported.
    let may_strip = is_path && !line.value.contains('\r') && !Path::new(&line.value).exists();
    if let Some(at) = comment_start.filter(|_| may_strip) {
        line.value = line.value[..at].trim_ascii_end().to_owned();
    }
}

/// Parses the options in `text`. `name` is the file name to use in their locations.
pub fn parse(name: &str, text: &str) -> Vec<Line> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let lines = (1..).zip(text.lines().map(str::trim_ascii));
    // A comment with a carriage return in it is kept, because it may hide the rest of the file.
    let is_comment = |line: &str| line.starts_with('#') && !line.contains('\r');
    let lines = lines.filter(|(_, line)| !line.is_empty() && !is_comment(line));
    let line = |(number, line): (usize, &str)| {
        let (key, value) = line.split_once([' ', '\t']).unwrap_or((line, ""));
        Line {
            location: format!("{name}:{number}"),
            file: 0,
            number,
            key: key.to_owned(),
            value: value.trim_ascii_start().to_owned(),
        }
    };
    lines.map(line).collect()
}

/// Lists a folder's `.conf` files in the order in which Mosquitto reads them, such as
/// `00.conf A2.conf a1.conf B.conf _.conf`.
fn files_in(folder: &Path) -> io::Result<Vec<std::path::PathBuf>> {
    let entries = fs::read_dir(folder).map_err(|error| with_path(folder, &error))?;
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|end| end == "conf"));
    files.sort_by_key(|file| {
        let bytes = file.as_os_str().as_encoded_bytes().iter();
        let ranks = bytes.map(|byte| (byte.to_ascii_uppercase(), *byte));
        ranks.collect::<Vec<_>>()
    });
    Ok(files)
}

fn with_path(file: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", file.display()))
}
