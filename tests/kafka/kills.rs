//! `kill -9` of a gateway, again and again, under Java producers and a group that never restart.
//!
//! `EDGE_KILLS=200` kills it 200 times instead of 20.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::broker::{create_topic, lasting_address, metric};
use crate::clients::{JAVA_4, consume};
use crate::verifiable::Traffic;
use test_support::gateway::{Gateway, Setup};
use test_support::process::{Process, TIMEOUT};
use test_support::{assert_contains, eventually, proved, scratch, setting};

/// Records of one run of producer-perf. At its rate that takes 20 s.
const RUN_RECORDS: usize = 100_000;

/// Kafka's producer-perf at the topic `perf`. A run sends the numbers from 0 on; the next follows.
struct Perf {
    address: String,
    running: Process,
    runs: usize,
}

impl Perf {
    fn start(address: &str, runs: usize) -> Perf {
        let args = format!(
            "acks=all enable.idempotence=true --topic perf --payload-monotonic \
             --num-records {RUN_RECORDS} --throughput 5000"
        );
        Perf {
            address: address.to_owned(),
            running: Process::start(&mut JAVA_4.tool("producer-perf-test", address, &args)),
            runs,
        }
    }

    /// Waits until the gateway takes more of its records.
    fn goes_on(&mut self, gateway: &Gateway) {
        let name = "kafka_topic_partition_current_offset";
        let end = || metric(gateway, name, &["topic=\"perf\""]);
        let before = eventually(name, TIMEOUT, end);
        eventually("producer-perf goes on", TIMEOUT, || {
            if self.running.has_ended() {
                self.finish_run();
                *self = Perf::start(&self.address, self.runs + 1);
            }
            (end()? > before).then_some(())
        });
    }

    /// The tool counts a record when it is acknowledged, and prints the exception when it is not.
    fn finish_run(&mut self) {
        let summary = self.running.finish().pop().unwrap();
        assert_contains(&summary, &format!("{RUN_RECORDS} records sent"));
        let complaints = self.running.complaints();
        let is_error = |line: &&str| line.starts_with("org.apache") || line.contains("] ERROR ");
        assert_eq!(complaints.lines().find(is_error), None);
    }

    /// Waits for the end of the run. The topic has each number once for each run.
    fn settle(mut self) -> usize {
        self.finish_run();
        let mut counts = BTreeMap::<usize, usize>::new();
        for value in consume(&self.address, "perf", "%s") {
            *counts.entry(value.parse().unwrap()).or_default() += 1;
        }
        assert_eq!(counts.iter().find(|(_, count)| **count != self.runs), None);
        assert!(counts.into_keys().eq(0..RUN_RECORDS), "a number is lost");
        self.runs * RUN_RECORDS
    }
}

#[test]
fn kills_of_the_gateway_cost_java_clients_no_record_and_show_them_no_error() {
    let (dir, kills) = (scratch(), setting("EDGE_KILLS", 20));
    let address = lasting_address();
    let setup = Setup::on(&dir.path().join("data")).args(&["--kafka", &address]);
    let mut gateway = setup.start();
    create_topic(&gateway, "numbers", 3);
    create_topic(&gateway, "perf", 3);
    let mut traffic = Traffic::start(JAVA_4, &address, dir.path());
    let mut perf = Perf::start(&address, 1);
    for _ in 0..kills {
        traffic.goes_on();
        perf.goes_on(&gateway);
        std::thread::sleep(Duration::from_millis(fastrand::u64(..100)));
        gateway.kill9();
        gateway = setup.start();
    }
    traffic.goes_on();
    let (numbers, records) = (traffic.settle(&address), perf.settle());
    let lag = metric(&gateway, "kafka_consumergroup_lag", &["\"readers\""]);
    assert_eq!(lag, Some(0));
    proved!(
        "{kills} kills under Java clients, no error: {records} records of producer-perf once each, \
         {numbers} more read once by a group, at the offsets of their acks"
    );
}
