//! Commands, flags and arguments, as the help of each command shows them.

use super::Facts;
use test_support::gateway::program;

pub fn observe() -> Facts {
    let mut facts = Facts::new();
    observe_command(&["edge-broker"], &mut facts);
    facts
}

fn observe_command(words: &[&str], facts: &mut Facts) {
    let help = program().args(&words[1..]).arg("-h").output().unwrap();
    let (name, help) = (words.join(" "), String::from_utf8(help.stdout).unwrap());
    facts.insert(format!("command {name}"));
    let headings = help
        .lines()
        .filter(|it| *it == "Commands:" || it.ends_with(" commands:"));
    let commands = headings.flat_map(|heading| rows(&help, heading));
    for (head, _) in commands.filter(|(head, about)| *head != "help" && !about.is_empty()) {
        observe_command(&[words, &[head]].concat(), facts);
    }
    // A new required argument or flag would break every call, so their number is a fact, too.
    let usage = help.lines().find(|line| line.starts_with("Usage:"));
    let required = usage.unwrap().matches('<').count();
    facts.insert(format!("argument {name}: {required} required"));
    for (at, (head, _)) in rows(&help, "Arguments:").enumerate() {
        let count = if head.ends_with("...") { "many" } else { "one" };
        facts.insert(format!("argument {name}: {count} at place {}", at + 1));
    }
    for (head, about) in rows(&help, "Options:") {
        let value = if head.contains('<') { " VALUE" } else { "" };
        let choices = about.split_once("[possible values: ").map(|it| it.1);
        let choices = choices.and_then(|rest| rest.split(']').next());
        for flag in head.split([' ', ',']).filter(|word| word.starts_with('-')) {
            facts.insert(format!("flag {name} {flag}{value}"));
            let choices = choices.iter().flat_map(|list| list.split(", "));
            facts.extend(choices.map(|choice| format!("flag {name} {flag} {choice}")));
        }
    }
}

/// The two columns of each line below a heading.
fn rows<'h>(help: &'h str, heading: &'h str) -> impl Iterator<Item = (&'h str, &'h str)> {
    let lines = help
        .lines()
        .skip_while(move |line| *line != heading)
        .skip(1);
    let lines = lines.take_while(|line| !line.is_empty()).map(str::trim);
    lines.map(|line| line.split_once("  ").unwrap_or((line, "")))
}
