//! An oven with a rule that switches its fan and with a watchdog, and their oracle.
//!
//! The outputs go to a topic that keeps everything, so the log shows the whole year. The
//! watchdog repeats each reading, which shows between which two it has reported a silence.

use std::net::SocketAddr;

use test_support::gateway::Gateway;
use test_support::mqtt::{Hello, SOON};

use crate::clients::connect;
use crate::oracle::Time;

pub const TOPIC: &str = "oven";
pub const OUTPUTS: &str = "actions";
pub const CONFIG: &str = r#"
[[route]]
filter = "oven/temp"
topic = "oven"
forward = false
[[route]]
filter = "oven/#"
topic = "actions"
forward = false
[[rule]]
name = "fan"
from = "oven"
publish = "'oven/fan'"
deadband = { "bit(payload, 1)" = 0 }
heartbeat_s = 0
expiry_s = 0
[[rule]]
name = "watchdog"
from = "oven"
publish = "'oven/watch'"
payload = "CASE WHEN silent THEN 'silent' ELSE payload END"
silence_s = 3600
expiry_s = 0
"#;

const SILENCE_MS: i64 = 3_600_000;
/// The state of a deadband lasts for 30 days.
const STATE_MS: i64 = 30 * 86_400_000;

#[derive(Default)]
pub struct Oven {
    /// The time of each reading. Its payload is its position here.
    sent: Vec<Time>,
    acknowledged: Vec<usize>,
}

impl Oven {
    /// Publishes a reading, which a full log may refuse.
    pub fn publish(&mut self, address: SocketAddr, now: Time) -> Result<(), String> {
        let (mut client, _) = connect(address, &Hello::v5("oven"))?;
        let id = client.publish(
            "oven/temp",
            self.sent.len().to_string().as_bytes(),
            1,
            false,
        );
        self.sent.push(now);
        match client.reason_of(id, SOON) {
            Ok(..0x80) => self.acknowledged.push(self.sent.len() - 1),
            Ok(_) => {}
            Err(end) => return Err(format!("the oven has no answer: {end:?}")),
        }
        Ok(())
    }

    /// Judges both rules once the oven has been reported silent, and sums their work up.
    pub fn judge(&self, gateway: &Gateway) -> Result<String, String> {
        let log = gateway.log(OUTPUTS);
        let [fan, watch] = ["oven/fan", "oven/watch"].map(|topic| {
            let own = log.iter().filter(|it| it.key == topic);
            Vec::from_iter(own.map(|it| it.value.parse::<usize>().ok()))
        });
        if !watch.ends_with(&[self.acknowledged.last().copied(), None]) {
            return Err("the watchdog has not reported the last silence".to_owned());
        }
        let readings = Vec::from_iter(watch.iter().flatten().copied());
        for number in 0..self.sent.len() {
            let count = readings.iter().filter(|it| **it == number).count();
            let is_right = count == 1 || count == 0 && !self.acknowledged.contains(&number);
            assert!(is_right, "reading {number} has {count} outputs");
        }
        let ran_ms = |from: usize, to: usize| self.sent[to].ran_ms - self.sent[from].ran_ms;
        for around in watch.windows(3).filter(|it| it[1].is_none()) {
            let (before, after) = around[0].zip(around[2]).expect("one report for a silence");
            // The real time that a reading takes to the log adds to a silence.
            let gap_ms = ran_ms(before, after) + SOON.as_millis() as i64;
            assert!(gap_ms >= SILENCE_MS, "a false alarm after reading {before}");
        }
        let mut due: Vec<usize> = Vec::new();
        for &new in &readings {
            let is_forgotten = |last| ran_ms(last, new) >= STATE_MS && fan.contains(&Some(new));
            if due
                .last()
                .is_none_or(|&last| last & 2 != new & 2 || is_forgotten(last))
            {
                due.push(new);
            }
        }
        assert!(fan.iter().flatten().eq(&due), "{fan:?} instead of {due:?}");
        Ok(format!(
            "{} fan commands, {} silences",
            fan.len(),
            watch.len() - readings.len()
        ))
    }
}
