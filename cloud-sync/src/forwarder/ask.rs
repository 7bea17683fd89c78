//! Schedules the control queries to the cluster and applies their responses. The queries find
//! leaders, obtain a producer id, create topics and read topic limits.
//!
//! One query is in flight at a time, to any reachable broker. The state of the topics determines
//! which queries are needed. The kinds of queries take turns, so that none starves the others.

use std::collections::{BTreeMap, BTreeSet};

use edge_site::TopicId;
use uplink::{ConnectError, Stage, Tries};

use super::{
    Forwarder, Producer,
    link::{Link, LinkState},
    outcome,
    partition::Partition,
    partitions_of,
    reach::Source,
    scheduler::Need,
    topic::{Limits, Phase, Topic},
    types::{
        Class, Control, ControlAnswer, Identity, LinkId, Metadata, Ms, Note, Output, Rewind,
        TopicIds, TopicLimits, TopicMetadata, fingerprint,
    },
};

/// Longest wait between queries about leaders that are not known yet.
const REFRESH_MS_MAX: Ms = 5_000;
/// Longest wait between queries about partitions that are parked until their brokers are back.
const PARKED_MS_MAX: Ms = 300_000;

/// The number of failed requests for a producer id before the failure is reported. A coordinator
/// takes seconds to move.
const PRODUCER_FAILURES_TO_REPORT: u32 = 4;
/// After this many consecutive responses that leave a leader unresolved, another broker is asked,
/// because this one may be cut off from the cluster.
const UNRESOLVED_MAX: u32 = 3;
/// After that, the broker is changed only once per this many responses (about a minute), because
/// each change costs a new connection.
const BROKER_SWITCH_PERIOD: u32 = 12;
/// How long to wait before asking again after the cluster has refused idempotent producers.
const REFUSED_PRODUCER_MS: Ms = 900_000;

/// The kinds of queries, in round-robin order. Each function returns a query if one is due.
const KINDS: [fn(&mut Forwarder, Ms) -> Option<Control>; 4] = [
    Forwarder::query_about_leaders,
    Forwarder::query_about_producer,
    Forwarder::topics_to_create,
    |forwarder, _| forwarder.topics_to_describe(),
];

/// State of the queries.
#[derive(Debug, Default)]
pub(crate) struct QueryState {
    outstanding: Option<Control>,
    /// The index in [`KINDS`] of the kind that comes first next time.
    turn: usize,
    tries: Tries,
    not_before: Ms,
    /// When to request metadata next. Initially due at once, to check that central is reachable.
    metadata_at: Option<Ms>,
    /// When metadata was last requested.
    leaders_asked_at: Ms,
    /// The number of consecutive metadata responses that left a leader unresolved.
    unresolved: u32,
    producer_not_before: Ms,
    producer_failures: u32,
}

impl QueryState {
    pub fn new() -> Self {
        Self {
            metadata_at: Some(0),
            ..Self::default()
        }
    }

    pub fn next_try(&self) -> Option<Ms> {
        self.tries.any().then_some(self.not_before)
    }

    fn try_now(&mut self, now: Ms) {
        self.not_before = now;
        self.metadata_at = self.metadata_at.map(|at| at.min(now));
    }

    /// Whether no address accepted a connection, in which case the leaders need not be tried.
    pub fn is_cluster_unreachable(&self) -> bool {
        self.tries.only_early()
    }
}

/// Returns the pause between metadata queries for partitions that have been parked for `parked_ms`.
/// It grows from five seconds in the first minutes to a minute after an hour, because each query
/// costs 600 bytes on a link that may be metered.
fn pause_for_parked(parked_ms: Ms) -> Ms {
    (parked_ms / 60).clamp(REFRESH_MS_MAX, PARKED_MS_MAX)
}

impl Forwarder {
    /// Schedules a metadata query, with a backoff if recent ones left leaders unresolved.
    pub(super) fn refresh_metadata(&mut self, now: Ms) {
        let wait = match self.queries.unresolved {
            0 => 0,
            n => self.backoff(n).min(REFRESH_MS_MAX),
        };
        let at = self.queries.metadata_at.get_or_insert(now + wait);
        *at = (*at).min(now + wait);
        self.dirty = true;
    }

