//! Follows a counter, such as an energy meter, through resets and wrong readings. Does no I/O.
//!
//! A reading that does not fit the counter's pace *waits*, and the next one shows what it meant:
//!
//! ```text
//! 5200 5201    14 5202    the counter is back, so 14 was wrong
//!  100  120     3    8    the fall lasts, so the counter was reset
//! 12.5 12.6 12600 12.7    the counter is back, so 12600 was wrong
//!  100  101   900  901    the leap lasts, so the counter has run unseen
//! ```

use std::mem::take;

use serde::{Deserialize, Serialize};

/// A growth of up to this many steps needs no explanation.
const USUAL_STEPS_MAX: f64 = 10.0;
/// A growth of more steps than this waits, however high the counter is.
const LIKELY_STEPS_MAX: f64 = 100.0;
/// A leap of more steps than this is no likelier for being repeated.
const REPEATED_STEPS_MAX: f64 = 1000.0;
/// With each step, the earlier ones lose a tenth of their weight.
const FADING: f64 = 0.9;
/// The highest reading that counts at once as the first after zeros, while no step is known.
const FIRST_READING_MAX: f64 = 10.0;
/// A higher total that comes from 0 in one step is more likely a register or an error value.
const BATCH_MAX: f64 = 1000.0;

/// Turns the readings of a counter into its growth. This type is part of the stored format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Counter {
    /// The reading from which further growth counts.
    level: Option<f64>,
    /// The last step other than 0.
    step: f64,
    /// The number of readings of 0 since `level`. The next other reading shows what they meant.
    zeros: u8,
    /// The rest of the state. It is stored apart, because version 0.9 does not have it.
    #[serde(skip)]
    pub evidence: Evidence,
}

/// What a [`Counter`] needs to tell wrong readings. This type is part of the stored format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Evidence {
    /// The largest recent step, or 0 if none is known.
    pace: f64,
    /// A reading that the next one confirms or refutes.
    waiting: Option<f64>,
    /// Whether that reading has come again.
    is_repeated: bool,
    /// The reading at which the counter began or was reset, as long as no step shows its scale.
    unproven: f64,
    last_fall: Option<Fall>,
    /// The highest total from which the counter was reset.
    peak: f64,
    /// The last growth of more than ten steps that has counted.
    leap: f64,
}

/// A fall that has lasted. The counter may still jump back.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Fall {
    /// The fall is forgotten once the counter has grown to this reading.
    until: f64,
    /// The part of a jump back that is no growth, or has been counted already.
    depth: f64,
    /// By how much a jump back may miss `depth`, if a new total could be as high.
    miss_max: Option<f64>,
    /// The reading after it. A further fall from there is a part of this one.
    floor: f64,
    /// If it has followed zeros, the number of steps that will still show it to be a true reset.
    steps_left: Option<u8>,
}

impl Fall {
    /// Whether a leap of this size takes the counter back to where it was.
    fn is_undone_by(&self, leap: f64) -> bool {
        let is_near = |miss_max: f64| (leap - self.depth).abs() <= miss_max.min(self.depth / 10.0);
        !is_fall(self.depth, leap) && leap <= self.depth * 2.0 && self.miss_max.is_none_or(is_near)
    }
}

impl Counter {
    /// Takes the next reading, which must be finite. Returns by how much the counter has grown,
    /// which includes the growth of an earlier reading that this one confirms.
    pub fn advance(&mut self, reading: f64) -> f64 {
        let level = *self.level.get_or_insert(reading);
        if reading == 0.0 && level > 0.0 {
            self.zeros = self.zeros.saturating_add(1);
            // Nothing will follow a leap that came just before a reset.
            let is_reset = self.zeros > 1 && self.has_likely_leap(level);
            let leap = self.evidence.waiting.take_if(|_| is_reset);
            return leap.map_or(0.0, |it| self.rise(level, it));
        }
        let confirmed = self.settle(level, reading);
        confirmed + self.judge(reading)
    }

    fn pace(&self) -> f64 {
        self.evidence.pace.max(self.step)
    }

