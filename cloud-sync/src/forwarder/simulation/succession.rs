//! The site around the forwarder: its plans, its deaths and takeovers, and requests that come late.

use std::collections::{BTreeMap, BTreeSet};

use edge_site::TopicPartition;
use uplink::Stage;

use super::{
    FAULTS_UNTIL,
    once::Rule,
    world::{Event, RequestId, SILENCE_MS, World},
};
use crate::forwarder::{
    Forwarder,
    types::{Cause, Finding, Inquiry, Ms, Note, Output, PartitionNote, Plan, PlanWrite},
};

/// A request of a broken connection arrives at most so much later.
const LATE_MS_MAX: Ms = 20_000;
/// A deposed leader goes on for at most so long.
const DEPOSED_MS_MAX: Ms = 8_000;

/// The state that outlives a forwarder.
#[derive(Default)]
pub(super) struct Site {
    /// The committed plans, in their stored form.
    pub plans: BTreeMap<TopicPartition, Vec<u8>>,
    pub writes: u64,
    pub takes_no_writes: bool,
    /// The card may turn read-only among the faults.
    pub has_bad_card: bool,
    /// Any output may be followed by a death or a takeover, while faults go on.
    pub may_crash: bool,
    /// A leader that does not know yet that it is deposed.
    pub deposed: Option<Forwarder>,
    /// The offsets that were reported as perhaps twice, and all causes.
    pub perhaps_twice: BTreeSet<(TopicPartition, i64)>,
    pub causes: Vec<Cause>,
    /// The offsets that the log names as sent again without a check.
    unchecked: BTreeSet<(TopicPartition, i64)>,
    /// The world breaks this rule behind the forwarder's back.
    pub omitted: Option<Rule>,
}

pub(super) enum SiteEvent {
    Commits {
        incarnation: u64,
        write: PlanWrite,
    },
    Inquires(RequestId, Inquiry),
    Finds(RequestId, Vec<Finding>),
    Death,
    /// The link is back after the reboot of a gateway.
    Booted,
    /// The deposed leader acts, as it does until this time.
    Deposed(Ms),
    Sweep,
}

impl World {
    pub(super) fn site_later(&mut self, wait: Ms, event: SiteEvent) {
        self.later(wait, Event::Site(event));
    }

    pub(super) fn write_plans(&mut self, write: PlanWrite) {
        if self.site.omitted == Some(Rule::WriteDownThenSend) {
            self.core.handle_planned(write.number, Ok(()));
        }
        let wait = 1 + self.chance.below(if write.is_urgent { 10 } else { 30 });
        let incarnation = self.incarnation;
        self.site_later(wait, SiteEvent::Commits { incarnation, write });
    }

    fn commit_plans(&mut self, write: &PlanWrite) -> Result<(), Cause> {
        if self.site.takes_no_writes {
            return Err(Cause::NoWrites);
        }
        self.site.writes += 1;
        for (tp, plan) in &write.plans {
            assert!(plan.batches().count() <= 5, "{plan:?}");
            self.site.plans.insert(*tp, plan.to_bytes());
            let local = self.locals.get_mut(tp).unwrap();
            local.durable = local.durable.max(plan.mark);
        }
        Ok(())
    }

    pub(super) fn inquire(&mut self, inquiry: Inquiry) {
        let link = inquiry.link;
        let number = inquiry.number;
        if let Some(connection) = self.links.get(&link).copied() {
            let wait = self.latency();
            let wait = self.behind_others(link, wait);
            let id = RequestId {
                link,
                connection,
                number,
            };
            self.site_later(wait, SiteEvent::Inquires(id, inquiry));
        }
    }

    pub(super) fn take_note(&mut self, note: Note) {
        let place = |name: String, partition| {
            let topic = self.topics.iter().find(|t| t.name == name).unwrap().id;
            move |offset| (TopicPartition { topic, partition }, offset)
        };
        match note {
            Note::Partition(topic, partition, PartitionNote::PerhapsTwice(records)) => {
                let offsets = records.offsets.map(place(topic, partition));
                self.site.perhaps_twice.extend(offsets);
                self.site.causes.push(records.cause);
            }
            Note::Partition(topic, partition, PartitionNote::Unchecked(offsets)) => {
                self.site
                    .unchecked
                    .extend(offsets.map(place(topic, partition)));
            }
            _ => {}
        }
    }

    /// A death takes all counts with it. The log's line remains for the batches that were repeated
    /// without a check and had no answer yet.
    fn keep_unchecked(&mut self) {
        for partition in self.core.partitions.values() {
            let batches = partition.held.iter().filter(|h| h.unchecked.is_some());
            let offsets = batches.flat_map(|held| held.chunk.from..held.chunk.next);
            let places = offsets.map(|offset| (partition.tp, offset));
            let logged = places.filter(|place| self.site.unchecked.contains(place));
            self.site.perhaps_twice.extend(logged);
        }
    }

    /// Deaths come right after outputs, because the moments between two steps are the bad ones.
    pub(super) fn draw_crash(&mut self) {
        if self.site.may_crash && self.now < FAULTS_UNTIL && self.chance.one_in(100) {
            let wait = self.chance.below(100);
            self.site_later(wait, SiteEvent::Death);
        }
    }

