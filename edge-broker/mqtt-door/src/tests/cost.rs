//! The savings on the path of a message, as far as they show in the log or at a subscriber.

use std::time::Duration;

use edge_site::{AckLevel, AppendRequest, Record, RecordBatch, TopicPartition};

use super::client::{Door, publish, route};

fn partition(door: &Door) -> TopicPartition {
    door.site.topics().get("mqtt").unwrap().partition(0)
}

fn batch_at(door: &Door, offset: i64) -> RecordBatch {
    let batches = smol::block_on(door.site.read(partition(door), offset, 1 << 20));
    batches.unwrap().remove(0)
}

#[test]
fn the_requests_of_one_turn_share_a_commit() {
    let door = Door::open();
    door.client("dev7").publish("a", "creates the topic");
    let records = vec![(partition(&door), Record::default())];
    // Any other request for the site may come between the two, and take the first one along.
    assert!((0..50).any(|_| {
        let hub = door.broker.hub.clone();
        let request = AppendRequest::records(records.clone(), AckLevel::Disk);
        let turn = base::spawn(async move {
            drop(hub.try_append(request.clone(), edge_site::Urgency::Hurried));
            std::thread::sleep(Duration::from_millis(20));
            hub.try_append(request, edge_site::Urgency::Hurried)
                .unwrap()
                .await
                .unwrap()
        });
        batch_at(&door, smol::block_on(turn).offsets[0]).record_count() == 2
    }));
}

#[test]
fn only_a_frame_beyond_one_page_is_compressed_by_itself() {
    let door = Door::open();
    let mut device = door.client("dev7");
    device.publish("a", &"x".repeat(2000));
    device.publish("a", &"x".repeat(4000));
    assert!(batch_at(&door, 0).bytes().len() > 2000);
    assert!(batch_at(&door, 1).bytes().len() < 400);
}

#[test]
fn a_new_filter_among_many_gets_the_next_message_of_a_topic_that_nobody_wanted() {
    let door = Door::with(|config| config.routes.insert(0, route("plant/+/temp", "temp")));
    let mut panel = door.client("panel");
    (0..60).for_each(|number| panel.subscribe(&format!("plant/{number}/command"), 1));
    let mut device = door.client("dev7");
    (0..20).for_each(|_| device.publish("plant/7/temp", "unheard"));
    panel.subscribe("plant/7/temp", 1);
    for number in 0..20 {
        device.publish("plant/7/temp", &number.to_string());
        assert_eq!(panel.message().2, number.to_string());
    }
}

#[test]
fn messages_of_one_read_keep_their_own_qos_and_payload() {
    let door = Door::open();
    let mut panel = door.subscriber("panel", "a", 2);
    let mut device = door.client("dev7");
    let first = |pkid: u16| if pkid.is_multiple_of(4) { 0x34 } else { 0x32 };
    let message = |pkid: u16| publish(4, first(pkid), "a", pkid, &[pkid as u8; 500]);
    device.send(&(1..=15).flat_map(message).collect::<Vec<u8>>());
    for pkid in 1..=15 {
        assert_eq!(panel.packet(), message(pkid));
        let answer = if first(pkid) == 0x34 { 0x50 } else { 0x40 };
        device.expect(&[answer, 2, 0, pkid as u8]);
    }
}