    /// Schedules a metadata query unless one is already scheduled or in flight.
    pub(super) fn want_leaders(&mut self, now: Ms) {
        let is_in_flight = matches!(self.queries.outstanding, Some(Control::Metadata { .. }));
        if !is_in_flight && self.queries.metadata_at.is_none() {
            self.refresh_metadata(now);
        }
    }

    /// Sends the next query if one is due and none is in flight.
    pub(super) fn schedule_control(&mut self, now: Ms) {
        if self.queries.outstanding.is_some() {
            return;
        }
        if self.queries.not_before > now {
            if self.has_query() {
                self.wake(self.queries.not_before);
            }
            return;
        }
        if let Some(query) = self.next_query(now) {
            self.queries.outstanding = Some(query.clone());
            self.outputs.push_back(Output::Control(query));
        }
    }

    fn has_query(&self) -> bool {
        self.queries.metadata_at.is_some()
            || self.scheduler.has(None, Need::Brokers)
            || !self.scheduler.unready.is_empty()
            || (self.producer == Producer::Wanted && !self.scheduler.wanted.is_empty())
    }

    fn next_query(&mut self, now: Ms) -> Option<Control> {
        let is_unknown = |topic: &Topic| topic.phase == Phase::Unknown;
        if self.queries.metadata_at.is_none() && self.unready().any(is_unknown) {
            self.refresh_metadata(now);
        }
        let first = self.queries.turn;
        (first..first + KINDS.len()).find_map(|turn| {
            let query = KINDS[turn % KINDS.len()](self, now)?;
            self.queries.turn = (turn + 1) % KINDS.len();
            Some(query)
        })
    }

    fn query_about_producer(&mut self, now: Ms) -> Option<Control> {
        if matches!(self.producer, Producer::Have(_)) || self.scheduler.wanted.is_empty() {
            return None;
        }
        // An id from before the first connection would have to be replaced.
        if !self.links.values().any(Link::is_up) {
            return None;
        }
        if self.queries.producer_not_before > now {
            self.wake(self.queries.producer_not_before);
            return None;
        }
        Some(Control::InitProducerId)
    }

    /// Returns a metadata query if one is due. All partitions that are parked until their brokers
    /// return share one query, which covers only their topics unless a refresh is wanted anyway.
    fn query_about_leaders(&mut self, now: Ms) -> Option<Control> {
        let wanted_at = self.queries.metadata_at;
        let asked_at = self.queries.leaders_asked_at;
        let parked_at = self.scheduler.last_time(None, Need::Brokers).map(|since| {
            let parked_ms = asked_at.saturating_sub(since);
            asked_at + pause_for_parked(parked_ms)
        });
        let at = wanted_at.into_iter().chain(parked_at).min()?;
        if at > now {
            self.wake(at);
            return None;
        }
        self.queries.metadata_at = None;
        self.queries.leaders_asked_at = now;
        Some(self.metadata_query(wanted_at.is_some()))
    }

    /// Builds a metadata query for the topics that wait for their brokers. If `with_pending` is
    /// set, it also covers all topics with records to send.
    fn metadata_query(&self, with_pending: bool) -> Control {
        let wanted = self
            .scheduler
            .wanted
            .iter()
            .filter(|_| with_pending)
            .copied();
        let parked = self.scheduler.queue(None, Need::Brokers).map(|tp| tp.topic);
        let ids: BTreeSet<TopicId> = wanted.chain(parked).collect();
        let topics = ids.iter().filter_map(|id| self.topics.get(id));
        let topics = topics.map(|topic| topic.central_name().to_owned());
        let unresolved = self.queries.unresolved;
        Control::Metadata {
            topics: topics.collect(),
            switch_broker: unresolved % BROKER_SWITCH_PERIOD == UNRESOLVED_MAX,
            silent: self.silent(),
        }
    }

