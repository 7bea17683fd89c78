//! A site that grows: it is founded, gateways join it, go away and come back.
//!
//! ```text
//! found ─▶ join: a fresh store is let in, copies the log, starts ─▶ votes
//!          away: cut off, or down ─▶ back: raft brings what is missing, or a copy does
//! ```
//! Drives the cores as `three` does, and copies as the shell does: a request goes to any other
//! gateway that can be reached. A test says what happens; nothing happens by chance but on the
//! network.

use std::collections::{BTreeMap, BTreeSet};

use edge_log::sim::MemDisk;
use edge_log::{Checkpoint, Import, Store};
use edge_site::copy::{self, Copier, CopyAnswer, CopyRequest, Todo};
use edge_site::core::{Lack, SiteOp};
use edge_site::{Level, Member, Now, SiteConfig, TopicPartition};

use crate::Seen;
use crate::checker::Checker;
use crate::network::Network;
use crate::node::{EXPIRING, Node};
use crate::work::Work;

/// The site and what is known of it.
pub struct Growing {
    pub rng: fastrand::Rng,
    pub now: Now,
    pub nodes: Vec<Node>,
    pub ids: Vec<u64>,
    pub network: Network,
    pub work: Work,
    pub checker: Checker,
    pub seen: Seen,
    /// Copies that ended, by gateway.
    pub copied: Vec<u32>,
    /// Now and then a publish is followed by one to this partition.
    expiring: Option<TopicPartition>,
    seed: u64,
    config: SiteConfig,
    /// Gateways that nobody starts.
    down: BTreeSet<usize>,
    copies: BTreeMap<usize, Copy>,
    /// The state that each of them gives away piece by piece.
    kept: BTreeMap<usize, Checkpoint>,
}

/// A copy in progress.
struct Copy {
    copier: Copier,
    import: Import<MemDisk>,
    /// Of a gateway that does not run yet.
    store: Option<Store<MemDisk>>,
}

fn member(number: usize) -> Member {
    Member {
        name: format!("gw{number}"),
        key: [number as u8; 32],
        addresses: vec![],
    }
}

impl Growing {
    /// One gateway that founded a site.
    pub fn found(seed: u64, config: SiteConfig) -> Growing {
        println!("seed {seed}");
        let mut site = Growing {
            rng: fastrand::Rng::with_seed(seed),
            now: Now {
                mono_ms: 1000,
                wall_ms: 1_800_000_000_000,
            },
            nodes: Vec::new(),
            ids: Vec::new(),
            network: Network::new(seed),
            work: Work::default(),
            checker: Checker::default(),
            seen: Seen::default(),
            copied: Vec::new(),
            expiring: None,
            seed,
            config,
            down: BTreeSet::new(),
            copies: BTreeMap::new(),
            kept: BTreeMap::new(),
        };
        site.network.calm();
        site.add();
        site.run(100);
        let found = SiteOp::Found {
            site_id: 1,
            name: "plant".into(),
            member: member(0),
        };
        site.operate(0, found);
        site.run(100);
        site.expiring = Some(site.topic(EXPIRING));
        site
    }

    /// A gateway with an empty store.
    fn add(&mut self) -> usize {
        let number = self.nodes.len();
        let mut node = Node::new(number, self.seed, self.config.clone());
        node.in_site = true;
        self.ids.push(node.store_id());
        self.nodes.push(node);
        self.copied.push(0);
        number
    }

    fn operate(&mut self, number: usize, op: SiteOp) {
        let now = self.nodes[number].now(self.now);
        let up = self.nodes[number].up.as_mut().unwrap();
        up.core.handle_topic(now, 0, op);
    }

    /// A new gateway: the site lets it in, and it begins to copy.
    pub fn join(&mut self) -> usize {
        let number = self.add();
        self.let_in(number);
        number
    }

    /// A gateway that is a member joins anew, with an empty store.
    pub fn join_anew(&mut self, number: usize) {
        self.stop(number);
        let seed = self.rng.u64(..);
        self.nodes[number].disk = MemDisk::new(seed);
        self.ids[number] = self.nodes[number].store_id();
        self.copied[number] = 0;
        self.let_in(number);
    }

    fn let_in(&mut self, number: usize) {
        let (id, member) = (self.ids[number], member(number));
        self.down.insert(number);
        let leader = self.leader().unwrap();
        self.operate(leader, SiteOp::Join { id, member });
        self.run_until("it is let in", |site| {
            let leader = site
                .leader()
                .and_then(|leader| site.nodes[leader].up.as_ref());
            leader.is_some_and(|up| up.core.state().members.list.contains_key(&id))
        });
        self.begin_copy(number);
    }

    /// Opens a store that is not in use, and goes on with its copy.
    fn begin_copy(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        let opened = Store::open(node.disk.clone(), node.config.store.clone());
        let Ok((mut store, recovery)) = opened else {
            node.disk = node.disk.power_cut();
            return;
        };
        let copied = recovery.checkpoint.map_or(0, |checkpoint| checkpoint.index);
        let import = store.import(copied);
        let window_bytes = node.config.store.raft_window_bytes;
        let copier = Copier::new(recovery.store_id, copied, import.next_index(), window_bytes);
        let store = Some(store);
        self.copies.insert(
            number,
            Copy {
                copier,
                import,
                store,
            },
        );
    }

