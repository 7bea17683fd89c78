//! An open listener: its address, its settings and its TLS.

use std::net::SocketAddr;
use std::sync::Arc;

use door::{Anonymous, Layers, Tls};

use crate::settings::KafkaListener;

/// A listener that is open.
pub struct Listener {
    /// The address that the listener is actually bound to.
    pub address: SocketAddr,
    /// The listener's settings.
    pub config: KafkaListener,
    pub(crate) layers: Layers,
}

impl Listener {
    /// Returns the listener's certificate, if it speaks TLS.
    pub fn tls(&self) -> Option<&Arc<Tls>> {
        self.layers.tls.as_ref()
    }

    /// Whether a client from this address may connect anonymously.
    pub(super) fn anonymous_for(&self, peer: SocketAddr) -> Anonymous {
        let is_local = peer.ip().to_canonical().is_loopback();
        self.config.allow_anonymous.for_peer(is_local)
    }
}
