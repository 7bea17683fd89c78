//! Tracks the Kafka listeners of the other gateways, and decides which to advertise to a client.
//!
//! A client may use any listed broker at any time, so one that it cannot reach would break a setup
//! that works with a single broker. Unless the operator vouches for them, a gateway is listed only
//! if the client and both gateways share an IP network, and a probe of its port has succeeded.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use base::parse_address;
use serde::{Deserialize, Serialize};

use super::networks::Network;
use crate::{KafkaListener, ListGateways};

/// An address that did not answer is probed again after this time.
const PROBE_RETRY: Duration = Duration::from_secs(30);
/// A gateway announces no more endpoints than this.
const ENDPOINTS_MAX: usize = 32;

/// The listeners of one gateway, as it sends them to the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// Gateways with the same value here share their loopback addresses. An empty string means
    /// unknown.
    stack: String,
    endpoints: Vec<Endpoint>,
}

/// One address of a listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Endpoint {
    address: SocketAddr,
    advertised: Option<(String, u16)>,
    has_tls: bool,
    takes_local_anonymous: bool,
    takes_remote_anonymous: bool,
}

impl Announcement {
    /// Builds this gateway's announcement. A listener on all interfaces gets one endpoint per
    /// network, at the primary address, so a virtual address is never announced.
    pub fn new<'a>(
        stack: &str,
        listeners: impl Iterator<Item = (SocketAddr, &'a KafkaListener)>,
        networks: &[Network],
    ) -> Announcement {
        let mut endpoints = Vec::new();
        for (bound, config) in listeners.filter(|(_, it)| it.list_gateways != ListGateways::No) {
            let advertised = parse_address(&config.advertised).ok();
            let addresses = match bound.ip().is_unspecified() && advertised.is_none() {
                true => networks.iter().map(|network| network.own).collect(),
                false => vec![bound.ip()],
            };
            endpoints.extend(addresses.into_iter().map(|ip| Endpoint {
                address: SocketAddr::new(ip, bound.port()),
                advertised: advertised.clone(),
                has_tls: !config.cert_file.is_empty(),
                takes_local_anonymous: config.allow_anonymous != door::Anonymous::No,
                takes_remote_anonymous: config.allow_anonymous == door::Anonymous::Yes,
            }));
        }
        endpoints.truncate(ENDPOINTS_MAX);
        let stack = stack.to_owned();
        Announcement { stack, endpoints }
    }
}

/// A client's connection to this gateway.
pub struct Caller {
    pub address: IpAddr,
    /// The local address that the client connected to.
    pub connected_to: SocketAddr,
    /// The address to which the client's listener is bound.
    pub listener: SocketAddr,
    pub is_anonymous: bool,
    /// Whether the operator has declared that this listener's clients can reach all gateways.
    pub reaches_all: bool,
}

/// The announcements of this gateway and of the others.
#[derive(Default)]
pub struct Directory {
    own: Announcement,
    networks: Vec<Network>,
    others: BTreeMap<u64, Peer>,
}

#[derive(Default)]
struct Peer {
    announcement: Announcement,
    reached: BTreeSet<SocketAddr>,
    next_probe: Duration,
}

impl Directory {
    pub fn handle_own(&mut self, own: Announcement, networks: Vec<Network>) {
        (self.own, self.networks) = (own, networks);
    }

    /// Forgets the gateways that are no longer members.
    pub fn handle_members(&mut self, members: &[u64]) {
        self.others.retain(|gateway, _| members.contains(gateway));
    }

    pub fn handle_announcement(&mut self, gateway: u64, mut announcement: Announcement) {
        announcement.endpoints.truncate(ENDPOINTS_MAX);
        let other = self.others.entry(gateway).or_default();
        if other.announcement != announcement {
            *other = Peer {
                announcement,
                ..Peer::default()
            };
        }
    }

    pub fn handle_reached(&mut self, gateway: u64, address: SocketAddr) {
        if let Some(other) = self.others.get_mut(&gateway) {
            other.reached.insert(address);
        }
    }

    /// The addresses that are to be probed now, each with its gateway.
    pub fn poll_probes(&mut self, now: Duration) -> Vec<(u64, SocketAddr)> {
        let mut due = Vec::new();
        for (gateway, other) in self.others.iter().filter(|(_, it)| it.next_probe <= now) {
            let addresses = other.announcement.endpoints.iter();
            let addresses = addresses.filter(|it| it.advertised.is_none());
            let addresses = addresses.map(|it| it.address).filter(|address| {
                !other.reached.contains(address) && self.is_neighbour(other, address.ip())
            });
            due.extend(addresses.map(|address| (*gateway, address)));
        }
        for (gateway, other) in &mut self.others {
            if due.iter().any(|(probed, _)| probed == gateway) {
                other.next_probe = now + PROBE_RETRY;
            }
        }
        due
    }

