//! Writes the bundle of `doctor`, and lists its content.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

use base::escape;
use doctor::bundle::{Bundle, Material, is_bundle, pack};
use doctor::{Examination, Task};
use host::failure::Failure;
use host::units::show_bytes;
use serde_json::json;

use crate::cli::doctor::DoctorArgs;
use crate::commands::{print, print_json, tell};

/// Prints the findings, and writes the bundle by `until`.
pub fn write(
    args: &DoctorArgs,
    file: &Path,
    found: &Examination,
    material: Material,
    until: Instant,
) -> Result<ExitCode, Failure> {
    let print_text = |text: &str| match (file == "-", args.common.json) {
        (true, _) => {
            tell(text);
            Ok(())
        }
        (false, false) => print(text).map(drop),
        (false, true) => Ok(()),
    };
    print_text(&found.to_string())?;
    let bundle = pack_and_save(found.clone(), material, args.anonymous, file, until)?;
    print_text(&listing(file, &bundle))?;
    match args.common.json && file != "-" {
        true => {
            print_json(&json!({ "outcome": found.outcome, "lines": found.lines, "bundle": bundle }))
        }
        false => Ok(ExitCode::SUCCESS),
    }
}

fn pack_and_save(
    found: Examination,
    material: Material,
    is_anonymous: bool,
    file: &Path,
    until: Instant,
) -> Result<Bundle, Failure> {
    let path = file.to_owned();
    let written = Task::start(move || {
        let bundle = pack(&found, material, crate::config::holds, is_anonymous)?;
        save(&path, &bundle.archive).map(|()| bundle)
    });
    let late = || Err(io::Error::other("it takes too long"));
    written.wait(until).unwrap_or_else(late).map_err(|error| {
        let text = format!("--bundle {} cannot be written: {error}", file.display());
        Failure::io(text).fix(
            "name a new file on a disk with free space, as in --bundle \
                               /tmp/gw.tar.gz",
        )
    })
}

/// Writes the bundle. An existing file is replaced only if it is empty or an earlier bundle.
fn save(file: &Path, archive: &[u8]) -> io::Result<()> {
    if file == "-" {
        let mut out = io::stdout();
        return match out.is_terminal() {
            true => Err(io::Error::other("standard output is a terminal")),
            false => out.write_all(archive).and_then(|()| out.flush()),
        };
    }
    let is_archive = || {
        let mut start = [0; 4096];
        let read = File::open(file).and_then(|mut old| old.read(&mut start));
        read.is_ok_and(|bytes| bytes == 0 || is_bundle(&start[..bytes]))
    };
    match fs::symlink_metadata(file) {
        Ok(old) if !old.is_file() || !is_archive() => {
            Err(io::Error::other("it exists, and is not an earlier bundle"))
        }
        _ => durable::replace(file, archive, |_| Ok(())),
    }
}

fn listing(file: &Path, bundle: &Bundle) -> String {
    let size = show_bytes(bundle.archive.len() as u64);
    let mut text = format!(
        "\n{} has {size}, and contains:\n",
        escape(&file.to_string_lossy())
    );
    for entry in &bundle.files {
        let cut = if entry.is_cut { "   shortened" } else { "" };
        let _ = writeln!(
            text,
            "  {:<15}{:>8}{cut}",
            entry.name,
            show_bytes(entry.bytes)
        );
    }
    if !bundle.missing.is_empty() {
        let _ = writeln!(text, "not to be had now: {}", bundle.missing.join(", "));
    }
    text + "Nothing was sent anywhere. Look through it before you pass it on.\n"
}
