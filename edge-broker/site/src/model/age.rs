//! Measures the age of frames in running time, which is independent of wall clocks.
//!
//! Running time is the time during which at least one gateway of the site was running. It is
//! computed from the frames as they are applied, so all gateways agree on it. A Raft term has one
//! leader and ends with that leader's process, so the time between two frames of a term is the
//! difference of their moments. Between two terms, only the time that the new leader reports having
//! run since it last saw a frame counts:
//!
//! ```text
//! term 4, gateway A    ├─ 500 ─── 900 ┤          frames 1, 2    0 (the first frame), +400
//! stopped, or off      ┆ three weeks                            +0
//! term 5, gateway A        ├─ 200 ┤              frame 3        +200, as A says: it started then
//! term 6, gateway B        ├────────── 70_000    frame 4        +300, as B says: it saw frame 3
//! … a second later         ├────────── 71_000    frame 5        +1000
//! ```
//! A frame therefore never appears older than it is, regardless of wall clocks, client timestamps
//! and machine uptime. If ages followed the wall clock, showing a wrong year for half a second
//! would be enough to drop records that central lacks.
//!
//! Raft commits frames in the order in which they were written, so the age of a frame can be looked
//! up by its index.
//!
//! This module does no I/O, and retention is its main user. The wall clock and the correction of
//! timestamps are in `clock`.

use edge_log::FrameHeader;
use serde::{Deserialize, Serialize};

use crate::model::set_back::SetBack;

/// Frames closer together than this share a sample.
const SPACING_MS: u64 = 1000;

/// Up to this age, a little more than the default retention, an age is off by 33 s at most. That
/// takes up to 20,000 samples, and ten more years take 3,000.
const PRECISE_MS_MAX: u64 = 180 * 3_600_000;
const PRECISION_MS: u64 = 1 << 15;

/// The number of frames after which the samples are thinned out.
const THINNING_FRAMES: u64 = 1024;

/// A moment on a gateway's own clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// The gateway's store id.
    pub store_id: u64,
    /// The gateway's boot id.
    pub boot_id: u64,
    /// Milliseconds since that boot.
    pub boot_ms: u64,
}

impl Moment {
    /// When a frame was formed.
    pub fn of(header: &FrameHeader) -> Moment {
        Moment {
            store_id: header.store_id,
            boot_id: header.boot_id,
            boot_ms: header.boot_ms,
        }
    }
}

/// Records that all frames up to `index` had been written by the running time `ran_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Sample {
    index: u64,
    ran_ms: u64,
}

/// The part of the replicated state that maps frame indexes to running time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ages {
    /// The index of the newest frame.
    index: u64,
    /// The running time at the newest frame.
    ran_ms: u64,
    /// The moment of the newest frame, or the default once its term is over.
    at: Moment,
    /// Samples of older frames. The older they are, the further apart.
    #[serde(rename = "rungs")]
    samples: Vec<Sample>,
    /// This field does not affect ages. It is here because the fields of `State` are stored and
    /// cannot be extended.
    #[serde(skip)]
    pub(crate) set_back: SetBack,
}

impl Ages {
    /// The running time at `at`, which must be later than all applied frames. Time since the newest
    /// frame counts only if `at` is on that frame's clock.
    pub fn ran_ms(&self, at: Moment) -> u64 {
        let is_same_clock = (at.store_id, at.boot_id) == (self.at.store_id, self.at.boot_id);
        let passed_ms = match is_same_clock {
            true => at.boot_ms.saturating_sub(self.at.boot_ms),
            false => 0,
        };
        self.ran_ms.saturating_add(passed_ms)
    }

    /// The moment `idle_ms` after the newest frame, on that frame's clock.
    pub(crate) fn moment_after(&self, idle_ms: u64) -> Moment {
        Moment {
            boot_ms: self.at.boot_ms.saturating_add(idle_ms),
            ..self.at
        }
    }

    /// Stops counting on the newest frame's clock, because its term is over. That machine may since
    /// have been up for weeks with no gateway running.
    pub(crate) fn end_term(&mut self) {
        self.at = Moment::default();
    }

