//! Implements `Part` for the uplinks.

use std::collections::HashMap;
use std::sync::Arc;

use base::background;
use edge_site::{Cursor, CursorPhase, CursorStatus, Site};
use host::machine;
use smol::future::Boxed;
use uplink::{Credential, TopicState, TopicStatus, UplinkStatus, records_between};

use super::{Part, Snapshot, site};
use crate::report::{self, Alarm, Forward, Report, Topic, UplinkTopic};
use crate::status::{backlog, forecast, members, uplink_alarms};
use crate::uplinks::{Uplink, Uplinks};

impl Part for Uplinks {
    fn reload(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move {
            for uplink in self.all() {
                uplink.client.resume();
                uplink.retry_denied();
            }
            background::unblock(move || self.read_credentials()).await;
        })
    }

    fn status(&self, snapshot: &Snapshot<'_>, report: &mut Report) {
        let (cursors, all) = (self.site.cursors(), self.all());
        let table = self.site.topics();
        let topics = Vec::from_iter(table.iter().map(|it| (&*it.name, &it.config)));
        for uplink in &all {
            let cursor = cursors
                .iter()
                .find(|one| *one.name == *uplink.config.name());
            add(&self.site, uplink, cursor, snapshot, report);
            if let Some(entry) = report.uplinks.last_mut() {
                entry.notes.extend(uplink.config.unmatched(&topics));
            }
        }
        for cursor in &cursors {
            if self.get(&cursor.name).is_none() {
                report.uplinks.push(of_cursor(cursor, report.time_ms));
            }
            let alarm = uplink_alarms::of_cursor(cursor, report.time_ms);
            report.alarms.extend(alarm);
            let at_risk = forecast::alarm(cursor, &report.disk, report.time_ms);
            report.alarms.extend(at_risk);
            site::add_losses(&mut report.ledger, &cursor.ledger, &cursor.name);
        }
        let expiries = cursors.iter().flat_map(|cursor| &cursor.expiry);
        report.disk.retention_s = expiries.map(|expiry| expiry.left_ms / 1000).min();
        for uplink in report
            .uplinks
            .iter_mut()
            .filter(|it| it.forward.is_none() && it.topics.is_empty())
        {
            let cursor = self.site.cursor(&uplink.name);
            let forwarded = snapshot
                .site
                .topics
                .iter()
                .filter(|it| cursor.takes(&it.topic));
            uplink.topics = forwarded
                .map(|it| topic_in_log(&cursor, &it.topic, &[]))
                .collect();
        }
        // Iterate in reverse, so that a topic shows the state of the first uplink that forwards it.
        for uplink in report.uplinks.iter().rev() {
            describe_topics(&mut report.topics, &uplink.topics);
        }
        let has_central = all.first().is_some_and(|one| one.config.kafka().is_some());
        if let Some(central) = report.uplinks.first().filter(|_| has_central) {
            report.forward = central.forward.clone();
            report.link = central.link;
        }
    }

    fn stop(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move { Uplinks::stop(&self).await })
    }
}

/// Adds an uplink of the configuration, with its alarms.
fn add(
    site: &Site,
    uplink: &Uplink,
    cursor: Option<&CursorStatus>,
    snapshot: &Snapshot<'_>,
    report: &mut Report,
) {
    let (config, now_ms, live) = (&uplink.config, report.time_ms, uplink.client.status());
    let stored = cursor.map(|cursor| of_cursor(cursor, now_ms));
    let credentials = uplink.credentials.get();
    let mut entry = report::Uplink {
        name: config.name().to_owned(),
        protocol: config.cursor().kind.to_string(),
        addresses: config.addresses(),
        link: Some(live.link),
        topics: live.topics.iter().map(topic).collect(),
        notes: live.notes.clone(),
        commands: uplink.extras.commands.as_ref().map(|it| it.counts()),
        credentials: credentials.iter().map(credential).collect(),
        ..stored.unwrap_or_default()
    };
    let refusal = uplink.extras.reporter.as_ref().and_then(|it| it.note());
    entry.notes.extend(refusal);
    let is_active = cursor.is_none_or(|cursor| cursor.phase == CursorPhase::Active);
    if is_active && !members::is_led_by_others(snapshot.site) {
        // Prefer the uplink's counts, because it sees acknowledgements before the log does. It has
        // no counts until it has started in the current term.
        if !entry.topics.is_empty() {
            let cursor = site.cursor(config.name());
            add_new_commits(&mut entry.topics, &live.topics, &cursor, snapshot);
            entry.waiting = entry.topics.iter().map(|topic| topic.waiting).sum();
        }
        entry.oldest_age_ms = entry.oldest_age_ms.filter(|_| entry.waiting > 0);
        entry.forward = Some(forward(
            &entry,
            &live,
            snapshot.rates.uplink_per_s(&entry.name),
        ));
    }
    report
        .alarms
        .extend(backlog_alarm(uplink, &entry, &live, now_ms));
    report.uplinks.push(entry);
    let mut alarms = uplink_alarms::of_status(&config.label(), &live, now_ms);
    if let Some(failure) = uplink.extras.commands.as_ref().and_then(|it| it.failure()) {
        uplink_alarms::add_commands(&mut alarms, &config.label(), &failure, now_ms);
    }
    if config.kind().signs_with_clock() && !report.clock.trusted {
        uplink_alarms::blame_clock(&mut alarms, config.name());
    }
    let label = config.label();
    if report.clock.trusted {
        alarms.extend(uplink_alarms::of_credentials(&label, &credentials, now_ms));
    }
    // A clock that is not set has an alarm of its own.
    let skew = uplink.clock.skew();
    if let Some(skew) = skew.filter(|_| machine::unset_clock_ms().is_none()) {
        let machine_ms = base::date::machine_ms();
        alarms.push(uplink_alarms::of_skew(&label, skew, report, machine_ms));
    }
    report.alarms.extend(alarms);
}

