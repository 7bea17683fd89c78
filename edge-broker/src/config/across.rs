//! Checks a configuration for keys that are valid on their own but contradict each other.
//!
//! All problems are collected, each with its line number. The caller filters out those that may
//! only be a consequence of another error.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use base::{parse_address, resolve};
use edge_site::AckLevel;
use host::machine::Medium;
use mqtt_door::{ListenerConfig, StartError};
use routes::RouteError;

use super::{Config, Disk, KeyLocator, Problem, site_config};

impl Config {
    /// Returns all contradictions between keys.
    pub(super) fn across(&self, locator: &KeyLocator<'_>) -> Vec<Problem> {
        let mut problems = Vec::new();
        let doors = self.broker().problems();
        problems.extend(
            doors
                .iter()
                .map(|error| self.bridge_problem(error, locator)),
        );
        problems.extend(self.listeners(locator));
        problems.extend(self.sockets(locator));
        problems.extend(self.kafka_listeners(locator));
        problems.extend(self.admin_port(locator));
        problems.extend(self.storage_problems(locator));
        problems.extend(self.referee(locator));
        problems.extend(self.ack_level_problem(locator));
        problems.extend(self.rule_problems(locator));
        problems.extend(self.time_zone_problem(locator));
        problems
    }

    /// Checks that an uplink can serve routes with `ack = "central"`. Otherwise their publishers
    /// would wait for ever, or get an acknowledgement for a delivery that never happens.
    fn ack_level_problem(&self, locator: &KeyLocator<'_>) -> Option<Problem> {
        let mut routes = self.routes.iter();
        let at = routes.position(|route| route.ack == AckLevel::Central)?;
        let remedy = self.remedy_for_central_acks()?;
        let key = format!("route[{at}].ack");
        Some(locator.problem(&key, format!("{key} is central: {remedy}")))
    }

    fn referee(&self, locator: &KeyLocator<'_>) -> Option<Problem> {
        let text = match self.site.referee.as_str() {
            "auto" | "none" => return None,
            "central" if self.central.bootstrap.is_empty() => {
                "site.referee is central, and central.bootstrap names no cluster".to_owned()
            }
            "central" => return None,
            other => match parse_address(other) {
                Ok((host, port)) if !host.is_empty() && port > 0 => return None,
                _ => format!(
                    "site.referee is central, none, auto or an address as in 10.0.0.9:4883: {other}"
                ),
            },
        };
        Some(
            locator
                .problem("site.referee", text)
                .against("central.bootstrap"),
        )
    }

    fn bridge_problem(&self, error: &StartError, locator: &KeyLocator<'_>) -> Problem {
        let key = match error {
            StartError::Config { key, .. } | StartError::Route(RouteError::Invalid(key, ..)) => {
                key.clone()
            }
            StartError::Route(RouteError::Conflict(_, _, both)) => {
                let routes = &self.routes;
                let at = routes.iter().rposition(|route| route.filter == both[1].0);
                format!("route[{}].filter", at.unwrap_or(0))
            }
            StartError::Bind { .. } => "mqtt.listener".into(),
        };
        locator.problem(&key, error.to_string())
    }

    fn kafka_listeners(&self, locator: &KeyLocator<'_>) -> Vec<Problem> {
        let listeners = self.kafka.listener.iter().enumerate();
        let problems = listeners.flat_map(|(at, listener)| {
            listener.contradictions().map(move |(key, remedy)| {
                let key = format!("kafka.listener[{at}].{key}");
                locator.problem(&key, format!("{key} {remedy}"))
            })
        });
        problems.collect()
    }

    fn admin_port(&self, locator: &KeyLocator<'_>) -> impl Iterator<Item = Problem> {
        self.admin
            .contradictions()
            .into_iter()
            .map(|(key, remedy)| {
                let key = format!("admin.{key}");
                locator.problem(&key, format!("{key} {remedy}"))
            })
    }

