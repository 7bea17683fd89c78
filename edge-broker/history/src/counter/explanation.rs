//! One way to tell a counter's true readings from its wrong ones, and the doubt that it raises.
//!
//! Doubt counts in powers of ten, so 1 more is ten times less likely.
//!
//! | A reading is | Doubt |
//! |---|---|
//! | true, and a usual growth, a zero, or a small total after zeros | 0 |
//! | true, and a new dip | 1 |
//! | true, and a leap | 2, and 1 for each tenfold beyond 100 steps |
//! | true, and any other fall | 3.2 |
//! | wrong | 3, or 2 after another wrong one |
//! | wrong, and the same again | 0.3 if it is high and 1.3 if low, then 0.65, and less each time |
//! | wrong, and an error value | 1.5, and nothing for the same again |

use std::mem::{replace, take};

use serde::{Deserialize, Serialize};

const DIP_DOUBT: f64 = 1.0;
const LEAP_DOUBT: f64 = 2.0;
const LEAP_DOUBT_MAX: f64 = 22.0;
const WRONG_DOUBT: f64 = 3.0;
const FURTHER_WRONG_DOUBT: f64 = 2.0;
const ERROR_VALUE_DOUBT: f64 = 1.5;
const HIGH_REPEAT_DOUBT: f64 = 0.3;
/// A fall is believed sooner than a leap, because it adds little.
const LOW_REPEAT_DOUBT: f64 = 1.3;
const FURTHER_REPEAT_DOUBT: f64 = 0.65;
/// A fall is less likely than one wrong reading, and likelier than two.
const FALL_DOUBT: f64 = 3.2;

/// A growth of up to this many steps is usual.
const USUAL_STEPS: f64 = 10.0;
/// So is one of up to this many, unless it more than doubles the counter.
const USUAL_STEPS_MAX: f64 = 100.0;
/// With each step, the earlier ones lose a tenth of their weight.
const FADING: f64 = 0.9;
/// A counter that goes to 0 from more steps than this may be a meter whose source has failed.
const TOTAL_STEPS_MAX: f64 = 200.0;
/// The highest reading that counts at once as the first after zeros, while no step is known.
const FIRST_READING_MAX: f64 = 10.0;
/// A higher total that comes from 0 in one step is more likely a register.
const BATCH_MAX: f64 = 1000.0;

/// The largest numbers of 15, 16, 24, 31 and 32 bits, and of four to nine digits.
const ERROR_DIGITS: [f64; 11] = [
    32_767.0,
    65_535.0,
    16_777_215.0,
    2_147_483_647.0,
    4_294_967_295.0,
    9_999.0,
    99_999.0,
    999_999.0,
    9_999_999.0,
    99_999_999.0,
    999_999_999.0,
];

/// This type is part of the stored format.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Explanation {
    pub doubt: f64,
    /// The growth that has not counted yet.
    pub growth: f64,
    /// The true reading from which further growth counts.
    pub level: f64,
    /// The largest recent growth from one reading to the next, or 0 if none is known.
    pub step: f64,
    /// The number of readings of 0 since `level`. The next true reading shows what they meant.
    pub zeros: u8,
    last_reading: f64,
    /// How often in a row that has come, or 0 if it was true.
    wrong_count: u32,
    /// The total with which the counter began, as long as no step shows it to be growth.
    unproven: f64,
    /// The lowest reading from which the counter was seen to grow to `level`.
    began_at: f64,
    last_fall: Option<Fall>,
}

/// A fall from which the counter may still return.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Fall {
    /// The part of a return that is no growth, or has been counted already.
    depth: f64,
    /// The same for the falls before this one that are not final yet.
    earlier_depth: f64,
    /// What `began_at` was before those falls.
    began_at: f64,
    /// The fall is final once the counter has grown beyond this reading.
    until: f64,
}

impl Explanation {
    pub fn at(level: f64, step: f64, zeros: u8) -> Explanation {
        Explanation {
            level,
            step,
            zeros,
            began_at: level,
            ..Explanation::default()
        }
    }

