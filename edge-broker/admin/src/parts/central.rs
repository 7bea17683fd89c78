//! The forwarder to the central Kafka cluster, as a part.

use std::collections::HashMap;
use std::sync::Arc;

use cloud_sync::{CentralStatus, CloudSync};
use edge_site::SiteStatus;
use smol::future::Boxed;

use super::{Part, Snapshot};
use crate::report::{Forward, Report, Topic};
use crate::status::rates::Rates;
use crate::status::{alarms, members};

impl Part for CloudSync {
    fn status(&self, &Snapshot { site, rates, .. }: &Snapshot<'_>, report: &mut Report) {
        let central = CloudSync::status(self);
        report.forward = forward(site, &central, rates, report.time_ms);
        report.link = central.configured.then_some(central.link);
        add_to_topics(&mut report.topics, site, &central);
        report.alarms.extend(alarms::of_forwarder(&central, report));
    }

    fn stop(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move { CloudSync::stop(&self).await })
    }
}

fn forward(
    site: &SiteStatus,
    central: &CentralStatus,
    rates: &Rates,
    now_ms: i64,
) -> Option<Forward> {
    if !central.configured || members::is_led_by_others(site) {
        return None;
    }
    let waits = |topic: &&edge_site::TopicStatus| topic.topic.config.forward;
    let waiting = site.topics.iter().filter(waits);
    let oldest = waiting.filter_map(|topic| topic.waiting_since_ms).min();
    let waiting = central.topics.iter().map(|topic| topic.waiting_records);
    let waiting = waiting.sum();
    Some(Forward {
        reachable: central.reachable,
        since_ms: central.since_ms,
        guarantee: central.guarantee.to_string(),
        forwarded: central.records_forwarded,
        waiting,
        out_per_s: rates.forwarded_per_s(),
        oldest_age_ms: age(oldest, now_ms).filter(|_| waiting > 0),
        next_try_ms: central.next_try_ms,
        dead_lettered: central.records_dead_lettered,
    })
}

/// Adds the state of forwarding. `topics` are those of `site`, in the same order.
fn add_to_topics(topics: &mut [Topic], site: &SiteStatus, central: &CentralStatus) {
    let by_name: HashMap<_, _> = central
        .topics
        .iter()
        .map(|one| (&*one.topic, one))
        .collect();
    for (topic, local) in topics.iter_mut().zip(&site.topics) {
        let forwarded = by_name.get(&*topic.name);
        if let Some(forwarded) = forwarded.filter(|_| local.topic.config.forward) {
            topic.waiting = Some(forwarded.waiting_records);
            topic.central_topic = Some(forwarded.central_topic.clone());
            topic.state = forwarded.state.as_str().to_owned();
            topic.reason.clone_from(&forwarded.reason);
            topic.parked_ms = forwarded.parked_ms;
        }
    }
}

fn age(since_ms: Option<i64>, now_ms: i64) -> Option<u64> {
    since_ms.map(|since| (now_ms - since).max(0) as u64)
}
