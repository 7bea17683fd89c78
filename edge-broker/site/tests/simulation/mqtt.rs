//! MQTT clients that move between the gateways of a site that fails.
//!
//! ```text
//! client ◀─ link ─▶ door ─▶ SiteCore      QoS 2 in both directions, a will, and "online"
//! ```
//! The cores, their spools and the rules of `basis` are the product's own. `door` is a model of the
//! asynchronous part of the MQTT door, which the group `lan` tests with real processes. The
//! assertions are about what the clients see.

#[path = "../../../mqtt-door/src/session/replica.rs"]
#[allow(dead_code)]
mod basis;
mod client;
mod door;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use edge_site::state::State;
use edge_site::{LogPosition, TopicPartition, Unpacked};

use self::client::Client;
use self::door::Door;
use crate::node::Up;
use crate::pair::disturb;
use crate::site::{Site, TOPICS};
use crate::{Seen, run_seeds};

const CLIENTS: usize = 3;
const STEP_MS: u64 = 40;

enum Packet {
    /// Whether the log has confirmed that the session is new. Without a leader, a gateway that
    /// has just started may not know of one.
    ConnAck(bool),
    /// The client's status, at QoS 1.
    Online,
    PubAck,
    Publish(u16, String),
    PubRec(u16),
    PubRel(u16),
    PubComp(u16),
}

/// A TCP connection.
#[derive(Default)]
struct Link {
    to_door: VecDeque<Packet>,
    to_client: VecDeque<Packet>,
    /// When the door notices that the client has gone, which may take as long as its keep-alive.
    ends_at_ms: Option<u64>,
    is_closed_by_door: bool,
}

/// The committed records, from whichever gateway has them first.
struct Log {
    state: State,
    /// The partition of the messages at QoS 2, and that of the statuses.
    partitions: [TopicPartition; 2],
    records: [BTreeMap<i64, (LogPosition, String)>; 2],
}

struct World {
    site: Site,
    log: Log,
    doors: Vec<Door>,
    clients: Vec<Client>,
}

#[test]
fn mqtt_clients_see_every_message_once_wherever_they_connect() {
    run_seeds("MQTT sessions", &[83, 1524], 500, scenario);
}

fn must(seen: &Seen) -> Vec<(&'static str, u64)> {
    vec![
        ("acked", seen.acked),
        ("repeats", seen.repeats),
        ("fenced", seen.fenced),
        ("spooled", seen.spooled),
        ("power_cuts", seen.power_cuts),
    ]
}

fn scenario(seed: u64) -> Seen {
    let mut world = World::new(seed, [2, 2, 3][seed as usize % 3]);
    world.until("subscribed", World::is_subscribed);
    world.clients.iter_mut().for_each(|one| one.is_busy = true);
    for _ in 0..world.site.rng.u32(3..7) {
        disturb(&mut world.site);
        (0..world.site.rng.u32(5..70)).for_each(|_| world.step());
    }
    world.site.heal();
    world.clients.iter_mut().for_each(|one| one.is_busy = false);
    world.until("calm", World::is_calm);
    world.check();
    world.site.seen
}

impl World {
    fn new(seed: u64, gateways: usize) -> World {
        let mut site = Site::new(seed, gateways, gateways, must);
        let is_ready = |site: &Site, at| {
            let core = site.core(at);
            core.topics().len() == TOPICS.len() && core.state().has_epochs()
        };
        assert!(site.until(60_000, |site| (0..gateways).all(|at| is_ready(site, at))));
        let partition = |name| site.core(0).topics().get(name).unwrap().partition(0);
        let log = Log {
            state: State::default(),
            partitions: ["mqtt", "alarms"].map(partition),
            records: Default::default(),
        };
        World {
            site,
            log,
            doors: (0..gateways).map(|_| Door::default()).collect(),
            clients: (0..CLIENTS).map(Client::new).collect(),
        }
    }

    fn step(&mut self) {
        self.site.step(STEP_MS);
        for up in self.site.nodes.iter().flat_map(|node| &node.up) {
            self.log.follow(up);
        }
        for (number, door) in self.doors.iter_mut().enumerate() {
            door.step(&mut self.site, number, &self.log);
        }
        for client in &mut self.clients {
            if let Some(link) = client.step(&mut self.site) {
                let number = self.site.rng.usize(..self.doors.len());
                self.doors[number].backlog.push((client.number, link));
            }
        }
    }

    fn until(&mut self, what: &str, is_so: fn(&World) -> bool) {
        let until_ms = self.site.now.mono_ms + 90_000;
        while !is_so(self) {
            let clients = &self.clients;
            assert!(
                self.site.now.mono_ms < until_ms,
                "never {what}: {clients:#?}"
            );
            self.step();
        }
    }

    fn is_subscribed(&self) -> bool {
        let has_all = |at| {
            let sessions = self.site.core(at).state().clients.iter();
            sessions
                .filter(|(_, one)| !one.subscriptions.is_empty())
                .count()
                == CLIENTS
        };
        (0..self.doors.len()).all(has_all)
    }

    /// Nothing is on its way any more, and no door has a connection that its client has left.
    fn is_calm(&self) -> bool {
        let cores = self.site.nodes.iter().flat_map(|node| &node.up);
        let applied = cores.map(|up| (up.core.state().applied_index, up.core.waits_for_log()));
        let applied: Vec<_> = applied.collect();
        let are_equal = applied == vec![(applied[0].0, false); self.doors.len()];
        let is_done = |door: &Door| door.is_calm(&self.log);
        are_equal && self.doors.iter().all(is_done) && self.clients.iter().all(Client::is_calm)
    }

    fn check(&self) {
        let values = |at: usize| {
            self.log.records[at]
                .values()
                .map(|(_, value)| value.clone())
        };
        let (messages, statuses): (Vec<_>, Vec<_>) = (values(0).collect(), values(1).collect());
        for client in &self.clients {
            let name = format!("{}:", client.number);
            let own = messages.iter().filter(|one| one.starts_with(&name));
            let own: Vec<_> = own.cloned().collect();
            let sent: Vec<_> = (0..client.sent).map(|n| format!("{name}{n}")).collect();
            assert_eq!(own, sent, "the log has each message once");
            assert_eq!(client.got, messages, "client {name} got each message once");
            let last = statuses.iter().rfind(|one| one.starts_with(&name));
            assert_eq!(last, Some(&format!("{name}online")), "{statuses:?}");
        }
    }
}

impl Log {
    /// Reads what a gateway has applied. It shows no frames for what it replays at its start.
    fn follow(&mut self, up: &Up) {
        let from = self.state.applied_index + 1;
        let to = up.core.state().applied_index + 1;
        if from >= to {
            return;
        }
        for entry in up
            .store
            .reader()
            .entries(from, to, 1 << 30)
            .unwrap_or_default()
        {
            let applied = self.state.apply(entry.index, entry.term, &entry.data);
            for (partition, batch) in applied.unwrap().batches {
                self.add(entry.index, partition, &Unpacked::new(&batch, 0));
            }
        }
    }

    fn add(&mut self, frame: u64, partition: TopicPartition, batch: &Unpacked) {
        let at = usize::from(partition == self.partitions[1]);
        for (offset, record) in batch.records() {
            let value = String::from_utf8_lossy(record.unwrap().value.unwrap()).into_owned();
            let position = LogPosition {
                frame,
                partition,
                offset,
            };
            self.records[at].insert(offset, (position, value));
        }
    }
}

type Shared = Rc<RefCell<Link>>;