    /// The gateway that leads.
    pub fn leader(&self) -> Option<usize> {
        let leads = |node: &&Node| node.up.as_ref().is_some_and(|up| up.core.leads());
        self.nodes.iter().find(leads).map(|node| node.number)
    }

    /// A gateway that does not lead, while one does.
    pub fn follower(&self) -> usize {
        let leader = self.leader().unwrap();
        usize::from(leader == 0)
    }

    /// Whether a gateway votes, as the leader has it.
    pub fn votes(&self, number: usize) -> bool {
        let leader = self
            .leader()
            .and_then(|leader| self.nodes[leader].up.as_ref());
        leader.is_some_and(|up| up.core.state().voters.contains(&self.ids[number]))
    }

    /// Whether a gateway copies now.
    pub fn copies(&self, number: usize) -> bool {
        self.copies.contains_key(&number)
    }

    /// A gateway loses its power, and has none for now.
    pub fn stop(&mut self, number: usize) {
        self.nodes[number].kill(true, &mut self.work, &mut self.seen);
        self.copies.remove(&number);
        self.down.insert(number);
    }

    /// It has power again.
    pub fn start(&mut self, number: usize) {
        self.down.remove(&number);
    }

    /// Time passes, in steps of 10 ms.
    pub fn run(&mut self, steps: u32) {
        for _ in 0..steps {
            self.now.mono_ms += 10;
            self.now.wall_ms += 10;
            self.work.now_ms = self.now.mono_ms;
            for node in &self.nodes {
                node.disk.advance_ms(10);
            }
            for (from, to, message) in self.network.arrivals(self.now.mono_ms) {
                let now = self.nodes[to].now(self.now);
                let is_linked = self.knows(from, to) && self.knows(to, from);
                if let Some(up) = self.nodes[to].up.as_mut().filter(|_| is_linked) {
                    up.core.handle_message(now, self.ids[from], message);
                }
            }
            for number in 0..self.nodes.len() {
                self.run_node(number);
                self.copy(number);
            }
        }
    }

    /// A gateway turns away those that it does not know.
    fn knows(&self, number: usize, other: usize) -> bool {
        let up = self.nodes[number].up.as_ref();
        up.is_some_and(|up| up.core.gateways().contains_key(&self.ids[other]))
    }

    /// The same until something is true; at most ten minutes.
    pub fn run_until(&mut self, what: &str, is_so: impl Fn(&Growing) -> bool) {
        for _ in 0..6000 {
            if is_so(self) {
                return;
            }
            self.run(10);
        }
        panic!("seed {}: never so: {what}", self.seed);
    }

    fn run_node(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if node.up.is_none() {
            let waits = self.down.contains(&number);
            if !waits && !node.start(self.now, &mut self.checker, &mut self.seen) {
                node.kill(true, &mut self.work, &mut self.seen);
            }
            return;
        }
        let mut send = Vec::new();
        let (work, checker) = (&mut self.work, &mut self.checker);
        node.step(self.now, work, checker, &mut self.seen, &mut send);
        for (to, message) in send {
            // One that left may still be spoken to.
            if let Some(to) = self.ids.iter().position(|id| *id == to) {
                self.network.send(self.now.mono_ms, number, to, message);
            }
        }
        self.look_for_copy(number);
    }

    /// As the program does: a gateway that was away for too long copies what is missing.
    fn look_for_copy(&mut self, number: usize) {
        let now = self.nodes[number].now(self.now);
        let Some(up) = &mut self.nodes[number].up else {
            self.copies.remove(&number);
            return;
        };
        if up.lack == Lack::Entries {
            up.lack = Lack::Nothing;
            assert!(up.core.handle_copy_wanted(now));
        }
        if let Some((committed_index, reach_index)) = up.import.take() {
            let import = up.store.import(committed_index);
            let window_bytes = self.config.store.raft_window_bytes;
            let id = self.ids[number];
            let copier = Copier::new(id, reach_index, import.next_index(), window_bytes);
            let store = None;
            self.copies.insert(
                number,
                Copy {
                    copier,
                    import,
                    store,
                },
            );
        }
    }

    /// One step of a copy. What a power cut ends goes on afterwards.
    fn copy(&mut self, number: usize) {
        let Some(mut copy) = self.copies.remove(&number) else {
            return;
        };
        let joins = copy.store.is_some();
        assert!(!(joins && self.votes(number)), "it votes before it has all");
        let done = match copy.copier.poll() {
            Todo::Ask(request) => {
                let answer = self.ask_another(number, &request);
                copy.copier.handle_answer(answer).unwrap();
                Ok(())
            }
            Todo::Free(starts) => {
                if let Some(up) = &mut self.nodes[number].up {
                    up.store.set_starts(&starts);
                }
                copy.import.enable_packs()
            }
            Todo::Store(entries) => copy.import.add(entries),
            Todo::Close => panic!("no disk loses old records here"),
            Todo::Save(checkpoint) => {
                if copy.import.close().is_ok() && self.save(number, copy.store, &checkpoint) {
                    self.copied[number] += 1;
                    return;
                }
                return self.copy_failed(number, joins);
            }
        };
        match done {
            Ok(()) => drop(self.copies.insert(number, copy)),
            Err(_) => {
                drop(copy);
                self.copy_failed(number, joins);
            }
        }
    }

