//! Room in a mailbox: what is shed, what falls behind, what is given back.

use super::*;
use crate::codec::packet::{Publish, PublishProperties};
use crate::message::Message;

fn delivery(qos: QoS, topic: &'static str, payload_bytes: usize) -> Delivery {
    let publish = Publish {
        topic: Bytes::from_static(topic.as_bytes()),
        payload: vec![7; payload_bytes].into(),
        ..Default::default()
    };
    Delivery {
        message: Arc::new(Message {
            publish,
            ..Message::default()
        }),
        qos,
        ..Delivery::default()
    }
}

fn topics(of: impl IntoIterator<Item = Delivery>) -> Vec<String> {
    let topic = |one: Delivery| String::from_utf8_lossy(&one.message.publish.topic).into_owned();
    of.into_iter().map(topic).collect()
}

/// A record of a frame.
fn at(frame: u64, offset: i64) -> LogPosition {
    LogPosition {
        offset,
        ..LogPosition::start_of(frame)
    }
}

impl Mailbox {
    fn push_one(&self, source: Source, delivery: Delivery) -> Vec<Delivery> {
        self.push_all([(source, delivery)].into_iter()).shed
    }

    /// Puts a QoS 0 message in; gives back the topics of what was shed.
    fn live(&self, topic: &'static str, payload_bytes: usize) -> Vec<String> {
        self.live_after(0, topic, payload_bytes)
    }

    fn live_after(&self, after_frame: u64, topic: &'static str, bytes: usize) -> Vec<String> {
        let delivery = delivery(QoS::AtMostOnce, topic, bytes);
        topics(self.push_one(Source::Live { after_frame }, delivery))
    }

    fn committed(&self, position: LogPosition, topic: &'static str, payload_bytes: usize) {
        let delivery = Delivery {
            position: Some(position),
            ..delivery(QoS::AtLeastOnce, topic, payload_bytes)
        };
        assert!(self.push_one(Source::Log(position), delivery).is_empty());
    }

    /// Topics of what may go now, when the log was delivered up to this frame.
    fn due(&self, delivered: Option<u64>) -> Vec<String> {
        let mut contents = self.lock();
        topics(std::iter::from_fn(|| {
            contents.next_qos(delivered)?;
            contents.pop()
        }))
    }
}

/// Room enough.
fn roomy() -> Arc<Gauge> {
    Arc::new(Gauge::new(32 << 20))
}

fn mailbox(all_bytes: &Arc<Gauge>) -> Mailbox {
    Mailbox::new(1, Bytes::from_static(b"dev7"), Payloads::new(all_bytes))
}

/// Lets the session catch up with the dispatcher, which is about to deliver this frame.
fn go_live_at(mailbox: &Mailbox, frame: u64) {
    let mut reading = Reading::new(at(frame, 0));
    let next = mailbox.handle_read(&mut mailbox.lock(), &mut reading, frame - 1);
    assert_eq!(next, NextRead::Live);
}

#[test]
fn a_session_falls_behind_at_the_message_that_found_no_room() {
    let all_bytes = roomy();
    let mailbox = mailbox(&all_bytes);
    for ordinal in 0..4 {
        mailbox.committed(at(7, ordinal), "a", 100_000);
    }
    mailbox.committed(at(8, 0), "a", 1);
    assert_eq!(mailbox.lock().log.unread_from(), Some(at(7, 2)));
    assert_eq!(mailbox.due(None).len(), 2);
    assert_eq!(all_bytes.bytes(), 0);
}

#[test]
fn a_burst_at_qos_1_asks_once_for_its_owners_turn_before_it_overflows() {
    let mailbox = mailbox(&roomy());
    let push = |offset| {
        let delivery = Delivery {
            position: Some(at(7, offset)),
            ..delivery(QoS::AtLeastOnce, "a", 80_000)
        };
        let source = Source::Log(at(7, offset));
        mailbox
            .push_all([(source, delivery)].into_iter())
            .is_crowded
    };
    assert_eq!([0, 1, 2].map(push), [false, true, false]);
    assert_eq!(mailbox.due(None).len(), 3);
}

