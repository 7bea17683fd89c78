//! A backlog behind a slow modem: it arrives once, about as soon as the link allows, and an alarm
//! passes it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::forwarding::read_until;
use crate::shared_kafka::shared_kafka;
use test_support::gateway::Setup;
use test_support::kafka::Read;
use test_support::load::{Load, Plan};
use test_support::mqtt::Hello;
use test_support::relay::Link;
use test_support::{proved, scratch};

/// 32 kbit/s.
const BYTES_PER_S: u64 = 4_000;
const RECORDS: usize = 900;
const RECORD_BYTES: usize = 100;
const CONFIG: &str = "[storage]\nwear_gb_per_day = 0\ncompression = \"none\"\n\
                      [central]\ncompression = \"none\"\ndrain_jitter_s = 0\n\
                      [[route]]\nfilter = \"alarm\"\ntopic = \"alarms\"\npriority = \"high\"\n";

/// About what a record weighs in a batch.
fn weight(record: &Read) -> usize {
    let headers = record.headers.iter();
    let headers: usize = headers
        .map(|(name, value)| name.len() + value.len() + 2)
        .sum();
    record.payload.len() + record.key.as_ref().map_or(0, String::len) + headers + 8
}

/// 4,107 of 23,520 records came twice over 64 kbit/s, and not all of them after nine minutes where
/// four would do.
#[test]
fn a_backlog_crosses_a_slow_link_once_and_an_alarm_passes_it() {
    let scratch = scratch();
    let kafka = shared_kafka();
    kafka.create_topics(&["mqtt".into(), "alarms".into()]);
    let data = scratch.path().join("data");
    let stored = Setup::on(&data).config(CONFIG).start();
    let plan = Plan {
        clients: 1,
        payload_bytes: RECORD_BYTES,
        messages_each: RECORDS as u32,
        ..Plan::default()
    };
    Load::start(stored.mqtt(), plan).finish(Duration::from_secs(20));
    stored.stop();

    let relay = kafka.relay(Link::Modem(BYTES_PER_S as u32));
    let central = relay.address.to_string();
    let gateway = Setup::on(&data).config(CONFIG).central(&central).start();
    let begun = Instant::now();
    std::thread::sleep(Duration::from_secs(10));
    let mut device = gateway.connect(&Hello::v3("smoke"));
    device.publish_acked("alarm", b"fire");
    let alarmed = Instant::now();
    read_until(&kafka, "alarms", 1, Duration::from_secs(15));
    let alarm_s = alarmed.elapsed().as_secs_f64();
    let got = read_until(&kafka, "mqtt", RECORDS, Duration::from_secs(90));
    let took_s = begun.elapsed().as_secs_f64();

    let ideal_s = got.iter().map(weight).sum::<usize>() as f64 / BYTES_PER_S as f64;
    let distinct: BTreeSet<&str> = got.iter().map(|r| r.payload.as_str()).collect();
    assert_eq!(
        (got.len(), distinct.len()),
        (RECORDS, RECORDS),
        "nothing twice"
    );
    assert!(
        took_s <= ideal_s * 1.3,
        "{took_s:.1} s instead of {ideal_s:.1}"
    );
    proved!(
        "{RECORDS} records over a modem of 32 kbit/s in {took_s:.1} s, possible {ideal_s:.1}, none \
         twice; an alarm passed them in {alarm_s:.1} s"
    );
}
