//! The file of a real Mosquitto, and messages that clients had not released.

use super::*;
use crate::import::database::read;

const FILE: &[u8] = include_bytes!("../../../../tests/fixtures/mosquitto-2.0.11.db");
/// A minute after the file was written.
const NOW_S: i64 = 1_797_950_200;

fn payloads(messages: &[StoredMessage]) -> Vec<&str> {
    messages.iter().map(|one| one.payload.show()).collect()
}

#[test]
fn each_client_gets_what_waited_for_it() {
    let mut summary = Summary::default();
    let stored = stored(&read(FILE).unwrap(), NOW_S, &mut summary);
    assert_eq!(payloads(&stored.retained), ["on", "1"]);
    let sessions = stored.sessions.iter();
    let sessions = sessions.map(|one| {
        let filters = one.kept.subscriptions.keys().map(String::as_str);
        (&one.client[..], filters.collect::<Vec<_>>())
    });
    let expected = [
        ("hmi", vec!["/lead", "house/#"]),
        ("panel", vec!["house/+/lamp"]),
        ("shared", vec![]),
    ];
    assert_eq!(sessions.collect::<Vec<_>>(), expected);
    let panel = &stored.sessions[1].kept;
    assert!((3400..3600).contains(&panel.expiry_s), "{panel:?}");
    let waiting = stored.waiting.iter().map(|one| &one.message);
    let waiting = waiting.map(|one| (one.payload.show(), one.only_for.join(" ")));
    let expected = [("on", "hmi panel"), ("off", "hmi panel"), ("lead", "hmi")];
    let expected = expected.map(|(payload, clients)| (payload, clients.to_owned()));
    assert_eq!(waiting.collect::<Vec<_>>(), expected);
    let left_out: Vec<_> = summary
        .left_out
        .iter()
        .map(|one| &one.example[..])
        .collect();
    assert_eq!(left_out, ["house/x", "jobs/1"]);
}

#[test]
fn messages_and_sessions_end_in_their_time() {
    let mut summary = Summary::default();
    let a_day_later = NOW_S + 86_400;
    let stored = stored(&read(FILE).unwrap(), a_day_later, &mut summary);
    assert_eq!((stored.sessions.len(), stored.waiting.len()), (1, 2));
    let over = summary.left_out.iter().filter(|one| one.why == EXPIRED);
    let over: Vec<_> = over.map(|one| (one.kind, one.count)).collect();
    assert_eq!(over, [(Kind::Session, 2), (Kind::Waiting, 2)]);
}

#[test]
fn a_message_that_its_client_did_not_release_is_for_everybody_and_comes_once() {
    let mut database = read(FILE).unwrap();
    let retained = database.retained[0];
    let newer = Message {
        payload: b"newer",
        ..database.messages.remove(&retained).unwrap()
    };
    database.messages.insert(99, newer);
    database.in_flight = vec![InFlight {
        client: "hmi",
        message: 99,
        pkid: 7,
        qos: 2,
        is_incoming: true,
    }];
    let stored = stored(&database, NOW_S, &mut Summary::default());
    assert_eq!(payloads(&stored.retained), ["newer", "1"]);
    let unreleased: Vec<_> = stored.sessions[0].kept.unreleased.iter().collect();
    assert_eq!(unreleased, [&7]);
    assert!(stored.waiting[0].is_for_all);
}

#[test]
fn the_queue_of_a_bridge_comes_over_but_its_filters_do_not() {
    let mut database = read(FILE).unwrap();
    let client = database.clients.iter_mut().find(|one| one.id == "hmi");
    let client = client.unwrap();
    (client.is_bridge, client.expiry_s) = (true, 0);
    let stored = stored(&database, NOW_S, &mut Summary::default());
    assert_eq!(stored.sessions[0].client, "hmi");
    assert!(stored.sessions[0].kept.subscriptions.is_empty());
    assert_eq!(stored.waiting[2].message.only_for, ["hmi"]);
}
