//! The simulated world: invented time, links with latency, local partitions, the core in between.

use std::collections::{BTreeMap, BTreeSet};

use edge_site::{CleanupPolicy, Compression, Record, RecordBatch, TopicId, TopicPartition};
use kafka_wire::BatchBuilder;
use uplink::{ConnectError, Stage};

use super::{
    FAULTS_UNTIL, HELD_BYTES_MAX,
    central::{Central, CentralTopic, Chance},
    queries::address,
    succession::{Site, SiteEvent},
};
use crate::{
    config::OnRejected,
    control::turns::{Address, BrokerOrder},
    forwarder::{
        Forwarder,
        types::{
            Class, Control, ControlAnswer, LinkId, LocalTopic, Marks, Ms, Output, Part, PartAnswer,
            ProduceRequest, ReadOutcome, ReadRequest, Settings,
        },
    },
    packing::{Packing, pack},
};

/// How long an answer is waited for.
pub(super) const SILENCE_MS: Ms = 30_000;

/// A Produce request: its link, the number of the connection that carries it, and its own number.
#[derive(Clone, Copy)]
pub(super) struct RequestId {
    pub link: LinkId,
    pub connection: u64,
    pub number: u64,
}

/// Something in flight.
pub(super) enum Event {
    Answer(RequestId, Vec<PartAnswer>),
    Arrives(RequestId, Vec<Part>),
    /// With the time that the request may be in transit.
    Timeout(RequestId, Ms),
    /// It could not be made, or is gone.
    Lost {
        link: LinkId,
        connection: u64,
        stage: Stage,
    },
    Connected {
        link: LinkId,
        connection: u64,
    },
    Control {
        incarnation: u64,
        query: Control,
        /// The broker that answers; none = nobody does.
        asked: Option<Address>,
    },
    Read {
        incarnation: u64,
        request: ReadRequest,
    },
    Lettered {
        incarnation: u64,
        tp: TopicPartition,
        letters: (u64, Vec<i64>),
    },
    Site(SiteEvent),
    Fault,
    Grow,
}

#[derive(Default)]
pub(super) struct Local {
    pub batches: Vec<RecordBatch>,
    pub end: i64,
    pub durable: i64,
    /// The highest mark that any forwarder has told.
    pub acknowledged: i64,
}

pub(super) struct World {
    pub chance: Chance,
    pub now: Ms,
    pub queue: BTreeMap<(Ms, u64), Event>,
    pub queued: u64,
    pub core: Forwarder,
    pub incarnation: u64,
    pub settings: Settings,
    pub topics: Vec<LocalTopic>,
    pub locals: BTreeMap<TopicPartition, Local>,
    pub site: Site,
    pub central: Central,
    /// The order in which brokers are asked, as in `control.rs`, and the connection there is.
    pub turns: BrokerOrder,
    pub asks: Option<Address>,
    /// The number of each open connection, and the requests that are not answered yet.
    pub links: BTreeMap<LinkId, u64>,
    pub last_connection: u64,
    /// Connections tried, and queries that found nobody.
    pub dials: u64,
    pub queries: u64,
    pub in_flight: BTreeMap<LinkId, BTreeSet<u64>>,
    pub busy_until: BTreeMap<LinkId, Ms>,
    pub link_is_cut: bool,
    /// A proxy takes all bytes at once, and delivers them at the rate of the uplink.
    pub is_buffered: bool,
    /// Bytes a second that all links together carry to central; 0 = any number.
    pub uplink_bytes_per_s: u64,
    /// When the uplink has delivered what it was given.
    pub uplink_free_at: Ms,
    /// Reads take a millisecond, and never fail.
    pub has_steady_disk: bool,
    /// Stored bytes that a read brings at most.
    pub read_bytes_max: usize,
    /// Queries fail now and then while faults go on.
    pub faulty: bool,
    /// A topic that is not forwarded just now.
    pub away: Option<TopicId>,
    /// How far the gateway's clock is ahead of central's, and since when.
    pub clock_ahead_ms: i64,
    pub clock_set_at: Ms,
}

fn topic_id(n: u128) -> TopicId {
    TopicId::from_u128(n + 1)
}

