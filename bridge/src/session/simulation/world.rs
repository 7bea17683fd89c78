//! A session between a log in memory and the simulated broker, on a link with a delay and a rate.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use edge_site::{LossCause, Marks, TopicId, TopicPartition};
use mqtt_door::codec::packet::Publish;
use mqtt_door::message::Message;
use uplink::{ConnectError, Kind, Ms, Stage, UplinkStatus};

use super::broker::{Broker, text};
use crate::UpstreamConfig;
use crate::session::{
    Checkpoint, Freshness, Incoming, LocalTopic, Outgoing, Output, Read, ReadRequest, Replayed,
    RetainedPage, Retention, Session, Value, hash,
};
use crate::settings::{Login, Settings};

/// The topic `mqtt` has the partitions 0 and 1 of the world, and `alarms`, of high priority, has 2.
pub(crate) const PARTITIONS: usize = 3;
pub(crate) const INCOMING_BYTES_MAX: usize = 100_000;
/// A slow link carries pieces of this size. Without a proxy, the socket takes two at a time.
const PIECE_BYTES: usize = 2000;

fn tp(partition: usize) -> TopicPartition {
    let topic = TopicId::from_u128(1 + partition as u128 / 2);
    TopicPartition {
        topic,
        partition: partition as u32 % 2,
    }
}

fn index(of: TopicPartition) -> usize {
    (0..PARTITIONS)
        .find(|partition| tp(*partition) == of)
        .unwrap()
}

/// Bytes on their way, with the time of their arrival. Empty ones stand for the close.
type Pipe = VecDeque<(Ms, Bytes)>;

pub(crate) struct World {
    pub(crate) now: Ms,
    pub(crate) session: Session,
    pub(crate) config: UpstreamConfig,
    pub(crate) broker: Broker,
    pub(crate) log: [Vec<Publish>; PARTITIONS],
    pub(crate) marks: [i64; PARTITIONS],
    pub(crate) retained: Vec<Message>,
    /// Counts the changes of the retained messages.
    frame: u64,
    replayed: Replayed,
    /// The rate of the way to the broker, if it has a limit.
    pub(crate) bytes_per_s: Option<u64>,
    /// The delay of the broker's next close. It doubles up to 60 s, as at another gateway.
    pub(crate) close_delay_ms: Ms,
    /// A proxy takes all bytes at once, so the socket shows nothing of their way.
    pub(crate) is_buffered: bool,
    pub(crate) checkpoint: Bytes,
    /// The reasons of the dead letters, by their payloads.
    pub(crate) letters: BTreeMap<String, String>,
    /// The payloads that were sent ahead of their turn.
    pub(crate) probes: BTreeSet<String>,
    pub(crate) stored: Vec<Publish>,
    pub(crate) dropped: Vec<(LossCause, u64)>,
    pub(crate) delay_ms: Ms,
    /// The addresses that cannot be reached.
    pub(crate) down: Vec<usize>,
    pub(crate) is_disk_stuck: bool,
    pub(crate) is_log_unreadable: bool,
    pub(crate) renew_after_ms: Option<Ms>,
    pub(crate) dials: Vec<usize>,
    pub(crate) held_bytes_max: usize,
    pub(crate) in_flight_max: usize,
    /// The two directions of the connection. There are none after a silent cut.
    link: Option<(Pipe, Pipe)>,
    work: VecDeque<(Ms, Output)>,
    pub(crate) random: fastrand::Rng,
}

fn session(config: &UpstreamConfig, checkpoint: &[u8], seed: u64, now: Ms) -> Session {
    let settings = Arc::new(Settings::new(config.clone(), "up", "north"));
    let mut session = Session::new(
        settings,
        Checkpoint::decode(checkpoint),
        INCOMING_BYTES_MAX,
        seed,
        now,
    );
    let topic = |(partition, name): (usize, &str)| LocalTopic {
        id: tp(partition).topic,
        name: name.into(),
        is_high_priority: partition == 2,
    };
    session.handle_topics([(0, "mqtt"), (2, "alarms")].map(topic).into());
    session
}