    /// Checks that the MQTT, device and admin listeners do not share an address, even if it is
    /// spelt differently.
    fn listeners(&self, locator: &KeyLocator<'_>) -> Vec<Problem> {
        let listeners = self.mqtt.listener.iter().enumerate();
        let networks = listeners.filter(|(_, one)| one.socket.is_empty());
        let listeners = networks.map(|(at, one)| {
            let key = format!("mqtt.listener[{at}].address");
            (key, bound_by(&one.address))
        });
        let http = ("admin.http".to_owned(), bound_by(&self.admin.http));
        let device = (
            "device.listener".to_owned(),
            bound_by(&self.device.listener),
        );
        let doors: Vec<(String, Vec<SocketAddr>)> = listeners.chain([http, device]).collect();
        let conflict = |(at, (key, addresses)): (usize, &(String, Vec<SocketAddr>))| {
            let clashes = |other| addresses.iter().any(|own| exclude_each_other(other, own));
            let mut earlier = doors[..at].iter();
            let (earlier, _) = earlier.find(|(_, others)| others.iter().any(clashes))?;
            let text = format!("{key} is the address of {earlier}: give it a port of its own");
            Some(locator.problem(key, text).against(earlier))
        };
        doors.iter().enumerate().filter_map(conflict).collect()
    }

    /// Checks that no listener has both an address and a Unix socket, and that no two share a
    /// socket.
    fn sockets(&self, locator: &KeyLocator<'_>) -> Vec<Problem> {
        let listeners = &self.mqtt.listener;
        let wrong = |(at, one): (usize, &ListenerConfig)| {
            let key = format!("mqtt.listener[{at}].socket");
            let is_same = |other: &ListenerConfig| other.socket == one.socket;
            let text = if one.socket.is_empty() {
                return None;
            } else if locator
                .lines
                .contains_key(&format!("mqtt.listener[{at}].address"))
            {
                format!(
                    "{key} and address are two places: give each a [[mqtt.listener]] of its own"
                )
            } else {
                let earlier = listeners[..at].iter().position(is_same)?;
                format!(
                    "{key} is the socket of mqtt.listener[{earlier}]: give it a path of its own"
                )
            };
            Some(locator.problem(&key, text))
        };
        listeners.iter().enumerate().filter_map(wrong).collect()
    }

    /// Checks the storage and memory settings.
    fn storage_problems(&self, locator: &KeyLocator<'_>) -> Vec<Problem> {
        let storage = &self.storage;
        let mut problems = Vec::new();
        if storage.dir == Path::new("") {
            let text = "storage.dir is empty: name a folder, or \"auto\"";
            problems.push(locator.problem("storage.dir", text.into()));
        }
        if storage.commit_interval_ms_relaxed < storage.commit_interval_ms_max {
            let text = "storage.commit_interval_ms_relaxed is below commit_interval_ms_max: QoS 0 \
                        would be committed before QoS 1";
            problems.push(locator.problem("storage.commit_interval_ms_relaxed", text.into()));
        }
        if storage
            .bytes_max
            .is_some_and(|bytes| bytes < 4 * storage.slice_bytes)
        {
            let least = settings::exact_bytes(4 * storage.slice_bytes);
            let text = format!(
                "storage.bytes_max is too small: it must be at least {least} (4 × \
                 storage.slice_bytes)"
            );
            problems.push(locator.problem("storage.bytes_max", text));
        }
        // The kind of disk makes no difference to memory.
        let (bytes, medium) = (0, Medium::Unknown);
        let site = site_config(self, &Disk { bytes, medium });
        if let (Some(_), Err(shortage)) = (self.memory.given(), site.memory_shares()) {
            problems.push(locator.problem("memory.bytes_max", shortage.to_string()));
        }
        problems
    }
}

/// Returns the socket addresses that `address` would bind. The result is empty for host names,
/// which would need a DNS lookup, and for port 0, which picks a free port.
fn bound_by(address: &str) -> Vec<SocketAddr> {
    match parse_address(address) {
        Ok((host, port)) if port > 0 && needs_no_dns(&host) => {
            resolve(&host, port).unwrap_or_default()
        }
        _ => Vec::new(),
    }
}

fn needs_no_dns(host: &str) -> bool {
    host.is_empty() || host == "localhost" || host.parse::<IpAddr>().is_ok()
}

/// Whether two addresses cannot both be bound. On Linux, the IPv6 wildcard also covers IPv4
/// addresses.
fn exclude_each_other(one: &SocketAddr, other: &SocketAddr) -> bool {
    let covers = |a: IpAddr, b: IpAddr| a.is_unspecified() && (a.is_ipv6() || b.is_ipv4());
    let (a, b) = (one.ip(), other.ip());
    one.port() == other.port() && (a == b || covers(a, b) || covers(b, a))
}
