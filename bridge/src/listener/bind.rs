//! Binds the listening sockets, each with the settings that decide who may connect.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;

use door::rights::Realm;
use door::{
    Anonymous, ClientCertificate, ClientIdentity, Guests, Layers, Refused, Seat, Stream, Tls,
    bind_unix,
};
use smol::Async;

use super::gate::Gate;
use super::peer::Peer;
use crate::config::{ListenerConfig, MqttConfig};
use crate::error::StartError;

/// A socket that listens.
pub(crate) enum Socket {
    Tcp(Async<TcpListener>),
    Unix(Async<UnixListener>),
}

/// A door that is open for clients.
#[derive(Clone, Debug)]
pub struct ClientDoor {
    /// As clients write it: `mqtts://[::]:8883`; for a Unix socket its path.
    pub url: String,
    /// The real address; none for a Unix socket.
    pub address: Option<SocketAddr>,
    /// Clients that may connect without an account.
    pub anonymous: Anonymous,
    /// Whether a certificate lets clients in, and whether they need one.
    pub client_certificate: Option<ClientCertificate>,
    pub(super) layers: Layers,
    /// The files with users and rights that count here.
    pub(super) realm: Realm,
    identity: ClientIdentity,
    /// Connections without a CONNECT yet. A crowd at one door keeps nobody waiting at another.
    guests: Arc<Guests>,
    /// Limits that hold for all doors together.
    pub(super) gate: Arc<Gate>,
}

const NAMELESS: &str = "the certificate of the client has no name that could be its user name: see \
                        client_identity in [[mqtt.listener]]";

impl ClientDoor {
    fn new(at: usize, config: &ListenerConfig, realm: Realm, gate: &Arc<Gate>) -> ClientDoor {
        let asks = !config.client_ca_file.is_empty();
        ClientDoor {
            url: config.socket.clone(),
            address: None,
            anonymous: config.allow_anonymous,
            client_certificate: asks.then_some(config.client_certificate),
            layers: Layers {
                tls: config.tls_files(at).open(),
                websocket: config.websocket,
            },
            realm,
            identity: config.client_identity,
            guests: Arc::default(),
            gate: gate.clone(),
        }
    }

    fn at(&self, address: SocketAddr) -> ClientDoor {
        ClientDoor {
            url: format!("{}://{address}", self.layers.scheme()),
            address: Some(address),
            guests: Arc::default(),
            ..self.clone()
        }
    }

    /// Its certificate, if it speaks TLS.
    pub fn tls(&self) -> Option<&Arc<Tls>> {
        self.layers.tls.as_ref()
    }

    /// Connections without a CONNECT yet.
    pub(crate) fn guests(&self) -> &Guests {
        &self.guests
    }

    /// TLS and WebSocket; notes at the peer what they tell about it.
    pub(super) async fn open(
        &self,
        stream: Stream,
        peer: &mut Peer,
        seat: &Seat,
    ) -> Option<Result<Stream, Refused>> {
        if self.layers.tls.is_some() {
            stream.first_byte().await?;
            // From now on it may take long because the client computes.
            seat.is_heard();
        }
        if !self.layers.is_any() {
            return Some(Ok(stream));
        }
        // Boxed: a plain connection has no room for it.
        let opened = match Box::pin(self.layers.open(stream)).await? {
            Ok(opened) => opened,
            Err(refused) => return Some(Err(refused)),
        };
        peer.is_local &= !opened.is_for_others;
        if let Some(certificate) = opened.certificate {
            peer.identity = self.identity.name_in(&certificate);
            if peer.identity.is_none() {
                return Some(Err(Refused::new(NAMELESS)));
            }
        }
        Some(Ok(opened.stream))
    }
}

/// Listens everywhere that the settings name. A Unix socket that cannot be made is said in the log,
/// and the others are opened.
pub(crate) fn bind(mqtt: &MqttConfig) -> Result<Vec<(Socket, ClientDoor)>, StartError> {
    let (mut bound, gate) = (Vec::new(), Arc::new(Gate::new(mqtt)));
    for (at, config) in mqtt.listener.iter().enumerate() {
        let door = ClientDoor::new(at, config, mqtt.realm_of(config), &gate);
        if config.socket.is_empty() {
            for (address, listener) in door::bind("mqtt.listener", &config.address)? {
                bound.push((Socket::Tcp(listener), door.at(address)));
            }
            continue;
        }
        let mode = config.socket_mode().unwrap_or_default();
        match bind_unix(Path::new(&config.socket), mode) {
            Ok(listener) => bound.push((Socket::Unix(listener), door)),
            Err(error) => {
                let path = &config.socket;
                log::error!("mqtt.listener[{at}].socket {path}: {error}; no client connects there");
            }
        }
    }
    Ok(bound)
}
