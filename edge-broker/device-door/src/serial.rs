//! Serial lines: opened when they are there, again when they were unplugged.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;
use std::time::Duration;

use rustix::termios::{ControlModes, OptionalActions, tcgetattr, tcsetattr};
use smol::Async;

use super::connection::Connection;
use super::sessions::Sessions;
use super::{Door, SerialSettings};

/// How often a line that is not there is looked for.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// Serves the devices at the end of a line, for good.
pub(super) async fn serve(door: Arc<Door>, settings: SerialSettings) {
    let path = &settings.path;
    let mut said = String::new();
    loop {
        match open(&settings).and_then(Async::new) {
            Ok(port) => {
                log::info!("serial line {path} is open, {} baud", settings.baud);
                said.clear();
                match sessions(&door, &settings) {
                    Ok(sessions) => {
                        let connection = Connection::new(door.clone(), port, path, sessions, None);
                        connection.run().await;
                    }
                    Err(error) => log::error!("serial line {path}: {error}"),
                }
                log::warn!("serial line {path} is gone; it is opened again when it is back");
            }
            Err(error) => {
                let why = error.to_string();
                if why != said {
                    log::warn!("serial line {path} cannot be opened, tried each second: {why}");
                    said = why;
                }
            }
        }
        smol::Timer::after(LOOK_AGAIN).await;
    }
}

/// Frames on a serial line are not sealed: whoever reaches the wire can cut it as well.
fn sessions(door: &Door, settings: &SerialSettings) -> io::Result<Sessions> {
    let rules = door.rules(false);
    match settings.addresses.as_slice() {
        [] => Sessions::one(rules, door.now_ms()),
        addresses => Sessions::many(rules, addresses, settings.baud, door.now_ms()),
    }
}

fn open(settings: &SerialSettings) -> io::Result<File> {
    let flags = rustix::fs::OFlags::NOCTTY | rustix::fs::OFlags::NONBLOCK;
    let port = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(flags.bits() as i32)
        .open(&settings.path)?;
    let mut mode = tcgetattr(&port)?;
    mode.make_raw();
    mode.control_modes |= ControlModes::CLOCAL | ControlModes::CREAD;
    mode.set_speed(settings.baud)?;
    tcsetattr(&port, OptionalActions::Now, &mode)?;
    Ok(port)
}
