//! Builds the TOML output of an import: the settings, each with its source line, and remarks for
//! the operator.

use std::fmt::Write;
use std::path::PathBuf;

use base::escape;
pub use base::toml_string as quoted;
use serde::Serialize;

use super::source::Line;

/// Settings of one section, in order.
#[derive(Default)]
pub struct Section {
    settings: Vec<Setting>,
    /// Whether the section is commented out, for the operator to enable.
    pub is_closed: bool,
}

struct Setting {
    key: &'static str,
    /// The value in TOML syntax.
    value: String,
    /// The location of the source line, or empty if there is none.
    location: String,
}

impl Section {
    /// Sets a key. A later value replaces an earlier one, as in Mosquitto's configuration.
    pub fn add(&mut self, key: &'static str, value: String, line: Option<&Line>) {
        self.settings.retain(|other| other.key != key);
        self.settings.push(Setting {
            key,
            value,
            location: line.map_or(String::new(), |line| line.location.clone()),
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
    /// The sections, each with its TOML header.
    pub sections: Vec<(&'static str, Section)>,
    /// Whether the uplink is commented out, for the operator to enable.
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

/// The generated sections, and remarks on the lines that were not translated to settings.
#[derive(Default)]
pub struct Draft {
    /// Single sections such as `[mqtt]`, `[memory]` and `[log]`, if they have any settings.
    pub sections: Vec<(&'static str, Section)>,
    /// `[[mqtt.listener]]`
    pub listeners: Vec<Section>,
    /// `[[kafka.listener]]`, if the default listener would grant too much access.
    pub kafka: Option<Section>,
    /// One uplink for each bridge.
    pub uplinks: Vec<Uplink>,
    /// The number of outgoing lines whose messages Mosquitto did not queue.
    pub unqueued_lines: usize,
    /// The passwords that the uplinks need.
    pub passwords: Vec<Password>,
    /// Lines that need the operator's attention, each with advice.
    pub missing: Vec<Remark>,
    /// Lines that the gateway does not need.
    pub needless: Vec<Remark>,
    /// General notes on how the gateway differs from Mosquitto.
    pub differences: Vec<String>,
}

/// A remark and the options that it applies to.
#[derive(Serialize)]
pub struct Remark {
    /// The options, each prefixed with its location.
    #[serde(rename = "lines")]
    options: Vec<String>,
    text: String,
}

impl Draft {
    /// Returns the named section, creating it if necessary.
    pub fn section(&mut self, name: &'static str) -> &mut Section {
        let known = self.sections.iter();
        let at = known.take_while(|(other, _)| *other != name).count();
        if at == self.sections.len() {
            self.sections.push((name, Section::default()));
        }
        &mut self.sections[at].1
    }

    /// Reports a line that needs the operator's attention, with advice.
    pub fn report_unsupported(&mut self, line: &Line, remedy: &str) {
        remark(&mut self.missing, line, remedy);
    }

    /// Reports a line that the gateway does not need, with the reason.
    pub fn report_needless(&mut self, line: &Line, why: &str) {
        remark(&mut self.needless, line, why);
    }

    /// Renders the configuration file, with `head` as its opening comment.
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
    let option = format!("{}: {}", line.location, line.redacted());
    let option = escape(&option).into_owned();
    match remarks.iter_mut().find(|remark| remark.text == text) {
        Some(existing) if existing.options.contains(&option) => {}
        Some(existing) => existing.options.push(option),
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
        let _ = match one.location.is_empty() {
            true => writeln!(text, "{setting}"),
            false => writeln!(text, "{setting:<48} # {}", escape(&one.location)),
        };
    }
}

/// Writes each line as a comment, whatever characters it holds.
fn write_comment(text: &mut String, indent: &str, lines: &str) {
    for line in lines.lines() {
        let _ = writeln!(text, "# {indent}{}", escape(line));
    }
}

/// Writes remarks as comments, each with its options first and its advice below.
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
