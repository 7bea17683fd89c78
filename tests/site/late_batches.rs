//! A Kafka producer's gateway is cut off with an unanswered batch, and returns after a failover.

use kafka_wire::RecordBatch;
use kafka_wire::protocol::{ErrorCode, ProduceRequest};
use rustix::process::Signal;
use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, both_vote, by_role, publish};
use test_support::mqtt::Hello;
use test_support::raw_kafka::Client;
use test_support::raw_kafka::topics::{batch, producing};
use test_support::{eventually, wait_until};

fn request(topic: &str, batch: RecordBatch) -> ProduceRequest {
    ProduceRequest {
        timeout_ms: 5000,
        ..producing(topic, batch.into_bytes())
    }
}

fn numbered(sequence: i32) -> RecordBatch {
    batch(&["reading"]).with_producer(7, 0, sequence)
}

fn expect_timeout(client: &mut Client) {
    let response = client.receive::<ProduceRequest>(9);
    let code = response.responses[0].partition_responses[0].error_code;
    assert_eq!(ErrorCode(code), ErrorCode::REQUEST_TIMED_OUT);
}

fn pair_with_topics(network: &Network) -> [(u8, Gateway); 2] {
    let (leader, follower) = network.pair("");
    for topic in ["valve", "meter", "unacked"] {
        follower.kafka().create(topic, 1, &[]);
    }
    publish(&follower, "before");
    by_role((leader, follower))
}

/// Lets the producers go on at the leader, while the follower is off or keeps its memory.
fn fail_over(restarts: bool) {
    let network = Network::in_memory();
    let [(first, leader), (second, follower)] = pair_with_topics(&network);
    let (mut producer, mut unacked) = (follower.kafka(), follower.kafka());
    let mut device = follower.connect(&Hello::v3("device"));
    leader.kill9();
    // The first request fills one proposal. The rest share the next, which QoS 2 keeps in memory.
    producer.send(9, &request("meter", numbered(0)));
    std::thread::sleep(std::time::Duration::from_millis(50));
    producer.send(9, &request("valve", batch(&["open"])));
    let kept = request("unacked", batch(&["kept"]));
    unacked.send(9, &ProduceRequest { acks: 0, ..kept });
    device.publish("once", b"waits", 2, false);
    expect_timeout(&mut producer);
    expect_timeout(&mut producer);
    // The gateway checks for abandoned requests twice a second.
    std::thread::sleep(std::time::Duration::from_secs(3));
    follower.signal(Signal::STOP);

    let leader = network.start(first, "");
    let mut producer = leader.kafka();
    let closed = || producer.produce("valve", &batch(&["closed"])).ok();
    eventually("the leader goes on alone", AGREED, closed);
    // The leader remembers only a producer's last five batches.
    for sequence in 0..7 {
        producer.produce("meter", &numbered(sequence)).unwrap();
    }
    let follower = if restarts {
        follower.kill9();
        network.start(second, "")
    } else {
        follower.signal(Signal::CONT);
        follower
    };
    both_vote(&follower);
    wait_until("the spool is in the log", AGREED, || {
        follower.values("unacked") == ["kept"]
    });
    // This proposal takes the gateway's counts of losses along.
    follower.kafka().produce("meter", &numbered(7)).unwrap();
    let state = follower.values("valve").pop().unwrap();
    let lost = follower.status()["ledger"]["shed"].as_u64();
    assert_eq!((&*state, lost), ("closed", Some(0)));
    assert_eq!(follower.values("meter").len(), 8);
}

#[test]
fn a_batch_that_timed_out_overwrites_nothing_when_its_gateway_returns() {
    fail_over(false);
}

#[test]
fn a_batch_that_timed_out_overwrites_nothing_when_its_gateway_restarts() {
    fail_over(true);
}

#[test]
fn pipelined_requests_time_out_together_without_a_leader() {
    let network = Network::in_memory();
    let [(_, leader), (_, follower)] = pair_with_topics(&network);
    leader.kill9();
    publish(&follower, "spooled");
    let mut producer = follower.kafka();
    // One after the other, these would take more than a minute.
    let began = std::time::Instant::now();
    (0..14).for_each(|_| producer.send(9, &request("valve", batch(&["open"]))));
    (0..14).for_each(|_| expect_timeout(&mut producer));
    assert!(began.elapsed() < AGREED);
}