    /// Returns the brokers with a failed connection that have not responded on any other connection
    /// since.
    fn silent(&self) -> Vec<i32> {
        let links = || self.links.iter();
        let answered_since = |node, since| {
            let mut others = links().filter(|(id, link)| id.node == node && link.is_up());
            others.any(|(_, link)| link.answered_at > since)
        };
        let failed = links().filter(|(_, link)| link.tries.any() && !link.is_up());
        let silent = failed
            .filter(|(id, link)| !answered_since(id.node, link.down_since.unwrap_or_default()));
        silent.map(|(id, _)| id.node).collect()
    }

    fn topics_to_describe(&self) -> Option<Control> {
        let topics = self
            .unready()
            .filter(|topic| topic.phase == Phase::Known && topic.limits == Limits::Unknown);
        let topics: Vec<_> = topics
            .map(|topic| topic.central_name().to_owned())
            .collect();
        (!topics.is_empty()).then_some(Control::DescribeConfigs { topics })
    }

    /// Returns the topics that have records to send but need a control query first.
    pub(super) fn unready(&self) -> impl Iterator<Item = &Topic> {
        let ids = self.scheduler.unready.iter();
        ids.filter_map(|id| self.topics.get(id))
    }

    /// Handles the response to the query in flight.
    pub fn handle_control_answer(&mut self, answer: ControlAnswer, now: Ms) {
        self.dirty = true;
        let query = self.queries.outstanding.take();
        let nobody_answered = self.queries.is_cluster_unreachable();
        if let ControlAnswer::Failed(error) = answer {
            return self.control_failed(query.as_ref(), error, now);
        }
        if self.queries.tries.denial.is_current() {
            self.links.values_mut().for_each(Link::retry_denied);
        }
        if self.queries.tries.any() {
            // Central is back, and the next status record may be minutes away.
            self.reach.forget(Source::Report, now);
        }
        self.queries.tries = Tries::default();
        self.queries.not_before = 0;
        self.note_reached(Source::Control, now);
        if nobody_answered {
            self.links.values_mut().for_each(Link::try_now);
        }
        match answer {
            ControlAnswer::Metadata(metadata) => self.apply_metadata(metadata, now),
            ControlAnswer::ProducerId(producer) => self.apply_producer(producer, now),
            ControlAnswer::Created(created) => self.apply_created(created, now),
            ControlAnswer::Configs(configs) => self.apply_configs(configs, now),
            ControlAnswer::Failed(_) => {}
        }
    }

    /// Ends the wait of queries that were delayed because no broker answered or took the login,
    /// now that one has.
    pub(super) fn end_query_backoff(&mut self, now: Ms) {
        if self.queries.is_cluster_unreachable() || self.queries.tries.denial.is_current() {
            self.queries.try_now(now);
        }
    }

    /// Ends the waits after a refused login or certificate, because the cause may be gone.
    pub fn retry_denied(&mut self, now: Ms) {
        self.dirty = true;
        if self.queries.tries.denial.is_current() {
            self.queries.try_now(now);
        }
        self.links.values_mut().for_each(Link::retry_denied);
    }

    fn control_failed(&mut self, query: Option<&Control>, error: ConnectError, now: Ms) {
        self.queries
            .tries
            .failed(error.is_early(), error.is_denied, now);
        let wait = self.waits.wait_after(self.queries.tries, error.is_early());
        self.queries.not_before = now + wait;
        let up = self.links.iter().filter(|(_, link)| link.is_up());
        let up: Vec<i32> = up.map(|(id, _)| id.node).collect();
        self.forget_failing(|p| p.leader.is_none_or(|leader| !up.contains(&leader)));
        // While no broker is reachable, the metadata query also serves as the connectivity probe.
        if error.is_early() || matches!(query, Some(Control::Metadata { .. })) {
            self.queries.metadata_at = Some(now + wait);
        }
        if error.is_early() {
            self.queries.turn = 0;
        }
        self.closes.handle_failure();
        self.note_unreached(Source::Control, error, now);
    }

    pub(super) fn note_unreached(&mut self, source: Source, error: ConnectError, now: Ms) {
        let has_worked = match source {
            Source::Link(id) => self.links.get(&id).is_some_and(|it| it.answered_at > 0),
            _ => self.reach.has_answered(),
        };
        let error = if has_worked {
            error.after_success()
        } else {
            error
        };
        // Links go to addresses that the cluster names.
        let error = match source {
            Source::Link(_) => error.advertised(),
            _ => error,
        };
        if self.reach.note_failure(source, error.clone(), now) {
            self.outputs
                .push_back(Output::Note(Note::Unreachable(error)));
        }
    }

