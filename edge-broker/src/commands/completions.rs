//! `completions`: scripts for shells, and manual pages, both made from the definitions of `--help`.

use std::path::Path;
use std::process::ExitCode;
use std::{fs, io};

use clap::{Command, CommandFactory};
use clap_complete::aot;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use host::failure::Failure;

use super::{on_write_error, write_out};
use crate::cli::Cli;
use crate::cli::completions::{CompletionsArgs, Shell};

const NAME: &str = "edge-broker";

/// clap_complete's bash script completes nothing after a subcommand if the program's name has a
/// hyphen. The script is therefore generated for this name, and then registered for the real one.
const NAME_IN_BASH: &str = "edge_broker";

/// Tells groff to hyphenate nothing, because the text is full of paths and flags.
const NO_HYPHENATION: &str = ".nr HY 0\n";

/// Prints the script for a shell, or writes the manual pages.
pub fn run(args: &CompletionsArgs) -> Result<ExitCode, Failure> {
    if let Some(folder) = &args.man {
        let mut top = Cli::command().disable_help_subcommand(true);
        top.build();
        let written = fs::create_dir_all(folder).and_then(|()| write_pages(&top, folder));
        written.map_err(|error| {
            let text = format!("cannot write the pages to {}: {error}", folder.display());
            Failure::io(text).fix("name a folder that you may write to")
        })?;
    }
    let written = write_out(&args.shell.map(script).unwrap_or_default());
    written.map_or_else(|error| on_write_error(&error), |()| Ok(ExitCode::SUCCESS))
}

fn script(shell: Shell) -> String {
    let (generator, name) = match shell {
        Shell::Bash => (aot::Shell::Bash, NAME_IN_BASH),
        Shell::Zsh => (aot::Shell::Zsh, NAME),
        Shell::Fish => (aot::Shell::Fish, NAME),
    };
    let mut bytes = Vec::new();
    aot::generate(generator, &mut Cli::command(), name, &mut bytes);
    let registered = |name| format!(" -o default {name}\n");
    String::from_utf8_lossy(&bytes).replace(&registered(NAME_IN_BASH), &registered(NAME))
}

/// Writes the manual pages of a command and all its subcommands.
fn write_pages(command: &Command, folder: &Path) -> io::Result<()> {
    // The library's own synopsis shows flags without their values.
    let mut plain = command.clone().after_help(None).version(None);
    let usage = plain.render_usage().to_string().replace("Usage:", "");
    let plain = plain.override_usage(Vec::from_iter(usage.lines().map(str::trim)).join("\n"));
    let source = concat!("edge-broker ", env!("CARGO_PKG_VERSION"));
    // The library would leave an empty date out, and the other fields would move up.
    let man = Man::new(plain).source(source).date("\\&");
    let mut page = Vec::from(NO_HYPHENATION);
    man.render(&mut page)?;
    page.extend(notes(command).to_roff().bytes());
    fs::write(folder.join(man.get_filename()), page)?;
    let mut below = command.get_subcommands().filter(|it| !it.is_hide_set());
    below.try_for_each(|below| write_pages(below, folder))
}

/// The text below the flags. Line filling is turned off, because its examples and tables have
/// columns.
fn notes(command: &Command) -> Roff {
    let mut roff = Roff::new();
    if let Some(text) = command.get_after_help() {
        roff.control("SH", ["NOTES"]).control("nf", []);
        for line in text.to_string().lines() {
            roff.text([roman(line)]);
        }
        roff.control("fi", []);
    }
    roff
}
