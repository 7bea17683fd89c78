//! Checks the serial ports without opening them, because opening a port resets many boards and can
//! steal their bytes.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::line::Line;
use crate::seen::Holder;
use crate::subject::{Settings, State, Subject};
use crate::user::{READ, User, WRITE, group_name};

const CHECK: &str = "serial";

/// Prefixes of unstable port names, which the kernel numbers in the order it finds the adapters.
const NUMBERED: [&str; 2] = ["/dev/ttyUSB", "/dev/ttyACM"];

/// The facts about a port that exists.
#[derive(Default)]
struct Port {
    /// The port's canonical path.
    device: PathBuf,
    is_device: bool,
    is_permitted: bool,
    /// The port's group, if its members may read and write the port.
    group: Option<String>,
    /// A program other than the gateway that has the port open.
    holder: Option<Holder>,
    /// A stable symbolic link to the port.
    stable_name: Option<PathBuf>,
}

/// Checks each port.
pub fn check(subject: &Subject, settings: &Settings) -> Vec<Line> {
    if settings.serial_ports.is_empty() {
        return vec![Line::ok(CHECK, "no port configured")];
    }
    let user = User::of(subject);
    let one = |path: &String| judge(path, read(path, subject, &user).as_ref(), &user).about(path);
    settings.serial_ports.iter().map(one).collect()
}

fn read(path: &str, subject: &Subject, user: &User) -> Option<Port> {
    let device = fs::canonicalize(path).ok()?;
    let metadata = fs::metadata(&device).ok()?;
    let is_gateway = |holder: &Holder| match &subject.state {
        State::Stopped => false,
        State::Running(report) if report.pid == holder.pid => true,
        // In a container, the gateway reports a different process id than the host sees.
        _ => holder.name == "edge-broker",
    };
    let mut holders = subject.seen.holders.iter();
    let holder = holders.find(|holder| holder.terminal == device && !is_gateway(holder));
    let links = ["/dev/serial/by-id", "/dev/serial/by-path"].map(fs::read_dir);
    let mut links = links.into_iter().flatten().flatten().flatten();
    let link = links.find(|link| link.path().canonicalize().is_ok_and(|it| it == device));
    let is_shared = metadata.gid() != 0 && metadata.mode() & 0o060 == 0o060;
    Some(Port {
        is_device: metadata.file_type().is_char_device(),
        is_permitted: matches!(subject.state, State::Hidden) || user.may(&device, READ | WRITE),
        group: is_shared.then(|| group_name(metadata.gid())),
        holder: holder.cloned(),
        stable_name: link.map(|link| link.path()),
        device,
    })
}

fn judge(path: &str, port: Option<&Port>, user: &User) -> Line {
    let fail = |what: &str, fix: &str| Line::fail(CHECK, format!("the port {path} {what}"), fix);
    let path_fix = "plug the adapter in, or set device.serial.path to one of these: ls \
                 /dev/tty[AU]* /dev/serial/by-id/*";
    let Some(port) = port else {
        return fail("does not exist", path_fix);
    };
    if !port.is_device {
        return fail("is some other kind of file", path_fix);
    }
    if !port.is_permitted {
        return fail(
            &format!("is closed to user {}", user.name),
            &permission_fix(port, user),
        );
    }
    if let Some(holder @ Holder { name, pid, .. }) = &port.holder {
        return fail(
            &format!("is in use by {name} (pid {pid})"),
            &in_use_fix(holder),
        );
    }
    if NUMBERED.iter().any(|start| path.starts_with(start)) {
        let fix = match &port.stable_name {
            Some(name) => format!("set device.serial.path to \"{}\"", name.display()),
            None => "set device.serial.path to its name in /dev/serial/by-id".to_owned(),
        };
        let detail = format!("{path} can be another adapter after a restart or a loose plug");
        return Line::warn(CHECK, detail, fix);
    }
    Line::ok(
        CHECK,
        format!("{path} is there, and no other program seems to use it"),
    )
}

/// The remedy for a port that the gateway's user may not open.
fn permission_fix(port: &Port, user: &User) -> String {
    let device = settings::shell_word(port.device.display());
    match &port.group {
        Some(group) if user.is_service => format!(
            "run sudo systemctl edit edge-broker, enter SupplementaryGroups={group} below \
             [Service], and restart the gateway"
        ),
        Some(group) => format!(
            "log in again and restart the gateway after this: sudo usermod -aG {group} {}",
            user.name
        ),
        None => format!(
            "a udev rule can keep this after a boot: sudo chown {} {device} && sudo chmod u+rw \
             {device}",
            user.uid
        ),
    }
}

/// The remedy for a port that another program has open.
fn in_use_fix(holder: &Holder) -> String {
    let terminal = holder.terminal.file_name().unwrap_or_default();
    match holder.name.as_str() {
        "agetty" | "getty" | "login" => format!(
            "switch the serial console off: sudo systemctl mask --now serial-getty@{}.service",
            Path::new(terminal).display()
        ),
        "ModemManager" => "stop it: sudo systemctl disable --now ModemManager".to_owned(),
        _ => format!("stop it: sudo kill {}", holder.pid),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Outcome::{Fail, Ok, Warn};

    fn port() -> Port {
        Port {
            is_device: true,
            is_permitted: true,
            group: Some("dialout".into()),
            stable_name: Some("/dev/serial/by-id/usb-FTDI_A10K-if00-port0".into()),
            ..Port::default()
        }
    }

    fn line(path: &str, port: &Port) -> Line {
        let user = User {
            name: "anna".into(),
            ..User::default()
        };
        judge(path, Some(port), &user)
    }

    #[test]
    fn the_fix_for_a_numbered_adapter_gives_its_stable_name() {
        let numbered = line("/dev/ttyUSB0", &port());
        assert_eq!(numbered.outcome, Warn);
        assert!(
            numbered
                .fix
                .ends_with("\"/dev/serial/by-id/usb-FTDI_A10K-if00-port0\"")
        );
        assert_eq!(line("/dev/ttyAMA0", &port()).outcome, Ok);
    }

    #[test]
    fn denied_access_and_a_serial_console_each_have_a_remedy() {
        let mut port = port();
        port.holder = Some(Holder {
            terminal: "/dev/ttyAMA0".into(),
            pid: 512,
            name: "agetty".into(),
        });
        let held = line("/dev/serial0", &port);
        assert_eq!(held.outcome, Fail);
        assert!(
            held.fix
                .ends_with("mask --now serial-getty@ttyAMA0.service"),
            "{held}"
        );
        port.is_permitted = false;
        assert!(
            line("/dev/serial0", &port)
                .fix
                .ends_with("sudo usermod -aG dialout anna")
        );
    }
}
