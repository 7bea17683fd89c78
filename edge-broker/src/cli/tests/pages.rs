//! The pages for people name only things that exist: links and their anchors, files, commands,
//! flags, configuration keys and metrics.
//!
//! A page is read as Markdown with fenced blocks. Commands are checked in `sh` blocks and
//! configurations in `toml` blocks; all other names are checked where they stand in backticks.

use std::fs;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use edge_site::TOPIC_SETTINGS;

use super::{command_of, words};
use crate::cli::{Cli, ServeArgs};
use crate::config::{Config, Source};

/// Names that look like a flag, key or command of the program, and are something else.
const FOREIGN: &[&str] = &[
    "--entity-default",
    "--gc-sections",
    "--quick",
    "--serial",
    "--workspace",
    "admin.sock",
    "edge.check.seat",
    "edge.SITE.seat",
    "topic readwrite $kafka/#",
];

/// Sources that define dotted names other than keys: alarms and record headers.
const DOTTED_NAMES: [&str; 3] = [
    "edge-broker/doctor/src/bundle.rs",
    "edge-broker/alarms/src/table.rs",
    "edge-broker/site/src/model/headers.rs",
];

/// Sources that define metrics.
const METRICS: [&str; 5] = [
    "edge-broker/mqtt-door/src/metrics.rs",
    "edge-broker/device-door/src/metrics.rs",
    "edge-broker/admin/src/metrics.rs",
    "edge-broker/admin/src/fleet/metrics.rs",
    "edge-broker/kafka-door/src/metrics.rs",
];

const README_LINES_MAX: usize = 150;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

/// A page, split into its fenced blocks and the text around them.
struct Page {
    path: String,
    prose: String,
    /// The language and the text of each block.
    blocks: Vec<(String, String)>,
}

impl Page {
    fn new(path: &str, text: &str) -> Page {
        let parts = || text.split("```");
        let blocks = parts().skip(1).step_by(2);
        let blocks = blocks.filter_map(|block| block.split_once('\n'));
        Page {
            path: path.to_owned(),
            prose: parts().step_by(2).collect(),
            blocks: blocks.map(|(a, b)| (a.into(), b.into())).collect(),
        }
    }

    /// The pages at the top of the repository, in `docs` and in `firmware-client`.
    fn all() -> Vec<Page> {
        let mut pages = Vec::new();
        for folder in ["", "docs/", "firmware-client/", "firmware-client/c/"] {
            for entry in fs::read_dir(root().join(folder)).unwrap() {
                let path = format!("{folder}{}", entry.unwrap().file_name().display());
                if path.ends_with(".md") {
                    pages.push(Page::new(&path, &read(&path)));
                }
            }
        }
        pages
    }

    fn folder(&self) -> PathBuf {
        root().join(&self.path).parent().unwrap().to_owned()
    }

    fn blocks_in(&self, language: &str) -> impl Iterator<Item = &str> {
        let blocks = self.blocks.iter().filter(move |(of, _)| of == language);
        blocks.map(|(_, text)| text.as_str())
    }

    /// The names in backticks.
    fn names(&self) -> impl Iterator<Item = String> {
        let names = self.prose.split('`').skip(1).step_by(2);
        let names = names.map(|name| name.split_whitespace().collect::<Vec<_>>().join(" "));
        names.filter(|name| !FOREIGN.contains(&name.as_str()))
    }

    /// Whether a heading has this anchor, by the rule that GitHub uses.
    fn has_anchor(&self, anchor: &str) -> bool {
        let mut headings = self.prose.lines().filter(|line| line.starts_with('#'));
        headings.any(|heading| {
            let title = heading.trim_start_matches('#').trim().to_lowercase();
            let is_kept = |c: &char| c.is_alphanumeric() || " -_".contains(*c);
            let kept: String = title.chars().filter(is_kept).collect();
            kept.replace(' ', "-") == anchor
        })
    }

    fn mistakes(&self) -> Vec<String> {
        let checks = [links, files, commands, flags, keys, configurations, metrics];
        let found = checks.iter().flat_map(|check| check(self));
        found.map(|what| format!("{}: {what}", self.path)).collect()
    }
}