pub(super) fn settings(chance: &mut Chance) -> Settings {
    Settings {
        label: uplink::Label::central(),
        in_flight_max: 1 + chance.below(5) as usize,
        request_bytes_max: 600 + chance.below(3000) as usize,
        linger_ms: chance.below(3) * 300,
        message_bytes_max: usize::MAX,
        linger_ms_high: 20,
        bytes_per_s_max: if chance.one_in(6) { 30_000 } else { 0 },
        drain_jitter_ms: chance.below(2000),
        retry_ms_min: 50 + chance.below(200),
        retry_ms_max: 5_000,
        denied_ms_max: uplink::DENIED_MS_MAX,
        park_after_ms: 10_000,
        create_topics: true,
        on_rejected: if chance.one_in(4) {
            OnRejected::Park
        } else {
            OnRejected::DeadLetter
        },
        producer_idle_ms: 1000,
        held_bytes_max: HELD_BYTES_MAX,
        is_exactly_once: true,
        read_back_bytes_max: 4 << 20,
    }
}

impl World {
    /// With faults, refusals and settings as the seed wants them.
    pub(super) fn new(seed: u64) -> Self {
        let mut chance = Chance::new(seed);
        let mut settings = settings(&mut chance);
        settings.is_exactly_once = !chance.one_in(12);
        if chance.one_in(10) {
            settings.read_back_bytes_max = 2_000;
        }
        let mut world = Self::with(seed, chance, settings);
        let (central, chance) = (&mut world.central, &mut world.chance);
        central.chance = Chance::new(seed);
        central.sweeps_at_any_time = chance.one_in(6);
        central.is_shared = chance.one_in(2);
        central.denies_reading = chance.one_in(10);
        central.lacks_describe = chance.one_in(10);
        world.site.has_bad_card = chance.one_in(10);
        world.site.may_crash = true;
        if chance.one_in(2) {
            world.site_later(0, SiteEvent::Sweep);
        }
        world.later(0, Event::Grow);
        world.later(500, Event::Fault);
        world
    }

    pub(super) fn with(seed: u64, mut chance: Chance, settings: Settings) -> Self {
        let mut central = Central::new(1 + chance.below(3) as i32);
        central.refuses_idempotence = chance.one_in(10);
        central.strict_about_unknown = chance.one_in(2);
        let mut topics = Vec::new();
        let mut locals = BTreeMap::new();
        for n in 0..5_u32 {
            let name = format!("t{n}");
            let partitions = 1 + chance.below(3) as u32;
            let class = if n == 0 { Class::High } else { Class::Normal };
            let id = topic_id(n.into());
            for partition in 0..partitions {
                let tp = TopicPartition {
                    topic: id,
                    partition,
                };
                locals.insert(tp, Local::default());
            }
            // t1 is refused until it is repaired, t2 holds poison, t3 takes small batches only.
            let poison = (0..200).filter(|_| n == 2 && chance.one_in(12)).collect();
            let topic = CentralTopic {
                id: 1,
                exists: false,
                may_create: n != 1 || chance.one_in(2),
                may_write: n != 1,
                in_sync_min: 1,
                batch_bytes_max: if n == 3 {
                    90 + chance.below(300) as usize
                } else {
                    1 << 20
                },
                poison,
                partitions: Vec::new(),
            };
            central.topics.insert(name.clone(), topic);
            topics.push(LocalTopic {
                id,
                name: name.clone(),
                central: Ok(name),
                partitions,
                class,
                cleanup_policy: CleanupPolicy::Delete,
                accepts: Default::default(),
            });
        }
        let core = Forwarder::new(settings.clone(), seed, 0);
        let turns = BrokerOrder::new(central.brokers.iter().map(|node| address(*node)).collect());
        let mut world = Self {
            chance,
            now: 0,
            queue: BTreeMap::new(),
            queued: 0,
            core,
            incarnation: 0,
            settings,
            topics,
            locals,
            site: Site::default(),
            central,
            turns,
            asks: None,
            links: BTreeMap::new(),
            last_connection: 0,
            dials: 0,
            queries: 0,
            in_flight: BTreeMap::new(),
            busy_until: BTreeMap::new(),
            link_is_cut: false,
            is_buffered: false,
            uplink_bytes_per_s: 0,
            uplink_free_at: 0,
            has_steady_disk: false,
            read_bytes_max: 4_000,
            faulty: true,
            away: None,
            clock_ahead_ms: 0,
            clock_set_at: 0,
        };
        world.core.handle_topics(world.topics.clone(), 0);
        world
    }