impl World {
    /// The low 16 bits of the seed are the last packet id that was used.
    pub(crate) fn new(seed: u64, change: impl FnOnce(&mut UpstreamConfig)) -> World {
        let mut config = UpstreamConfig {
            mqtt: vec!["mqtt://broker".into()],
            ..UpstreamConfig::default()
        };
        change(&mut config);
        assert_eq!(config.wrong_keys(), []);
        World {
            now: 0,
            session: session(&config, &[], seed, 0),
            config,
            broker: Broker::default(),
            log: Default::default(),
            marks: [0; PARTITIONS],
            retained: Vec::new(),
            frame: 1,
            replayed: Replayed::default(),
            bytes_per_s: None,
            is_buffered: false,
            close_delay_ms: 0,
            checkpoint: Bytes::new(),
            letters: BTreeMap::new(),
            probes: BTreeSet::new(),
            stored: Vec::new(),
            dropped: Vec::new(),
            delay_ms: 10,
            down: Vec::new(),
            is_disk_stuck: false,
            is_log_unreadable: false,
            renew_after_ms: None,
            dials: Vec::new(),
            held_bytes_max: 0,
            in_flight_max: 0,
            link: None,
            work: VecDeque::new(),
            random: fastrand::Rng::with_seed(seed),
        }
    }

    /// The gateway dies and starts again, with what the cursor has.
    pub(crate) fn restart(&mut self) {
        self.session = session(
            &self.config,
            &self.checkpoint,
            self.random.u64(..),
            self.now,
        );
        (self.link, self.work) = (None, VecDeque::new());
        // A new run begins with a random packet id, which can be one of these.
        self.broker.acked.clear();
        (0..PARTITIONS).for_each(|partition| self.tell_marks(partition));
    }

    fn tell_marks(&mut self, partition: usize) {
        let (end, forwarded) = (
            self.log[partition].len() as i64,
            Some(self.marks[partition]),
        );
        let marks = Marks {
            start: 0,
            stable_end: end,
            committed_end: end,
            end,
            forwarded,
        };
        self.session.handle_marks(tp(partition), &marks);
    }

    pub(crate) fn publish(
        &mut self,
        partition: usize,
        topic: &str,
        payload: impl Into<Bytes>,
    ) -> &mut Publish {
        let (topic, payload) = (topic.to_owned().into(), payload.into());
        self.log[partition].push(Publish {
            topic,
            payload,
            ..Publish::default()
        });
        self.tell_marks(partition);
        self.log[partition].last_mut().unwrap()
    }

    /// A client here publishes a retained message.
    pub(crate) fn retain(&mut self, partition: usize, topic: &str, payload: &str) {
        let publish = self.publish(partition, topic, payload.to_owned());
        publish.retain = true;
        let publish = publish.clone();
        self.keep(publish, Bytes::new());
    }

    pub(crate) fn keep(&mut self, publish: Publish, client_id: Bytes) {
        self.frame += 1;
        self.retained.retain(|it| it.publish.topic != publish.topic);
        if !publish.payload.is_empty() {
            self.retained.push(Message {
                publish,
                client_id,
                ..Message::default()
            });
        }
    }

    /// The retained messages here and at the broker, each as `TOPIC PAYLOAD`.
    pub(crate) fn retained_on_both_sides(&self) -> [Vec<String>; 2] {
        let show = |it: &Publish| format!("{} {}", text(&it.topic), text(&it.payload));
        let mut here = Vec::from_iter(self.retained.iter().map(|it| show(&it.publish)));
        here.sort();
        [here, self.broker.retained.values().map(show).collect()]
    }

    fn store(&mut self, incoming: Incoming) {
        let sender = self.session.settings.mapping.sender.clone();
        let known = self
            .retained
            .iter()
            .find(|it| it.publish.topic == incoming.publish.topic);
        if self.replayed.admits(&incoming, known, &sender, 0) {
            if incoming.publish.retain {
                self.keep(incoming.publish.clone(), sender);
            }
            self.stored.push(incoming.publish);
        }
    }

    /// Does something while the broker cannot be reached.
    pub(crate) fn during_outage(&mut self, act: impl FnOnce(&mut World)) {
        self.down = vec![0];
        self.cut();
        self.run(100);
        act(self);
        self.down.clear();
    }

    /// The connection is reset, and all that is on its way is lost.
    pub(crate) fn cut(&mut self) {
        if self.link.take().is_some() {
            self.session
                .handle_closed(ConnectError::new(Stage::Broken, "", "reset"), self.now);
        }
    }

    pub(crate) fn cut_silently(&mut self) {
        self.link = None;
    }

    pub(crate) fn report(&self) -> UplinkStatus {
        self.session.report(self.now)
    }

