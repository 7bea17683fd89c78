//! A shared subscription as a work queue, at a single gateway and in a pair.

use std::ops::Range;

use test_support::gateway::{Gateway, get};
use test_support::gateways::{AGREED, Network};
use test_support::mqtt::{Client, Hello, Packet, SOON, frame, publish};
use test_support::wait_until;

const QUEUE: &str = "$share/workers/jobs";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Job {
    number: u16,
    id: u16,
    dup: bool,
}

/// Subscribes with a session that lasts for an hour, and with this Receive Maximum.
fn worker(gateway: &Gateway, id: &str, jobs_max: u8) -> Client {
    let mut hello = Hello::v5(id).persistent();
    hello.properties = vec![0x11, 0, 0, 0x0e, 0x10, 0x21, 0, jobs_max];
    gateway.subscriber(&hello, QUEUE, 1)
}

fn clean_worker(gateway: &Gateway, id: &str) -> Client {
    gateway.subscriber(&Hello::v5(id), QUEUE, 1)
}

/// Publishes jobs with one write, so that they share a frame.
fn burst(gateway: &Gateway, numbers: Range<u16>) {
    let mut client = gateway.connect(&Hello::v3("planner"));
    let packet = |number: u16| publish(4, "jobs", &number.to_be_bytes(), 1, false, number + 1);
    client.send(&Vec::from_iter(numbers.clone().flat_map(packet)));
    numbers.for_each(|number| assert_eq!(client.puback(), (number + 1, 0)));
    client.leave();
}

#[track_caller]
fn take(worker: &mut Client, expected: u16) -> Job {
    let packet = worker.try_wait(AGREED, Packet::is_publish);
    let Ok(Packet::Publish {
        payload, id, dup, ..
    }) = packet
    else {
        panic!("job {expected} did not come: {packet:?}");
    };
    let number = u16::from_be_bytes([payload[0], payload[1]]);
    assert_eq!(number, expected);
    Job { number, id, dup }
}

#[track_caller]
fn finish(worker: &mut Client, numbers: Range<u16>) {
    for number in numbers {
        let job = take(worker, number);
        worker.ack(0x40, job.id);
    }
}

/// Waits until exactly one gateway lists the group, with this backlog in `sessions` and the metric.
fn await_backlog(gateways: &[&Gateway], count: u64) {
    let metric = format!("edge_mqtt_shared_waiting{{filter=\"{QUEUE}\"}} {count}.0\n");
    let shows_it = |gateway: &&Gateway| {
        let listed = gateway.json("sessions $share/*");
        let row = listed["items"].get(0)?;
        let is_exact = row["waiting"] == count && row["more_may_wait"] == false;
        // A gateway gets another port when it joins.
        let door = gateway.status()["doors"]["http"][0].take();
        let address = door.as_str()?.parse().unwrap();
        Some(is_exact && get(address, "/metrics").unwrap().1.contains(&metric))
    };
    wait_until(&format!("a backlog of {count}"), SOON, || {
        gateways.iter().filter_map(shows_it).eq([true])
    });
}

fn take_one_job_per_visit(gateways: &[&Gateway]) {
    worker(gateways[0], "w", 1).leave();
    burst(gateways[0], 0..10);
    for number in 0..10 {
        let gateway = gateways[usize::from(number) / 2 % gateways.len()];
        let mut worker = worker(gateway, "w", 1 + number as u8 % 3);
        finish(&mut worker, number..number + 1);
        worker.leave();
        if number == 3 {
            await_backlog(gateways, 6);
        }
    }
}

#[test]
fn a_worker_that_takes_one_job_per_visit_gets_each_of_a_burst_once() {
    take_one_job_per_visit(&[&Gateway::fresh()]);
}

#[test]
fn only_open_jobs_come_again_at_either_gateway_of_a_pair() {
    let network = Network::new();
    let (a, b) = network.pair("");
    let mut first = worker(&a, "w", 10);
    burst(&a, 0..101);
    take(&mut first, 0);
    finish(&mut first, 1..101);
    first.leave();
    for (number, gateway) in (101..).zip([&a, &b, &a]) {
        let mut again = worker(gateway, "w", 10);
        let open = take(&mut again, 0);
        burst(gateway, number..number + 1);
        finish(&mut again, number..number + 1);
        assert!(open.dup);
        if number == 103 {
            again.ack(0x40, open.id);
        }
        again.leave();
    }
    take_one_job_per_visit(&[&a, &b]);
}