    fn copy_failed(&mut self, number: usize, joins: bool) {
        assert!(self.nodes[number].disk.is_crashed(), "nothing else fails");
        self.seen.crashes_inside += 1;
        if joins {
            self.nodes[number].disk = self.nodes[number].disk.power_cut();
            self.begin_copy(number);
        }
    }

    /// All is there: the gateway starts, or starts again.
    fn save(
        &mut self,
        number: usize,
        store: Option<Store<MemDisk>>,
        checkpoint: &Checkpoint,
    ) -> bool {
        let node = &mut self.nodes[number];
        let saved = match store {
            Some(mut store) => {
                let saved = store.end_import(checkpoint);
                store.close();
                saved
            }
            None => node.up.as_mut().unwrap().store.end_import(checkpoint),
        };
        if saved.is_ok() {
            node.kill(self.rng.bool(), &mut self.work, &mut self.seen);
            self.down.remove(&number);
        }
        saved.is_ok()
    }

    /// Asks any gateway that can be reached, over a link that has a form for both.
    fn ask_another(&mut self, number: usize, request: &CopyRequest) -> CopyAnswer {
        let others = (0..self.nodes.len()).filter(|other| *other != number);
        let near = others.filter(|other| self.network.reaches(number, *other));
        let up: Vec<usize> = near
            .filter(|other| self.nodes[*other].up.is_some())
            .collect();
        let Some(&other) = self.rng.choice(&up) else {
            return CopyAnswer::NotNow;
        };
        let request = postcard::to_vec(request).unwrap();
        let answer = self.serve(other, &postcard::from_bytes(&request).unwrap());
        let answer = postcard::to_vec(&answer.unwrap_or(CopyAnswer::NotNow)).unwrap();
        assert!(answer.len() <= 1 << 20);
        postcard::from_bytes(&answer).unwrap()
    }

    fn serve(&mut self, number: usize, request: &CopyRequest) -> Option<CopyAnswer> {
        let (id, now) = (self.ids[number], self.nodes[number].now(self.now));
        let up = self.nodes[number].up.as_mut()?;
        up.core.handle_copy_served(now);
        let state = up.core.state();
        match *request {
            CopyRequest::Checkpoint { index, from_byte } => {
                if index == 0 {
                    let checkpoint = copy::checkpoint(state, id)?;
                    self.kept.insert(number, checkpoint);
                }
                let kept = self.kept.get(&number);
                let kept = kept.filter(|kept| index == 0 || kept.index == index)?;
                Some(copy::piece_of(kept, from_byte))
            }
            CopyRequest::Frames { from, to } => {
                let starts = copy::starts(state, id, to)?;
                Some(copy::frames(&up.store.reader(), (from, to), &starts))
            }
        }
    }

    /// The partition of a topic, which is created if need be.
    pub fn topic(&mut self, name: &str) -> TopicPartition {
        let leader = self.leader().unwrap();
        self.nodes[leader].ensure_topic(self.now, name);
        self.run(100);
        let leader = self.leader().unwrap();
        let topics = self.nodes[leader].up.as_ref().unwrap().core.topics();
        topics.get(name).unwrap().partition(0)
    }

    /// Somebody publishes at a gateway.
    pub fn publish(&mut self, number: usize, partitions: &[TopicPartition]) {
        let now = self.nodes[number].now(self.now);
        let Some(up) = &mut self.nodes[number].up else {
            return;
        };
        let numbers = up.core.state().level >= Level::SECOND;
        let expiring = self.expiring.filter(|_| self.rng.u8(..8) == 0);
        for partitions in [partitions, expiring.as_slice()] {
            if !partitions.is_empty() {
                let (id, request) = self.work.ask(&mut self.rng, number, partitions, numbers);
                up.core.handle_append(now, id, request);
            }
        }
    }

    /// Everything that was acknowledged is at each gateway, at the same place, and they all have
    /// the same state.
    pub fn check(&mut self) {
        self.run_until("nothing waits", |site| site.work.open() == 0);
        self.run_until("all have the same", |site| {
            let core = |node: &Node| {
                let core = &node.up.as_ref()?.core;
                // Records that it keeps for the log have still to come.
                (!core.waits_for_log()).then(|| core.state().applied_index)
            };
            let first = core(&site.nodes[0]);
            first.is_some() && site.nodes.iter().all(|node| core(node) == first)
        });
        self.checker.check_order(&self.work);
        let of = |number: usize| self.nodes[number].up.as_ref().unwrap();
        for number in 0..self.nodes.len() {
            assert_eq!(of(0).core.state(), of(number).core.state(), "gw{number}");
            let up = of(number);
            self.checker.check_node(&up.core, &up.store, &self.work);
        }
    }
}