    pub(crate) fn alarms(&self) -> Vec<&'static str> {
        self.report()
            .alarms
            .iter()
            .map(|alarm| alarm.code)
            .collect()
    }

    pub(crate) fn is_drained(&self) -> bool {
        (0..PARTITIONS).all(|partition| self.marks[partition] == self.log[partition].len() as i64)
    }

    /// Lets time pass. The session runs only when an event or its own deadline says so.
    pub(crate) fn run(&mut self, ms: Ms) {
        let (until, mut steps) = (self.now + ms, 0);
        loop {
            let is_busy = self.step();
            let pipes = self
                .link
                .iter()
                .flat_map(|(up, down)| [(up, true), (down, self.session.wants_bytes(self.now))]);
            let arrivals =
                pipes.filter_map(|(pipe, is_read)| Some(pipe.front().filter(|_| is_read)?.0));
            let work = self
                .work
                .iter()
                .filter(|(_, it)| !self.is_blocked(it))
                .map(|(at, _)| *at);
            let next = arrivals
                .chain(work)
                .chain(self.session.deadline(self.now))
                .min();
            let next = if is_busy {
                self.now
            } else {
                next.unwrap_or(Ms::MAX).max(self.now)
            };
            steps = if next == self.now { steps + 1 } else { 0 };
            assert!(steps < 10_000, "the session spins at {}", self.now);
            self.now = next.min(until);
            if next > until {
                return;
            }
        }
    }

    /// Lets time pass until the broker has got another CONNECT.
    pub(crate) fn run_until_connect(&mut self) {
        let count = self.broker.connects.len();
        while self.broker.connects.len() == count {
            self.run(self.delay_ms);
        }
    }

    fn is_blocked(&self, output: &Output) -> bool {
        self.is_disk_stuck && matches!(output, Output::Store(_))
    }

    /// Returns whether the socket took bytes, after which a shell polls again.
    fn step(&mut self) -> bool {
        self.broker.now = self.now;
        self.move_bytes();
        for (at, output) in std::mem::take(&mut self.work) {
            match at <= self.now && !self.is_blocked(&output) {
                true => self.carry_out(output),
                false => self.work.push_back((at, output)),
            }
        }
        for output in self.session.poll_outputs(self.now) {
            match output {
                Output::Close(last) => self.close(&last),
                Output::Store(_) => {
                    // The checkpoints before it are committed with its frame.
                    let at = self.now + self.random.u64(..4);
                    for (due, earlier) in &mut self.work {
                        if matches!(earlier, Output::Checkpoint(_)) {
                            *due = at.min(*due);
                        }
                    }
                    self.work.push_back((at, output));
                }
                // These keep their order.
                Output::Progress(_) | Output::Checkpoint(_) => {
                    self.work.push_back((self.now + 20, output))
                }
                _ => self
                    .work
                    .push_back((self.now + self.random.u64(..4), output)),
            }
        }
        self.held_bytes_max = self.held_bytes_max.max(self.session.held_bytes());
        self.in_flight_max = self.in_flight_max.max(self.session.window.len());
        let oldest = self.session.window.oldest().map(|it| &it.message);
        let probe = oldest.filter(|it| it.suspicion.is_probe);
        self.probes
            .extend(probe.map(|it| text(&it.publish.payload)));
        self.write()
    }

    fn write(&mut self) -> bool {
        let mut bytes = self.session.bytes_to_send();
        let mut arrives_at = self.now + self.delay_ms;
        if let (Some(per_s), Some((up, _))) = (self.bytes_per_s, &self.link) {
            let is_full = !self.is_buffered && up.len() >= 2;
            bytes = &bytes[..bytes.len().min(if is_full { 0 } else { PIECE_BYTES })];
            arrives_at = arrives_at.max(up.back().map_or(0, |(at, _)| *at));
            arrives_at += bytes.len() as u64 * 1000 / per_s;
        }
        if bytes.is_empty() {
            return false;
        }
        let bytes = Bytes::copy_from_slice(bytes);
        self.session.handle_written(bytes.len(), self.now);
        if let Some((up, _)) = &mut self.link {
            up.push_back((arrives_at, bytes));
        }
        true
    }

    fn close(&mut self, last: &[u8]) {
        if let Some((up, _)) = self.link.take().filter(|_| !last.is_empty()) {
            let bytes: Vec<u8> = up
                .into_iter()
                .flat_map(|(_, bytes)| bytes)
                .chain(last.iter().copied())
                .collect();
            self.broker.handle(&bytes, &mut BytesMut::new());
        }
    }

    fn move_bytes(&mut self) {
        let Some((up, down)) = &mut self.link else {
            return;
        };
        let (mut out, now) = (BytesMut::new(), self.now);
        let mut is_open = down.back().is_none_or(|(_, bytes)| !bytes.is_empty());
        let was_open = is_open;
        while let Some((_, bytes)) = up.pop_front_if(|(at, _)| *at <= now) {
            if !self.is_buffered {
                self.session.handle_tcp_progress(now);
            }
            is_open = is_open && self.broker.handle(&bytes, &mut out);
        }
        if is_open {
            self.broker.deliver(&mut out);
        }
        while !out.is_empty() {
            let count = self.random.usize(1..=out.len().min(32 << 10));
            down.push_back((now + self.delay_ms, out.split_to(count).freeze()));
        }
        if was_open && !is_open {
            down.push_back((now + self.delay_ms + self.close_delay_ms, Bytes::new()));
            self.close_delay_ms = (2 * self.close_delay_ms).min(60_000);
        }
        while let Some((_, bytes)) =
            down.pop_front_if(|(at, _)| *at <= now && self.session.wants_bytes(now))
        {
            match bytes.is_empty() {
                true => self
                    .session
                    .handle_closed(ConnectError::new(Stage::Broken, "", "closed"), now),
                false => self.session.handle_bytes(&bytes, now),
            }
        }
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Dial(address) => self.dial(address),
            Output::Read(request) => {
                let read = self.read(request.clone());
                self.session.handle_read(&request, read, self.now);
            }
            Output::ReadRetained { number, .. } => self.read_retained(number),
            Output::Letters(of, letters) => {
                let payload = |at: i64| text(&self.log[index(of)][at as usize].payload);
                let letters = letters.into_iter().map(|(at, why)| (payload(at), why));
                self.letters.extend(letters);
                self.session.handle_dead_letters(of, Ok(()), self.now);
            }
            Output::Store(messages) => {
                messages.into_iter().for_each(|it| self.store(it));
                self.session.handle_stored(self.now);
            }
            Output::Progress(all) => all.iter().for_each(|it| self.marks[index(it.0)] = it.1),
            Output::Dropped(cause, _, count) => self.dropped.push((cause, count)),
            Output::Checkpoint(checkpoint) => self.checkpoint = checkpoint.encode(),
            Output::Close(_) => unreachable!("it is carried out at once"),
        }
    }

    fn read_retained(&mut self, number: u64) {
        let own = self.retained.iter().filter(|it| it.client_id.is_empty());
        let messages = own.filter_map(|it| self.outgoing(&it.publish, 0));
        let page = RetainedPage {
            messages: messages.collect(),
            rest_after: None,
        };
        self.session.handle_retained(number, Some(page), self.now);
    }

    fn dial(&mut self, address: usize) {
        self.dials.push(address);
        if self.down.contains(&address) {
            let error = ConnectError::new(Stage::Tcp, &format!("address {address}"), "refused");
            return self.session.handle_dialed(Err(error), self.now);
        }
        self.link = Some(Default::default());
        self.broker.accept();
        let login = Login {
            renew_after_ms: self.renew_after_ms,
            ..Login::default()
        };
        self.session.handle_dialed(Ok(login), self.now);
    }

    /// Every message counts as published at the time 0.
    pub(crate) fn outgoing(&self, publish: &Publish, offset: i64) -> Option<Outgoing> {
        let mapping = &self.session.settings.mapping;
        let expiry_s = publish.properties.as_ref().and_then(|it| it.expiry_s);
        let message = Message {
            publish: publish.clone(),
            ..Message::default()
        };
        let remote = mapping.outgoing(mapping.out_line(&publish.topic, b"")?, message);
        let mut outgoing = Outgoing::new(remote, offset, expiry_s.map(|s| Ms::from(s) * 1000));
        outgoing.retention = publish.retain.then(|| Box::new(self.retention(publish)));
        Some(outgoing)
    }

    fn retention(&self, publish: &Publish) -> Retention {
        let known = self
            .retained
            .iter()
            .find(|it| it.publish.topic == publish.topic);
        let value = known.map(|it| Value {
            payload_hash: hash(&it.publish.payload),
            is_forwarded: it.client_id.is_empty(),
        });
        Retention {
            topic: publish.topic.clone(),
            stored_ms: 0,
            freshness: Freshness::of(&publish.payload, value),
            frame: self.frame,
        }
    }

    fn read(&mut self, request: ReadRequest) -> Result<Read, String> {
        if self.is_log_unreadable {
            return Err("the disk fails".into());
        }
        let (from, mut position) = (request.position.reads_from(), request.position);
        let next = request.end.min(from + self.random.i64(1..=50));
        let log = &self.log[index(request.tp)];
        let messages = (from..next).filter_map(|at| self.outgoing(&log[at as usize], at));
        position.move_to(next);
        Ok(Read {
            messages: messages.collect(),
            unreadable: Vec::new(),
            position,
        })
    }
}
