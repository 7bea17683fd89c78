//! Follows a counter, such as an energy meter, through resets and glitches.

use serde::{Deserialize, Serialize};

/// This type is part of the stored format.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Counter {
    /// The reading from which further growth counts.
    level: Option<f64>,
    /// Whether the last reading was a 0 that may be a glitch.
    follows_zero: bool,
}

impl Counter {
    /// Takes the next reading, and returns by how much the counter has grown.
    pub fn advance(&mut self, reading: f64) -> f64 {
        let level = *self.level.get_or_insert(reading);
        let is_lone_zero = reading == 0.0 && !self.follows_zero;
        self.follows_zero = reading == 0.0;
        let growth = if reading >= level {
            reading - level
        } else if is_lone_zero || level - reading < level.abs() / 10.0 {
            // The level stays, so that the way back up to it does not count.
            return 0.0;
        } else {
            reading.max(0.0)
        };
        self.level = Some(reading);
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
            (&[2, 0, 0, 2], 2),
            (&[0, 0, 5], 5),
        ] {
            let mut counter = Counter::default();
            let growth = readings.iter().map(|it| counter.advance(f64::from(*it)));
            assert_eq!(growth.sum::<f64>(), f64::from(expected), "{readings:?}");
        }
    }
}
