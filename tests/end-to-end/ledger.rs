//! No acknowledged message goes in silence: each way to drop one, its count and the status.

mod adopted;
mod books;
mod model;
mod prompts;
mod spared;
mod waiting;

use self::books::*;
use test_support::burst::{PUBLISHERS, received_of_burst};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Hello, Packet, SOON, frame, string};
use test_support::raw_kafka::groups::Member;
use test_support::sensor::{KEY_HEX, Sensor};
use test_support::transaction::Job;
use test_support::{assert_contains_all, eventually, scratch};

fn absent_subscriber(gateway: &Gateway, id: &str, filter: &str) {
    let client = gateway.subscriber(&kept_for(id, 3600), filter, 1);
    leave(gateway, client, id);
}

fn publish(gateway: &Gateway, topic: &str, count: usize) {
    let numbers = (0..count).map(|number| number.to_string());
    gateway.publish_each(&Hello::v5("sensor"), topic, numbers);
}

/// Publishes more than a full `SMALL_STORE` keeps for a session.
fn publish_large(gateway: &Gateway, topic: &str, count: usize) {
    let payloads = (0..count).map(|_| "x".repeat(2_800_000 / count));
    gateway.publish_each(&Hello::v5("sensor"), topic, payloads);
}

fn waits(gateway: &Gateway, id: &str, count: u64) {
    eventually(&format!("{count} wait for {id}"), SOON, || {
        let row = sessions(gateway).remove(id)?;
        (row["waiting"] == count && row["more_may_wait"] == false).then_some(())
    });
}

#[test]
fn a_subscriber_that_keeps_reading_gets_all_of_a_burst_at_qos_0() {
    let gateway = Gateway::fresh();
    for (count, qos) in [(1000, 0), (20_000, 0), (1000, 1)] {
        let received = received_of_burst(gateway.mqtt(), count, qos);
        assert_eq!(received, PUBLISHERS * count, "published at QoS {qos}");
    }
}

#[test]
fn a_subscriber_at_qos_0_that_pauses_misses_no_acknowledged_message() {
    let gateway = Gateway::fresh();
    let mut slow = gateway.subscriber(&Hello::v3("slow"), "bulk", 0);
    fill_store(&gateway);
    (0..90).for_each(|_| drop(slow.receive()));
    expect_ledger(&gateway, &[]);
}

#[test]
fn a_member_at_qos_0_that_stops_reading_leaves_the_other_jobs_to_its_group() {
    let gateway = Gateway::fresh();
    absent_subscriber(&gateway, "worker", "$share/w/bulk");
    let stuck = gateway.subscriber(&Hello::v3("stuck"), "$share/w/bulk", 0);
    fill_store(&gateway);
    drop(stuck);
    // The socket of the first member took a few megabytes, which is less than half of them.
    let mut worker = gateway.connect(&kept_for("worker", 3600));
    (0..45).for_each(|_| drop(worker.receive()));
}

#[test]
fn the_expiry_of_a_kafka_record_counts_from_its_arrival() {
    let gateway = Gateway::fresh();
    let stamped = |value, expiry_s, ahead_ms: i64| {
        let mut record = record_for("plant/set", value, Some(expiry_s));
        record.timestamp_ms += ahead_ms;
        produce(&gateway, "mqtt", record);
    };
    absent_subscriber(&gateway, "away", "plant/#");
    let mut here = gateway.subscriber(&Hello::v5("here"), "plant/#", 1);
    stamped("old stamp", 60, -300_000);
    assert_eq!(here.receive().1, b"old stamp");
    drop(here);
    waits(&gateway, "away", 1);
    // A stamp in the future does not make a message last longer.
    stamped("future stamp", 1, 3_600_000);
    stamped("last", 60, 0);
    std::thread::sleep(std::time::Duration::from_millis(1100));
    let mut away = gateway.connect(&kept_for("away", 3600));
    assert_eq!(
        [away.receive().1, away.receive().1],
        [&b"old stamp"[..], b"last"]
    );
}

#[test]
fn a_clean_start_is_counted_and_degrades_the_gateway_also_after_a_restart() {
    let dir = scratch();
    let gateway = Gateway::start(dir.path());
    absent_subscriber(&gateway, "hmi", "plant/#");
    publish(&gateway, "plant/temp", 3);
    gateway.kill9();
    let gateway = Gateway::start(dir.path());
    gateway.connect(&Hello::v5("hmi")).disconnect();
    expect_ledger(&gateway, &[("clean_start", 3)]);
    gateway.kill9();

    let gateway = Gateway::start(dir.path());
    // The doors open before the first commit, and until then the verdict is "not storing".
    publish(&gateway, "other", 1);
    let status = gateway.run(&["status"]);
    let said = String::from_utf8_lossy(&status.stdout);
    assert!(
        said.starts_with("DEGRADED") && said.contains("3 by clean_start"),
        "{said}"
    );
    let shown = gateway.ask(&["ledger"]);
    assert_contains_all(&shown, &["3   clean_start   -       no", "clean start off"]);
    let ledger = gateway.json("ledger");
    let entry = &ledger["entries"][0];
    assert_eq!(
        (&entry["cause"], &entry["count"]),
        (&"clean_start".into(), &3.into())
    );
    assert_eq!(
        (&ledger["degraded"], &entry["chosen"]),
        (&true.into(), &false.into())
    );
}

