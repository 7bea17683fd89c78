//! One serial port: its settings, its locks, and the reasons why it cannot be used.
//!
//! The kernel's exclusive mode does not stop root, and is used on a pseudo-terminal only if the
//! gateway runs as root. A second reader raises the alarm `device.port` if it blocks in `read`. A
//! reader that polls is noticeable only through damaged frames.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};

use rustix::fs::{FlockOperation, OFlags, flock, major};
use rustix::io::Errno;
use rustix::termios::{
    ControlModes, InputModes, LocalModes, OptionalActions, OutputModes, Termios, ioctl_tiocexcl,
    ioctl_tiocnxcl, tcgetattr, tcsetattr,
};
use smol::Async;

use crate::{PortFault, SerialSettings};

/// Linux's major numbers of pseudo-terminals, such as those of socat and QEMU.
const PSEUDO_TERMINALS: std::ops::RangeInclusive<u32> = 136..=143;

/// A port that is open, locked and set to 8N1.
pub struct Port {
    file: Async<File>,
    /// The settings as read back from the driver.
    mode: Termios,
}

/// Why a port cannot be used.
#[derive(Debug)]
pub enum Fault {
    Missing,
    Denied,
    Locked,
    OtherReader,
    NotSerial,
    NoHardware,
    Speed,
    Gone,
    Other(io::Error),
}

impl Port {
    /// Opens a port. If another program has locked it, its settings are left unchanged.
    pub fn open(settings: &SerialSettings) -> Result<Port, Fault> {
        let file = open_file(&settings.path)?;
        let current = tcgetattr(&file)?;
        // picocom, pyserial and other gateways respect this lock.
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        let mode = raw_8n1(current, settings)?;
        tcsetattr(&file, OptionalActions::Now, &mode)?;
        let mode = tcgetattr(&file)?;
        let file = Async::new(file)?;
        let port = Port { file, mode };
        port.exclude_others(&settings.path)?;
        Ok(port)
    }

    /// Makes the kernel refuse the port to all programs but those of root.
    fn exclude_others(&self, path: &str) -> Result<(), Fault> {
        ioctl_tiocexcl(&self.file)?;
        // A pseudo-terminal stays exclusive after a kill, which would lock out the next start.
        let kind = major(self.file.get_ref().metadata()?.rdev());
        if PSEUDO_TERMINALS.contains(&kind) && open_file(path).is_err() {
            ioctl_tiocnxcl(&self.file)?;
        }
        Ok(())
    }

    /// The stream for reading from and writing to the port.
    pub fn stream(&self) -> &Async<File> {
        &self.file
    }

    /// Whether another program is blocked in a `read` of this port, and so steals incoming bytes.
    ///
    /// Linux admits one reader of a terminal at a time. For the others, even an empty read fails.
    pub fn has_other_reader(&self) -> bool {
        rustix::io::read(&self.file, &mut [0_u8; 0]) == Err(Errno::AGAIN)
    }

    /// Undoes changes of the settings, and returns whether there were any.
    pub fn restore_mode(&self) -> io::Result<bool> {
        let compared = |mode: &Termios| {
            let flags = (mode.input_modes, mode.output_modes, mode.local_modes);
            let frame = mode.control_modes - ControlModes::HUPCL;
            (flags, frame, mode.output_speed())
        };
        let is_changed = compared(&tcgetattr(&self.file)?) != compared(&self.mode);
        if is_changed {
            tcsetattr(&self.file, OptionalActions::Now, &self.mode)?;
        }
        Ok(is_changed)
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        // The exclusive flag would last while any program has the port open. An unplugged port has
        // no flag, so errors are ignored.
        let _ = ioctl_tiocnxcl(&self.file);
    }
}

fn open_file(path: &str) -> io::Result<File> {
    let flags = OFlags::NOCTTY | OFlags::NONBLOCK;
    OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(flags.bits() as i32)
        .open(path)
}

/// Configures 8N1 without flow control. HUPCL is the only flag inherited from an earlier program.
fn raw_8n1(mut mode: Termios, settings: &SerialSettings) -> Result<Termios, Fault> {
    mode.make_raw();
    mode.input_modes = InputModes::empty();
    mode.output_modes = OutputModes::empty();
    mode.local_modes = LocalModes::empty();
    mode.control_modes &= match settings.keep_dtr {
        true => ControlModes::empty(),
        false => ControlModes::HUPCL,
    };
    mode.control_modes |= ControlModes::CS8 | ControlModes::CLOCAL | ControlModes::CREAD;
    mode.set_speed(settings.baud)?;
    Ok(mode)
}

impl From<Errno> for Fault {
    fn from(errno: Errno) -> Fault {
        match errno {
            Errno::NOENT | Errno::NOTDIR => Fault::Missing,
            Errno::ACCESS | Errno::PERM => Fault::Denied,
            Errno::BUSY | Errno::AGAIN => Fault::Locked,
            Errno::NOTTY | Errno::ISDIR => Fault::NotSerial,
            Errno::IO | Errno::NXIO | Errno::NODEV => Fault::NoHardware,
            Errno::INVAL => Fault::Speed,
            other => Fault::Other(other.into()),
        }
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Fault {
        Errno::from_io_error(&error).map_or(Fault::Other(error), Fault::from)
    }
}

impl Fault {
    /// Describes the cause and the remedy for the user.
    pub fn describe(&self, settings: &SerialSettings) -> PortFault {
        let path = settings.path.clone();
        let cause = match self {
            Fault::Missing => "does not exist".to_owned(),
            Fault::Denied => "is closed to the gateway's user".to_owned(),
            Fault::Locked => "is locked by another program, or named twice".to_owned(),
            Fault::OtherReader => "is also read by another program, which takes its bytes".into(),
            Fault::NotSerial => "is some other kind of file".to_owned(),
            Fault::NoHardware => "has no hardware that answers".to_owned(),
            Fault::Speed => format!("does not take {} baud", settings.baud),
            Fault::Gone => "was unplugged, or takes no bytes".to_owned(),
            Fault::Other(error) => format!("cannot be used: {error}"),
        };
        PortFault {
            message: format!("the serial port {path} {cause}"),
            fix: self.remedy(&path),
            path,
        }
    }

    fn remedy(&self, path: &str) -> String {
        match self {
            Fault::Denied => "add the gateway's user to the port's group, usually dialout, and \
                              restart the gateway"
                .to_owned(),
            Fault::Locked | Fault::OtherReader => {
                let path = settings::shell_word(path);
                format!("stop the other program; this lists it: sudo fuser -v {path}")
            }
            Fault::Speed => "set device.serial.baud to a speed that the adapter has".to_owned(),
            _ => {
                "plug the adapter in, or correct device.serial.path; the port is tried each second"
                    .to_owned()
            }
        }
    }
}