fn links(page: &Page) -> Vec<String> {
    let resolves = |link: &str| match link.split_once('#') {
        None => page.folder().join(link).exists(),
        Some(("", anchor)) => page.has_anchor(anchor),
        Some((file, anchor)) => fs::read_to_string(page.folder().join(file))
            .is_ok_and(|text| Page::new(file, &text).has_anchor(anchor)),
    };
    let links = page.prose.split("](").skip(1);
    let links = links.filter_map(|rest| rest.split(')').next());
    let broken = links.filter(|link| !link.contains("://") && !resolves(link));
    broken.map(|link| format!("broken link {link}")).collect()
}

fn files(page: &Page) -> Vec<String> {
    let is_file = |name: &String| {
        let is_ours = name.contains('/') && !name.starts_with(['/', '~']) && !name.contains(' ');
        let endings = [".rs", ".toml", ".md"];
        is_ours && endings.iter().any(|ending| name.ends_with(ending))
    };
    let exists = |name: &String| root().join(name).exists() || page.folder().join(name).exists();
    let missing = page.names().filter(|name| is_file(name) && !exists(name));
    missing.map(|name| format!("no file {name}")).collect()
}

/// Commands in blocks must be complete. In the text, their arguments and the name of the program
/// may be left out.
fn commands(page: &Page) -> Vec<String> {
    let error = |command: &str| Cli::try_parse_from(words(command)).err().map(|e| e.kind());
    let is_complete = |command: &str| {
        use ErrorKind::{DisplayHelp, DisplayVersion};
        matches!(error(command), None | Some(DisplayHelp | DisplayVersion))
    };
    let is_a_beginning = |command: &str| {
        use ErrorKind::{DisplayHelpOnMissingArgumentOrSubcommand, MissingRequiredArgument};
        let lacking = [
            Some(DisplayHelpOnMissingArgumentOrSubcommand),
            Some(MissingRequiredArgument),
        ];
        is_complete(command) || lacking.contains(&error(command))
    };
    let script: String = page.blocks_in("sh").collect();
    let script = script.replace("\\\n", " ").replace("&&", "\n");
    let in_blocks = script.lines().filter_map(command_of);
    let wrong = in_blocks.filter(|command| !is_complete(command));
    let mut wrong: Vec<String> = wrong.map(str::to_owned).collect();
    let cli = Cli::command();
    for name in page.names() {
        let first = name.split(' ').next().unwrap_or_default();
        let name = match cli.find_subcommand(first).is_some() && !name.contains(" = ") {
            true => format!("edge-broker {name}"),
            false => name,
        };
        let command = command_of(&name).filter(|command| !is_a_beginning(command));
        wrong.extend(command.map(str::to_owned));
    }
    let told = |command: &String| format!("no command {command}");
    wrong.iter().map(told).collect()
}

fn flags(page: &Page) -> Vec<String> {
    fn takes(command: &clap::Command, flag: &str) -> bool {
        let mut arguments = command.get_arguments();
        arguments.any(|argument| argument.get_long() == Some(flag))
            || command.get_subcommands().any(|sub| takes(sub, flag))
    }
    let mut cli = Cli::command();
    cli.build();
    let flag = |name: String| Some(name.strip_prefix("--")?.split(' ').next()?.to_owned());
    let unknown = page.names().filter_map(flag).filter(|f| !takes(&cli, f));
    unknown.map(|flag| format!("no flag --{flag}")).collect()
}

/// The dotted names of all sections and keys. Another test keeps the file equal to the schema.
fn known_keys() -> Vec<String> {
    let mut known: Vec<String> = TOPIC_SETTINGS.iter().map(|s| s.name.into()).collect();
    let sample = read("configs/edge-broker.toml");
    let mut section = "";
    for line in sample.lines() {
        let line = line.strip_prefix("# ").unwrap_or(line);
        let name = line.split(' ').next().unwrap_or_default();
        if name.starts_with('[') {
            section = name.trim_matches(['[', ']']);
            known.push(section.to_owned());
        } else if line[name.len()..].starts_with(" = ") {
            known.push(format!("{section}.{}", name.trim_matches('"')));
        }
    }
    known
}