#[test]
fn drops_that_the_operator_chose_are_counted_and_leave_the_status_ok() {
    let gateway = Gateway::fresh();
    assert_eq!(gateway.ask(&["ledger"]), "no message was lost or dropped\n");
    absent_subscriber(&gateway, "worker", "$share/w/jobs/#");
    absent_subscriber(&gateway, "hmi", "plant/#");
    absent_subscriber(&gateway, "brief", "brief/#");
    publish(&gateway, "jobs/1", 2);
    publish(&gateway, "brief/1", 4);
    publish(&gateway, "plant/temp", 5);
    waits(&gateway, "hmi", 5);
    gateway.ask(&["kick", "worker", "--forget"]);
    // It gets its messages, acknowledges none, and is away for longer than a second.
    gateway.connect(&kept_for("brief", 1)).disconnect();
    expect_ledger(&gateway, &[("session_deleted", 2), ("session_expired", 4)]);

    let committing = Member::outside("billing").committing("mqtt", 1, "");
    assert_eq!(gateway.kafka().commit(&committing).0, 0);
    delete_records(&gateway, "mqtt", 4);
    delete_topic(&gateway, "mqtt");
    // The group had 10 records to read, and the session 5.
    let expected = [
        ("removed_unread", 15),
        ("session_deleted", 2),
        ("session_expired", 4),
    ];
    let status = expect_ledger(&gateway, &expected);
    assert_eq!(
        counts(&status, |_, topic| topic == "mqtt")["removed_unread"],
        15
    );
    waits(&gateway, "hmi", 0);
    assert!(gateway.run(&["status"]).stdout.starts_with(b"OK"));
}

#[test]
fn a_full_store_degrades_the_gateway_only_if_somebody_awaited_what_it_dropped() {
    let gateway = Setup::fresh().config(SMALL_STORE).start();
    absent_subscriber(&gateway, "hmi", "plant/#");
    fill_store(&gateway);
    let status = expect_ledger(&gateway, &[]);
    assert!(counts(&status, |_, _| true)["storage_full"] > 0);
    assert!(!has_drop_alarm(&status));
    publish_large(&gateway, "plant/temp", 7);
    fill_store(&gateway);
    let status = expect_ledger(&gateway, &[("overwritten_unread", 7)]);
    assert!(has_drop_alarm(&status));
    waits(&gateway, "hmi", 0);
}

#[test]
fn a_subscriber_that_catches_up_between_kept_messages_has_its_gap_counted() {
    let route = "[[route]]\nfilter = 'kept'\ntopic = 'kept'\n";
    let gateway = Setup::fresh()
        .config(&format!("{SMALL_STORE}\n{route}"))
        .start();
    absent_subscriber(&gateway, "hmi", "plant/#");
    publish(&gateway, "kept", 1);
    gateway.command("topic set kept edge.when_full=refuse");
    let mut device = gateway.connect(&Hello::v3("device"));
    for _ in 0..50 {
        device.publish_acked("plant/temp", &[7; 60_000]);
        device.publish_acked("kept", &[7; 20_000]);
    }
    // No read for the subscriber gets past these, to where the removal ends.
    (0..20).for_each(|_| _ = device.publish_acked("kept", &[7; 20_000]));
    let mut hello = kept_for("hmi", 3600);
    hello.properties.extend([0x21, 0, 1]); // Receive Maximum
    let mut hmi = gateway.connect(&hello);
    let Packet::Publish { id, .. } = hmi.wait(Packet::is_publish) else {
        unreachable!()
    };
    fill_store(&gateway);
    device.publish_acked("plant/end", b"");
    hmi.ack(0x40, id);
    let received = (1..).find(|_| hmi.receive().0 == "plant/end").unwrap();
    assert!(received < 50, "nothing was removed");
    eventually("the gap is counted", SOON, || {
        let status = status(&gateway);
        let has_gap = counts(&status, |_, _| true).contains_key("subscriber_gap");
        (has_gap && has_drop_alarm(&status)).then_some(())
    });
}

