//! Counts the open connections of each address, so that one address cannot use up the whole
//! connection limit.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::limits::network;

/// The number of open connections per address.
#[derive(Debug, Default)]
pub struct AddressPermits(Mutex<HashMap<IpAddr, usize>>);

/// One connection's permit. Dropping it releases the permit.
#[derive(Debug)]
pub struct AddressPermit {
    permits: Arc<AddressPermits>,
    network: IpAddr,
}

impl AddressPermits {
    /// Returns a permit for another connection from `address`, or `None` if it already has
    /// `count_max`.
    pub fn enter(self: &Arc<Self>, address: IpAddr, count_max: usize) -> Option<AddressPermit> {
        let network = network(address);
        let mut counts = self.counts();
        let count = counts.entry(network).or_default();
        if *count >= count_max {
            return None;
        }
        *count += 1;
        drop(counts);
        let permits = self.clone();
        Some(AddressPermit { permits, network })
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<IpAddr, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for AddressPermit {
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
        let permits = Arc::<AddressPermits>::default();
        let [one, other] = [[10, 0, 0, 1], [10, 0, 0, 2]].map(IpAddr::from);
        let mut taken: Vec<AddressPermit> =
            (0..2).map(|_| permits.enter(one, 2).unwrap()).collect();
        assert!(permits.enter(one, 2).is_none());
        taken.push(permits.enter(other, 2).unwrap());
        taken.remove(0);
        taken.push(permits.enter(one, 2).unwrap());
        drop(taken);
        assert!(permits.counts().is_empty());
    }
}
