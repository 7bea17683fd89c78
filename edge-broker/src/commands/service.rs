//! `service`: prints or installs the systemd unit, for a binary that was not installed from a
//! package.

pub mod install;

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::ExitCode;

use host::failure::Failure;
use serde_json::json;

use crate::cli::service::ServiceArgs;
use crate::config::SYSTEM_FILE;
use crate::import::shell_word;

const PACKAGED_UNIT: &str = include_str!("../../package/edge-broker.service");
const PACKAGED_PROGRAM: &str = "/usr/bin/edge-broker";

/// The path that the binary is copied to if the service cannot run it from its current location.
const COPY_PATH: &str = "/usr/local/bin/edge-broker";

pub fn run(args: &ServiceArgs) -> Result<ExitCode, Failure> {
    if args.common.config.is_some() || args.common.data.is_some() {
        let fix = format!("put your settings into {SYSTEM_FILE}, which the service reads");
        return Err(Failure::usage("the service takes neither --config nor --data").fix(fix));
    }
    let current_exe = std::env::current_exe()
        .map_err(|error| Failure::io(format!("cannot find the path of this program: {error}")))?;
    let program = match service_can_run(&current_exe) {
        true => &current_exe,
        false => Path::new(COPY_PATH),
    };
    let unit = unit_for(program);
    if args.install {
        let installed = install::install(&current_exe, program, &unit)?;
        return args.common.answer(&installed, install::Installed::text);
    }
    if program != current_exe {
        let current_exe = shell_word(&current_exe);
        super::tell(&format!(
            "note: the service cannot run {current_exe}, so the unit names a copy.\n  \
             --install makes it, and so does: sudo install {current_exe} {COPY_PATH}\n"
        ));
    }
    let answer = json!({ "program": program, "unit": unit });
    args.common.answer(&answer, |_| unit)
}

/// Whether the service's user can run this file at every boot, from inside its sandbox.
fn service_can_run(program: &Path) -> bool {
    let others_can_exec =
        |path: &Path| path.metadata().is_ok_and(|found| found.mode() & 0o001 != 0);
    // Spaces, `%` and `$` are special characters in a unit file.
    let is_plain = Path::new(&shell_word(program)) == program;
    let is_installed = ["/usr", "/opt", "/srv"]
        .iter()
        .any(|it| program.starts_with(it));
    is_installed && is_plain && program.ancestors().all(others_can_exec)
}

/// Returns the systemd unit for `program`. It has no links to the manual, which only the package
/// installs.
fn unit_for(program: &Path) -> String {
    let unit = PACKAGED_UNIT.replace(PACKAGED_PROGRAM, &program.to_string_lossy());
    let lines = unit.split_inclusive('\n');
    lines
        .filter(|line| !line.starts_with("Documentation="))
        .collect()
}
