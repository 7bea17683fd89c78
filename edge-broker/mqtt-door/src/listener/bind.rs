//! Binds the listening sockets, each with the settings that decide who may connect.

use std::net::SocketAddr;
use std::sync::Arc;

use door::rights::Realm;
use door::{
    Anonymous, ClientCertificate, ClientIdentity, Endpoint, Layers, ListenerPlan, Listeners,
    PendingConnections, PendingPermit, Refused, Stream, Tls,
};

use super::gate::Gate;
use super::peer::Peer;
use crate::config::{ListenerConfig, MqttConfig};
use crate::connection::ListenerPolicy;

/// An open listener and its settings.
#[derive(Clone, Debug)]
pub struct ClientDoor {
    /// The URL as clients write it, such as `mqtts://[::]:8883`, or the path of a Unix socket.
    pub url: String,
    /// The bound address, or `None` for a Unix socket.
    pub address: Option<SocketAddr>,
    /// Clients that may connect without an account.
    pub anonymous: Anonymous,
    /// Whether client certificates are optional or required, or `None` if they are not requested.
    pub client_certificate: Option<ClientCertificate>,
    pub(super) layers: Layers,
    pub(crate) is_http: bool,
    /// The origins of the web pages that may read.
    pub(super) read_origins: Vec<String>,
    /// The password and ACL files that apply to this listener.
    pub(super) realm: Realm,
    identity: ClientIdentity,
    /// The connections that have not sent CONNECT yet. Each listener has its own set, so that a
    /// flood on one does not delay another.
    pending: Arc<PendingConnections>,
    /// The limits shared by all listeners.
    pub(super) gate: Arc<Gate>,
}

const NO_NAME_IN_CERTIFICATE: &str = "the certificate of the client has no name that could be its \
                        user name: see client_identity in [[mqtt.listener]]";

impl ClientDoor {
    /// Creates the settings for one address of `mqtt.listener[at]`. `before` holds the previous
    /// settings of the same socket.
    fn new(
        (mqtt, at): (&MqttConfig, usize),
        address: Option<SocketAddr>,
        before: Option<&ClientDoor>,
        gate: &Arc<Gate>,
    ) -> ClientDoor {
        let config = &mqtt.listener[at];
        let requests_certificate = !config.client_ca_file.is_empty();
        let layers = Layers {
            tls: config.tls_files(at).reopen(before.and_then(Self::tls)),
            websocket: config.websocket,
        };
        let scheme = match (config.http, &layers.tls) {
            (true, None) => "http",
            (true, Some(_)) => "https",
            (false, _) => layers.scheme(),
        };
        let url = address.map(|address| format!("{scheme}://{address}"));
        ClientDoor {
            url: url.unwrap_or_else(|| config.socket.clone()),
            address,
            anonymous: config.allow_anonymous,
            client_certificate: requests_certificate.then_some(config.client_certificate),
            layers,
            is_http: config.http,
            read_origins: config.read_origins.clone(),
            realm: mqtt.realm_of(config),
            identity: config.client_identity,
            pending: before.map(|it| it.pending.clone()).unwrap_or_default(),
            gate: gate.clone(),
        }
    }

    /// The listener's certificate, if it speaks TLS.
    pub fn tls(&self) -> Option<&Arc<Tls>> {
        self.layers.tls.as_ref()
    }

    /// Connections without a CONNECT yet.
    pub(crate) fn pending(&self) -> &PendingConnections {
        &self.pending
    }

    /// Performs the TLS and WebSocket handshakes, and updates `peer` with what they reveal.
    pub(super) async fn open(
        &self,
        stream: Stream,
        peer: &mut Peer,
        permit: &PendingPermit,
    ) -> Option<Result<Stream, Refused>> {
        if self.layers.tls.is_some() {
            stream.first_byte().await?;
            // The socket is no longer silent, and the client's TLS computations may take long.
            permit.is_heard();
        }
        if !self.layers.is_any() {
            return Some(Ok(stream));
        }
        // Boxed, so that plain connections do not pay for the size of this future.
        let opened = match Box::pin(self.layers.open(stream)).await? {
            Ok(opened) => opened,
            Err(refused) => return Some(Err(refused)),
        };
        peer.is_local &= !opened.is_for_others;
        if let Some(certificate) = opened.certificate {
            peer.identity = self.identity.read(&certificate).map(Box::new);
            if peer.identity.is_none() {
                return Some(Err(Refused::new(NO_NAME_IN_CERTIFICATE)));
            }
        }
        Some(Ok(opened.stream))
    }
}

impl ListenerPolicy for ClientDoor {
    fn rules(&self) -> Option<(Anonymous, Realm)> {
        Some((self.anonymous, self.realm))
    }
}

/// Opens the endpoints that the settings name and that are not open yet.
pub(crate) fn bind(
    listeners: &Listeners<ClientDoor>,
    mqtt: &MqttConfig,
    gate: &Arc<Gate>,
) -> ListenerPlan<ClientDoor> {
    let endpoint = |config: &ListenerConfig| match config.socket.as_str() {
        "" => Endpoint::Tcp(config.address.clone()),
        path => Endpoint::Unix(path.to_owned(), config.socket_mode().unwrap_or_default()),
    };
    let door = |at, address, before: Option<&_>| ClientDoor::new((mqtt, at), address, before, gate);
    listeners.prepare(mqtt.listener.iter().map(endpoint).collect(), door)
}
