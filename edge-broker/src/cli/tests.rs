//! Every command that the help shows is one that the program takes.

mod pages;

use clap::CommandFactory;

use super::*;

/// Commands in indented lines, without their comments.
fn commands(text: &str) -> impl Iterator<Item = &str> {
    let indented = text.lines().filter(|line| line.starts_with("  "));
    indented.filter_map(command_of)
}

/// The call of this program in a line of shell, without `sudo`, a comment or a redirection.
fn command_of(line: &str) -> Option<&str> {
    let line = line.trim_start().trim_start_matches("sudo ");
    // A filter may have a # of its own.
    let end = [" #", " >", " | "]
        .into_iter()
        .filter_map(|end| line.find(end));
    let command = line[..end.min().unwrap_or(line.len())].trim();
    command.starts_with("edge-broker ").then_some(command)
}

/// The words of a command as a shell takes them apart; quotes are the only thing it knows.
fn words(command: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    for (at, part) in command.split('\'').enumerate() {
        if at % 2 == 1 {
            words.last_mut().unwrap().push_str(part);
            continue;
        }
        let mut pieces = part.split(' ');
        words.last_mut().unwrap().push_str(pieces.next().unwrap());
        words.extend(pieces.map(str::to_owned));
    }
    words.retain(|word| !word.is_empty());
    words
}

fn check(place: &str, text: &str) -> usize {
    let parsed = |command: &str| {
        if let Err(error) = Cli::try_parse_from(words(command)) {
            panic!("{place} shows a command that is none: {command}\n{error}");
        }
    };
    commands(text).map(parsed).count()
}

#[test]
fn every_example_in_the_help_is_a_command() {
    let mut left = vec![Cli::command()];
    let mut examples = 0;
    while let Some(command) = left.pop() {
        let help = command.get_after_help().map(ToString::to_string);
        let place = format!("{} --help", command.get_name());
        examples += check(&place, &help.unwrap_or_default());
        left.extend(command.get_subcommands().cloned());
    }
    assert!(examples > 10);
}

#[test]
fn quotes_hold_words_together() {
    assert_eq!(words("a 'b c' d=' e'"), ["a", "b c", "d= e"]);
}

#[test]
fn every_command_is_in_one_group_of_the_help() {
    let top = Cli::command();
    let mut all = Vec::from_iter(top.get_subcommands().map(clap::Command::get_name));
    let mut grouped = Vec::from_iter(help::GROUPS.iter().flat_map(|it| it.1.split(' ')));
    all.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, all);
}
