//! A site that is founded, joined and left, with clients at every gateway: the bench for schedules.
//!
//! Everything is driven by the schedule: links, power, pauses, disks, the way to the referee.
//! Checked all along is what `checker` checks; `finish` ends all faults and checks the rest.

use std::iter;

use edge_log::sim::Faults;
use edge_site::core::{PeerMessage, SiteCore, SiteOp};
use edge_site::{Level, Member, Now, TopicPartition};

use crate::checker::Checker;
use crate::network::Network;
use crate::node::{EXPIRING, Node, site_config};
use crate::referee::Referee;
use crate::work::{End, Work};
use crate::{Must, Seen};

pub const TOPICS: [&str; 3] = ["mqtt", "alarms", EXPIRING];

/// A site is older than the default retention before its schedule begins.
const AGE_MS: u64 = 8 * 86_400_000;

/// Raft draws the election timeout of each gateway anew; so does the schedule.
const DRAW_MS: u64 = 1000;

pub struct Site {
    pub rng: fastrand::Rng,
    pub now: Now,
    pub nodes: Vec<Node>,
    ids: Vec<u64>,
    pub network: Network,
    pub referee: Referee,
    pub work: Work,
    pub checker: Checker,
    pub seen: Seen,
    lives: Vec<u64>,
    /// Requests that each gateway took since its start.
    taken: Vec<usize>,
    paused_until_ms: Vec<u64>,
    inboxes: Vec<Vec<(usize, PeerMessage)>>,
    draw_at_ms: u64,
    was_alone: Option<bool>,
    leader: Option<(usize, u64)>,
    /// Times at which somebody began to lead.
    pub leaders: u64,
    pub leaderless_ms: u64,
}

impl Site {
    /// Gateways that run, each for itself; the first one founds the site, and `members` are in it.
    pub fn new(seed: u64, gateways: usize, members: usize, must: Must) -> Site {
        let mut site = Site::prepare(seed, gateways, true, must);
        site.found(members);
        // A gateway that joins an old site needs a copy of the log, which only `Growing` makes.
        if members == gateways {
            site.step(AGE_MS);
            site.run(3000);
            site.await_members(members);
            site.leaderless_ms = 0;
        }
        site
    }

    /// The same for a site that has no referee.
    pub fn without_referee(seed: u64, gateways: usize) -> Site {
        let mut site = Site::prepare(seed, gateways, false, |_| Vec::new());
        site.found(gateways);
        site
    }

    /// One gateway that has never founded a site.
    pub fn unfounded(seed: u64) -> Site {
        let mut site = Site::prepare(seed, 1, false, |_| Vec::new());
        site.checker.idlers.are_unwanted = true;
        site.start(0);
        assert!(site.until(60_000, Site::has_topics));
        site
    }

    fn prepare(seed: u64, gateways: usize, referee: bool, must: Must) -> Site {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut config = site_config(&mut rng);
        config.store.raft_window_bytes = 1 << 40;
        config.referee = referee;
        let new = |number| Node::new(number, seed, config.clone());
        let mut nodes: Vec<_> = (0..gateways).map(new).collect();
        let ids: Vec<u64> = nodes.iter_mut().map(Node::store_id).collect();
        for node in &mut nodes {
            node.in_site = true;
            node.voters = ids[..1].to_vec();
        }
        nodes[0].voters.clear();
        Site {
            now: Now {
                mono_ms: 1000,
                wall_ms: 1_800_000_000_000,
            },
            nodes,
            ids,
            network: Network::new(seed),
            referee: Referee::new(seed, gateways),
            work: Work::default(),
            checker: Checker::default(),
            seen: Seen {
                site: Some(must),
                ..Seen::default()
            },
            lives: vec![0; gateways],
            taken: vec![0; gateways],
            paused_until_ms: vec![0; gateways],
            inboxes: vec![Vec::new(); gateways],
            draw_at_ms: 0,
            was_alone: None,
            leader: None,
            leaders: 0,
            leaderless_ms: 0,
            rng,
        }
    }

    fn found(&mut self, members: usize) {
        (0..self.nodes.len()).for_each(|number| self.start(number));
        let op = SiteOp::Found {
            site_id: 7,
            name: "plant".into(),
            member: member(0),
        };
        self.operate(0, op);
        (1..members).for_each(|number| self.join(number));
        self.await_members(members);
    }

