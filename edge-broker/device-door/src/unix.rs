//! The device door for programs on this machine: a Unix socket. What is said there is not sealed.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::Path;
use std::sync::Arc;

use door::Stream;
use smol::Async;

use super::{Door, PortFault};

/// Serves the socket of the configuration, if it names one, for good.
pub(super) async fn serve(door: Arc<Door>) {
    let path = door.settings.socket.clone();
    if path.is_empty() {
        return std::future::pending().await;
    }
    let bound = match path.strip_prefix('@') {
        Some(name) => bind_abstract(name),
        // Any program may connect: a device proves its key.
        None => door::bind_unix(Path::new(&path), 0o666),
    };
    let listener = match bound {
        Ok(listener) => listener,
        Err(error) => {
            let fault = PortFault {
                message: format!("devices cannot connect to the socket {path}: {error}"),
                fix: "set device.socket to a free name in a folder that the gateway may write to, \
                      and restart"
                    .to_owned(),
                path,
            };
            door.set_fault("device.socket", Some(fault));
            return std::future::pending().await;
        }
    };
    let serve = |stream: Stream, _| {
        let connection = door.clone().serve(stream, path.clone(), door.rules(false));
        smol::spawn(connection).detach();
    };
    door::accept(listener, UnixListener::accept, serve).await;
}

/// Listens at a name that is no file, which programs of all users reach.
fn bind_abstract(name: &str) -> io::Result<Async<UnixListener>> {
    let address = SocketAddr::from_abstract_name(name)?;
    UnixListener::bind_addr(&address).and_then(Async::new)
}