    fn has_likely_leap(&self, level: f64) -> bool {
        let likely = 0.0..=self.pace() * LIKELY_STEPS_MAX;
        let is_modest = |it| it <= BATCH_MAX || it - level <= self.pace() * REPEATED_STEPS_MAX;
        let is_total = |it| self.has_seen(it) || self.evidence.is_repeated && is_modest(it);
        let is_likely = |it: f64| likely.contains(&(it - level)) || it > level && is_total(it);
        self.evidence.waiting.is_some_and(is_likely)
    }

    /// Whether a leap has to move on, because a source may repeat its error value.
    fn may_be_error_value(&self, level: f64, reading: f64) -> bool {
        let (leap, pace) = (reading - level, self.pace());
        let is_under_way = level > pace * USUAL_STEPS_MAX;
        let doubles = is_under_way && leap > level.max(pace * LIKELY_STEPS_MAX);
        let is_huge = reading > BATCH_MAX && leap > pace * REPEATED_STEPS_MAX;
        (doubles || is_huge) && !self.has_seen(reading)
    }

    /// Whether the counter has had a total of about this size before.
    fn has_seen(&self, reading: f64) -> bool {
        reading <= self.evidence.peak * 2.0
    }

    /// Accepts or drops the reading that waits, and returns what it adds.
    fn settle(&mut self, level: f64, next: f64) -> f64 {
        let precedes_reset = is_fall(level, next) && self.has_likely_leap(level);
        self.evidence.is_repeated = self.evidence.waiting == Some(next);
        let Some(waiting) = self.evidence.waiting.take() else {
            return 0.0;
        };
        let (leap, further) = (waiting - level, next - waiting);
        let lasts = if waiting < 0.0 && leap < 0.0 {
            // A register that has overflowed goes on below 0, and an error value stays as it is.
            further != 0.0 && further.abs() < -leap / 10.0
        } else if leap < 0.0 {
            is_fall(level, next) && next >= 0.0
        } else {
            let is_error = further == 0.0 && self.may_be_error_value(level, waiting);
            precedes_reset || (-leap / 10.0..=leap * 2.0).contains(&further) && !is_error
        };
        if !lasts {
            0.0
        } else if leap < 0.0 {
            self.fall(level, waiting)
        } else {
            self.rise(level, waiting)
        }
    }

    /// Counts a reading, or lets it wait.
    fn judge(&mut self, reading: f64) -> f64 {
        let level = self.level.unwrap_or(reading);
        let (growth, pace) = (reading - level, self.pace());
        if let Some(growth) = self.count_batch(level, reading) {
            return growth;
        }
        // A rain gauge that is reset each day may be back at its old reading with one step.
        // A meter whose source sent zeros for a while is back with a leap of its whole register.
        let has_restarted = self.zeros > 1 && reading <= self.step * USUAL_STEPS_MAX;
        let is_low = self.zeros > 0 && is_fall(level, reading);
        let is_reset = has_restarted || is_low && reading <= pace * LIKELY_STEPS_MAX;
        let doubles = level > 0.0 && growth > level && growth > pace * USUAL_STEPS_MAX;
        let is_unlikely = pace > 0.0 && growth > pace * LIKELY_STEPS_MAX;
        if is_reset && reading > 0.0 {
            self.fall(level, reading)
        } else if growth <= 0.0 && !is_fall(level, reading) {
            // The level stays, so that the way back up from a dip does not count.
            self.zeros = 0;
            0.0
        } else if growth < 0.0 || doubles || is_unlikely {
            self.evidence.waiting = Some(reading);
            0.0
        } else {
            self.rise(level, reading)
        }
    }

    /// Counts a total that goes from 0 to its end in one step, as that of a dosing pump does. An
    /// idle meter behind a failing source does the same, so equal totals count from the third on.
    fn count_batch(&mut self, level: f64, reading: f64) -> Option<f64> {
        let unproven = self.evidence.unproven;
        let is_alike = (level / 10.0..=level * 10.0).contains(&reading);
        let is_batch = is_alike && level.max(reading) <= BATCH_MAX;
        if self.zeros < 2 || self.pace() > 0.0 || unproven == 0.0 || !is_batch {
            return None;
        }
        if is_fall(level.max(reading), level.min(reading)) || unproven > level * 1.5 {
            return Some(unproven + self.fall(level, reading));
        }
        (reading == level).then(|| {
            (self.zeros, self.evidence.unproven) = (0, unproven + reading);
            0.0
        })
    }

