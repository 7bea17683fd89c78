//! `import`: dispatches the subcommands and implements `import mosquitto`, which translates a
//! Mosquitto configuration. Mosquitto's database is imported by `take_over`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{self, Path};
use std::process::ExitCode;

use base::escape;
use host::failure::Failure;

use super::{take_over, tell};
use crate::cli::{Common, ImportCommand};
use crate::config::data_dir_by_default;
use crate::import::{self, Folders, Imported, Password};

/// Runs an `import` subcommand.
pub fn run(command: &ImportCommand) -> Result<ExitCode, Failure> {
    match command {
        ImportCommand::Mosquitto {
            common,
            file,
            secrets,
        } => import_config(common, file, secrets),
        ImportCommand::MosquittoDb(args) => take_over::run(args),
        ImportCommand::Messages(args) => super::export::import(args),
    }
}

fn translate(common: &Common, file: &Path, secrets: &Path) -> Result<Imported, Failure> {
    // The paths must be valid whatever the gateway's working directory is.
    let absolute = |path: &Path| path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let data = common
        .data_folder()
        .unwrap_or_else(|_| data_dir_by_default());
    let folders = Folders {
        secrets: &absolute(secrets),
        data: &absolute(&data),
        names_data: common.data.is_some(),
    };
    import::mosquitto(file, &folders).map_err(|error| {
        let failure = Failure::io(format!("cannot read the configuration: {error}"));
        match error.kind() {
            ErrorKind::PermissionDenied => {
                let arguments = format!("import mosquitto {}", import::shell_word(file));
                failure.fix(take_over::as_root(&arguments))
            }
            ErrorKind::InvalidData => failure,
            _ => failure.fix("name its file: edge-broker import mosquitto FILE"),
        }
    })
}

fn import_config(common: &Common, file: &Path, secrets: &Path) -> Result<ExitCode, Failure> {
    let imported = translate(common, file, secrets)?;
    imported.passwords.iter().try_for_each(save)?;
    let closed = "listeners that would grant more than Mosquitto did are closed";
    let off = "bridges that cannot be taken over as they are have their uplinks off";
    let warnings = [(closed, imported.closed), (off, imported.bridges_off)];
    for (what, count) in warnings {
        if count > 0 {
            // Warn on stderr, because stdout is usually redirected to a file.
            tell(&format!(
                "warning: {what}: {count}\n  see \"need you\" at the end of the configuration\n"
            ));
        }
    }
    if imported.unqueued_lines > 0 {
        tell(&format!(
            "note: bridge lines that drop messages in an outage, as in Mosquitto: {}\n  for store \
             and forward, remove age_s_max and qos0_age_s_max from those that carry only \
             readings\n",
            imported.unqueued_lines
        ));
    }
    common.answer(&imported, |imported| imported.text.clone())
}

/// Writes the file with the password of a bridge. A file that holds anything else is left alone.
fn save(password: &Password) -> Result<(), Failure> {
    let (path, text) = (&password.path, format!("{}\n", password.text));
    let name = path.to_string_lossy();
    let other_folder = "name another folder: edge-broker import mosquitto FILE --secrets DIR";
    match create_private(path, &text) {
        Ok(()) => {}
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            let message = format!("cannot save the password of a bridge as {name}: {error}");
            return Err(Failure::io(message).fix(other_folder));
        }
        Err(_) if base::read_secret(&name).is_ok_and(|found| found == text) => {}
        Err(_) => {
            let message = format!("{name} exists, and is not a private file with this password");
            let failure = Failure::io(message).fix("remove it and import again");
            return Err(failure.fix(other_folder));
        }
    }
    let name = escape(&name);
    tell(&format!("the password of a bridge is saved as {name}\n"));
    Ok(())
}

/// Creates a file that only its owner may read. When run as root, it gives the file to the owner of
/// the folder, because the gateway is likely to run as that user.
fn create_private(path: &Path, text: &str) -> io::Result<()> {
    let folder = fs::metadata(path.parent().unwrap_or(path))?;
    let mut options = File::options();
    let mut file = (options.write(true).create_new(true).mode(0o600)).open(path)?;
    if rustix::process::geteuid().is_root() && folder.uid() != 0 {
        fchown(&file, Some(folder.uid()), Some(folder.gid()))?;
    }
    file.write_all(text.as_bytes())?;
    file.sync_all()
}