#[test]
fn a_job_that_was_finished_late_is_not_counted_when_a_full_store_drops_other_messages() {
    let route = "[[route]]\nfilter = 'jobs'\ntopic = 'jobs'\n";
    let gateway = Setup::fresh()
        .config(&format!("{SMALL_STORE}\n{route}"))
        .start();
    absent_subscriber(&gateway, "spare", "$share/w/jobs");
    let mut worker = gateway.subscriber(&Hello::v3("worker"), "$share/w/jobs", 1);
    publish(&gateway, "jobs", 1);
    gateway.command("topic set jobs edge.when_full=refuse");
    let Packet::Publish { id, .. } = worker.wait(Packet::is_publish) else {
        unreachable!()
    };
    worker.send(&frame(
        0xa2,
        &[&[0, 2][..], &string("$share/w/jobs")].concat(),
    ));
    waits(&gateway, "$share/w/jobs", 1);
    worker.ack(0x40, id);
    assert!(worker.is_alive());
    waits(&gateway, "$share/w/jobs", 0);
    fill_store(&gateway);
    // A count reaches the ledger within a second.
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert!(!has_drop_alarm(&expect_ledger(&gateway, &[])));
}

#[test]
fn the_records_that_a_full_store_takes_from_a_transaction_are_counted_only_if_it_commits() {
    let gateway = Setup::fresh().config(SMALL_STORE).start();
    absent_subscriber(&gateway, "hmi", "plant/#");
    let [mut early, mut late, mut failing] = ["a", "b", "c"].map(|id| Job::new(&gateway, id));
    early.send("plant/set", &[1, 2, 3]);
    late.send("plant/set", &[4]);
    failing.send("plant/set", &[5]);
    early.end(true);
    waits(&gateway, "hmi", 3);
    fill_store(&gateway);
    failing.end(false);
    expect_ledger(&gateway, &[("overwritten_unread", 3)]);
    // Its records went before the commit, so nobody knows whom they were for.
    late.end(true);
    expect_ledger(
        &gateway,
        &[("overwritten_unread", 4), ("subscriber_gap", 1)],
    );
}

#[test]
fn a_session_that_ends_far_behind_the_log_is_counted_to_the_last_message() {
    let gateway = Gateway::fresh();
    let mut stuck = gateway.subscriber(&Hello::v5("stuck"), "bulk", 1);
    fill_store(&gateway);
    stuck.wait(Packet::is_publish);
    drop(stuck);
    expect_ledger(&gateway, &[("session_expired", 90)]);
}

const SET: &str = "dev/press-7/set";

/// Adds a device that subscribes to `SET` and then sleeps.
fn sleeping_device(gateway: &Gateway) {
    gateway.ask(&["device", "add", "press-7", "--key", KEY_HEX]);
    let mut sensor = Sensor::new("press-7");
    sensor.client.subscribe(SET).unwrap();
    let own = sensor.client.topic("dev/press-7/count").unwrap();
    sensor.publish(gateway.device(), own, "after its subscription");
    sensor.drive_until(gateway.device(), |sensor| sensor.client.is_empty());
}

#[test]
fn commands_that_a_device_never_gets_are_counted() {
    let setup = Setup::fresh().args(&["--device", "127.0.0.1:0"]);
    let gateway = setup.start();
    sleeping_device(&gateway);
    gateway.ask(&["publish", SET, &"x".repeat(5000)]);
    let status = expect_ledger(&gateway, &[("too_large", 1)]);
    assert!(has_drop_alarm(&status));
    // More than wait in memory for one device.
    publish(&gateway, SET, 40);
    gateway.ask(&["publish", "dev/press-8/set", "for another one"]);
    gateway.ask(&["device", "revoke", "press-7"]);
    expect_ledger(&gateway, &[("session_deleted", 40), ("too_large", 1)]);

    sleeping_device(&gateway);
    publish(&gateway, SET, 2);
    gateway.ask(&["topic", "delete", "mqtt"]);
    expect_ledger(
        &gateway,
        &[
            ("removed_unread", 2),
            ("session_deleted", 40),
            ("too_large", 1),
        ],
    );
}

#[test]
fn a_message_in_flight_that_the_limit_has_dropped_never_follows_a_newer_one() {
    let limited = Setup::fresh().config("[mqtt]\nsession_messages_max = 5\n");
    let gateway = limited.start();
    let mut hello = kept_for("hmi", 3600);
    // The Receive Maximum is 1, so that the client is still behind when it leaves the second time.
    hello.properties.extend([0x21, 0, 1]);
    let mut hmi = gateway.subscriber(&hello, "valve", 1);
    let mut sensor = gateway.connect(&Hello::v5("sensor"));
    sensor.publish_acked("valve", &[0]);
    hmi.wait(Packet::is_publish);
    leave(&gateway, hmi, "hmi");
    for number in 1..10 {
        sensor.publish_acked("valve", &[number]);
    }
    expect_ledger(&gateway, &[("queue_limit", 5)]);

    let mut hmi = gateway.connect(&hello);
    hmi.expect_message("valve", &[5], false);
    hmi.wait(Packet::is_publish);
    leave(&gateway, hmi, "hmi");
    let mut hmi = gateway.connect(&hello);
    for number in 6..10 {
        hmi.expect_message("valve", &[number], false);
    }
}
