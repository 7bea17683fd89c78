//! Prevents timestamps from a wrong clock from ending up in the output of a rule's windows.
//!
//! An uplink corrects the timestamp of an output record, but not a date inside its payload. So a
//! run ends when the timestamps of its input are corrected, and the next run rereads the input of
//! the open windows.

use std::time::{Duration, Instant};

use base::wall_ms;
use edge_site::{ClockTrust, Site, Topic, TopicPartition};
use smol::Timer;

use super::Shared;

/// How long a rule whose output contains a date waits for the clock to be set.
const UNSET_WAIT_MAX: Duration = Duration::from_secs(3600);
/// How many times to poll for a clock correction. That is enough for it to reach the log, unless
/// nothing confirms the new date.
const POLLS_MAX: usize = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The smallest change of the wall clock that counts as a jump. Smaller ones are routine
/// adjustments by a time service.
const CLOCK_STEP_MS_MIN: u64 = 2000;
/// How long a clock jump takes to reach the log. The site checks the clock once a second, and then
/// commits the change.
const STEP_COMMIT_DELAY: Duration = Duration::from_secs(3);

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
            for correction in site.corrections(topic.partition(partition)).iter() {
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

    /// Whether a new correction has been applied to a partition's timestamps since the run began.
    pub fn are_corrected(&self, site: &Site, tp: TopicPartition) -> bool {
        let corrections = site.corrections(tp);
        let mut shifts_ms = corrections
            .iter()
            .filter_map(|correction| correction.add_ms);
        shifts_ms.any(|add_ms| !self.corrections_ms.contains(&add_ms))
    }

    /// Whether the wall clock has jumped since the run began. If so, first waits for the log to
    /// record the jump.
    pub async fn have_jumped(&self, site: &Site, topic: &Topic) -> bool {
        let expected_ms = self.began_ms + self.began.elapsed().as_millis() as i64;
        let has_jumped = wall_ms().abs_diff(expected_ms) >= CLOCK_STEP_MS_MIN;
        if has_jumped {
            Timer::after(STEP_COMMIT_DELAY).await;
            await_corrections(site, topic).await;
        }
        has_jumped
    }
}

/// Waits for the clock to be set. Gives up after `UNSET_WAIT_MAX`, or once the log has grown by
/// `bytes_max`.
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
    let awaits_correction = |at| {
        site.corrections(topic.partition(at))
            .iter()
            .any(|it| it.add_ms.is_none())
    };
    for _ in 0..POLLS_MAX {
        if !(0..topic.partitions).any(awaits_correction) {
            return;
        }
        Timer::after(POLL_INTERVAL).await;
    }
}

/// Corrects the timestamp of a record in a saved window. A plausible date is left unchanged,
/// because it may have been corrected before the window was saved.
pub fn corrected_ms(site: &Site, tp: TopicPartition, offset: i64, timestamp_ms: i64) -> i64 {
    match is_unset(site, timestamp_ms) {
        true => edge_site::corrected_ms(&site.corrections(tp), offset, timestamp_ms),
        false => timestamp_ms,
    }
}

fn is_unset(site: &Site, date_ms: i64) -> bool {
    site.clock_trust(date_ms) == ClockTrust::Unset
}
