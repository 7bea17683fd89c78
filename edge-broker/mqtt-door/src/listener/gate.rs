//! Limits that hold for all listeners together, before anything is read from a connection.
//!
//! Local programs are exempt, since they have more effective ways to do harm than connecting.

use std::sync::{Arc, Mutex};

use base::lock;
use door::limits::Allowance;
use door::{AddressPermit, AddressPermits};

use super::peer::Peer;
use crate::codec::packet::{Limit, Violation};
use crate::config::MqttConfig;
use crate::hub::Hub;

/// Tracks the connection rate and the number of open connections of each address.
#[derive(Debug)]
pub(crate) struct Gate {
    arrivals: Mutex<Allowance>,
    permits: Arc<AddressPermits>,
}

impl Gate {
    pub fn new(mqtt: &MqttConfig) -> Gate {
        Gate {
            arrivals: Mutex::new(Allowance::arrivals(mqtt.connects_per_s_max)),
            permits: Arc::default(),
        }
    }

    /// Changes the allowed rate of new connections.
    pub fn set_rate(&self, connects_per_s_max: u64) {
        *lock(&self.arrivals) = Allowance::arrivals(connects_per_s_max);
    }

    /// Admits a connection, or returns the limit that forbids it. The connection holds the permit
    /// until it ends.
    ///
    /// The permit is boxed, so that connections without a per-address limit pay only for a pointer.
    pub fn enter(&self, hub: &Hub, peer: &Peer) -> Result<Option<Box<AddressPermit>>, Violation> {
        if peer.is_local {
            return Ok(None);
        }
        let (address, mqtt) = (peer.address.ip(), &hub.config.get().mqtt);
        if !lock(&self.arrivals).take(hub.monitor.now_ms(), address) {
            let limit = Limit::of("mqtt.connects_per_s_max");
            let what = "too many new connections come from this address in a second";
            return Err(Violation::quota(what).by(limit));
        }
        let count_max = mqtt.connections_per_address_max;
        if count_max == 0 {
            return Ok(None);
        }
        let address_permit = self.permits.enter(address, count_max).map(Box::new);
        address_permit.map(Some).ok_or_else(|| {
            let limit = Limit::passed("mqtt.connections_per_address_max", count_max + 1, count_max);
            Violation::quota("too many connections are open from this address").by(limit)
        })
    }
}
