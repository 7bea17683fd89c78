//! Chooses the broker for a control query, and the order of fallbacks if it does not respond.
//!
//! This module does no I/O. Both [`super::ControlLink`] and the forwarder's simulation use its
//! order. The broker that responded last comes first. A broker that has just failed, and brokers
//! whose links are failing, come last.

use crate::forwarder::types::{Broker, Control, ControlAnswer};

/// Host and port.
pub(crate) type Address = (String, u16);

/// The brokers that a query may be sent to, and their order.
#[derive(Debug, Default)]
pub(crate) struct BrokerOrder {
    bootstrap: Vec<Address>,
    /// The brokers from the latest metadata, which are tried in addition to the bootstrap
    /// addresses.
    advertised: Vec<Broker>,
    controller: Option<i32>,
    /// The node ids of the brokers whose links are failing.
    silent: Vec<i32>,
    /// The index of the address to try first: the last one that responded, or the next one after a
    /// failure.
    first: usize,
}

impl BrokerOrder {
    pub fn new(bootstrap: Vec<Address>) -> Self {
        Self {
            bootstrap,
            ..Self::default()
        }
    }

    /// Prepares for a query. Returns false if the existing connection, to `at`, should not be used
    /// for it.
    pub fn handle_query(&mut self, query: &Control, at: Option<&Address>) -> bool {
        let Control::Metadata {
            switch_broker,
            silent,
            ..
        } = query
        else {
            return true;
        };
        self.silent.clone_from(silent);
        if *switch_broker && let Some(at) = at {
            self.handle_failure(at);
        }
        !switch_broker && !at.is_some_and(|at| self.is_silent(at))
    }

    /// Records that a broker answered.
    pub fn handle_answer(&mut self, at: &Address, answer: &ControlAnswer) {
        self.handle_success(at);
        if let ControlAnswer::Metadata(metadata) = answer {
            self.advertised.clone_from(&metadata.brokers);
            self.controller = metadata.controller;
        }
    }

    /// Moves a broker to the front after a successful request.
    pub fn handle_success(&mut self, at: &Address) {
        self.first = self.index(at);
    }

    /// Moves the next broker to the front after a connection has failed. Retrying a broker that
    /// hangs would cost a second timeout.
    pub fn handle_failure(&mut self, at: &Address) {
        self.first = self.index(at) + 1;
    }

    /// All addresses, in the order in which they are tried.
    pub fn order(&self) -> Vec<Address> {
        let mut list = self.all_addresses();
        let first = self.first % list.len().max(1);
        list.rotate_left(first);
        list.sort_by_key(|address| self.is_silent(address));
        list
    }

    /// Returns the controller's address. Before KRaft, only the controller can create topics.
    pub fn controller(&self) -> Option<Address> {
        let mut advertised = self.advertised.iter();
        let broker = advertised.find(|broker| Some(broker.node) == self.controller)?;
        Some(address(broker))
    }

    /// Returns the number of brokers in the latest metadata.
    pub fn brokers(&self) -> usize {
        self.advertised.len()
    }

    /// Whether the address is advertised by the cluster, and is not in the configuration.
    pub fn is_advertised(&self, at: &Address) -> bool {
        !self.bootstrap.contains(at)
    }

    fn all_addresses(&self) -> Vec<Address> {
        let mut list = self.bootstrap.clone();
        for broker in self.advertised.iter().map(address) {
            if !list.contains(&broker) {
                list.push(broker);
            }
        }
        list
    }

    fn index(&self, at: &Address) -> usize {
        let index = self
            .all_addresses()
            .iter()
            .position(|address| address == at);
        index.unwrap_or(self.first)
    }

    fn is_silent(&self, at: &Address) -> bool {
        let mut advertised = self.advertised.iter();
        advertised.any(|broker| self.silent.contains(&broker.node) && address(broker) == *at)
    }
}

fn address(broker: &Broker) -> Address {
    (broker.host.clone(), broker.port)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::forwarder::types::Metadata;

    fn at(n: i32) -> Address {
        (format!("b{n}"), 9092)
    }

    fn three_brokers() -> BrokerOrder {
        let mut turns = BrokerOrder::new(vec![at(1), at(2)]);
        let brokers = [1, 2, 3].map(|node| Broker {
            node,
            host: format!("b{node}"),
            port: 9092,
        });
        let answer = ControlAnswer::Metadata(Metadata {
            cluster_id: None,
            brokers: brokers.into(),
            controller: Some(3),
            topics: Vec::new(),
        });
        turns.handle_answer(&at(1), &answer);
        turns
    }

    fn metadata(silent: Vec<i32>) -> Control {
        Control::Metadata {
            topics: Vec::new(),
            switch_broker: false,
            silent,
        }
    }

    /// A hanging broker still accepts connections, so dialling it first again would cost another
    /// timeout.
    #[test]
    fn a_broker_that_failed_goes_last() {
        let mut turns = three_brokers();
        assert_eq!(turns.order(), [at(1), at(2), at(3)]);
        turns.handle_failure(&at(1));
        assert_eq!(turns.order(), [at(2), at(3), at(1)]);
        turns.handle_failure(&at(3));
        assert_eq!(turns.order(), [at(1), at(2), at(3)]);
    }

    #[test]
    fn a_broker_whose_link_fails_is_left_at_once() {
        let mut turns = three_brokers();
        assert!(turns.handle_query(&metadata(vec![2]), Some(&at(1))));
        assert!(!turns.handle_query(&metadata(vec![1]), Some(&at(1))));
        assert_eq!(turns.order(), [at(2), at(3), at(1)]);
        assert!(turns.handle_query(&metadata(vec![]), Some(&at(1))));
    }

    #[test]
    fn the_controller_is_known_from_metadata() {
        assert_eq!(BrokerOrder::new(vec![at(1)]).controller(), None);
        assert_eq!(three_brokers().controller(), Some(at(3)));
    }
}
