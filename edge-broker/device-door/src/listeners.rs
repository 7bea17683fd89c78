//! The listeners for devices: one on the network, and a Unix socket for programs on this machine.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::sync::Arc;

use door::{Endpoint, Listener, ListenerPlan, Listeners, Socket, Stream};
use smol::future::or;

use super::settings::Seal;
use super::{DeviceSettings, Door, PortFault};

/// The only per-listener setting: the address that was actually bound. A Unix socket has none.
pub(super) type Address = Option<SocketAddr>;

/// Binds the configured endpoints that are not open yet.
pub(super) fn bind(all: &Listeners<Address>, settings: &DeviceSettings) -> ListenerPlan<Address> {
    let (address, socket) = (&settings.listener, &settings.socket);
    let tcp = (!address.is_empty()).then(|| Endpoint::Tcp(address.clone()));
    let unix = (!socket.is_empty()).then(|| match socket.strip_prefix('@') {
        Some(name) => Endpoint::Abstract(name.to_owned()),
        // Any program may connect, because a device must still prove its key.
        None => Endpoint::Unix(socket.clone(), 0o666),
    });
    all.prepare(tcp.into_iter().chain(unix).collect(), |_, at, _| at)
}

/// Starts the listeners in `plan` and closes all others.
pub(super) fn listen(door: &Arc<Door>, all: &Listeners<Address>, plan: ListenerPlan<Address>) {
    let path = door.settings.get().socket.clone();
    let is_unix = |(endpoint, _): &(&Endpoint, _)| !matches!(endpoint, Endpoint::Tcp(_));
    let fault = plan.failures().find(is_unix).map(|(_, why)| PortFault {
        message: format!("devices cannot connect to the socket {path}: {}", why.error),
        fix: "set device.socket to a free name in a folder that the gateway may write to, and run \
              edge-broker reload"
            .to_owned(),
        path,
    });
    door.set_fault("device.socket", fault);
    all.commit(plan, |listener, socket| {
        let accept = accept(door.clone(), listener, socket);
        base::spawn(door.site.vital("device listener", accept))
    });
}

async fn accept(door: Arc<Door>, listener: Arc<Listener<Address>>, socket: Socket) {
    let serve = |stream: Stream, peer: String, seal: bool| {
        let (door, listener, rules) = (door.clone(), listener.clone(), door.rules(seal));
        let serving = async move { or(door.serve(stream, peer, rules), listener.closed()).await };
        base::spawn(serving).detach();
    };
    match socket {
        Socket::Tcp(socket) => {
            let seals = || door.settings.get().seal == Seal::Tcp;
            let serve = |stream, peer: SocketAddr| serve(stream, peer.to_string(), seals());
            door::accept(socket, TcpListener::accept, serve).await;
        }
        Socket::Unix(socket) => {
            let serve = |stream, _| serve(stream, door.settings.get().socket.clone(), false);
            door::accept(socket, UnixListener::accept, serve).await;
        }
    }
}
