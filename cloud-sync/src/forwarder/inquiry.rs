//! Sends the queries of [`super::continuity`] and [`super::doubt`] to the leaders.
//!
//! An *inquiry* is one request that combines the same query for several partitions. It uses the
//! link that carries their records, so it needs no connection of its own. Each link has at most one
//! in flight. An inquiry is paced like any other request, and the bytes that it reads back count
//! against the same rate limit.

use edge_site::TopicPartition;

use super::{
    Forwarder, outcome,
    scheduler::Need,
    types::{Finding, Inquiry, LinkId, Ms, Output, PartitionNote, Query, Subject},
};

/// The maximum number of partitions in a DescribeProducers inquiry, whose response lists all
/// producers of each.
const DESCRIBED_MAX: usize = 64;
/// The maximum number of partitions in a Metadata or ListOffsets inquiry.
const LISTED_MAX: usize = 1_024;

/// An inquiry in flight.
#[derive(Debug)]
pub(super) struct Open {
    number: u64,
    asked_at: Ms,
    partitions: Vec<TopicPartition>,
}

impl Forwarder {
    /// Sends an inquiry on a link if any of its partitions has a query.
    pub(super) fn schedule_inquiry(&mut self, id: LinkId, now: Ms) {
        let is_wanted =
            self.scheduler.has(Some(id), Need::Ask) && !self.inquiries.contains_key(&id);
        if !is_wanted || !self.may_send(id, now) {
            return;
        }
        let Some((query, partitions)) = self.next_inquiry(id, now) else {
            return;
        };
        let number = self.next_number();
        let subjects = partitions.into_iter();
        let subjects: Vec<_> = subjects
            .filter_map(|tp| self.subject(tp, number, now))
            .collect();
        if subjects.is_empty() {
            return;
        }
        let open = Open {
            number,
            asked_at: now,
            partitions: subjects.iter().map(|subject| subject.tp).collect(),
        };
        self.inquiries.insert(id, open);
        self.outputs.push_back(Output::Inquire(Inquiry {
            link: id,
            number,
            query: self.paced(id, query),
            subjects,
        }));
    }

    /// Limits a Fetch to the window of its link, and to one second of the configured rate.
    fn paced(&self, id: LinkId, mut query: Query) -> Query {
        if let Query::Batches { bytes_max, .. } = &mut query {
            let window = self
                .links
                .get(&id)
                .map(|link| link.read_pace.window_bytes());
            let rate = usize::try_from(self.settings.bytes_per_s_max).ok();
            let limits = window.into_iter().chain(rate.filter(|rate| *rate > 0));
            *bytes_max = limits.fold(*bytes_max, usize::min);
        }
        query
    }

    /// Applies the `throttle_time_ms` of the response to an inquiry.
    pub fn handle_throttle(&mut self, id: LinkId, throttle_ms: Ms, now: Ms) {
        if let Some(link) = self.links.get_mut(&id) {
            link.throttle(throttle_ms, now);
        }
    }

    /// Picks the query of the least recently served partition, and returns it with the partitions
    /// that have the same query.
    fn next_inquiry(&self, id: LinkId, now: Ms) -> Option<(Query, Vec<TopicPartition>)> {
        let queue = self.scheduler.queue(Some(id), Need::Ask).take(LISTED_MAX);
        let partitions = queue.filter_map(|tp| self.partitions.get(&tp));
        let queries = partitions.filter_map(|p| Some((p, p.query(now, &self.settings)?)));
        let queries: Vec<_> = queries.collect();
        let (first, query) = *queries.iter().min_by_key(|(p, _)| p.proof.asked)?;
        let count_max = match query {
            Query::Producers => DESCRIBED_MAX,
            Query::Topic | Query::End => LISTED_MAX,
            Query::Batches { .. } => 1,
        };
        let others = queries
            .iter()
            .filter(|(p, other)| *other == query && p.tp != first.tp);
        let all = [first.tp].into_iter().chain(others.map(|(p, _)| p.tp));
        Some((query, all.take(count_max).collect()))
    }

    /// Builds a partition's entry for an inquiry. Returns `None` if the partition has given up
    /// asking.
    fn subject(&mut self, tp: TopicPartition, number: u64, now: Ms) -> Option<Subject> {
        let partition = self.partitions.get_mut(&tp)?;
        let current_id = partition.identity.map_or(-1, |one| one.producer_id);
        let producer_id = partition.continuity.producer_id().unwrap_or(current_id);
        if !partition.note_asked(number, now) {
            self.dirty = true;
            self.settle(tp);
            return None;
        }
        Some(Subject {
            tp,
            central_topic: self.topics.get(&tp.topic)?.central_name().into(),
            producer_id,
        })
    }

    /// Handles the answers to an inquiry, in the order of its subjects.
    pub fn handle_findings(&mut self, id: LinkId, number: u64, findings: Vec<Finding>, now: Ms) {
        self.dirty = true;
        let is_open = self.inquiries.get(&id).is_some_and(|o| o.number == number);
        let Some(open) = is_open.then(|| self.inquiries.remove(&id)).flatten() else {
            return;
        };
        let budget_bytes = self.settings.read_back_bytes_max;
        if let ([Finding::Batches(_, bytes @ 1..)], Some(link)) =
            (&findings[..], self.links.get_mut(&id))
        {
            self.tokens.level -= *bytes as i64;
            (link.read_pace).learn(*bytes, now - open.asked_at, budget_bytes);
        }
        for (tp, finding) in open.partitions.into_iter().zip(findings) {
            let partition = self.partitions.get_mut(&tp);
            let Some(partition) = partition.filter(|p| p.proof.asked == Some(number)) else {
                continue;
            };
            let before = partition.forwarded;
            match finding {
                Finding::Refused(code) if is_transient(code) => self.defer_inquiry(tp, code, now),
                Finding::Topic(ids) => self.apply_ids(tp.topic, ids, Some(id)),
                finding => partition.apply_finding(finding, open.asked_at, now, &self.settings),
            }
            self.settle(tp);
            self.report_found(tp, before);
        }
        self.plans.note_receipt(now);
    }

    fn report_found(&mut self, tp: TopicPartition, from: i64) {
        let next = self.partitions.get(&tp).map_or(from, |p| p.forwarded);
        if next > from && self.topics.contains_key(&tp.topic) {
            self.emit_note(tp, PartitionNote::Found(from..next));
        }
    }

    /// Backs off when the broker is not, or not yet, the partition's leader.
    fn defer_inquiry(&mut self, tp: TopicPartition, code: i16, now: Ms) {
        let failures = self.partitions.get(&tp).map_or(0, |p| p.failures);
        let wait = self.backoff(failures + 1);
        if let Some(partition) = self.partitions.get_mut(&tp) {
            partition.note_failure(now, wait);
            partition.proof.note_answered();
        }
        self.note_transient_refusal(tp, code, now);
        self.refresh_metadata(now);
    }
}

fn is_transient(code: i16) -> bool {
    outcome::concerns_brokers(code)
        || matches!(
            code,
            outcome::OFFSET_NOT_AVAILABLE
                | outcome::REPLICA_NOT_AVAILABLE
                | outcome::FENCED_LEADER_EPOCH
                | outcome::UNKNOWN_LEADER_EPOCH
        )
}
