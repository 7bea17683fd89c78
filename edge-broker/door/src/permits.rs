//! Open connections of each address, so that one address cannot take the permits of all others.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::limits::network;

/// Connections by their address.
#[derive(Debug, Default)]
pub struct Places(Mutex<HashMap<IpAddr, usize>>);

/// The permit of one connection, until it is dropped.
#[derive(Debug)]
pub struct Place {
    permits: Arc<Places>,
    network: IpAddr,
}

impl Places {
    /// One more connection of an address; none if it has `count_max` already.
    pub fn enter(self: &Arc<Self>, address: IpAddr, count_max: usize) -> Option<Place> {
        let network = network(address);
        let mut counts = self.counts();
        let count = counts.entry(network).or_default();
        if *count >= count_max {
            return None;
        }
        *count += 1;
        drop(counts);
        let permits = self.clone();
        Some(Place { permits, network })
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<IpAddr, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut counts = self.permits.counts();
        if let Some(count) = counts.get_mut(&self.network) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.network);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_address_has_room_again_when_one_leaves() {
        let permits = Arc::<Places>::default();
        let [one, other] = [[10, 0, 0, 1], [10, 0, 0, 2]].map(IpAddr::from);
        let mut taken: Vec<Place> = (0..2).map(|_| permits.enter(one, 2).unwrap()).collect();
        assert!(permits.enter(one, 2).is_none());
        taken.push(permits.enter(other, 2).unwrap());
        taken.remove(0);
        taken.push(permits.enter(one, 2).unwrap());
        drop(taken);
        assert!(permits.counts().is_empty());
    }
}
