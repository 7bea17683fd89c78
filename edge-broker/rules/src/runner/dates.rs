//! Keeps the dates of a clock that was wrong out of a rule's windows.
//!
//! An uplink corrects the timestamp of a row, but not its payload. So a run ends when the dates of
//! its input are corrected, and the next one reads the open windows again.

use std::time::{Duration, Instant};

use door::wall_ms;
use edge_site::{ClockTrust, Site, Topic, TopicPartition};
use smol::Timer;

use super::Shared;

/// Rows that show a date wait so long for a clock that is not set.
const UNSET_WAIT_MAX: Duration = Duration::from_secs(3600);
/// The log learns of a new date within so many polls, unless nothing confirms that date.
const POLLS_MAX: usize = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Smaller steps of the wall clock are the ordinary work of a time service.
const CLOCK_STEP_MS_MIN: u64 = 2000;
/// The site looks at the clock once a second, and then commits what it has seen.
const STEP_NOTED: Duration = Duration::from_secs(3);

/// The clock and the corrections as they were when a run began.
pub struct Dates {
    began: Instant,
    began_ms: i64,
    corrections_ms: Vec<i64>,
}

impl Dates {
    pub fn of(site: &Site, topic: &Topic) -> Dates {
        let mut corrections_ms = vec![0];
        for partition in 0..topic.partitions {
            for correction in site.mends(topic.partition(partition)).iter() {
                let new = correction.add_ms.filter(|it| !corrections_ms.contains(it));
                corrections_ms.extend(new);
            }
        }
        Dates {
            began: Instant::now(),
            began_ms: wall_ms(),
            corrections_ms,
        }
    }

    /// Whether timestamps of a partition have got another correction since the run began.
    pub fn are_corrected(&self, site: &Site, tp: TopicPartition) -> bool {
        let corrections = site.mends(tp);
        let mut known = corrections
            .iter()
            .filter_map(|correction| correction.add_ms);
        known.any(|add_ms| !self.corrections_ms.contains(&add_ms))
    }

    /// Whether the wall clock has jumped. If so, it returns once the log should know of that.
    pub async fn have_jumped(&self, site: &Site, topic: &Topic) -> bool {
        let expected_ms = self.began_ms + self.began.elapsed().as_millis() as i64;
        let has_jumped = wall_ms().abs_diff(expected_ms) >= CLOCK_STEP_MS_MIN;
        if has_jumped {
            Timer::after(STEP_NOTED).await;
            await_corrections(site, topic).await;
        }
        has_jumped
    }
}

/// Waits while the clock is not set, but only until the log has grown by `bytes_max`.
pub async fn await_clock(shared: &Shared, site: &Site, topic: &Topic, bytes_max: u64) {
    while is_unset(site, wall_ms()) {
        if shared.started.elapsed() >= UNSET_WAIT_MAX || site.committed_bytes() >= bytes_max {
            return;
        }
        shared.fail("the clock is not set, and its rows show a date".to_owned());
        Timer::after(POLL_INTERVAL).await;
    }
    await_corrections(site, topic).await;
}

async fn await_corrections(site: &Site, topic: &Topic) {
    let lacks = |at| {
        site.mends(topic.partition(at))
            .iter()
            .any(|it| it.add_ms.is_none())
    };
    for _ in 0..POLLS_MAX {
        if !(0..topic.partitions).any(lacks) {
            return;
        }
        Timer::after(POLL_INTERVAL).await;
    }
}

/// The right timestamp of a record in a saved window. A possible date may have been corrected
/// before it was saved, so it stays.
pub fn corrected_ms(site: &Site, tp: TopicPartition, offset: i64, timestamp_ms: i64) -> i64 {
    match is_unset(site, timestamp_ms) {
        true => edge_site::corrected_ms(&site.mends(tp), offset, timestamp_ms),
        false => timestamp_ms,
    }
}

fn is_unset(site: &Site, date_ms: i64) -> bool {
    site.clock_trust(date_ms) == ClockTrust::Unset
}