/// Checks names that begin like a key (`mqtt.…`), sections (`[central.tls]`), and keys that are
/// given a value without their section (`ack = "site"`).
fn keys(page: &Page) -> Vec<String> {
    let known = known_keys();
    let sources = DOTTED_NAMES.map(read).concat();
    let is_section = |first: &str| first == "edge" || known.iter().any(|key| key == first);
    let unknown = |name: String| {
        let word = name.split([' ', '=']).next().unwrap_or_default();
        let key = word.trim_matches(['[', ']']);
        let is_name = key.chars().all(|c| c.is_alphanumeric() || "._".contains(c));
        let is_known = match key.split_once('.') {
            Some((first, _)) if is_section(first) => {
                known.iter().any(|known| known == key) || sources.contains(&format!("\"{key}\""))
            }
            _ if word.starts_with('[') && word.ends_with(']') => known.iter().any(|k| k == key),
            None if name[word.len()..].starts_with(" = ") => {
                known.iter().any(|k| k.ends_with(&format!(".{key}")))
            }
            _ => true,
        };
        (is_name && !is_known).then(|| format!("no key {key}"))
    };
    match page.path.starts_with("firmware-client/") {
        true => Vec::new(), // These pages have formulas and the keys of Cargo.
        false => page.names().filter_map(unknown).collect(),
    }
}

fn configurations(page: &Page) -> Vec<String> {
    let refusal = |text| Config::from_text(text, &Source::BuiltIn, &ServeArgs::default()).err();
    let ours = page.blocks_in("toml");
    let ours = ours.filter(|text| !text.starts_with("[dependencies]"));
    let problems = ours
        .filter_map(refusal)
        .flat_map(|refused| refused.problems);
    let told = |problem| format!("wrong configuration: {problem}");
    problems.map(told).collect()
}

fn metrics(page: &Page) -> Vec<String> {
    let source = METRICS.map(read).concat();
    let exists = |name: &String| {
        let name = name.split('{').next().unwrap_or_default();
        let short = name.trim_start_matches("edge_").trim_end_matches("_total");
        source.contains(&format!("\"{name}\"")) || source.contains(&format!("\"{short}\""))
    };
    let prefixes = [
        "edge_",
        "kafka_brokers",
        "kafka_consumergroup_",
        "kafka_topic_",
    ];
    let is_metric = |name: &String| {
        prefixes.iter().any(|prefix| name.starts_with(prefix)) && !name.contains("::")
    };
    let unknown = page.names().filter(|name| is_metric(name) && !exists(name));
    unknown.map(|name| format!("no metric {name}")).collect()
}

#[test]
fn pages_name_only_things_that_exist() {
    let pages = Page::all();
    assert!(pages.len() > 15, "the pages were not found");
    let mistakes: Vec<String> = pages.iter().flat_map(Page::mistakes).collect();
    assert!(mistakes.is_empty(), "\n{}", mistakes.join("\n"));
}

#[test]
fn each_kind_of_mistake_is_found() {
    let cases = [
        ("[a](nowhere.md)", "broken link nowhere.md"),
        ("[a](mqtt.md#nothing)", "broken link mqtt.md#nothing"),
        ("# Top\n[a](#top) [b](#end)", "broken link #end"),
        ("`bridge/src/none.rs`", "no file bridge/src/none.rs"),
        ("`edge-broker polish`", "no command edge-broker polish"),
        ("`topic drop`", "no command edge-broker topic drop"),
        (
            "```sh\nsudo edge-broker tail \\\n mqtt --all\n```",
            "no command edge-broker tail",
        ),
        (
            "```sh\nedge-broker tail\n```",
            "no command edge-broker tail",
        ),
        ("`--forgot`", "no flag --forgot"),
        ("`mqtt.packets_max`", "no key mqtt.packets_max"),
        ("`edge.forwards=true`", "no key edge.forwards"),
        ("`acks = \"site\"`", "no key acks"),
        ("`[[routes]]`", "no key routes"),
        ("```toml\n[mqtt]\nport = 1\n```", "wrong configuration"),
        ("`edge_alarms{code}`", "no metric edge_alarms"),
    ];
    for (text, expected) in cases {
        let found = Page::new("docs/page.md", text).mistakes();
        let is_expected = found.len() == 1 && found[0].contains(expected);
        assert!(is_expected, "{text}: {found:?}");
    }
}

#[test]
fn the_readme_is_short_and_links_to_every_page() {
    let readme = read("README.md");
    assert!(readme.lines().count() <= README_LINES_MAX);
    for page in Page::all() {
        let is_linked = readme.contains(&format!("]({})", page.path));
        let needs_link = page.path.starts_with("docs/");
        assert!(is_linked || !needs_link, "no link to {}", page.path);
    }
}