    /// Whether `ip` leads to the other gateway, and is in a network in which this gateway also
    /// listens.
    fn is_neighbour(&self, other: &Peer, ip: IpAddr) -> bool {
        let Some(network) = self.network_of(ip) else {
            return false;
        };
        let is_same_stack =
            !self.own.stack.is_empty() && self.own.stack == other.announcement.stack;
        // Every machine has 127.0.0.1, and many have Docker's 172.17.0.1.
        let leads_here = ip.is_loopback() || ip == network.own;
        let mut own = self.own.endpoints.iter();
        (is_same_stack || !leads_here) && own.any(|it| network.contains(it.address.ip()))
    }

    fn network_of(&self, ip: IpAddr) -> Option<&Network> {
        let containing = self.networks.iter().filter(|network| network.contains(ip));
        containing.max_by_key(|network| network.prefix_bits)
    }

    /// The gateways that a client can use instead of this one, each with its host and port.
    pub fn gateways_for(&self, caller: &Caller) -> Vec<(u64, (String, u16))> {
        let Some(own) = self.endpoint_of(caller) else {
            return Vec::new();
        };
        let usable = self.others.iter().filter_map(|(gateway, other)| {
            let endpoints = other.announcement.endpoints.iter();
            let endpoints = endpoints.filter(|it| it.has_tls == own.has_tls && it.takes(caller));
            let named = endpoints.filter_map(|it| Some((it, self.name_of(own, it, other)?)));
            let (_, name) = named.min_by_key(|(it, _)| it.address.port() != own.address.port())?;
            Some((*gateway, name))
        });
        usable.collect()
    }

    /// The endpoint that a client connected to, if other gateways may be advertised to it there.
    fn endpoint_of(&self, caller: &Caller) -> Option<&Endpoint> {
        let own = self.own.endpoints.iter().find(|it| match it.advertised {
            Some(_) => it.address == caller.listener,
            None => it.address == caller.connected_to,
        })?;
        let network = self.network_of(caller.connected_to.ip());
        let shares_network = network.is_some_and(|network| network.contains(caller.address));
        // The client may not trust the other certificates, or may be behind address translation.
        let is_plain = !own.has_tls && own.advertised.is_none();
        (caller.reaches_all || shares_network && is_plain).then_some(own)
    }

    /// The host and port of another gateway's endpoint for the clients of `own`.
    fn name_of(&self, own: &Endpoint, theirs: &Endpoint, other: &Peer) -> Option<(String, u16)> {
        match (&own.advertised, &theirs.advertised) {
            (Some(ours), Some(name)) => (name != ours).then(|| name.clone()),
            (None, None) => {
                let (ip, port) = (theirs.address.ip(), theirs.address.port());
                let shares_network = self.network_of(own.address.ip())?.contains(ip);
                (shares_network && other.reached.contains(&theirs.address))
                    .then(|| (ip.to_string(), port))
            }
            _ => None,
        }
    }
}

impl Endpoint {
    fn takes(&self, caller: &Caller) -> bool {
        let is_local = caller.address.is_loopback() && self.address.ip().is_loopback();
        !caller.is_anonymous
            || self.takes_remote_anonymous
            || is_local && self.takes_local_anonymous
    }
}

#[cfg(test)]
mod tests {
    use door::Anonymous;

    use super::*;

    const B: u64 = 2;

    fn networks(last: u8) -> Vec<Network> {
        let all = [
            ([127, 0, 0, 1], 8),
            ([172, 17, 0, 1], 16),
            ([10, 0, 0, last], 24),
        ];
        let network = |(own, prefix_bits): ([u8; 4], u8)| Network {
            own: own.into(),
            prefix_bits,
        };
        all.map(network).into()
    }

    fn listener(address: &str) -> KafkaListener {
        KafkaListener {
            address: address.to_owned(),
            allow_anonymous: Anonymous::Yes,
            ..KafkaListener::default()
        }
    }

    fn everywhere() -> KafkaListener {
        listener("0.0.0.0:9092")
    }

    fn announcement(stack: &str, config: &KafkaListener, last: u8) -> Announcement {
        let listeners = [(config.address.parse().unwrap(), config)];
        Announcement::new(stack, listeners.into_iter(), &networks(last))
    }

