//! Follows a counter, such as an energy meter, through resets and wrong readings. Does no I/O.
//!
//! Each reading is either true or wrong. The counter keeps the few explanations of its latest
//! readings that raise the least doubt, and counts the growth on which the likely ones agree.
//!
//! ```text
//! 5200 5201    14 5202    one wrong reading is likelier than a fall and a return
//!  100  120     3    8    a reset is likelier than two wrong readings
//! 12.5 12.6 12600 12.7    one wrong reading is likelier than a leap and a fall
//!  100  101   900  901    a leap is likelier than two wrong readings
//! ```

mod explanation;

use serde::{Deserialize, Serialize};

use self::explanation::Explanation;

const EXPLANATIONS_MAX: usize = 4;
/// An explanation is likely if it raises at most this much more doubt than the best one.
const LIKELY_DOUBT_MAX: f64 = 1.0;
/// One that raises more than this is given up. No single reading does.
const DOUBT_MAX: f64 = 25.0;
/// Readings are cut off here, so that no sum or difference of them overflows.
const READING_MAX: f64 = 1e100;

/// Turns the readings of a counter into its growth. This type is part of the stored format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Counter {
    /// The reading up to which the growth is counted.
    level: Option<f64>,
    step: f64,
    /// The number of readings of 0 since `level`.
    zeros: u8,
    /// This is stored apart, because version 0.9 has only the fields above. Without it, the counter
    /// goes on from those.
    #[serde(skip)]
    pub evidence: Evidence,
}

/// The explanations of a [`Counter`], the best one first. This type is part of the stored format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Evidence(Vec<Explanation>);

impl Counter {
    /// Takes the next reading, which must be finite. Returns by how much the counter has grown,
    /// which includes the growth of earlier readings that this one confirms.
    pub fn advance(&mut self, reading: f64) -> f64 {
        let reading = reading.clamp(-READING_MAX, READING_MAX);
        if self.evidence.0.is_empty() {
            let level = self.level.unwrap_or(reading);
            (self.evidence.0).push(Explanation::at(level, self.step, self.zeros));
        }
        self.evidence.explain(reading);
        let counted = self.evidence.count();
        self.level = Some(counted.level);
        self.step = counted.step;
        self.zeros = counted.zeros;
        counted.growth
    }
}

impl Evidence {
    /// Continues each explanation in both ways, and keeps the best of those that end alike.
    fn explain(&mut self, reading: f64) {
        let both = |it: Explanation| [it.with_true(reading), it.with_wrong(reading)];
        let mut all = Vec::from_iter(self.0.drain(..).flat_map(both));
        all.sort_by(|one, other| one.doubt.total_cmp(&other.doubt));
        let least = all[0].doubt;
        for mut next in all {
            next.doubt -= least;
            let is_new = !self.0.iter().any(|it| it.ends_like(&next));
            if is_new && next.doubt <= DOUBT_MAX && self.0.len() < EXPLANATIONS_MAX {
                self.0.push(next);
            }
        }
    }

    /// Counts the least growth of any likely explanation, and returns that explanation. What has
    /// counted is final, so those with less growth end here.
    fn count(&mut self) -> Explanation {
        let likely = self.0.iter().filter(|it| it.doubt <= LIKELY_DOUBT_MAX);
        let least = likely.min_by(|one, other| one.growth.total_cmp(&other.growth));
        let counted = *least.unwrap_or(&self.0[0]);
        self.0.retain(|it| it.growth >= counted.growth);
        for explanation in &mut self.0 {
            explanation.growth -= counted.growth;
        }
        counted
    }
}

#[cfg(test)]
mod tests;