/// Two queues, one for each quality, showed a light on that had been switched off.
#[test]
fn messages_of_both_qualities_leave_in_the_order_in_which_they_came() {
    let mailbox = mailbox(&roomy());
    mailbox.committed(at(7, 0), "on", 1);
    assert!(mailbox.live("off", 1).is_empty());
    mailbox.committed(at(8, 0), "on again", 1);
    assert_eq!(mailbox.due(None), ["on", "off", "on again"]);
}

#[test]
fn a_live_message_for_a_session_that_reads_the_log_comes_behind_its_frame() {
    let mailbox = mailbox(&roomy());
    mailbox.live("before", 1);
    mailbox.lock().log.handle_full_queue(at(7, 2));
    mailbox.live_after(8, "off", 1);
    mailbox.live_after(9, "open", 1);
    assert_eq!(mailbox.due(None), ["before"]);
    assert_eq!(mailbox.due(Some(7)).len(), 0);
    assert_eq!(mailbox.due(Some(8)), ["off"]);
    // Live again, it has delivered all frames up to there.
    go_live_at(&mailbox, 9);
    assert_eq!(mailbox.due(None), ["open"]);
}

#[test]
fn a_live_message_for_which_there_is_no_room_takes_that_of_an_older_one() {
    let all_bytes = roomy();
    let mailbox = mailbox(&all_bytes);
    assert!(mailbox.live("large", 4_000_000).is_empty());
    assert!(mailbox.live("small", 1).is_empty());
    assert_eq!(mailbox.live("larger", 5_000_000), ["large"]);
    assert_eq!(mailbox.due(None), ["small", "larger"]);
    assert_eq!(all_bytes.bytes(), 0);
}

#[test]
fn one_picture_too_many_takes_the_place_of_only_one() {
    let mailbox = mailbox(&roomy());
    for camera in ["door", "yard", "shed", "gate"] {
        assert!(mailbox.live(camera, 1_900_000).is_empty());
    }
    assert_eq!(mailbox.live("yard", 1_900_000), ["yard"]);
    assert_eq!(mailbox.due(None), ["door", "shed", "gate", "yard"]);
}

#[test]
fn the_last_message_of_a_topic_is_the_last_to_be_shed() {
    let mailbox = mailbox(&roomy());
    mailbox.committed(at(7, 0), "light", 1);
    mailbox.live("light", 1);
    for _ in 0..1000 {
        let shed = mailbox.live("flood", 1000);
        assert!(shed.iter().all(|topic| topic == "flood"), "{shed:?}");
    }
    let left = mailbox.due(None);
    assert_eq!(left[..3], ["light", "light", "flood"]);
    assert!(left.len() > 100, "{}", left.len());
}

#[test]
fn all_mailboxes_together_have_a_limit() {
    let all_bytes = roomy();
    all_bytes.add(all_bytes.bytes_max() / 100 * MAILBOXES_PERCENT);
    let mailbox = mailbox(&all_bytes);
    assert!(mailbox.live("a", 1).is_empty(), "an empty one takes one");
    assert_eq!(mailbox.live("b", 1), ["a"]);
}

/// One message for each of ten thousand clients may be ten gigabytes.
#[test]
fn with_all_of_the_share_in_use_an_empty_mailbox_takes_nothing() {
    let all_bytes = roomy();
    all_bytes.add(all_bytes.bytes_max());
    let mailbox = mailbox(&all_bytes);
    assert_eq!(mailbox.live("a", 1), ["a"]);
    mailbox.committed(at(7, 3), "a", 1);
    let contents = mailbox.lock();
    assert_eq!(contents.log.unread_from(), Some(at(7, 3)));
    assert_eq!(all_bytes.bytes(), all_bytes.bytes_max());
}