    /// The directory of gateway 10.0.0.1, which has heard of 10.0.0.2 and has not probed it yet.
    fn unprobed(own: &KafkaListener, theirs: &KafkaListener, their_stack: &str) -> Directory {
        let mut directory = Directory::default();
        directory.handle_own(announcement("a", own, 1), networks(1));
        directory.handle_announcement(B, announcement(their_stack, theirs, 2));
        directory
    }

    fn probed(own: &KafkaListener, theirs: &KafkaListener, their_stack: &str) -> Directory {
        let mut directory = unprobed(own, theirs, their_stack);
        for (gateway, address) in directory.poll_probes(Duration::ZERO) {
            directory.handle_reached(gateway, address);
        }
        directory
    }

    fn caller(address: &str, connected_to: &str) -> Caller {
        Caller {
            address: address.parse().unwrap(),
            connected_to: SocketAddr::new(connected_to.parse().unwrap(), 9092),
            listener: "0.0.0.0:9092".parse().unwrap(),
            is_anonymous: true,
            reaches_all: false,
        }
    }

    fn near() -> Caller {
        caller("10.0.0.50", "10.0.0.1")
    }

    fn listed(directory: &Directory, caller: &Caller) -> String {
        let all = directory.gateways_for(caller).into_iter();
        all.map(|(_, (host, port))| format!("{host}:{port}"))
            .collect()
    }

    #[test]
    fn only_a_client_in_the_network_of_both_gateways_is_told() {
        let directory = probed(&everywhere(), &everywhere(), "b");
        assert_eq!(listed(&directory, &near()), "10.0.0.2:9092");
        for (why, address, connected_to) in [
            ("behind a router", "10.9.0.50", "10.0.0.1"),
            ("at a virtual address", "10.0.0.50", "10.0.0.10"),
            ("on this machine", "127.0.0.1", "127.0.0.1"),
            ("in a container here", "172.17.0.5", "172.17.0.1"),
        ] {
            assert_eq!(
                listed(&directory, &caller(address, connected_to)),
                "",
                "{why}"
            );
        }
    }

    #[test]
    fn a_listener_that_the_client_could_not_use_is_not_listed() {
        let changes: [fn(&mut KafkaListener); 5] = [
            |it| it.address = "127.0.0.1:9092".into(),
            |it| it.allow_anonymous = Anonymous::Loopback,
            |it| it.cert_file = "server.crt".into(),
            |it| it.advertised = "gw2.example:9092".into(),
            |it| it.list_gateways = ListGateways::No,
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let mut theirs = everywhere();
            change(&mut theirs);
            let directory = probed(&everywhere(), &theirs, "b");
            assert_eq!(listed(&directory, &near()), "", "change {number}");
        }
    }

    #[test]
    fn loopback_addresses_are_listed_only_on_the_same_machine() {
        let (own, theirs) = (listener("127.0.0.1:9092"), listener("127.0.0.1:9192"));
        let local = caller("127.0.0.1", "127.0.0.1");
        assert_eq!(
            listed(&probed(&own, &theirs, "a"), &local),
            "127.0.0.1:9192"
        );
        assert_eq!(unprobed(&own, &theirs, "b").poll_probes(Duration::ZERO), []);
    }

    #[test]
    fn a_port_behind_a_firewall_is_not_listed_and_is_probed_again() {
        let mut directory = unprobed(&everywhere(), &everywhere(), "b");
        let probe = (B, "10.0.0.2:9092".parse().unwrap());
        assert_eq!(directory.poll_probes(Duration::ZERO), [probe]);
        assert_eq!(listed(&directory, &near()), "");
        assert_eq!(directory.poll_probes(PROBE_RETRY / 2), []);
        assert_eq!(directory.poll_probes(PROBE_RETRY), [probe]);
        directory.handle_reached(probe.0, probe.1);
        assert_eq!(listed(&directory, &near()), "10.0.0.2:9092");
        directory.handle_members(&[]);
        assert_eq!(listed(&directory, &near()), "");
    }

    #[test]
    fn tls_and_advertised_names_are_listed_only_if_the_operator_says_so() {
        let named = |name: &str| KafkaListener {
            advertised: name.to_owned(),
            cert_file: "server.crt".into(),
            ..everywhere()
        };
        let vouched = Caller {
            reaches_all: true,
            ..caller("10.9.0.50", "10.0.0.1")
        };
        for (own, theirs, expected) in [
            ("gw1:9093", "gw2:9093", "gw2:9093"),
            ("", "", "10.0.0.2:9092"),
            ("virtual:9093", "virtual:9093", ""),
        ] {
            let directory = probed(&named(own), &named(theirs), "b");
            assert_eq!(listed(&directory, &near()), "");
            assert_eq!(listed(&directory, &vouched), expected);
        }
    }
}