    pub(super) fn handle_site_event(&mut self, event: SiteEvent) {
        match event {
            SiteEvent::Commits { incarnation, write } if incarnation == self.incarnation => {
                let written = self.commit_plans(&write);
                self.core.handle_planned(write.number, written);
            }
            SiteEvent::Inquires(id, inquiry) => self.answer_inquiry(id, &inquiry),
            SiteEvent::Finds(id, findings) if self.links.get(&id.link) == Some(&id.connection) => {
                self.core
                    .handle_findings(id.link, id.number, findings, self.now);
            }
            SiteEvent::Death => self.die(),
            SiteEvent::Booted => self.link_is_cut = false,
            SiteEvent::Deposed(until) => self.act_as_deposed(until),
            SiteEvent::Sweep if self.now < FAULTS_UNTIL + LATE_MS_MAX => {
                self.expire_producers();
                self.site_later(700, SiteEvent::Sweep);
            }
            SiteEvent::Commits { .. } | SiteEvent::Finds(..) | SiteEvent::Sweep => {}
        }
    }

    fn answer_inquiry(&mut self, id: RequestId, inquiry: &Inquiry) {
        let RequestId {
            link, connection, ..
        } = id;
        if self.central.hung.contains(&link.node) {
            let stage = Stage::Request;
            self.later(
                SILENCE_MS,
                Event::Lost {
                    link,
                    connection,
                    stage,
                },
            );
        } else if self.central.serves(link.node) && !self.link_is_cut {
            let findings = self.central.inquire(inquiry, self.now);
            let wait = self.latency();
            self.site_later(wait, SiteEvent::Finds(id, findings));
        }
    }

    /// A crash with a quick start, a crash with a reboot, or a takeover.
    pub(super) fn die(&mut self) {
        let links: Vec<_> = self.links.keys().copied().collect();
        let mut old = self.succeed();
        match self.chance.below(3) {
            0 => {}
            1 => {
                self.link_is_cut = true;
                let wait = 2_000 + self.chance.below(2_000);
                self.site_later(wait, SiteEvent::Booted);
            }
            _ => {
                for link in links {
                    old.handle_disconnected(link, None, self.now);
                }
                self.site.deposed = Some(old);
                let until = self.now + self.chance.below(DEPOSED_MS_MAX);
                self.site_later(1, SiteEvent::Deposed(until));
            }
        }
    }

    /// Starts a new forwarder on what is durable, and returns the old one. A write of plans that is
    /// in flight may be committed, and requests that are in flight may arrive.
    pub(super) fn succeed(&mut self) -> Forwarder {
        let pending = self.queue.values().find_map(|event| match event {
            Event::Site(SiteEvent::Commits { incarnation, write }) => {
                (*incarnation == self.incarnation).then(|| write.clone())
            }
            _ => None,
        });
        if let Some(write) = pending
            && self.chance.one_in(2)
        {
            let _ = self.commit_plans(&write);
        }
        for connection in std::mem::take(&mut self.links).into_values() {
            self.delay_requests(connection);
        }
        self.keep_unchecked();
        self.incarnation += 1;
        self.in_flight.clear();
        let seed = self.chance.below(u64::MAX);
        let mut core = Forwarder::new(self.settings.clone(), seed, self.now);
        let plans = self.site.plans.iter();
        let plans = plans.map(|(tp, bytes)| (*tp, Plan::from_bytes(bytes).unwrap()));
        core.handle_plans(plans, self.now);
        let old = std::mem::replace(&mut self.core, core);
        self.tell_topics();
        old
    }

    /// The requests of a connection that has ended may be held up, and overtaken by the next one's.
    pub(super) fn delay_requests(&mut self, connection: u64) {
        if !self.site.may_crash || self.chance.one_in(2) {
            return;
        }
        let most = if self.chance.one_in(2) {
            1_500
        } else {
            LATE_MS_MAX
        };
        let until = self.now + self.chance.below(most);
        let is_of_it =
            |event: &Event| matches!(event, Event::Arrives(id, _) if id.connection == connection);
        let late: Vec<_> = self
            .queue
            .extract_if(.., |_, event| is_of_it(event))
            .collect();
        for ((at, place), event) in late {
            self.queue.insert((at.max(until), place), event);
        }
    }

    fn act_as_deposed(&mut self, until: Ms) {
        let Some(mut old) = self.site.deposed.take() else {
            return;
        };
        if self.now >= until {
            return;
        }
        for _ in 0..8 {
            if let Some(output) = old.poll_output(self.now) {
                self.serve_deposed(&mut old, output);
            }
        }
        // No output may wait: its request would be later than this world allows.
        while let Some(output) = old.outputs.pop_front() {
            self.serve_deposed(&mut old, output);
        }
        self.site.deposed = Some(old);
        let wait = self.latency() * 2;
        self.site_later(wait, SiteEvent::Deposed(until));
    }

    /// The deposed leader reaches central at once. The site takes its marks, but not its plans.
    fn serve_deposed(&mut self, old: &mut Forwarder, output: Output) {
        let now = self.now;
        match output {
            Output::Connect { link, .. } => old.handle_connected(link, now),
            Output::Control(query) => {
                let answer = self.central.answer(1, &query, &mut self.chance);
                old.handle_control_answer(answer, now);
            }
            Output::Read(request) => {
                let outcome = self.read(&request);
                old.handle_read(request.tp, request.number, outcome, now);
            }
            Output::Send(request) => {
                let answers = self.central.produce(request.link.node, &request.parts, now);
                old.handle_produce_response(request.link, request.number, &answers, 0, now);
            }
            Output::Inquire(inquiry) => {
                let findings = self.central.inquire(&inquiry, now);
                old.handle_findings(inquiry.link, inquiry.number, findings, now);
            }
            Output::Progress(tp, next) => self.progress(tp, next),
            Output::Note(note) => self.take_note(note),
            _ => {}
        }
    }
}
