//! Builds the `Clock` from which a publishing rule determines the age of its input.

use std::time::Instant;

use base::{lock, wall_ms};
use edge_site::{ClockTrust, Site, Topic, TopicId};

use super::Shared;
use crate::RuleConfig;
use crate::engine::Clock;

/// An allowance for the doors accepting messages shortly before the rules start.
const DOORS_AHEAD_MS: u64 = 1000;

/// The gateway's start time, and the end offsets of each rule's input partitions at that time.
pub struct Start {
    pub at: Instant,
    ends: Vec<(TopicId, Vec<i64>)>,
}

impl Start {
    pub fn now(site: &Site, configs: &[RuleConfig]) -> Start {
        let (topics, mut ends) = (site.topics(), Vec::new());
        for topic in configs.iter().filter_map(|it| topics.get(&it.from)) {
            let end = |at| {
                site.marks(topic.partition(at))
                    .unwrap_or_default()
                    .committed_end
            };
            ends.push((topic.id, (0..topic.partitions).map(end).collect()));
        }
        let at = Instant::now();
        Start { at, ends }
    }
}

pub fn clock(shared: &Shared, site: &Site, from: &Topic) -> Clock {
    let (wall_ms, start) = (wall_ms(), &shared.gateway_start);
    let unconfirmed = (site.clock_trust(wall_ms) != ClockTrust::Right).then(|| {
        let running_ms = start.at.elapsed().as_millis() as u64 + DOORS_AHEAD_MS;
        let ends = start.ends.iter().find(|(topic, _)| *topic == from.id);
        (running_ms, ends.map_or(Vec::new(), |it| it.1.clone()))
    });
    Clock {
        wall_ms,
        windows_ms: windows_ms(shared),
        unconfirmed,
    }
}

/// The longest window among the rules that feed this rule, directly or indirectly.
fn windows_ms(shared: &Shared) -> i64 {
    let feeders = lock(&shared.feeders).clone();
    let longest = |it: &Shared| windows_ms(it).max(it.config.window_s as i64 * 1000);
    feeders.iter().map(|it| longest(it)).max().unwrap_or(0)
}
