//! Counts the records that a configuration change has left unsent, and raises their alarm. Also
//! starts the job that sends the records skipped during a configuration trial.

use std::sync::Arc;

use alarm_codes::AlarmCode;
use edge_site::resend::{Abandoned, Cause, ResendChange, ResendState, Span, TrialPhase};
use edge_site::{Site, Topic};
use host::table::counted;
use mqtt_door::Broker;

use super::job::Job;
use super::{plan, read, store};
use crate::api::{ResendMode, ResendRequest};
use crate::report::Alarm;
use crate::uplinks::{Uplink, Uplinks};

const FORWARD: &str = "edge.forward";

/// Runs on the leader. Counts new entries in `state.abandoned`, clears those whose records are
/// gone, and starts the job after a trial. Anything that fails is retried by the next call.
pub async fn upkeep(uplinks: Arc<Uplinks>, state: Arc<ResendState>) {
    let site = &uplinks.site;
    let topics = site.topics();
    let mut changes = Vec::new();
    let mut after_trial = None;
    for entry in &state.abandoned {
        let Some(topic) = topics.by_id(entry.topic) else {
            continue;
        };
        let is_gone = |span: &Span| {
            let marks = site.marks(topic.partition(span.partition));
            span.from >= span.to || marks.is_some_and(|marks| marks.start >= span.to)
        };
        if entry.cause == Cause::Trial {
            if state.selections.trial == TrialPhase::On || after_trial.is_some() {
                continue;
            }
            let is_idle = !Job::of(&state, &entry.uplink).is_running();
            if is_idle && site.cursor(&entry.uplink).takes(topic) {
                after_trial = Some(&entry.uplink);
            }
        } else if entry.spans.iter().all(is_gone) {
            changes.push(ResendChange::Counted(entry.number, 0));
        } else if entry.count.is_none()
            && let Some(uplink) = counting_uplink(&uplinks, entry)
            && let Ok(count) = count(site, &uplink, topic, entry).await
        {
            changes.push(ResendChange::Counted(entry.number, count));
        }
    }
    if let Some(uplink) = after_trial {
        let request = ResendRequest {
            uplink: uplink.clone(),
            mode: Some(ResendMode::Trial),
            ..ResendRequest::default()
        };
        let job = plan::job(site, &state, &request).await;
        changes.extend(job.map(|job| ResendChange::Job(job.to_stored())));
    }
    if !changes.is_empty() {
        let _ = store::commit(site, changes).await;
    }
}

/// The uplink with which to count an entry's records. If the entry's own uplink was removed, any
/// uplink with MQTT filters can determine their MQTT topics.
fn counting_uplink(uplinks: &Uplinks, entry: &Abandoned) -> Option<Arc<Uplink>> {
    let has_filters = |it: &Arc<Uplink>| it.config.filters().is_some();
    let other = || uplinks.all().into_iter().find(has_filters);
    uplinks.get(&entry.uplink).or_else(other)
}

async fn count(
    site: &Site,
    uplink: &Uplink,
    topic: &Topic,
    entry: &Abandoned,
) -> Result<u64, String> {
    let resender = uplink.client.clone().resender();
    let mut count = 0;
    for span in &entry.spans {
        let mut from = span.from;
        while from < span.to {
            let mut page = read::page(site, topic.partition(span.partition), from..span.to).await?;
            if uplink.config.filters().is_some() {
                page.keep_matching(
                    site,
                    &*resender,
                    topic,
                    entry.only.as_deref(),
                    &entry.except,
                );
            }
            count += page.records.len() as u64;
            from = page.next;
        }
    }
    Ok(count)
}

/// One alarm for each uplink that has abandoned records. It explains the oldest of them.
pub fn alarms(site: &Site, broker: &Broker, state: &ResendState, now_ms: i64) -> Vec<Alarm> {
    let topics = site.topics();
    let mut sums: Vec<(&Abandoned, &Topic, u64)> = Vec::new();
    for entry in &state.abandoned {
        let Some((topic, count)) = topics.by_id(entry.topic).zip(entry.count) else {
            continue;
        };
        if entry.cause == Cause::NotForwarded && is_explicitly_local(broker, topic) {
            continue;
        }
        match sums.iter_mut().find(|sum| sum.0.uplink == entry.uplink) {
            Some((.., sum)) => *sum += count,
            None => sums.push((entry, topic, count)),
        }
    }
    let alarm = |(entry, topic, sum): (&Abandoned, &Topic, u64)| {
        let name = &entry.uplink;
        let (cause, remedy) = explain(site, state, entry, topic);
        let messages = counted(sum, "message");
        let message = match entry.count.filter(|count| *count < sum) {
            Some(count) if entry.cause != Cause::Removed => format!("{count} of them because"),
            _ => "because".to_owned(),
        };
        let message =
            format!("{messages} waited for {name} and will not be sent, {message} {cause}");
        let fix = match entry.is_on_trial {
            true => "do not keep the trial: they are sent when it has gone back".to_owned(),
            false => format!(
                "{remedy}; or give them up with edge-broker uplink forget {name} --abandoned"
            ),
        };
        Alarm::new(AlarmCode::UplinkAbandoned, now_ms, message, fix).about(name)
    };
    sums.into_iter().map(alarm).collect()
}

/// Whether an operator has turned off forwarding on this topic directly, which needs no alarm.
fn is_explicitly_local(broker: &Broker, topic: &Topic) -> bool {
    topic.config.is_given(FORWARD) && broker.route_setting(&topic.name, FORWARD).is_none()
}

/// Returns why the records were abandoned, and how to get them sent.
fn explain(site: &Site, state: &ResendState, entry: &Abandoned, topic: &Topic) -> (String, String) {
    let resend =
        |name: &str| format!("send them with edge-broker uplink resend {name} --abandoned");
    let name = &topic.name;
    match entry.cause {
        Cause::Removed => {
            let uplinks = state.selections.uplinks.iter().map(|it| &it.cursor.name);
            let candidates = uplinks.filter(|name| site.cursor(name).takes(topic));
            let mut remedies: Vec<_> = candidates.map(|name| resend(name)).collect();
            remedies.push("put [central] back".into());
            (
                "[central] has left the configuration".into(),
                remedies.join("; or "),
            )
        }
        Cause::Topics => (
            format!("its topics no longer include {name}"),
            format!("add {name} to its topics again, and reload"),
        ),
        Cause::NotForwarded => (
            format!("the topic {name} is no longer forwarded"),
            "undo the change of central.include, central.exclude or the route's forward".into(),
        ),
        Cause::Filters | Cause::Trial => (
            format!("its out lines did not match them in the topic {name}"),
            format!("once an out line matches them, {}", resend(&entry.uplink)),
        ),
    }
}
