//! Which broker a query goes to, and which one next if that does not answer.
//!
//! Pure: [`super::ControlLink`] dials in this order, the forwarder's simulation asks in it. The
//! broker that answered last comes first; one that failed, and those whose links fail, come last.

use crate::forwarder::types::{Broker, Control, ControlAnswer};

/// Host and port.
pub(crate) type Address = (String, u16);

/// Everybody who may be asked.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    bootstrap: Vec<Address>,
    /// Brokers that metadata named; tried as well when the bootstrap list does not answer.
    known: Vec<Broker>,
    controller: Option<i32>,
    silent: Vec<i32>,
    /// The broker that answered last, or the one after it where that failed since.
    first: usize,
}

impl Turns {
    pub fn new(bootstrap: Vec<Address>) -> Self {
        Self {
            bootstrap,
            ..Self::default()
        }
    }

    /// A query is to be sent; false if the connection there is, to `at`, is of no use for it.
    pub fn handle_query(&mut self, query: &Control, at: Option<&Address>) -> bool {
        let Control::Metadata {
            elsewhere, silent, ..
        } = query
        else {
            return true;
        };
        self.silent.clone_from(silent);
        if *elsewhere && let Some(at) = at {
            self.handle_failure(at);
        }
        !elsewhere && !at.is_some_and(|at| self.is_silent(at))
    }

    /// Records that a broker answered.
    pub fn handle_answer(&mut self, at: &Address, answer: &ControlAnswer) {
        self.handle_success(at);
        if let ControlAnswer::Metadata(metadata) = answer {
            self.known.clone_from(&metadata.brokers);
            self.controller = metadata.controller;
        }
    }

    /// Moves a broker that did as it was asked to the front.
    pub fn handle_success(&mut self, at: &Address) {
        self.first = self.place(at);
    }

    /// Puts another broker first after a connection has failed. Going back to one that hangs would
    /// cost its silence twice.
    pub fn handle_failure(&mut self, at: &Address) {
        self.first = self.place(at) + 1;
    }

    /// All addresses, in the order in which they are tried.
    pub fn order(&self) -> Vec<Address> {
        let mut list = self.everybody();
        let first = self.first % list.len().max(1);
        list.rotate_left(first);
        list.sort_by_key(|address| self.is_silent(address));
        list
    }

    /// The broker that creates topics: before KRaft the controller alone does.
    pub fn controller(&self) -> Option<Address> {
        let mut known = self.known.iter();
        let broker = known.find(|broker| Some(broker.node) == self.controller)?;
        Some(address(broker))
    }

    /// Brokers in the cluster, as metadata said last.
    pub fn brokers(&self) -> usize {
        self.known.len()
    }

    /// Whether the address is advertised by the cluster, and is not in the configuration.
    pub fn is_advertised(&self, at: &Address) -> bool {
        !self.bootstrap.contains(at)
    }

    fn everybody(&self) -> Vec<Address> {
        let mut list = self.bootstrap.clone();
        for broker in self.known.iter().map(address) {
            if !list.contains(&broker) {
                list.push(broker);
            }
        }
        list
    }

    fn place(&self, at: &Address) -> usize {
        let place = self.everybody().iter().position(|address| address == at);
        place.unwrap_or(self.first)
    }

    fn is_silent(&self, at: &Address) -> bool {
        let mut known = self.known.iter();
        known.any(|broker| self.silent.contains(&broker.node) && address(broker) == *at)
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

    fn three_brokers() -> Turns {
        let mut turns = Turns::new(vec![at(1), at(2)]);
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
            elsewhere: false,
            silent,
        }
    }

    /// A broker that hangs takes connections: it was dialled again first, and cost its silence
    /// three times.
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
        assert_eq!(Turns::new(vec![at(1)]).controller(), None);
        assert_eq!(three_brokers().controller(), Some(at(3)));
    }
}