    /// Whether later readings can no longer tell two explanations apart. A true reading settles all
    /// before it, but a single zero does not.
    pub fn ends_like(&self, other: &Explanation) -> bool {
        let is_settled = |it: &Explanation| it.wrong_count == 0 && it.zeros != 1;
        is_settled(self) && is_settled(other) || self.level == other.level
    }

    pub fn with_wrong(mut self, reading: f64) -> Explanation {
        let is_repeated = replace(&mut self.last_reading, reading) == reading;
        let count = if is_repeated { self.wrong_count } else { 0 };
        self.doubt += match count {
            0 if is_error_value(reading) => ERROR_VALUE_DOUBT,
            0 if self.wrong_count > 0 => FURTHER_WRONG_DOUBT,
            0 => WRONG_DOUBT,
            _ if reading < 0.0 || is_error_value(reading) => 0.0,
            1 if reading < self.level => LOW_REPEAT_DOUBT,
            1 => HIGH_REPEAT_DOUBT,
            _ => FURTHER_REPEAT_DOUBT / f64::from(count - 1),
        };
        self.wrong_count = count.saturating_add(1);
        self
    }

    pub fn with_true(mut self, reading: f64) -> Explanation {
        let is_repeated = replace(&mut self.last_reading, reading) == reading;
        self.wrong_count = 0;
        if reading == 0.0 && self.level > 0.0 {
            self.zeros = self.zeros.saturating_add(1);
            return self;
        }
        let zeros = take(&mut self.zeros);
        // A rain gauge that is reset each day may be back at its old reading with one step.
        // A meter whose source sent zeros for a while is back with a leap of its whole register.
        let has_restarted = zeros > 1 && reading <= self.step * USUAL_STEPS;
        if zeros > 1 && self.is_next_batch(reading) {
            self.add_batch(reading);
        } else if has_restarted || is_fall(self.level, reading) {
            self.fall(reading, zeros > 0 && reading > 0.0);
        } else if reading > self.level {
            self.rise(reading);
        } else if reading < self.level && !is_repeated {
            // The level stays, so that the way back up from a dip does not count.
            self.doubt += DIP_DOUBT;
        }
        self
    }

    fn doubt_of(&self, growth: f64) -> f64 {
        let usual = if self.step > 0.0 {
            (self.level).clamp(self.step * USUAL_STEPS, self.step * USUAL_STEPS_MAX)
        } else {
            self.level
        };
        if growth <= usual || usual <= 0.0 {
            return 0.0;
        }
        let excess = growth / usual.max(self.step * USUAL_STEPS_MAX);
        (LEAP_DOUBT + excess.log10()).clamp(LEAP_DOUBT, LEAP_DOUBT_MAX)
    }

    fn rise(&mut self, reading: f64) {
        let growth = reading - self.level;
        let is_from_nothing = reading > FIRST_READING_MAX.max(self.level.abs() * USUAL_STEPS_MAX);
        if let Some(depth) = self.take_return(growth) {
            self.level += depth;
            self.unproven = 0.0;
            if reading > self.level {
                self.rise(reading);
            }
        } else if self.step == 0.0 && is_from_nothing {
            // The source may have had no value so far, and now shows the whole register.
            self.level = reading;
            self.began_at = reading;
            self.unproven = growth;
        } else {
            self.doubt += self.doubt_of(growth);
            self.level = reading;
            self.last_fall.take_if(|it| reading > it.until);
            self.add_step(growth);
        }
    }

    /// If a growth undoes all open falls or the last one, forgets them and returns their depth.
    fn take_return(&mut self, growth: f64) -> Option<f64> {
        let fall = self.last_fall?;
        let undoes = |depth: f64| !is_fall(depth, growth) && growth <= depth * 1.5;
        if undoes(fall.depth + fall.earlier_depth) {
            self.last_fall = None;
            self.began_at = fall.began_at;
            return Some(fall.depth + fall.earlier_depth);
        }
        if !undoes(fall.depth) {
            return None;
        }
        self.last_fall = Some(Fall {
            depth: fall.earlier_depth,
            earlier_depth: 0.0,
            ..fall
        });
        Some(fall.depth)
    }

