//! The lines of a `mosquitto.conf` and of the files that it includes, in the order in which they
//! count.

use std::path::Path;
use std::{fs, io};

/// An option and where it stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// `mosquitto.conf:12`
    pub place: String,
    /// The file that it stands in: 0 is the main one, and the included ones follow.
    pub file: usize,
    /// The line's number in that file.
    pub number: usize,
    /// Name of the option.
    pub key: String,
    /// Everything after it.
    pub value: String,
}

impl Line {
    /// The first word of the value. Of numbers, flags and choices Mosquitto reads no more, so a
    /// comment may follow them, and a number even without a space. A path is the whole value.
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

    /// The value as true or false; none if Mosquitto takes it for neither.
    pub fn flag(&self) -> Option<bool> {
        match self.word() {
            "true" | "1" => Some(true),
            "false" | "0" => Some(false),
            _ => None,
        }
    }

    /// The line as it may be printed: without a password, even where its option is misspelt, and
    /// without the lines that a lone carriage return has joined to it.
    pub fn shown(&self) -> String {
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
    pub fn names_a_place(&self) -> bool {
        match self.word() {
            "0" => self.key == "listener" && !self.second_word().is_empty(),
            // 2.1 reads a number that begins with 0 as octal, and 2.0 as decimal.
            port => !port.starts_with(['0', '+']) && port.parse::<u16>().is_ok(),
        }
    }
}

/// Reads the file; folders are included where the line stands that names them.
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
    let text = fs::read(file).map_err(|error| named(file, &error))?;
    if text.contains(&0) {
        let error = io::Error::new(io::ErrorKind::InvalidData, UTF_16);
        return Err(named(file, &error));
    }
    let name = file.file_name().unwrap_or(file.as_os_str());
    let name = name.to_string_lossy();
    let mut lines = parse(&name, &String::from_utf8_lossy(&text));
    lines.iter_mut().for_each(drop_remark);
    Ok(lines)
}

const UTF_16: &str = "it is in UTF-16, which Mosquitto does not read either; save it as UTF-8";

/// Mosquitto takes a remark behind a path for a part of it, and then does not find the file. Unless
/// there is a file of that whole name, the path is taken as it was meant.
fn drop_remark(line: &mut Line) {
    let ends = ["file", "path", "_dir", "_location"];
    let is_path = ends.iter().any(|end| line.key.ends_with(end)) && line.key != "persistence_file";
    let marks = [" #", "\t#"].into_iter();
    let remark = marks.filter_map(|mark| line.value.find(mark)).min();
    // A carriage return may hide further lines, and has to be seen.
    let is_remark = is_path && !line.value.contains('\r') && !Path::new(&line.value).exists();
    if let Some(at) = remark.filter(|_| is_remark) {
        line.value = line.value[..at].trim_ascii_end().to_owned();
    }
}

/// The options of one text.
pub fn parse(name: &str, text: &str) -> Vec<Line> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let lines = (1..).zip(text.lines().map(str::trim_ascii));
    // A comment with a carriage return in it is kept, because it may hide the rest of the file.
    let is_comment = |line: &str| line.starts_with('#') && !line.contains('\r');
    let lines = lines.filter(|(_, line)| !line.is_empty() && !is_comment(line));
    let line = |(number, line): (usize, &str)| {
        let (key, value) = line.split_once([' ', '\t']).unwrap_or((line, ""));
        Line {
            place: format!("{name}:{number}"),
            file: 0,
            number,
            key: key.to_owned(),
            value: value.trim_ascii_start().to_owned(),
        }
    };
    lines.map(line).collect()
}

/// In Mosquitto's order, letter by letter: `00.conf A2.conf a1.conf B.conf _.conf`.
fn files_in(folder: &Path) -> io::Result<Vec<std::path::PathBuf>> {
    let entries = fs::read_dir(folder).map_err(|error| named(folder, &error))?;
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|end| end == "conf"));
    files.sort_by_key(|file| {
        let bytes = file.as_os_str().as_encoded_bytes().iter();
        let ranks = bytes.map(|byte| (byte.to_ascii_uppercase(), *byte));
        ranks.collect::<Vec<_>>()
    });
    Ok(files)
}

fn named(file: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", file.display()))
}