/// Returns an alarm if the backlog is too old. Only the gateway that runs the uplink raises it.
fn backlog_alarm(
    uplink: &Uplink,
    entry: &report::Uplink,
    status: &UplinkStatus,
    now_ms: i64,
) -> Option<Alarm> {
    let is_parked = status
        .topics
        .iter()
        .any(|it| it.state == TopicState::Parked);
    let is_explained = is_parked || status.failure.is_some() || status.clock.is_some();
    let oldest_age_ms = entry.forward.as_ref().and_then(|it| it.oldest_age_ms);
    let mut age = base::lock(&uplink.backlog_age);
    age.handle_report(
        base::date::steady_ms().unsigned_abs(),
        oldest_age_ms,
        is_explained,
    );
    let label = uplink.config.label();
    let alarm = || uplink_alarms::of_problem(&label, &backlog::problem(&label, entry), now_ms);
    age.exceeds(uplink.config.backlog_age_ms_max()?).then(alarm)
}

fn credential(source: &Credential) -> report::Credential {
    report::Credential {
        key: source.key.to_owned(),
        end_ms: source.end_ms,
    }
}

/// Describes an uplink from its cursor in the log alone.
fn of_cursor(cursor: &CursorStatus, now_ms: i64) -> report::Uplink {
    let age_ms = |since_ms: i64| (now_ms - since_ms).max(0) as u64;
    report::Uplink {
        name: cursor.name.to_string(),
        protocol: cursor.kind.to_string(),
        waiting: cursor.waiting,
        oldest_age_ms: cursor.waiting_since_ms.map(age_ms),
        ..report::Uplink::default()
    }
}

fn forward(entry: &report::Uplink, status: &UplinkStatus, out_per_s: f64) -> Forward {
    let retries_ms = status.topics.iter().filter_map(|topic| topic.retry_in_ms);
    Forward {
        reachable: status.reachable,
        since_ms: status.since_ms,
        guarantee: status.guarantee.to_string(),
        forwarded: status.records_forwarded,
        waiting: entry.waiting,
        out_per_s,
        oldest_age_ms: entry.oldest_age_ms,
        next_try_ms: (status.next_try_ms.into_iter().chain(retries_ms.min())).find(|ms| *ms > 0),
        dead_lettered: status.records_dead_lettered,
        perhaps_twice: status.perhaps_twice,
    }
}

pub(crate) fn topic(status: &TopicStatus) -> UplinkTopic {
    UplinkTopic {
        name: status.topic.clone(),
        remote_topic: status.central_topic.clone(),
        waiting: status.waiting_records,
        state: status.state.as_str().to_owned(),
        reason: status.reason.clone(),
        parked_ms: status.parked_ms,
    }
}

/// Adds the records and topics that the uplink does not know yet. It learns of a commit a few
/// milliseconds later, and would show no backlog just after a message was acknowledged. `topics`
/// describes `live`, in the same order.
fn add_new_commits(
    topics: &mut Vec<UplinkTopic>,
    live: &[TopicStatus],
    cursor: &Cursor,
    snapshot: &Snapshot<'_>,
) {
    let places: HashMap<&str, usize> = live.iter().map(|it| &*it.topic).zip(0..).collect();
    let all = snapshot.site.topics.iter().map(|it| &it.topic);
    for topic in all.filter(|it| cursor.takes(it)) {
        let Some(&at) = places.get(&*topic.name) else {
            topics.push(topic_in_log(cursor, topic, &[]));
            continue;
        };
        let in_log = topic_in_log(cursor, topic, &live[at].forwarded);
        topics[at].waiting = topics[at].waiting.max(in_log.waiting);
        if live[at].state == TopicState::Idle {
            topics[at].state = in_log.state;
        }
    }
}

/// Describes a topic from the log. The remote name stays empty, because only a running uplink knows
/// it. `acknowledged` has each partition's progress at that uplink, which the log may still lack.
fn topic_in_log(
    cursor: &Cursor,
    topic: &edge_site::Topic,
    acknowledged: &[(u32, i64)],
) -> UplinkTopic {
    let acknowledged: HashMap<u32, i64> = acknowledged.iter().copied().collect();
    let behind = |at: u32| {
        let marks = cursor.marks(topic.partition(at))?;
        let mark = marks.forwarded.max(acknowledged.get(&at).copied())?;
        Some(records_between(mark, marks.committed_end))
    };
    let waiting = (0..topic.partitions).filter_map(behind).sum();
    let state = match waiting {
        0 => TopicState::Idle,
        _ => TopicState::Waiting,
    };
    UplinkTopic {
        name: topic.name.to_string(),
        waiting,
        state: state.as_str().to_owned(),
        ..UplinkTopic::default()
    }
}

/// Copies the forwarding state from `forwarded` to the matching entries of `topics`.
fn describe_topics(topics: &mut [Topic], forwarded: &[UplinkTopic]) {
    let by_name: HashMap<_, _> = forwarded.iter().map(|one| (&*one.name, one)).collect();
    for topic in topics {
        if let Some(forwarded) = by_name.get(&*topic.name) {
            topic.waiting = Some(forwarded.waiting);
            topic.central_topic = Some(forwarded.remote_topic.clone()).filter(|it| !it.is_empty());
            topic.state.clone_from(&forwarded.state);
            topic.reason.clone_from(&forwarded.reason);
            topic.parked_ms = forwarded.parked_ms;
        }
    }
}