    /// On to the next thing that happens, at most to `until`.
    pub(super) fn step(&mut self, until: Ms) {
        let due = self.queue.keys().next().map(|(at, _)| *at);
        let wake = self.core.deadline_ms().map(|at| at.max(self.now + 1));
        let at = due
            .into_iter()
            .chain(wake)
            .min()
            .unwrap_or(until)
            .min(until.max(self.now));
        self.now = self.now.max(at);
        while let Some(entry) = self.queue.first_entry() {
            if entry.key().0 > self.now {
                break;
            }
            let event = entry.remove();
            self.handle(event);
            self.carry_out();
        }
        if due.is_none() && wake.is_none() && self.now == until {
            self.now += 1;
        }
    }

    pub(super) fn later(&mut self, wait: Ms, event: Event) {
        self.queued += 1;
        self.queue.insert((self.now + wait, self.queued), event);
    }

    pub(super) fn latency(&mut self) -> Ms {
        1 + self.chance.below(120)
    }

    /// Appends a few small batches to every partition and tells the core.
    pub(super) fn grow(&mut self) {
        let tps: Vec<_> = self.locals.keys().copied().collect();
        let stamp_ms = self.wall_ms();
        for tp in tps {
            for _ in 0..self.chance.below(4) {
                let count = 1 + self.chance.below(4) as i64;
                let local = self.locals.get_mut(&tp).unwrap();
                if local.end > 150 {
                    break;
                }
                local.batches.push(batch(local.end, count, stamp_ms));
                local.end += count;
            }
        }
        self.tell_marks();
    }

    pub(super) fn tell_marks(&mut self) {
        for (tp, local) in &self.locals {
            let marks = Marks {
                start: 0,
                committed_end: local.end,
                stable_end: local.end,
                forwarded: Some(local.durable),
                ..Marks::default()
            };
            self.core.handle_marks(*tp, marks);
        }
    }

    pub(super) fn carry_out(&mut self) {
        self.core.handle_clock(self.wall_ms(), true, self.now);
        self.break_rule();
        while let Some(output) = self.core.poll_output(self.now) {
            self.draw_crash();
            let wait = self.latency();
            let incarnation = self.incarnation;
            match output {
                Output::Connect { link, .. } => {
                    self.dials += 1;
                    self.last_connection += 1;
                    let connection = self.last_connection;
                    self.links.insert(link, connection);
                    self.in_flight.insert(link, BTreeSet::new());
                    let lost = |stage| Event::Lost {
                        link,
                        connection,
                        stage,
                    };
                    let (wait, event) = match self.link_is_cut {
                        false if self.central.serves(link.node) => {
                            (wait, Event::Connected { link, connection })
                        }
                        false if self.central.hung.contains(&link.node) => {
                            (SILENCE_MS, lost(Stage::Protocol))
                        }
                        _ => (wait, lost(Stage::Tcp)),
                    };
                    self.later(wait, event);
                }
                Output::Close(link) => drop(self.links.remove(&link)),
                Output::Control(query) => {
                    self.queries += 1;
                    let (silence, asked) = self.ask(&query);
                    let event = Event::Control {
                        incarnation,
                        query,
                        asked,
                    };
                    self.later(wait + silence, event);
                }
                Output::Read(request) => self.later(
                    if self.has_steady_disk { 1 } else { wait / 8 },
                    Event::Read {
                        incarnation,
                        request,
                    },
                ),
                Output::Plan(write) => self.write_plans(write),
                Output::Send(request) => self.send(request),
                Output::Inquire(inquiry) => self.inquire(inquiry),
                Output::Lost(tp, records) => panic!("{tp:?}: {records} records are lost"),
                Output::Progress(tp, next) => self.progress(tp, next),
                Output::DeadLetter {
                    tp,
                    number,
                    letters,
                } => {
                    let offsets = letters.into_iter().map(|(offset, _)| offset);
                    let letters = (number, offsets.collect());
                    self.later(
                        wait,
                        Event::Lettered {
                            incarnation,
                            tp,
                            letters,
                        },
                    );
                }
                Output::Note(note) => self.take_note(note),
            }
        }
        assert!(
            self.core.held_bytes() < 40 * HELD_BYTES_MAX,
            "memory is bounded"
        );
    }

