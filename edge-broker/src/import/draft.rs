//! A configuration being built: settings with the lines that they come from, and remarks.

use std::fmt::Write;
use std::path::PathBuf;

use door::escape;
pub use door::toml_string as quoted;
use serde::Serialize;

use super::source::Line;

/// Settings of one section, in order.
#[derive(Default)]
pub struct Section {
    settings: Vec<Setting>,
    /// The section is written as a comment, for a person to open.
    pub is_closed: bool,
}

struct Setting {
    key: &'static str,
    /// As TOML.
    value: String,
    /// The line that it comes from.
    place: String,
}

impl Section {
    /// Sets a key; a later line replaces an earlier one, as in the file that it comes from.
    pub fn add(&mut self, key: &'static str, value: String, line: Option<&Line>) {
        self.settings.retain(|other| other.key != key);
        self.settings.push(Setting {
            key,
            value,
            place: line.map_or(String::new(), |line| line.place.clone()),
        });
    }

    /// Whether no key is set.
    pub fn is_empty(&self) -> bool {
        self.settings.is_empty()
    }

    /// The value of a key, if it is set.
    pub fn get(&self, key: &str) -> Option<&str> {
        let setting = self.settings.iter().find(|setting| setting.key == key);
        setting.map(|setting| setting.value.as_str())
    }
}

/// One `[[uplink]]` and the sections that belong to it.
pub struct Uplink {
    /// Each with its header.
    pub sections: Vec<(&'static str, Section)>,
    /// The uplink is written as a comment, for a person to turn on.
    pub is_off: bool,
}

impl Uplink {
    /// Returns the uplink's part of the file.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for (number, (header, section)) in self.sections.iter().enumerate() {
            text.push('\n');
            if self.is_off && number == 0 {
                write_comment(&mut text, "", OFF);
            }
            write_settings(&mut text, header, section, self.is_off);
        }
        text
    }
}

/// The password of a bridge. Only its path is ever printed.
#[derive(Serialize)]
#[serde(transparent)]
pub struct Password {
    /// The file in which the configuration expects it.
    pub path: PathBuf,
    /// The password itself.
    #[serde(skip)]
    pub text: String,
}

/// Sections, and what is to be said about lines that became no setting.
#[derive(Default)]
pub struct Draft {
    /// `[mqtt]`, `[memory]`, `[log]`; those without settings are left out.
    pub sections: Vec<(&'static str, Section)>,
    /// `[[mqtt.listener]]`
    pub listeners: Vec<Section>,
    /// `[[kafka.listener]]`, where the default one would grant too much.
    pub kafka: Option<Section>,
    /// One for each bridge.
    pub uplinks: Vec<Uplink>,
    /// The passwords that the uplinks need.
    pub passwords: Vec<Password>,
    /// Lines that need somebody, each with what to do.
    pub missing: Vec<Remark>,
    /// Lines that need nothing here.
    pub needless: Vec<Remark>,
    /// Sentences about all that no line says.
    pub differences: Vec<String>,
}

/// Options that the same is to be said about.
#[derive(Serialize)]
pub struct Remark {
    /// Each with its place.
    #[serde(rename = "lines")]
    options: Vec<String>,
    text: String,
}

impl Draft {
    /// The section of this name.
    pub fn section(&mut self, name: &'static str) -> &mut Section {
        let known = self.sections.iter();
        let at = known.take_while(|(other, _)| *other != name).count();
        if at == self.sections.len() {
            self.sections.push((name, Section::default()));
        }
        &mut self.sections[at].1
    }

    /// Says what to do about a line.
    pub fn report_unsupported(&mut self, line: &Line, remedy: &str) {
        remark(&mut self.missing, line, remedy);
    }

    /// Says why a line is needless.
    pub fn spare(&mut self, line: &Line, why: &str) {
        remark(&mut self.needless, line, why);
    }

    /// The file.
    pub fn text(&self, head: &str) -> String {
        let mut text = format!("# {}\n", escape(head));
        for (name, settings) in &self.sections {
            write_section(&mut text, &format!("[{name}]"), settings);
        }
        for settings in &self.listeners {
            write_section(&mut text, "[[mqtt.listener]]", settings);
        }
        if let Some(settings) = &self.kafka {
            write_section(&mut text, "[[kafka.listener]]", settings);
        }
        text.extend(self.uplinks.iter().map(Uplink::text));
        let _ = writeln!(text, "\n# Whatever the file says, this is different here:");
        for difference in &self.differences {
            text.push_str("#\n");
            write_comment(&mut text, "", difference);
        }
        write_remarks(
            &mut text,
            "These lines have no counterpart, or need you:",
            &self.missing,
        );
        write_remarks(
            &mut text,
            "These lines are not needed here:",
            &self.needless,
        );
        text
    }
}

fn remark(remarks: &mut Vec<Remark>, line: &Line, text: &str) {
    let option = format!("{}: {}", line.place, line.shown());
    let option = escape(&option).into_owned();
    match remarks.iter_mut().find(|remark| remark.text == text) {
        Some(known) if known.options.contains(&option) => {}
        Some(known) => known.options.push(option),
        None => remarks.push(Remark {
            options: vec![option],
            text: text.to_owned(),
        }),
    }
}

const CLOSED: &str = "\
CLOSED, because it would grant more than Mosquitto did; the end of this file says why.
To open it, remove the # before its lines.";

const OFF: &str = "\
OFF, because it cannot do what the bridge did; the end of this file says why.
To turn it on, remove the # before the lines of all its sections.";

fn write_section(text: &mut String, header: &str, section: &Section) {
    text.push('\n');
    if section.is_closed {
        write_comment(text, "", CLOSED);
    }
    write_settings(text, header, section, section.is_closed);
}

// Writing to a String cannot fail.
fn write_settings(text: &mut String, header: &str, section: &Section, as_comment: bool) {
    let mark = if as_comment { "# " } else { "" };
    let _ = writeln!(text, "{mark}{header}");
    for one in &section.settings {
        let setting = format!("{mark}{} = {}", one.key, one.value);
        let _ = match one.place.is_empty() {
            true => writeln!(text, "{setting}"),
            false => writeln!(text, "{setting:<48} # {}", escape(&one.place)),
        };
    }
}

/// Writes each line as a comment, whatever characters it holds.
fn write_comment(text: &mut String, indent: &str, lines: &str) {
    for line in lines.lines() {
        let _ = writeln!(text, "# {indent}{}", escape(line));
    }
}

/// Options, and below them what to do.
fn write_remarks(text: &mut String, head: &str, remarks: &[Remark]) {
    if remarks.is_empty() {
        return;
    }
    let _ = writeln!(text, "\n# {head}");
    for remark in remarks {
        let _ = writeln!(text, "#");
        for option in &remark.options {
            let _ = writeln!(text, "# {}", option.trim_end());
        }
        write_comment(text, "    ", &remark.text);
    }
}