#[test]
fn messages_before_the_position_where_it_went_live_are_not_for_it() {
    let mailbox = mailbox(&roomy());
    go_live_at(&mailbox, 9);
    mailbox.committed(at(8, 3), "before", 1);
    mailbox.committed(at(9, 0), "after", 1);
    assert_eq!(mailbox.due(None), ["after"]);
}

#[test]
fn what_a_connection_received_counts_and_is_given_back() {
    let all_bytes = roomy();
    let mailbox = mailbox(&all_bytes);
    assert!(mailbox.note_held(70_000), "it grew");
    assert!(!mailbox.note_held(20_000));
    assert!(mailbox.live("a", 1000).is_empty());
    assert_eq!(mailbox.held_bytes(), all_bytes.bytes());
    assert!(mailbox.held_bytes() > 21_000);
    drop(mailbox);
    assert_eq!(all_bytes.bytes(), 0);
}

#[test]
fn all_of_a_message_counts_not_only_its_topic_and_payload() {
    let all_bytes = roomy();
    let mailbox = mailbox(&all_bytes);
    let text = |length: usize| Bytes::from(vec![b'x'; length]);
    let properties = PublishProperties {
        response_topic: Some(text(10_000)),
        correlation_data: Some(text(20_000)),
        content_type: Some(text(30_000)),
        user: vec![(text(1), text(40_000)); 2],
        ..Default::default()
    };
    let publish = Publish {
        properties: Some(Box::new(properties)),
        ..Default::default()
    };
    let delivery = Delivery {
        message: Arc::new(Message {
            publish,
            client_id: text(1000),
            ..Message::default()
        }),
        subscription_ids: vec![7; 100],
        ..delivery(QoS::AtMostOnce, "", 0)
    };
    let source = Source::Live { after_frame: 0 };
    assert!(mailbox.push_one(source, delivery).is_empty());
    assert!(
        (141_000..143_000).contains(&all_bytes.bytes()),
        "{}",
        all_bytes.bytes()
    );
    mailbox.lock().pop();
    assert_eq!(all_bytes.bytes(), 0);
}

/// Room for one message was made at a time, and for each the whole queue was looked at.
#[test]
fn where_all_mailboxes_together_are_full_a_quarter_goes_at_once() {
    let all_bytes = Arc::new(Gauge::new(100_000));
    let mailbox = mailbox(&all_bytes);
    let mut shed = Vec::new();
    for _ in 0..1000 {
        shed.push(mailbox.live("a", 800).len());
    }
    shed.retain(|count| *count > 0);
    assert!((20..30).contains(&shed[0]), "{shed:?}");
    assert!(shed.len() < 50, "{shed:?}");
}

/// A large message for many clients filled all of the share, and one of them was closed.
#[test]
fn a_large_message_waits_in_the_log_before_anything_else_gives_way() {
    let all_bytes = roomy();
    all_bytes.add(all_bytes.bytes_max() / 100 * LOGGED_PERCENT);
    let mailbox = mailbox(&all_bytes);
    mailbox.committed(at(7, 0), "firmware", 900_000);
    assert_eq!(mailbox.lock().log.unread_from(), Some(at(7, 0)));
}

#[test]
fn a_full_backlog_loses_nothing_while_its_client_reads_it() {
    let mailbox = mailbox(&roomy());
    let limits = BacklogLimits {
        messages_max: 2,
        bytes_max: u64::MAX,
    };
    let dropped_for = |frame| {
        mailbox
            .note([(at(frame, 0), 1)].into_iter(), &limits)
            .unwrap()
    };
    mailbox.restore(Backlog::default());
    assert_eq!([10, 20, 30].map(dropped_for), [0, 0, 1]);
    mailbox.attach();
    assert_eq!(dropped_for(40), 0);
    assert_eq!(mailbox.first_frame(), Some(20));
    mailbox.leave(std::iter::empty(), 0, || 40);
    assert_eq!(dropped_for(50), 2);
}
