//! Decides whether a serial line is down, either because its port cannot be used or because it
//! receives only corrupt frames. A device that answers late, and so collides with the others,
//! raises the same alarm.
//!
//! This module does no I/O. A silent line counts as up, because its devices may sleep for days.

use serde::{Deserialize, Serialize};

use crate::{PortFault, SerialSettings};

/// How long a line must be faulty before the alarm is raised. A run of corrupt frames also counts
/// as over after a pause of this length, in which a device without an answer would have retried
/// twice.
const TIMEOUT_MS: u64 = 60_000;

/// This many late answers raise the alarm. The count restarts after a minute without one.
const LATE_ANSWERS_MIN: u64 = 10;

/// A serial line, for status and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SerialLine {
    /// The path of its port.
    pub path: String,
    /// Whether devices can communicate over the line.
    pub up: bool,
    /// Why the line is down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The recent history of one line.
#[derive(Debug)]
pub struct Health {
    path: String,
    baud: u32,
    answer_ms: u64,
    /// The port's latest fault, and the time since which it has been faulty without interruption.
    fault: Option<(PortFault, u64)>,
    /// When the first and the last bytes arrived since the last valid frame.
    corrupt_span_ms: Option<(u64, u64)>,
    late: Option<LateAnswers>,
}

/// A series of answers that came after the end of their turns.
#[derive(Clone, Copy, Debug)]
struct LateAnswers {
    count: u64,
    last_address: u8,
    last_ms: u64,
}

impl Health {
    pub fn new(settings: &SerialSettings) -> Health {
        Health {
            path: settings.path.clone(),
            baud: settings.baud,
            answer_ms: settings.answer_ms,
            fault: None,
            corrupt_span_ms: None,
            late: None,
        }
    }

    /// Records the result of a check of the port.
    pub fn handle_port(&mut self, now_ms: u64, fault: Option<PortFault>) {
        let since_ms = self.fault.as_ref().map_or(now_ms, |(_, since)| *since);
        self.fault = fault.map(|fault| (fault, since_ms));
    }

    /// Records that bytes arrived, and whether they completed a valid frame.
    pub fn handle_bytes(&mut self, now_ms: u64, has_frame: bool) {
        let first_ms = self.corrupt_span(now_ms).map_or(now_ms, |(first, _)| first);
        self.corrupt_span_ms = (!has_frame).then_some((first_ms, now_ms));
    }

    /// Records that the device at `address` answered after the end of its turn.
    pub fn handle_late(&mut self, now_ms: u64, address: u8) {
        self.late = Some(LateAnswers {
            count: self.late(now_ms).map_or(0, |late| late.count) + 1,
            last_address: address,
            last_ms: now_ms,
        });
    }

    /// Returns the line's current status. The line is down as soon as its port has a fault.
    pub fn line(&self, now_ms: u64) -> SerialLine {
        let port_fault = self.fault.as_ref().map(|(fault, _)| fault.clone());
        let problem = port_fault.or_else(|| self.corruption_fault(now_ms));
        SerialLine {
            path: self.path.clone(),
            up: problem.is_none(),
            problem: problem.map(|fault| fault.message),
        }
    }

    /// The alarm, once the line has been in trouble for a minute, or answers keep coming late.
    pub fn alarm(&self, now_ms: u64) -> Option<PortFault> {
        let Some((fault, since_ms)) = &self.fault else {
            return self
                .slow_device_fault(now_ms)
                .or_else(|| self.corruption_fault(now_ms));
        };
        (now_ms >= since_ms + TIMEOUT_MS).then(|| PortFault {
            message: format!("a line has been down for over a minute: {}", fault.message),
            ..fault.clone()
        })
    }

    fn late(&self, now_ms: u64) -> Option<LateAnswers> {
        self.late.filter(|late| now_ms < late.last_ms + TIMEOUT_MS)
    }

    fn slow_device_fault(&self, now_ms: u64) -> Option<PortFault> {
        let late = self.late(now_ms)?;
        let (path, address, answer_ms) = (&self.path, late.last_address, self.answer_ms);
        (late.count >= LATE_ANSWERS_MIN).then(|| PortFault {
            path: path.clone(),
            message: format!(
                "the device at address {address} of the serial line {path} takes more than \
                 {answer_ms} ms to answer, and talks over the others"
            ),
            fix: "set device.serial.answer_ms above the longest time between two calls of drive \
                  in its firmware"
                .into(),
        })
    }

    fn corrupt_span(&self, now_ms: u64) -> Option<(u64, u64)> {
        self.corrupt_span_ms
            .filter(|(_, last_ms)| now_ms < last_ms + TIMEOUT_MS)
    }

    fn corruption_fault(&self, now_ms: u64) -> Option<PortFault> {
        let (first_ms, last_ms) = self.corrupt_span(now_ms)?;
        let (path, baud) = (&self.path, self.baud);
        (last_ms >= first_ms + TIMEOUT_MS).then(|| PortFault {
            path: path.clone(),
            message: format!(
                "the serial line {path} has received only corrupt frames for over a \
                              minute"
            ),
            fix: format!(
                "check the wiring, and that the device sends at {baud} baud (device.serial.baud); \
                 this shows its frames: edge-broker device watch {}",
                settings::shell_word(path)
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(health: &Health, now_s: u64) -> (bool, bool) {
        let now_ms = now_s * 1000;
        (health.line(now_ms).up, health.alarm(now_ms).is_some())
    }

    #[test]
    fn a_missing_port_is_down_at_once_and_an_alarm_after_a_minute() {
        let fault = |message: &str| PortFault {
            path: "/dev/a".into(),
            message: message.into(),
            fix: String::new(),
        };
        let mut health = Health::new(&SerialSettings::default());
        health.handle_port(1000, Some(fault("was unplugged")));
        health.handle_port(2000, Some(fault("does not exist")));
        assert_eq!(state(&health, 60), (false, false));
        assert_eq!(state(&health, 61), (false, true));
        health.handle_port(62_000, None);
        assert_eq!(state(&health, 62), (true, false));
    }

    #[test]
    fn a_minute_of_corrupt_bytes_raises_an_alarm_until_a_valid_frame_or_silence() {
        let mut health = Health::new(&SerialSettings::default());
        for now_s in [0, 30, 59] {
            health.handle_bytes(now_s * 1000, false);
        }
        assert_eq!(state(&health, 70), (true, false));
        health.handle_bytes(80_000, false);
        assert_eq!(state(&health, 139), (false, true));
        assert_eq!(state(&health, 140), (true, false));
        health.handle_bytes(90_000, true);
        assert_eq!(state(&health, 90), (true, false));
    }

    #[test]
    fn late_answers_are_an_alarm_only_while_they_are_frequent() {
        let mut health = Health::new(&SerialSettings::default());
        (0..20).for_each(|minute| health.handle_late(minute * 60_000, 7));
        assert_eq!(state(&health, 1141), (true, false));
        (2000..2010).for_each(|now_s| health.handle_late(now_s * 1000, 7));
        assert_eq!(state(&health, 2068), (true, true));
        assert_eq!(state(&health, 2069), (true, false));
    }

    #[test]
    fn the_boot_text_of_a_device_that_sleeps_is_no_alarm() {
        let mut health = Health::new(&SerialSettings::default());
        for now_s in [0, 600, 1200] {
            health.handle_bytes(now_s * 1000, false);
            assert_eq!(state(&health, now_s), (true, false));
            assert_eq!(state(&health, now_s + 61), (true, false));
        }
    }
}
