//! `service --install`: writes the missing files and starts the gateway through systemd.

use std::fs::{self, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use host::failure::{Exit, Failure};
use serde::Serialize;

use crate::config::{FIRST_CONFIG, HOME_DATA, SYSTEM_DATA, SYSTEM_FILE};
use crate::import::shell_word;

const UNIT_FILE: &str = "/etc/systemd/system/edge-broker.service";
const PACKAGED_UNIT_FILE: &str = "/usr/lib/systemd/system/edge-broker.service";
const ENABLING_LINK: &str = "/etc/systemd/system/multi-user.target.wants/edge-broker.service";

/// systemd keeps the data of a dynamic user here, and makes [`SYSTEM_DATA`] a link to it.
const PRIVATE_DATA: &str = "/var/lib/private/edge-broker";

#[derive(Serialize)]
pub struct Installed {
    program: PathBuf,
    unit_file: &'static str,
    config_file: &'static str,
    /// The files that already existed with different contents, and were left unchanged.
    kept: Vec<&'static str>,
    /// The data folders left by earlier runs of `serve`, as root or as the user who called sudo.
    earlier_data: Vec<PathBuf>,
}

/// Installs a unit that runs `program`. If the running binary is elsewhere, it is copied there
/// first.
pub fn install(current_exe: &Path, program: &Path, unit: &str) -> Result<Installed, Failure> {
    check_machine(current_exe, program)?;
    let earlier_data = earlier_data();
    if let Some(folder) = earlier_data.iter().find(|it| is_in_use(it)) {
        let text = format!("a gateway is still running on {}", folder.display());
        return Err(Failure::new(Exit::LOCKED, text).fix("stop it, and run this command again"));
    }
    let write_failure =
        |path: &Path, error| Failure::io(format!("cannot write {}: {error}", path.display()));
    if current_exe != program {
        let copied = fs::read(current_exe).and_then(|bytes| write(program, &bytes, 0o755));
        copied.map_err(|error| write_failure(program, error))?;
    }
    let mut kept = Vec::new();
    for (file, text) in [(SYSTEM_FILE, FIRST_CONFIG), (UNIT_FILE, unit)] {
        let path = Path::new(file);
        if path.symlink_metadata().is_err() {
            write(path, text.as_bytes(), 0o644).map_err(|error| write_failure(path, error))?;
        } else if fs::read(path).ok().as_deref() != Some(text.as_bytes()) {
            kept.push(file);
        }
    }
    systemctl("daemon-reload")?;
    start_and_enable()?;
    Ok(Installed {
        program: program.into(),
        unit_file: UNIT_FILE,
        config_file: SYSTEM_FILE,
        kept,
        earlier_data,
    })
}

/// A new service is enabled only once it runs. If it failed because another broker has its port, it
/// would otherwise keep trying, and take that port at the next boot.
fn start_and_enable() -> Result<(), Failure> {
    if let Err(failure) = systemctl("restart edge-broker") {
        if is_enabled() {
            return Err(failure);
        }
        systemctl("stop edge-broker")?;
        return Err(failure.fix("then run this command again, so that it starts at every boot"));
    }
    systemctl("enable edge-broker")?;
    // systemctl does not sync the symlink that enables the service, so a power cut could lose it.
    let _ = File::open(UNIT_FILE).map(rustix::fs::syncfs);
    Ok(())
}

/// Whether systemd starts the gateway at boot.
pub fn is_enabled() -> bool {
    Path::new(ENABLING_LINK).is_symlink()
}

fn check_machine(current_exe: &Path, program: &Path) -> Result<(), Failure> {
    if !Path::new("/run/systemd/system").is_dir() {
        let fix = "have your init system or container run: edge-broker serve --last-good";
        return Err(Failure::new(Exit::UNAVAILABLE, "this machine does not run systemd").fix(fix));
    }
    if Path::new(PACKAGED_UNIT_FILE).exists() {
        return Err(
            Failure::refused("the Debian package has already installed the service")
                .fix("to start it: sudo systemctl enable --now edge-broker"),
        );
    }
    if !rustix::process::geteuid().is_root() {
        let fix = format!("sudo {} service --install", shell_word(current_exe));
        return Err(Failure::refused("only root can install a service").fix(fix));
    }
    let start = format!("\nExecStart={} ", program.display());
    if fs::read_to_string(UNIT_FILE).is_ok_and(|unit| !unit.contains(&start)) {
        let text = format!(
            "{UNIT_FILE} exists, and does not start {}",
            program.display()
        );
        let fix = format!("move it aside, and try again: sudo mv {UNIT_FILE} {UNIT_FILE}.old");
        return Err(Failure::refused(text).fix(fix));
    }
    Ok(())
}

fn earlier_data() -> Vec<PathBuf> {
    let root_data = Some(PathBuf::from(SYSTEM_DATA)).filter(|it| !it.is_symlink());
    let folders = root_data
        .into_iter()
        .chain(home_of_caller().map(|it| it.join(HOME_DATA)));
    folders.filter(|it| it.join("identity").exists()).collect()
}

fn home_of_caller() -> Option<PathBuf> {
    let user = format!("{}:", std::env::var("SUDO_USER").ok()?);
    let users = fs::read_to_string("/etc/passwd").ok()?;
    let line = users.lines().find(|line| line.starts_with(&user))?;
    line.split(':').nth(5).map(PathBuf::from)
}

fn is_in_use(data: &Path) -> bool {
    let lock = File::open(data.join("lock"));
    lock.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Replaces a file durably. The permissions are set explicitly, because this program's umask would
/// deny access to the service's user.
pub fn write(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    if let Some(folder) = path.parent().filter(|it| !it.exists()) {
        fs::create_dir(folder)?;
        fs::set_permissions(folder, Permissions::from_mode(0o755))?;
    }
    durable::replace(path, bytes, |file| {
        file.set_permissions(Permissions::from_mode(mode))
    })
}

fn systemctl(args: &str) -> Result<(), Failure> {
    let cause = match Command::new("systemctl").args(args.split(' ')).output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    let text = format!(
        "systemctl {args} failed: {}",
        cause.lines().next().unwrap_or_default()
    );
    Err(Failure::new(Exit::UNAVAILABLE, text)
        .fix("to see why: sudo journalctl -u edge-broker -n 20"))
}

impl Installed {
    pub fn text(&self) -> String {
        let note = |file| {
            if self.kept.contains(&file) {
                " (kept as it was)"
            } else {
                ""
            }
        };
        let program = self.program.display();
        let mut text = format!(
            "The gateway is running, and will start at every boot.\n  \
             program        {program}\n  \
             unit           {UNIT_FILE}{}\n  \
             configuration  {SYSTEM_FILE}{}\n  \
             data           {SYSTEM_DATA}, unless storage.dir is set\n\
             To check on it: sudo {program} status\n",
            note(UNIT_FILE),
            note(SYSTEM_FILE),
        );
        for folder in self.earlier_data.iter().map(|it| shell_word(it)) {
            text += &format!("\nAn earlier `init` or `serve` has left its data in {folder}.\n");
            text += &match folder == SYSTEM_DATA {
                true => "That folder now belongs to the service.\n".to_owned(),
                false => format!(
                    "The service does not use that folder. To give it those messages and users:\n  \
                     sudo systemctl stop edge-broker\n  \
                     sudo mv -T --backup=numbered {folder} {PRIVATE_DATA}\n  \
                     sudo systemctl start edge-broker\n\
                     If it had a configuration file, copy its settings to {SYSTEM_FILE}\n\
                     first, with {SYSTEM_DATA} in place of that folder.\n"
                ),
            };
        }
        text
    }
}