    /// Whether the counter was seen to grow to its level from far below, as a daily total is and a
    /// meter's register is not.
    fn is_total(&self) -> bool {
        self.began_at <= self.level / 2.0
    }

    fn add_step(&mut self, growth: f64) {
        let unproven = take(&mut self.unproven);
        self.growth += growth;
        if unproven <= growth * USUAL_STEPS {
            self.growth += unproven;
        }
        // The growth after a long silence must not make wrong readings look usual.
        self.step = if self.step > 0.0 {
            growth.clamp(self.step * FADING, self.step * USUAL_STEPS)
        } else {
            growth
        };
    }

    /// Goes on from a lower reading. That is growth too if the counter has begun at 0.
    fn fall(&mut self, reading: f64, follows_zero: bool) {
        let is_near_zero = (0.0..=self.level / 2.0).contains(&reading);
        let is_small = (0.0..=self.step * USUAL_STEPS).contains(&reading);
        let is_reset = follows_zero || is_small && (is_near_zero || self.is_total());
        self.doubt += if follows_zero && self.step > 0.0 {
            self.doubt_of(reading)
        } else {
            FALL_DOUBT
        };
        self.remember_fall(reading, is_reset, follows_zero);
        self.level = reading;
        self.began_at = if is_reset { 0.0 } else { reading };
        self.unproven = 0.0;
        if is_reset && reading > 0.0 {
            self.add_step(reading);
        } else if is_near_zero && self.step == 0.0 {
            self.unproven = reading;
        }
    }

    /// A new total may soon be as high as the old one, and that must not pass for a return.
    fn remember_fall(&mut self, reading: f64, is_reset: bool, follows_zero: bool) {
        let (depth, until, steps_min) = if follows_zero && self.is_total() {
            (self.level, reading * 2.0, TOTAL_STEPS_MAX)
        } else if follows_zero {
            (self.level, self.level, TOTAL_STEPS_MAX)
        } else if is_reset {
            (self.level, self.level, USUAL_STEPS)
        } else {
            (self.level - reading, self.level, 0.0)
        };
        let mut fall = Fall {
            depth,
            earlier_depth: 0.0,
            began_at: self.began_at,
            until,
        };
        let is_open = |it: &Fall| !is_reset || it.depth + it.earlier_depth > depth * 10.0;
        if let Some(earlier) = self.last_fall.filter(is_open) {
            fall.earlier_depth = earlier.depth + earlier.earlier_depth;
            fall.began_at = earlier.began_at;
            fall.until = until.max(earlier.until);
        }
        let is_deep = fall.depth + fall.earlier_depth > self.step * steps_min;
        self.last_fall = is_deep.then_some(fall);
    }

    /// Whether the counter goes from 0 to its total in one step, as that of a dosing pump does.
    fn is_next_batch(&self, reading: f64) -> bool {
        let (low, high) = (self.level.min(reading), self.level.max(reading));
        let is_alike = high <= BATCH_MAX.min(low * 10.0);
        self.unproven > 0.0 && is_alike && (low == high || is_fall(high, low))
    }

    /// An idle meter behind a failing source looks alike, so equal totals count from the third on.
    fn add_batch(&mut self, reading: f64) {
        if reading == self.level && self.unproven < reading * 1.5 {
            self.unproven += reading;
            return;
        }
        self.growth += take(&mut self.unproven);
        self.level = reading;
        self.add_step(reading);
    }
}

/// Whether a reading is lower than a level by a tenth or more. Less is a dip.
fn is_fall(level: f64, reading: f64) -> bool {
    reading < level && level - reading >= level.abs() / 10.0
}

/// Whether a reading is what devices send in place of a value, with up to three decimal places.
fn is_error_value(reading: f64) -> bool {
    let mut scaled = [1.0, 10.0, 100.0, 1000.0].into_iter();
    scaled.any(|factor| (ERROR_DIGITS.iter()).any(|it| (reading * factor - it).abs() < 0.01))
}
