//! Sessions whose connection, or gateway, ends at the worst moment. Each test was a message lost,
//! one that came twice, or one that came for ever.

use std::time::Duration;

use edge_site::LossCause;

use super::backpressure::soon;
use super::client::{Client, Door, frame, publish, text};
use super::intake::door_with_a_short_queue;

/// The client has said everything, and the gateway has taken it.
fn leave(mut client: Client) {
    client.expect_alive();
    drop(client);
}

fn again(door: Door) -> Door {
    Door::reopen(door.close(), |_| {})
}

/// After a start all retained messages counted as old: it came as a retained one, too.
#[test]
fn a_retained_message_that_came_live_does_not_come_again() {
    let door = Door::open();
    let mut device = door.client("dev7");
    let mut keep = |topic: &str, payload: &str| {
        device.throw(0x33, topic, payload);
        assert_eq!(device.packet()[0], 0x40);
    };
    keep("a/1", "old");
    let (mut hmi, _) = door.returning("hmi");
    hmi.subscribe("a/#", 1);
    assert_eq!(hmi.packet()[0], 0x33, "not acknowledged");
    keep("a/2", "new");
    assert_eq!(hmi.message().2, "new");
    leave(hmi);
    // The newest frame is read again, and at QoS 1 its messages come again.
    keep("other", "newest");
    let door = again(door);
    let (mut hmi, _) = door.returning("hmi");
    assert_eq!(hmi.message().2, "old");
    hmi.expect_silence(200);
}

/// The subscription was gone from the session and not from the tree, so nobody could end it.
#[test]
fn a_client_that_leaves_right_behind_its_unsubscribe_gets_nothing_more() {
    let door = Door::open();
    let (mut hmi, _) = door.returning("hmi");
    hmi.subscribe("a", 1);
    let body = [&[0, 9][..], &text(b"a")].concat();
    hmi.send(&frame(0xa2, &body));
    drop(hmi);
    drop(door.returning("hmi"));
    door.client("dev7").publish("a", "1");
    door.returning("hmi").0.expect_silence(200);
}

/// The position of a group was known to the log and not to the gateway, so it stayed where it was.
#[test]
fn jobs_that_were_done_before_a_start_do_not_come_again_after_the_next_one() {
    let door = Door::open();
    door.subscribe_and_leave("worker", "$share/g/job/+", 1);
    door.client("dev7").publish("job/1", "x");
    // A position that holds the others up for a while is the group's own.
    (0..2).for_each(|_| door.broker.hub.sessions.note_positions());
    door.client("dev7").publish("job/2", "y");
    (0..2).for_each(|_| door.broker.hub.sessions.note_positions());
    let door = again(door);
    let (mut worker, _) = door.returning("worker");
    assert_eq!([worker.message().2, worker.message().2], ["x", "y"]);
    leave(worker);
    let door = again(door);
    door.returning("worker").0.expect_silence(200);
}

/// It went back to the group, which gave it out again.
#[test]
fn a_job_that_expired_is_lost_once() {
    let door = Door::open();
    door.subscribe_and_leave("worker", "$share/g/job/+", 1);
    let mut device = door.client_v5("dev7");
    let body = [&text(b"job/1")[..], &[0, 1, 5, 2, 0, 0, 0, 1], b"x"].concat();
    device.send(&frame(0x32, &body));
    assert_eq!(device.packet()[0], 0x40);
    std::thread::sleep(Duration::from_millis(2100));
    let (mut worker, _) = door.returning("worker");
    worker.expect_silence(300);
    soon("the loss is counted", || {
        door.client("other").publish("other", "with a frame");
        let ledger = smol::block_on(door.site.status()).ledger;
        let expired = ledger.iter().filter(|one| one.cause == LossCause::Expired);
        expired.map(|one| one.count).sum::<u64>() == 1
    });
}

/// The session took it for stored, because another one of the same append was.
#[test]
fn a_message_at_qos_2_that_was_refused_when_its_client_left_is_stored_when_it_comes_again() {
    let door = door_with_a_short_queue(60_000);
    let (mut client, _) = door.returning("dev7");
    for topic in ["new/1", "a"] {
        client.publish(topic, "the topic is there");
    }
    let mut filler = door.client("filler");
    filler.throw(0x30, "b", "takes the queue");
    filler.expect_alive();
    let both = [("a", 8), ("new/1", 9)];
    let both = both.map(|(topic, pkid)| publish(4, 0x34, topic, pkid, &[b'0' + pkid as u8]));
    client.send(&both.concat());
    door.expect_a_waiting_append();
    drop(client);
    smol::block_on(door.site.delete_topic("new.1")).unwrap();
    let (mut client, _) = door.returning("dev7");
    for (topic, pkid) in [("a", 8), ("new/1", 9)] {
        client.send(&publish(4, 0x3c, topic, pkid, &[b'0' + pkid as u8]));
        client.expect(&[0x50, 2, 0, pkid as u8]);
    }
    let last = |topic: &str| door.records(topic).pop().and_then(|one| one.value);
    assert_eq!(last("new.1").as_deref(), Some(&b"9"[..]));
    assert_eq!(last("mqtt").as_deref(), Some(&b"8"[..]));
}