    fn send(&mut self, request: ProduceRequest) {
        let ProduceRequest {
            link,
            number,
            parts,
            transit_ms,
        } = request;
        let Some(connection) = self.links.get(&link).copied() else {
            return;
        };
        let unanswered = self.in_flight.get_mut(&link).unwrap();
        unanswered.insert(number);
        assert!(
            unanswered.len() <= self.settings.in_flight_max,
            "in_flight_max is kept"
        );
        let wait = self.latency() + self.carry(&parts);
        let wait = self.behind_others(link, wait);
        let id = RequestId {
            link,
            connection,
            number,
        };
        self.later(wait, Event::Arrives(id, parts));
        if self.is_buffered {
            self.later(SILENCE_MS + transit_ms, Event::Timeout(id, transit_ms));
        }
    }

    /// The wait of a request on a link, which keeps its order.
    pub(super) fn behind_others(&mut self, link: LinkId, wait: Ms) -> Ms {
        let at = self.busy_until.entry(link).or_insert(0);
        *at = (*at).max(self.now + wait);
        *at - self.now
    }

    /// How long the uplink takes until it has delivered these, behind all that it was given before.
    fn carry(&mut self, parts: &[Part]) -> Ms {
        let bytes: usize = parts.iter().map(|part| part.batch.bytes().len()).sum();
        let takes = (bytes as u64 * 1000).checked_div(self.uplink_bytes_per_s);
        self.uplink_free_at = self.uplink_free_at.max(self.now) + takes.unwrap_or(0);
        self.uplink_free_at - self.now
    }

    pub(super) fn name_of(&self, tp: TopicPartition) -> String {
        let topic = self.topics.iter().find(|topic| topic.id == tp.topic);
        topic.unwrap().name.clone()
    }

    pub(super) fn progress(&mut self, tp: TopicPartition, next: i64) {
        let name = &self.name_of(tp);
        let partition = &self.central.topics[name].partitions[tp.partition as usize];
        assert!(
            partition.covers(next),
            "{tp:?}: mark {next} passes what is not there"
        );
        let local = self.locals.get_mut(&tp).unwrap();
        local.acknowledged = local.acknowledged.max(next);
        // Durable now or only later: a crash may forget the newest marks.
        if !self.site.takes_no_writes && (self.chance.one_in(2) || self.now > FAULTS_UNTIL) {
            local.durable = local.durable.max(next);
        }
    }

