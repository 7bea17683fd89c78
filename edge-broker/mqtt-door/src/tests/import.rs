//! Messages and sessions of another broker come over, and nothing that is here is replaced.

use edge_site::state::{ClientSession, Subscribed};

use super::client::{Client, Door, connect, text};
use crate::{StoredMessage, TakenOver};

fn message(topic: &str, payload: &'static str, only_for: &[&str]) -> StoredMessage {
    StoredMessage {
        topic: topic.to_owned(),
        payload: payload.into(),
        qos: 1,
        only_for: only_for.iter().map(ToString::to_string).collect(),
        ..StoredMessage::default()
    }
}

fn session(client: &str, filter: &str) -> (String, ClientSession) {
    let subscribed = Subscribed {
        options: 1,
        ..Subscribed::default()
    };
    let kept = ClientSession {
        expiry_s: 60,
        subscriptions: [(filter.to_owned(), subscribed)].into(),
        unreleased: [7].into(),
        ..ClientSession::default()
    };
    (client.to_owned(), kept)
}

/// A client that comes back to its session.
fn returning(door: &Door, id: &str) -> Client {
    let mut client = door.socket_with(&connect(4, 0, 60, &text(id.as_bytes())));
    client.expect(&[0x20, 2, 1, 0]);
    client
}

#[test]
fn a_message_that_waited_goes_to_its_client_alone_also_over_a_restart() {
    let door = Door::open();
    let mut other = door.subscriber("other", "a/#", 1);
    let sessions = vec![
        session("hmi", "a/#"),
        session("panel", "a/#"),
        session("other", "a/#"),
    ];
    let outcomes = smol::block_on(door.broker.take_over_sessions(sessions));
    assert_eq!(
        outcomes,
        [TakenOver::Done, TakenOver::Done, TakenOver::Known]
    );
    let waiting = vec![
        message("a/b", "1", &["hmi"]),
        message("a/b", "2", &["panel", "hmi"]),
    ];
    let outcomes = smol::block_on(door.broker.take_over_waiting(waiting));
    assert_eq!(outcomes, [TakenOver::Done, TakenOver::Done]);
    other.expect_silence(200);
    drop(other);
    let door = Door::reopen(door.close(), |_| {});
    let mut hmi = returning(&door, "hmi");
    assert_eq!([hmi.message().2, hmi.message().2], ["1", "2"]);
    let mut panel = returning(&door, "panel");
    assert_eq!(panel.message().2, "2");
    // It had published this one before: the message is not stored again.
    panel.send(&[0x62, 2, 0, 7]);
    panel.expect(&[0x70, 2, 0, 7]);
    door.client("dev7").publish("a/c", "3");
    assert_eq!([hmi.message().2, panel.message().2], ["3", "3"]);
}

#[test]
fn a_retained_message_that_is_here_stays() {
    let door = Door::open();
    let mut device = door.client("dev7");
    device.throw(0x33, "a", "newer");
    device.packet();
    let stored = ["a", "b", "+"].map(|topic| message(topic, "older", &[]));
    let outcomes = smol::block_on(door.broker.take_over_retained(stored.into()));
    assert_eq!(outcomes[..2], [TakenOver::Known, TakenOver::Done]);
    assert!(
        matches!(&outcomes[2], TakenOver::Refused(why) if why.contains('+')),
        "{outcomes:?}"
    );
    device.subscribe("#", 1);
    let mut retained = [device.message(), device.message()].map(|one| (one.1, one.2));
    retained.sort();
    let expected = [("a", "newer"), ("b", "older")];
    assert_eq!(
        retained,
        expected.map(|(topic, payload)| (topic.into(), payload.into()))
    );
}
