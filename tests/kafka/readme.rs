//! The commands of the README, taken from the page and given to a shell as they are printed.
//!
//! They run in a network of their own, where the usual ports are free. Two of them have a stand-in,
//! because each takes many minutes:
//!
//! - `cargo install` is not run. Cargo resolves the package that it names, with its `--locked`, and
//!   the program of the tests is put on the `PATH`. `EDGE_README_INSTALL=1` runs the real command.
//! - `tests/run` is what runs this test, so it gets `--list` and only checks its arguments.

use std::path::Path;
use std::process::Command;

use test_support::lan::Lan;
use test_support::process::{Process, TIMEOUT};
use test_support::{eventually, proved, scratch, setting};

/// The commands of the page in their order: those of each shell block, and `serve` in a sentence.
fn commands(page: &str) -> Vec<&str> {
    let mut commands = Vec::new();
    for (at, part) in page.split("```").enumerate() {
        if at % 2 == 0 {
            let quoted = part.split('`').skip(1).step_by(2);
            commands.extend(quoted.filter(|words| words.starts_with("edge-broker serve")));
        } else if let Some(block) = part.strip_prefix("sh\n") {
            commands.extend(block.lines().flat_map(|line| line.split(" && ")));
        }
    }
    commands
}

/// A shell at the top of the repository. Programs are installed, and data kept, below `home`.
fn shell(home: &Path, line: &str) -> Command {
    let mut shell = Command::new("bash");
    shell.args(["-c", line]).current_dir("..");
    let path = format!("{}/bin:{}", home.display(), std::env::var("PATH").unwrap());
    shell.env("PATH", path).env_remove("EDGE_BROKER_CONFIG");
    shell.env("CARGO_INSTALL_ROOT", home);
    shell.env("STATE_DIRECTORY", home.join("data"));
    shell
}

fn install(home: &Path, command: &str) {
    if setting("EDGE_README_INSTALL", 0) == 1 {
        return assert!(shell(home, command).status().unwrap().success());
    }
    let resolve = command.replace("install", "tree --depth 0");
    let resolve = resolve.replace("--path", "--manifest-path") + "/Cargo.toml";
    let package = Process::start(&mut shell(home, &resolve)).finish();
    assert!(package[0].starts_with("edge-broker v"), "{package:?}");
    std::fs::create_dir(home.join("bin")).unwrap();
    let program = env!("CARGO_BIN_EXE_edge-broker");
    std::os::unix::fs::symlink(program, home.join("bin/edge-broker")).unwrap();
}

/// The comment behind a command shows its output if it begins with `acked`, `OK` or `PASS`.
fn check_comment(line: &str, printed: &str) {
    let comment = line.split_once(" # ").map_or("", |it| it.1);
    if ["acked ", "OK", "PASS "]
        .iter()
        .any(|word| comment.starts_with(word))
    {
        let is_figure = |word: &str| word.starts_with(|first: char| first.is_ascii_digit());
        let words = comment.split(' ').take_while(|word| !is_figure(word));
        let shown = words.collect::<Vec<_>>().join(" ");
        assert!(
            printed.lines().any(|it| it.starts_with(&shown)),
            "{line}\n{printed}"
        );
    }
}

#[test]
fn the_commands_work_as_they_are_printed() {
    let page = std::fs::read_to_string("../README.md").unwrap();
    let (commands, lan, home) = (commands(&page), Lan::new(1), scratch());
    let start = |line: &str| lan.run_at(1, || Process::start(&mut shell(home.path(), line)));
    let (mut gateway, mut payloads, mut readers) = (None, Vec::new(), 0);
    for line in &commands {
        let command = line.split(" # ").next().unwrap().trim();
        let words: Vec<&str> = command.split(' ').collect();
        match words[..] {
            ["cargo", "install", ..] => install(home.path(), command),
            ["tests/run", ..] => drop(start(&format!("{command} --list")).finish()),
            ["edge-broker", "serve", ..] => {
                let serve = gateway.insert(start(&format!("exec {command}")));
                eventually("it is ready", TIMEOUT, || {
                    serve.complaints().find("ready in")
                });
            }
            _ => {
                let printed = start(line).finish().join("\n");
                check_comment(line, &printed);
                if let ["edge-broker", "publish", ..] | ["mosquitto_pub", ..] = words[..] {
                    payloads.extend(words.last().copied());
                } else if let ["edge-broker", "tail", ..] | ["kcat" | "mosquitto_sub", ..] =
                    words[..]
                {
                    assert!(
                        payloads.iter().all(|it| printed.contains(it)),
                        "{line}\n{printed}"
                    );
                    readers += 1;
                }
            }
        }
    }
    assert!(!payloads.is_empty() && readers > 0, "{commands:#?}");
    gateway.expect("the page starts a gateway").interrupt();
    proved!(
        "the {} commands of the README work as printed",
        commands.len()
    );
}