#[test]
fn a_group_of_a_site_ends_with_its_last_member_and_no_earlier() {
    let network = Network::new();
    let (a, b) = network.pair("");
    let mut first = clean_worker(&a, "first");
    (0..3).for_each(|number| burst(&a, number..number + 1));
    finish(&mut first, 0..1);
    let mut second = clean_worker(&b, "second");
    first.leave();
    take(&mut second, 1);
    worker(&a, "offline", 1).leave();
    second.leave();
    let mut third = clean_worker(&b, "third");
    finish(&mut third, 1..2);
    // Without an expiry interval, the session ends with this connection.
    a.connect(&Hello::v5("offline").persistent()).leave();
    third.leave();
    burst(&a, 3..5);
    let mut later = clean_worker(&b, "later");
    burst(&a, 5..6);
    finish(&mut later, 5..6);
    a.expect_counted("session_expired", 1);
}

#[test]
fn a_pair_shows_the_backlog_of_offline_workers_and_counts_it_when_they_are_deleted() {
    let network = Network::new();
    let (a, b) = network.pair("");
    let mut first = worker(&a, "first", 1);
    burst(&a, 0..3);
    finish(&mut first, 0..1);
    first.leave();
    worker(&b, "second", 1).leave();
    burst(&b, 3..8);
    await_backlog(&[&a, &b], 7);
    a.stop();
    let a = network.start(1, "");
    await_backlog(&[&a, &b], 7);
    a.command("kick first --forget");
    await_backlog(&[&b], 7);
    b.command("kick second --forget");
    a.expect_counted("session_deleted", 7);
}

#[test]
fn a_group_stays_while_a_gateway_that_may_have_members_is_silent() {
    let network = Network::new();
    let (a, b) = network.pair("");
    let mut first = clean_worker(&a, "first");
    burst(&a, 0..2);
    finish(&mut first, 0..1);
    b.stop();
    std::thread::sleep(std::time::Duration::from_secs(6));
    first.leave();
    finish(&mut clean_worker(&a, "later"), 1..2);
}

#[test]
fn a_job_has_dup_and_its_packet_id_only_for_a_session_that_had_it() {
    let gateway = Gateway::fresh();
    let mut first = worker(&gateway, "first", 1);
    burst(&gateway, 0..2);
    let job = take(&mut first, 0);
    first.leave();
    let mut second = worker(&gateway, "second", 1);
    assert!(!job.dup && !take(&mut second, 0).dup);
    second.leave();
    let mut first = worker(&gateway, "first", 1);
    assert_eq!(take(&mut first, 0), Job { dup: true, ..job });
    first.ack(0x40, job.id);
    assert!(!take(&mut first, 1).dup);
}

#[test]
fn a_rejected_job_is_counted_and_goes_to_nobody_else() {
    let gateway = Gateway::fresh();
    let mut first = worker(&gateway, "first", 1);
    burst(&gateway, 0..3);
    // The code 0x10 is no error.
    for (number, code) in [(0, 0x10), (1, 0x80)] {
        let [high, low] = take(&mut first, number).id.to_be_bytes();
        first.send(&frame(0x40, &[high, low, code]));
    }
    first.leave();
    gateway.expect_counted("unsubscribed", 1);
    gateway.wait_for_line("has rejected a message", SOON);
    finish(&mut worker(&gateway, "second", 1), 2..3);
}

#[test]
fn a_busy_worker_that_subscribes_again_holds_no_further_job() {
    let gateway = Gateway::fresh();
    let mut busy = worker(&gateway, "busy", 1);
    burst(&gateway, 0..3);
    take(&mut busy, 0);
    busy.subscribe(&[(QUEUE, 1)]);
    finish(&mut worker(&gateway, "free", 1), 1..3);
}
