//! Follows a counter, such as an energy meter, through resets and glitches.

use std::mem::take;

use serde::{Deserialize, Serialize};

/// This type is part of the stored format.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Counter {
    /// The reading from which further growth counts.
    level: Option<f64>,
    /// The last growth other than 0.
    step: f64,
    /// The number of readings of 0 since `level`. The next other reading shows what they meant.
    zeros: u8,
}

impl Counter {
    /// Takes the next reading, and returns by how much the counter has grown.
    pub fn advance(&mut self, reading: f64) -> f64 {
        let level = *self.level.get_or_insert(reading);
        if reading == 0.0 && level > 0.0 {
            self.zeros = self.zeros.saturating_add(1);
            return 0.0;
        }
        // A rain gauge that is reset each day may be back at its old reading with one step.
        // A meter whose source sent zeros for a while is back with a leap of its whole register.
        let has_restarted = take(&mut self.zeros) > 1 && reading <= self.step * 10.0;
        let is_dip = reading < level && level - reading < level.abs() / 10.0;
        let growth = if has_restarted || (reading < level && !is_dip) {
            reading.max(0.0)
        } else if is_dip {
            // The level stays, so that the way back up to it does not count.
            return 0.0;
        } else {
            reading - level
        };
        self.level = Some(reading);
        if growth > 0.0 {
            self.step = growth;
        }
        growth
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_counts_from_zero_and_a_glitch_adds_nothing() {
        for (readings, expected) in [
            (&[100, 105, 120][..], 20),
            (&[100, 120, 3, 8], 28),
            (&[100, 120, 0, 8], 28),
            (&[100, 120, 119, 110, 125], 25),
            (&[100, 120, 0, 121, 0, 125], 25),
            (&[396, 397, 0, 0, 0, 413], 17),
            (&[397, 0, 0, 395, 398], 1),
            (&[100, 101, 0, 0, 50], 51),
            (&[0, 2, 0, 0, 2], 4),
            (&[0, 0, 5], 5),
        ] {
            let mut counter = Counter::default();
            let growth = readings.iter().map(|it| counter.advance(f64::from(*it)));
            assert_eq!(growth.sum::<f64>(), f64::from(expected), "{readings:?}");
        }
    }
}