    /// Moves the level up to a reading, and returns what that adds.
    fn rise(&mut self, level: f64, reading: f64) -> f64 {
        self.level = Some(reading);
        self.zeros = 0;
        let growth = reading - level;
        let is_unusual = growth > self.pace() * USUAL_STEPS_MAX;
        let is_undone = |it: &mut Fall| is_unusual && it.is_undone_by(growth);
        if let Some(fall) = self.evidence.last_fall.take_if(is_undone) {
            (self.evidence.unproven, self.evidence.peak) = (0.0, 0.0);
            if !is_fall(level + fall.depth, reading) {
                self.level = Some(reading.max(level + fall.depth));
            }
            return (growth - fall.depth).max(0.0);
        }
        self.evidence.last_fall.take_if(|it| {
            it.steps_left = it.steps_left.map(|left| left - 1);
            reading >= it.until || it.steps_left == Some(0)
        });
        let is_from_nothing = reading > level.abs() * LIKELY_STEPS_MAX;
        if self.pace() == 0.0 && is_from_nothing && reading > FIRST_READING_MAX {
            // The source may have had no value so far, and now shows the whole register.
            self.evidence.unproven = growth;
            return 0.0;
        }
        if is_unusual && self.pace() > 0.0 {
            self.evidence.leap = growth;
        }
        self.note_step(growth);
        let unproven = take(&mut self.evidence.unproven);
        if unproven <= growth * USUAL_STEPS_MAX {
            growth + unproven
        } else {
            growth
        }
    }

    /// Moves the level down to a reading, and returns what that adds.
    fn fall(&mut self, level: f64, reading: f64) -> f64 {
        let (follows_zero, pace) = (take(&mut self.zeros) > 0, self.pace());
        let is_near_zero = reading <= level / 2.0;
        let is_reset = follows_zero || is_near_zero && reading <= pace * USUAL_STEPS_MAX;
        let growth = if is_reset { reading.max(0.0) } else { 0.0 };
        let may_be_reset = !is_reset && is_near_zero && pace == 0.0;
        self.level = Some(reading);
        self.evidence.unproven = if may_be_reset { reading.max(0.0) } else { 0.0 };
        // A gauge that was reset from a low reading may well get that far with one step.
        let is_shallow = is_reset && level <= pace * LIKELY_STEPS_MAX;
        let mut fall = Fall {
            until: if is_shallow { reading } else { level },
            depth: level - reading + growth,
            miss_max: None,
            floor: reading,
            steps_left: follows_zero.then_some(2),
        };
        if let Some(earlier) = self.evidence.last_fall.filter(|it| level <= it.floor) {
            fall.until = fall.until.max(earlier.until);
            fall.depth += earlier.depth;
        }
        let is_small_total = follows_zero && fall.depth <= BATCH_MAX;
        fall.miss_max = is_small_total.then_some(pace * LIKELY_STEPS_MAX);
        // A counter that has got its total in one leap may well do so again.
        let is_batch = is_small_total && self.evidence.leap > fall.depth / 2.0;
        self.evidence.last_fall = (!is_batch).then_some(fall);
        if growth > 0.0 && pace > 0.0 {
            self.evidence.peak = self.evidence.peak.max(level);
        }
        if growth > 0.0 {
            self.note_step(growth);
        }
        growth
    }

    /// The growth after a long silence must not make wrong readings look usual, so one step raises
    /// the pace at most tenfold.
    fn note_step(&mut self, growth: f64) {
        let pace = self.pace();
        self.step = growth;
        if pace > 0.0 {
            self.step = growth.min(pace * USUAL_STEPS_MAX);
        }
        self.evidence.pace = self.step.max(pace * FADING);
    }
}

/// Whether a reading is lower than a level by a tenth or more. Less is a dip.
fn is_fall(level: f64, reading: f64) -> bool {
    reading < level && level - reading >= level.abs() / 10.0
}

#[cfg(test)]
mod tests;
