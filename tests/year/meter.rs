//! A meter whose readings a rule counts by the day.
//!
//! Its topics refuse when the log is full, and keep everything else. So the rows have to add up to
//! the readings that were acknowledged, and only the rule can make room for more of them.

use std::net::SocketAddr;

use fastrand::Rng;
use serde_json::Value;
use test_support::gateway::Gateway;
use test_support::mqtt::{Hello, SOON};

use crate::clients::connect;
use crate::{oven, queue};

pub const CONFIG: &str = "[[route]]\nfilter = 'meters/#'\ntopic = 'meters'\nforward = false\n\
                          [[rule]]\nname = 'days'\nfrom = 'meters'\nto = 'days'\n\
                          window_s = 86400\nselect = 'count(*) AS n'\n";

const SETTINGS: [&str; 3] = [
    "edge.forward=false",
    "edge.when_full=refuse",
    "retention.ms=-1",
];

/// The padding of the readings that fill the log.
pub const LARGE_BYTES: usize = 200_000;

pub struct Meter {
    noise: String,
    acknowledged: u64,
    unanswered: u64,
}

impl Meter {
    pub fn new() -> Meter {
        let mut rng = Rng::with_seed(0);
        Meter {
            noise: (0..LARGE_BYTES).map(|_| rng.alphanumeric()).collect(),
            acknowledged: 0,
            unanswered: 0,
        }
    }

    /// Publishes a reading with so much padding.
    pub fn publish(&mut self, address: SocketAddr, bytes: usize) -> Result<(), String> {
        let (mut client, _) = connect(address, &Hello::v5("meter"))?;
        let payload = format!(r#"{{"curve":"{}"}}"#, &self.noise[..bytes]);
        let id = client.publish("meters/main", payload.as_bytes(), 1, false);
        match client.reason_of(id, SOON) {
            Ok(..0x80) => self.acknowledged += 1,
            Ok(reason) => return Err(format!("a reading is refused with {reason:#x}")),
            Err(_) => self.unanswered += 1,
        }
        Ok(())
    }

    /// Whether the rows count each reading once.
    pub fn is_counted(&self, gateway: &Gateway) -> Result<(), String> {
        let count = |row: &String| row.parse::<Value>().unwrap()["n"].as_u64().unwrap();
        let counted: u64 = gateway.values("days").iter().map(count).sum();
        let stored = self.acknowledged..=self.acknowledged + self.unanswered;
        match stored.contains(&counted) {
            true => Ok(()),
            false => Err(format!("the rows count {counted} readings of {stored:?}")),
        }
    }
}

/// Gives both topics and those of the jobs and the oven their settings, once they are created.
pub fn configure_topics(gateway: &Gateway) -> Result<(), String> {
    for topic in ["meters", "days", queue::TOPIC, oven::TOPIC, oven::OUTPUTS] {
        let out = gateway.run(&[["topic", "set", topic], SETTINGS].concat());
        if !out.status.success() {
            return Err(String::from_utf8_lossy(&out.stderr).into_owned());
        }
    }
    Ok(())
}