    fn await_members(&mut self, members: usize) {
        let formed = |site: &Site| site.voters() == members && site.has_topics();
        assert!(self.until(60_000, formed), "{} of {members}", self.voters());
    }

    fn has_topics(&self) -> bool {
        let mut up = self.nodes.iter().filter_map(|node| node.up.as_ref());
        up.any(|up| up.core.topics().len() == TOPICS.len())
    }

    /// Lets a gateway join, whoever leads.
    pub fn join(&mut self, number: usize) {
        let op = SiteOp::Join {
            id: self.ids[number],
            member: member(number),
        };
        self.operate_anywhere(op);
    }

    pub fn leave(&mut self, number: usize) {
        let name = member(number).name;
        self.operate_anywhere(SiteOp::Leave { name });
    }

    pub fn operate_anywhere(&mut self, op: SiteOp) {
        let up = (0..self.nodes.len()).filter(|number| self.nodes[*number].up.is_some());
        let number = self.leader().or(up.into_iter().next());
        if let Some(number) = number {
            self.operate(number, op);
        }
    }

    fn operate(&mut self, number: usize, op: SiteOp) {
        let now = self.nodes[number].now(self.now);
        if let Some(up) = &mut self.nodes[number].up {
            up.core.handle_topic(now, 0, op);
        }
    }

    /// Starts a gateway that is down, if its disk lets it.
    pub fn start(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if node.up.is_none() {
            self.taken[number] = 0;
        }
        if node.up.is_none() && !node.start(self.now, &mut self.checker, &mut self.seen) {
            node.kill(true, &mut self.work, &mut self.seen);
        }
        self.lives[number] += 1;
        self.inboxes[number].clear();
    }

    pub fn kill(&mut self, number: usize, cut: bool) {
        if self.nodes[number].up.is_some() {
            self.nodes[number].kill(cut, &mut self.work, &mut self.seen);
        }
    }

    /// A process stands still, and then goes on.
    pub fn pause(&mut self, number: usize, ms: u64) {
        self.paused_until_ms[number] = self.now.mono_ms + ms;
        self.seen.pauses += 1;
    }

    pub fn is_paused(&self, number: usize) -> bool {
        self.now.mono_ms < self.paused_until_ms[number]
    }

