//! Limits that hold for all listeners together, before anything is read from a connection.
//!
//! Programs on this machine are not limited: they can do worse than connect.

use std::sync::{Arc, Mutex};

use door::limits::Allowance;
use door::{AddressPermit, AddressPermits, lock};

use super::peer::Peer;
use crate::codec::packet::{Limit, Violation};
use crate::config::MqttConfig;
use crate::hub::Hub;

/// The limits, and who counts towards them.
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

    /// Counts new connections by another rate from now on.
    pub fn set_rate(&self, connects_per_s_max: u64) {
        *lock(&self.arrivals) = Allowance::arrivals(connects_per_s_max);
    }

    /// One more connection, or the setting that forbids it. It keeps its permit until the end.
    ///
    /// In a box: ten thousand idle connections without that limit pay one word each.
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
