//! Messages behind one that cannot be sent.

use super::{TIMEOUT, forward, forwarding};
use test_support::gateway::{Gateway, Setup};
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::transaction::Job;
use test_support::{assert_contains, wait_until};

#[test]
fn messages_behind_an_open_transaction_wait_and_status_says_for_what() {
    let central = Gateway::fresh();
    let gateway = forwarding(Setup::fresh(), &central, "").start();
    forward(&gateway, &["before"]);
    let mut job = Job::new(&gateway, "job");
    job.send("plant/job", &["open"]);
    gateway.ask(&["publish", "plant/temp", "behind"]);
    wait_until("two wait for the transaction", TIMEOUT, || {
        let status = gateway.status();
        status["forward"]["waiting"] == 2
            && status.to_string().contains("open transaction at offset 1")
    });
    job.end(false);
    forward(&gateway, &["after"]);
    assert_eq!(central.values("mqtt"), ["before", "behind", "after"]);
}

#[test]
fn a_record_that_event_hubs_would_close_the_connection_for_is_a_dead_letter() {
    let central = Gateway::fresh();
    let keys = "profile = 'azure-event-hubs'\ncreate_topics = true\n\
                tls.enabled = false\nsasl.mechanism = ''";
    let gateway = forwarding(Setup::fresh(), &central, keys).start();
    forward(&gateway, &["before"]);
    for bytes in [1_047_000, 1_045_000] {
        let batch = batch_of(kafka_wire::Compression::None, &[record("x".repeat(bytes))]);
        gateway.kafka().produce("mqtt", &batch).unwrap();
    }
    forward(&gateway, &["after"]);
    let sizes: Vec<_> = central.values("mqtt").iter().map(String::len).collect();
    assert_eq!(sizes, [6, 1_045_000, 5]);
    assert_contains(
        &gateway.command("central letters"),
        "central.message_bytes_max",
    );
}