    pub(super) fn handle(&mut self, event: Event) {
        let now = self.now;
        let alive = |links: &BTreeMap<LinkId, u64>, link: &LinkId, connection: &u64| {
            links.get(link) == Some(connection)
        };
        match event {
            Event::Arrives(
                id @ RequestId {
                    link, connection, ..
                },
                parts,
            ) => {
                if self.central.hung.contains(&link.node) {
                    let stage = Stage::Request;
                    return self.later(
                        SILENCE_MS,
                        Event::Lost {
                            link,
                            connection,
                            stage,
                        },
                    );
                }
                if self.central.down.contains(&link.node) || self.link_is_cut {
                    return;
                }
                let answers = self.central.produce(link.node, &parts, self.now);
                let wait = self.latency();
                self.later(wait, Event::Answer(id, answers));
            }
            Event::Answer(
                id @ RequestId {
                    link,
                    connection,
                    number,
                },
                answers,
            ) if alive(&self.links, &link, &connection) => {
                // Answers of one connection come in order: earlier ones first, whatever the wait.
                let unanswered = self.in_flight.get_mut(&link).unwrap();
                if unanswered.first() != Some(&number) {
                    return self.later(1, Event::Answer(id, answers));
                }
                unanswered.remove(&number);
                let throttle_ms = 500 * Ms::from(self.central.is_busy);
                self.core
                    .handle_produce_response(link, number, &answers, throttle_ms, now);
            }
            Event::Connected { link, connection } if alive(&self.links, &link, &connection) => {
                self.core.handle_connected(link, now);
            }
            Event::Lost {
                link,
                connection,
                stage,
            } if alive(&self.links, &link, &connection) => {
                self.links.remove(&link);
                let error = ConnectError::new(stage, &format!("b{}:9092", link.node), "gone");
                self.core.handle_disconnected(link, Some(error), now);
            }
            Event::Control {
                incarnation,
                query,
                asked,
            } if incarnation == self.incarnation => {
                let faulty = self.faulty && self.now < FAULTS_UNTIL && self.chance.one_in(9);
                let answer = match asked.filter(|_| !self.link_is_cut && !faulty) {
                    Some(at) => self.answer(&at, &query),
                    None => {
                        self.dials += 1;
                        ControlAnswer::Failed(ConnectError::new(Stage::Tcp, "b", "refused"))
                    }
                };
                self.core.handle_control_answer(answer, now);
            }
            Event::Read {
                incarnation,
                request,
            } if incarnation == self.incarnation => {
                let outcome = self.read(&request);
                self.core
                    .handle_read(request.tp, request.number, outcome, now);
            }
            Event::Lettered {
                incarnation,
                tp,
                letters: (number, letters),
            } if incarnation == self.incarnation => {
                let written = !self.chance.one_in(5);
                if written {
                    let central = self.central.topics.get_mut(&self.name_of(tp)).unwrap();
                    central.partitions[tp.partition as usize]
                        .letters
                        .extend(letters);
                }
                let written = written.then_some(()).ok_or_else(|| "full".to_owned());
                self.core.handle_dead_lettered(tp, number, written, now);
            }
            Event::Timeout(id, transit_ms) => self.time_out(id, transit_ms),
            Event::Site(event) => self.handle_site_event(event),
            Event::Fault => {
                if self.now >= FAULTS_UNTIL {
                    return self.heal();
                }
                self.fault();
                let wait = 200 + self.chance.below(3000);
                self.later(wait, Event::Fault);
            }
            Event::Grow => {
                self.grow();
                if self.now < FAULTS_UNTIL {
                    let wait = 100 + self.chance.below(4000);
                    self.later(wait, Event::Grow);
                }
            }
            _ => {}
        }
    }

    pub(super) fn read(&mut self, request: &ReadRequest) -> ReadOutcome {
        if self.chance.one_in(40) && !self.has_steady_disk {
            return ReadOutcome::Failed("disk".into());
        }
        let local = &self.locals[&request.tp];
        let mut bytes = 0;
        let from = local
            .batches
            .iter()
            .filter(|batch| batch.next_offset() > request.from);
        let some: Vec<_> = from
            .take_while(|batch| {
                let is_first = bytes == 0;
                bytes += batch.bytes().len();
                match request.planned_next {
                    Some(next) => batch.base_offset() < next,
                    None => is_first || bytes <= request.bytes_max.min(self.read_bytes_max),
                }
            })
            .cloned()
            .collect();
        let packing = Packing {
            compression: Compression::None,
            source: None,
            withheld: None,
            corrections: self.corrections(),
            read_to: 0,
        };
        let mut merger = kafka_wire::Merger::new(Compression::None);
        ReadOutcome::Packed(pack(&some, request, &packing, &mut merger))
    }
}

/// A batch of records that carry their offset as key.
fn batch(first: i64, count: i64, stamp_ms: i64) -> RecordBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    for offset in first..first + count {
        builder.push(&Record {
            timestamp_ms: stamp_ms,
            key: Some(offset.to_string().into()),
            value: Some(vec![b'x'; 10 + (offset % 7) as usize * 5].into()),
            headers: Vec::new(),
        });
    }
    builder.build(first, 0)
}