    pub(super) fn note_reached(&mut self, source: Source, now: Ms) {
        if let Some(after_ms) = self.reach.note_success(source, now) {
            let waiting_records = self.waiting_records();
            self.outputs.push_back(Output::Note(Note::Reachable {
                after_ms,
                waiting_records,
            }));
        }
    }

    fn apply_metadata(&mut self, metadata: Metadata, now: Ms) {
        self.apply_cluster(metadata.cluster_id.as_deref().map(fingerprint));
        self.brokers = metadata
            .brokers
            .into_iter()
            .map(|broker| (broker.node, broker))
            .collect();
        self.all_brokers.extend(self.brokers.clone());
        let mut unresolved = false;
        for answer in metadata.topics {
            unresolved |= self.apply_topic_metadata(&answer, now);
        }
        self.queries.unresolved = if unresolved {
            self.queries.unresolved + 1
        } else {
            0
        };
        if unresolved {
            self.refresh_metadata(now);
        }
        self.drop_useless_links(now);
        self.clear_idle_link_failures(now);
    }

    /// Applies the metadata of one topic. Returns true if some of its leaders are still unresolved.
    fn apply_topic_metadata(&mut self, answer: &TopicMetadata, now: Ms) -> bool {
        let id = self.central_names.get(&answer.name).copied();
        let Some(id) = id.filter(|id| self.topics.get(id).is_some_and(|it| !it.is_parked())) else {
            return false;
        };
        match answer.error_code {
            outcome::NONE => {
                self.apply_ids(id, TopicIds::new(self.cluster, answer.id), None);
                self.apply_leaders(id, answer, now)
            }
            outcome::UNKNOWN_TOPIC_OR_PARTITION => self.topic_is_missing(id, now),
            outcome::TOPIC_AUTHORIZATION_FAILED | outcome::INVALID_TOPIC_EXCEPTION => {
                let reason =
                    outcome::refusal(answer.error_code, None, &answer.name, &self.settings.label);
                self.park(id, reason, now);
                false
            }
            code => {
                let why = format!(
                    "central does not say who leads {}: {}",
                    answer.name,
                    outcome::name(code)
                );
                self.note_absent(id, why, now);
                true
            }
        }
    }

    /// Applies the leaders of an existing topic. Returns true if any of its partitions is still
    /// failing.
    fn apply_leaders(&mut self, id: TopicId, answer: &TopicMetadata, now: Ms) -> bool {
        let Some(topic) = self.topics.get_mut(&id) else {
            return false;
        };
        let (local, central) = (topic.local.partitions as usize, answer.leaders.len());
        if central < local {
            let reason = format!(
                "{} has {central} partitions, {local} are needed: add some there",
                answer.name
            );
            self.park(id, reason, now);
            return false;
        }
        topic.phase = Phase::Known;
        topic.has_existed = true;
        topic.absent = None;
        let leaders: BTreeMap<_, _> = answer.leaders.iter().map(|it| (it.partition, it)).collect();
        let mut leaderless = Vec::new();
        for partition in partitions_of(&mut self.partitions, id) {
            partition.apply_leader(leaders.get(&partition.tp.partition).copied(), now);
            if partition.leader.is_none() && partition.has_work() && !partition.is_parked() {
                leaderless.push(partition.tp);
            }
        }
        for tp in leaderless {
            self.note_transient_refusal(tp, outcome::LEADER_NOT_AVAILABLE, now);
        }
        self.partitions_of(id).any(|p| p.failing.is_some())
    }