    /// Nobody hears a gateway, and it hears nobody.
    pub fn isolate(&mut self, number: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != number) {
            self.network.cut(number, other);
            self.network.cut(other, number);
        }
        self.seen.partitions += 1;
    }

    /// The gateway that leads in the highest term.
    pub fn leader(&self) -> Option<usize> {
        let up = |node: &Node| Some((node.up.as_ref()?.core.term(), node.number));
        let leads = |node: &&Node| node.up.as_ref().is_some_and(|up| up.core.leads());
        let leader = self.nodes.iter().filter(leads).filter_map(up).max();
        leader.map(|(_, number)| number)
    }

    /// Gateways that vote, as the leader knows.
    pub fn voters(&self) -> usize {
        let leader = self
            .leader()
            .and_then(|leader| self.nodes[leader].up.as_ref());
        leader.map_or(0, |up| up.core.state().voters.len())
    }

    /// Time passes: messages arrive, disks work, all that run do something.
    pub fn step(&mut self, ms: u64) {
        self.now.mono_ms += ms;
        self.now.wall_ms += ms as i64;
        self.work.now_ms = self.now.mono_ms;
        self.nodes.iter().for_each(|node| node.disk.advance_ms(ms));
        if self.now.mono_ms >= self.draw_at_ms {
            self.draw_at_ms = self.now.mono_ms + DRAW_MS;
            self.draw_election_ticks();
        }
        for (from, to, message) in self.network.arrivals(self.now.mono_ms) {
            if self.nodes[to].up.is_some() {
                self.inboxes[to].push((from, message));
            }
        }
        for ((number, life), answer) in self.referee.run(self.now.mono_ms) {
            let now = self.nodes[number].now(self.now);
            if let Some(up) = &mut self.nodes[number].up
                && life == self.lives[number]
            {
                up.core.handle_referee(now, answer);
            }
        }
        for number in 0..self.nodes.len() {
            if self.now.mono_ms >= self.paused_until_ms[number] {
                let had_one_voter = self.has_one_voter(number);
                self.run_node(number);
                self.check_alarm(number, had_one_voter);
            }
        }
        self.check_leader(ms);
        self.look_for_copies();
    }

    /// A gateway whose site has one voter says so, from its next tick on.
    fn check_alarm(&self, number: usize, had_one_voter: bool) {
        let Some(up) = &self.nodes[number].up else {
            return;
        };
        let says = up.core.alarms().any(|one| one.code == "site.single_copy");
        assert!(says || !had_one_voter || !self.has_one_voter(number));
    }

    fn has_one_voter(&self, number: usize) -> bool {
        let state = self.nodes[number].up.as_ref().map(|up| up.core.state());
        state.is_some_and(|state| state.voters.len() == 1 && state.members.list.len() > 1)
    }

    /// Records that were acknowledged as `site` are on two disks, one of which may be down by now.
    fn look_for_copies(&mut self) {
        for (tp, offset) in self.work.on_two_disks.drain(..).step_by(8) {
            let has_it = |node: &&Node| {
                let Some(up) = &node.up else { return true };
                let marks = up.core.marks(tp);
                if marks.is_some_and(|marks| marks.start > offset) {
                    // It had to go, right after it came.
                    return true;
                }
                let read = up.store.reader().read(tp, offset, 1).unwrap_or_default();
                let mut batches = read.iter();
                batches.any(|b| (b.base_offset()..b.next_offset()).contains(&offset))
            };
            let copies = self.nodes.iter().filter(has_it).count();
            assert!(copies >= 2, "{tp:?} {offset} is on one disk only");
        }
    }

    fn draw_election_ticks(&mut self) {
        for up in self.nodes.iter_mut().filter_map(|node| node.up.as_mut()) {
            let ticks = 10 + self.rng.usize(..10);
            up.core.pin_election_ticks(Some(ticks));
        }
    }

    fn run_node(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        let now = node.now(self.now);
        let Some(up) = &mut node.up else { return };
        for (from, message) in std::mem::take(&mut self.inboxes[number]) {
            up.core.handle_message(now, self.ids[from], message);
        }
        let mut send: Vec<(u64, PeerMessage)> = Vec::new();
        let (work, seen) = (&mut self.work, &mut self.seen);
        node.step(self.now, work, &mut self.checker, seen, &mut send);
        if let Some(up) = &node.up
            && self.rng.u8(..20) == 0
            && up.core.topics().len() < TOPICS.len()
            && up.core.leads()
        {
            TOPICS
                .iter()
                .for_each(|name| node.ensure_topic(self.now, name));
        }
        for request in node.requests.drain(..) {
            let requester = (number, self.lives[number]);
            self.referee.ask(self.now.mono_ms, requester, request);
        }
        for (to, message) in send {
            let to = self.ids.iter().position(|id| *id == to).unwrap();
            self.network.send(self.now.mono_ms, number, to, message);
        }
    }

    fn check_leader(&mut self, ms: u64) {
        let Some(leader) = self.leader() else {
            self.leaderless_ms += ms;
            return;
        };
        let core = &self.nodes[leader].up.as_ref().unwrap().core;
        let (reign, is_alone) = ((leader, core.term()), core.is_alone());
        if self.leader.replace(reign) != Some(reign) {
            self.leaders += 1;
        }
        match (self.was_alone.replace(is_alone), is_alone) {
            (Some(false), true) => self.seen.alone += 1,
            (Some(true), false) => self.seen.together += 1,
            _ => {}
        }
    }

    pub fn run(&mut self, ms: u64) {
        self.until(ms, |_| false);
    }

    /// Runs until something is so, or for that long. Returns whether it is.
    pub fn until(&mut self, ms: u64, is_so: impl Fn(&Site) -> bool) -> bool {
        let end = self.now.mono_ms + ms;
        while self.now.mono_ms < end && !is_so(self) {
            self.step(20);
        }
        is_so(self)
    }

    /// Clients publish at one of the gateways, if it runs.
    pub fn ask(&mut self, number: usize) {
        let now = self.nodes[number].now(self.now);
        let Some(up) = &mut self.nodes[number].up else {
            return;
        };
        let of_topic = |name: &&str| up.core.topics().get(name).map(|topic| topic.partition(0));
        let partitions: Vec<TopicPartition> = TOPICS.iter().filter_map(of_topic).collect();
        if !partitions.is_empty() {
            let numbers = up.core.state().level >= Level::SECOND;
            let new = self.work.ask(&mut self.rng, number, &partitions, numbers);
            for (id, request) in iter::once(new).chain(self.work.again(number)) {
                up.core.handle_append(now, id, request);
                self.taken[number] += 1;
            }
        }
    }

    /// The core of a gateway that runs.
    pub fn core(&self, number: usize) -> &SiteCore<u64> {
        &self.nodes[number].up.as_ref().unwrap().core
    }

    /// Requests that take room in the queue of a gateway that runs.
    pub fn queued(&self, number: usize) -> usize {
        self.taken[number] - self.nodes[number].up.as_ref().unwrap().released
    }

    /// Publishes at all gateways now and then, for so long.
    pub fn load(&mut self, ms: u64) {
        let end = self.now.mono_ms + ms;
        while self.now.mono_ms < end {
            let ms = self.rng.u64(5..40);
            self.step(ms);
            if self.rng.u8(..4) == 0 {
                let number = self.rng.usize(..self.nodes.len());
                self.ask(number);
            }
        }
    }

    /// Faults stop.
    pub fn heal(&mut self) {
        self.network.calm();
        self.referee.away.fill(false);
        self.paused_until_ms.fill(0);
        for number in 0..self.nodes.len() {
            let node = &mut self.nodes[number];
            node.write_ms = None;
            node.disk.set_faults(Faults::default());
            node.disk.set_capacity_bytes(u64::MAX);
            node.disk.fail_sync_nth(0);
            node.disk.crash_after(u64::MAX);
            self.start(number);
        }
    }

    /// Faults stop: all that are members vote again, all spools are empty, all promises are kept.
    pub fn finish(mut self, voters: usize) -> Seen {
        self.heal();
        let is_whole = |site: &Site| site.voters() == voters;
        let whole = self.until(60_000, is_whole);
        assert!(whole, "{} of {voters} vote: {}", self.voters(), self.tell());
        for _ in 0..20 {
            let number = self.rng.usize(..self.nodes.len());
            self.ask(number);
        }
        let is_calm = |site: &Site| {
            let up = |node: &Node| {
                let core = &node.up.as_ref().unwrap().core;
                let is_well = !core.alarms().any(|alarm| alarm.code.starts_with("site."));
                !core.waits_for_log() && is_well && site.queued(node.number) == 0
            };
            site.work.open() == 0 && site.nodes.iter().all(up) && site.is_equal()
        };
        assert!(self.until(60_000, is_calm), "never calm: {}", self.tell());
        self.checker.check_order(&self.work);
        for node in &self.nodes {
            let up = node.up.as_ref().unwrap();
            self.checker.check_node(&up.core, &up.store, &self.work);
            self.seen.syncs_failed += node.disk.stats().syncs_failed;
        }
        self.count();
        self.seen
    }

    /// All have applied the same.
    fn is_equal(&self) -> bool {
        let state = |node: &Node| node.up.as_ref().unwrap().core.state().clone();
        let first = state(&self.nodes[0]);
        self.nodes[1..].iter().all(|node| state(node) == first)
    }

    fn count(&mut self) {
        self.seen.elections = self.checker.elections;
        self.seen.repeats = self.work.repeats;
        self.seen.late_requests = self.referee.late;
        for asked in self.work.asked.values() {
            match asked.end {
                End::Acked(_) | End::Kept => self.seen.acked += 1,
                End::Refused(_) => self.seen.refused += 1,
                End::Open | End::Unknown => self.seen.unknown += 1,
            }
        }
    }

    /// How all of them stand, for people who look for a mistake.
    fn tell(&self) -> String {
        let tell = |node: &Node| {
            let Some(up) = &node.up else {
                return format!("\n{} is down", node.number);
            };
            let core = &up.core;
            let alarms: Vec<_> = core.alarms().map(|alarm| &alarm.message).collect();
            format!(
                "\n{} {}: leads {} term {} leader {:?} indexes {:?} voters {:?} {:?} waits {} \
                 {alarms:?}",
                node.number,
                core.store_id(),
                core.leads(),
                core.term(),
                core.leader(),
                core.indexes(),
                core.state().voters,
                core.state().members.line,
                core.waits_for_log(),
            )
        };
        let nodes: String = self.nodes.iter().map(tell).collect();
        format!("open {}, {:?}{nodes}", self.work.open(), self.referee.line)
    }
}

fn member(number: usize) -> Member {
    Member {
        name: format!("gw{number}"),
        key: [number as u8; 32],
        addresses: Vec::new(),
    }
}