    /// Running time at the newest frame.
    pub fn ran_until_last_ms(&self) -> u64 {
        self.ran_ms
    }

    /// Records an applied frame. `idle_ms` is the time since its leader saw the previous frame, or
    /// 0 if the leader did not report it.
    pub fn note(&mut self, index: u64, at: Moment, idle_ms: u64) {
        let ran_ms = self.ran_ms(at).max(self.ran_ms.saturating_add(idle_ms));
        // Sample the previous frame, so that the last frame before a pause gets an exact age.
        let is_sample_due = |sample: &Sample| {
            self.ran_ms > sample.ran_ms && ran_ms >= sample.ran_ms.saturating_add(SPACING_MS)
        };
        if self.index > 0 && self.samples.last().is_none_or(is_sample_due) {
            let last = self.samples.last().map_or(0, |sample| sample.index);
            self.samples.push(Sample {
                index: self.index,
                ran_ms: self.ran_ms,
            });
            if last / THINNING_FRAMES != self.index / THINNING_FRAMES {
                self.thin_out();
            }
        }
        (self.index, self.ran_ms, self.at) = (index, ran_ms, at);
        debug_assert!(
            self.samples
                .last()
                .is_none_or(|sample| sample.index < index && sample.ran_ms <= ran_ms),
            "neither the index nor the running time goes back"
        );
    }

    /// Divides running time into periods that get longer with age, and keeps the last sample of
    /// each. Their lengths are powers of two, so periods only ever merge.
    fn thin_out(&mut self) {
        let (now_ms, mut next_ms) = (self.ran_ms, u64::MAX);
        let oldest = self.samples.first().copied();
        self.samples.reverse();
        self.samples.retain(|sample| {
            let shift = period_ms(now_ms - sample.ran_ms).ilog2();
            let next_period = std::mem::replace(&mut next_ms, sample.ran_ms) >> shift;
            next_period != sample.ran_ms >> shift || Some(*sample) == oldest
        });
        self.samples.reverse();
        debug_assert!(
            self.samples
                .is_sorted_by(|a, b| a.index < b.index && a.ran_ms < b.ran_ms),
            "samples can be searched by index and by time"
        );
    }

    /// The newest frame that is surely older than `age_ms` at a moment.
    pub(crate) fn newest_older_than(&self, age_ms: u64, at: Moment) -> Option<u64> {
        let before_ms = self.ran_ms(at).saturating_sub(age_ms);
        if self.ran_ms < before_ms {
            return Some(self.index);
        }
        let count = self
            .samples
            .partition_point(|sample| sample.ran_ms < before_ms);
        let index = self.samples[..count].last()?.index;
        debug_assert!(self.age_ms(index, at) > age_ms, "nothing expires early");
        Some(index)
    }

    /// How old a frame was when the newest one was written.
    pub fn ran_since_ms(&self, index: u64) -> u64 {
        self.age_ms(index, self.at)
    }

    /// The greatest true age of a frame whose age is given as `age_ms`.
    pub(crate) fn most_ms(age_ms: u64) -> u64 {
        age_ms + SPACING_MS + 2 * period_ms(age_ms)
    }

    /// The age of a frame at a moment. The result can be slightly too low, but never too high.
    pub fn age_ms(&self, index: u64, at: Moment) -> u64 {
        if index > self.index {
            return 0;
        }
        let sample = self.samples.partition_point(|sample| sample.index < index);
        let written_ms = self
            .samples
            .get(sample)
            .map_or(self.ran_ms, |sample| sample.ran_ms);
        self.ran_ms(at).saturating_sub(written_ms)
    }
}

/// The most by which the age of a frame this old may be underestimated.
fn period_ms(age_ms: u64) -> u64 {
    match age_ms <= PRECISE_MS_MAX {
        true => (age_ms / 32).clamp(1, PRECISION_MS),
        false => age_ms / 256,
    }
}

#[cfg(test)]
mod tests;
