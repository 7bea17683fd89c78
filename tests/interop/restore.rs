//! A gateway is restored from a backup, with Apache Kafka as central.

#[path = "../operations/backup/central.rs"]
mod scenario;

use test_support::kafka::Kafka;
use test_support::{proved, scratch};

use crate::forwarding::versions;

impl scenario::Central for Kafka {
    fn address(&self) -> String {
        Kafka::address(self)
    }

    fn set_paused(&self, is_paused: bool) {
        match is_paused {
            true => self.pause(),
            false => self.unpause(),
        }
    }

    fn values(&self, topic: &str) -> Vec<String> {
        self.read(topic).into_iter().map(|it| it.payload).collect()
    }
}

#[test]
fn long_a_restored_gateway_sends_nothing_twice_and_loses_nothing_new() {
    let scratch = scratch();
    let kafka = Kafka::start(&scratch.path().join("kafka"), &versions()[0]);
    scenario::nothing_comes_twice_after_adoption(&kafka);
    scenario::nothing_new_is_dropped_without_adoption(&kafka);
    proved!("after a restore Kafka has each message once, and drops no new one as a repetition");
}