    /// Forgets links to brokers that lead nothing any more.
    fn drop_useless_links(&mut self, now: Ms) {
        let useless: Vec<LinkId> = self
            .links
            .keys()
            .filter(|link| {
                let leads = |p: &Partition| p.leader == Some(link.node);
                !self.brokers.contains_key(&link.node) || !self.partitions.values().any(leads)
            })
            .copied()
            .collect();
        for id in useless {
            let idle = self
                .links
                .get(&id)
                .is_some_and(|link| link.in_flight().is_empty());
            if !idle {
                continue;
            }
            if let Some(link) = self.links.remove(&id)
                && !matches!(link.state, LinkState::Down { .. })
            {
                self.outputs.push_back(Output::Close(id));
            }
            self.reach.forget(Source::Link(id), now);
        }
    }

    /// Forgets the failures of idle links. A broken connection that is not needed should not make a
    /// responsive cluster look unreachable.
    fn clear_idle_link_failures(&mut self, now: Ms) {
        let needed = |id: &LinkId| {
            let mut partitions = self.partitions.values();
            partitions.any(|p| p.leader == Some(id.node) && p.has_work())
        };
        let idle = |(id, link): (&LinkId, &Link)| {
            let down = matches!(link.state, LinkState::Down { .. });
            (down && link.tries.any() && !needed(id)).then_some(*id)
        };
        let idle: Vec<LinkId> = self.links.iter().filter_map(idle).collect();
        for id in idle {
            self.note_reached(Source::Link(id), now);
        }
    }

    fn apply_producer(&mut self, producer: Result<Identity, i16>, now: Ms) {
        match producer {
            Ok(identity) => {
                self.producer = Producer::Have(identity);
                self.is_producer_stale = false;
                self.outputs
                    .push_back(Output::Note(Note::NewProducer { identity }));
            }
            Err(code) if outcome::forbids_idempotence(code) => self.disable_idempotence(now),
            Err(code) => return self.producer_failed(code, now),
        }
        self.queries.producer_failures = 0;
        self.note_reached(Source::Producer, now);
    }

    /// Handles a failed request for a producer id. Nothing is sent meanwhile, so the failure is
    /// reported after some tries.
    fn producer_failed(&mut self, code: i16, now: Ms) {
        self.queries.producer_failures += 1;
        let failures = self.queries.producer_failures;
        self.queries.producer_not_before = now + self.backoff(failures);
        if failures >= PRODUCER_FAILURES_TO_REPORT && self.producer == Producer::Wanted {
            let why = format!("no producer id: {}", outcome::name(code));
            let error = ConnectError::new(Stage::Refused, "central", why);
            self.note_unreached(Source::Producer, error, now);
        }
    }

    /// Reports that the cluster refuses idempotent producers, continues without idempotence, and
    /// asks again later.
    pub(super) fn disable_idempotence(&mut self, now: Ms) {
        self.queries.producer_not_before = now + REFUSED_PRODUCER_MS;
        if self.producer == Producer::Refused {
            return;
        }
        self.producer = Producer::Refused;
        self.outputs.push_back(Output::Note(Note::NoIdempotence));
        for tp in self.partitions.keys().copied().collect::<Vec<_>>() {
            self.rewind(tp, Rewind::NewProducer);
        }
    }

    /// Asks for a refused producer id again at once, because somebody may have repaired the cause.
    pub(super) fn retry_producer_id(&mut self, now: Ms) {
        if self.producer == Producer::Refused {
            self.queries.producer_not_before = now;
        }
    }

    fn apply_configs(&mut self, configs: Vec<(String, Option<TopicLimits>)>, now: Ms) {
        for (name, limit) in configs {
            let id = self.central_names.get(&name);
            if let Some(topic) = id.and_then(|id| self.topics.get_mut(id)) {
                topic.apply_limits(limit, now);
            }
        }
    }

    /// Returns the link that a partition uses, given its topic's priority class and its leader.
    pub(super) fn link_of(class: Class, leader: Option<i32>) -> Option<LinkId> {
        leader.map(|node| LinkId { class, node })
    }
}

#[cfg(test)]
mod tests {
    use super::pause_for_parked;

    #[test]
    fn queries_about_brokers_that_stay_away_become_rare() {
        let minutes = |ms: u64| ms * 60_000;
        let pauses = [0, 5, 60, 600, 6_000].map(|away| pause_for_parked(minutes(away)));
        assert_eq!(pauses, [5_000, 5_000, 60_000, 300_000, 300_000]);
    }
}
