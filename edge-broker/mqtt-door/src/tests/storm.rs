//! Many sessions come back together, and share the reading of the log.

use super::client::{Client, Door, connect_v5, frame, publish, text};

/// Publishes in one write, so that the messages share frames.
fn publish_all(device: &mut Client, messages: &[(String, String)]) {
    let packet = |((topic, payload), pkid): (&(String, String), u16)| {
        publish(4, 0x32, topic, pkid, payload.as_bytes())
    };
    let packets: Vec<_> = messages.iter().zip(1..).map(packet).collect();
    device.send(&packets.concat());
    for _ in messages {
        assert_eq!(device.packet()[0], 0x40);
    }
}

/// The filters of the session with this number: plain, with wildcards, and two that overlap.
fn filters_of(number: usize) -> Vec<String> {
    match number % 4 {
        0 => vec![format!("cmd/{number}")],
        1 => vec![format!("+/{number}")],
        2 => vec![format!("cmd/{number}"), format!("cmd/{number}/#")],
        _ => vec![format!("cmd/{number}"), "all".to_owned()],
    }
}

#[test]
fn each_session_gets_its_own_messages_once_and_in_order() {
    const SESSIONS: usize = 24;
    let door = Door::open();
    for number in 0..SESSIONS {
        for filter in filters_of(number) {
            door.subscribe_and_leave(&format!("s{number}"), &filter, 1);
        }
    }
    let (mut device, mut sent) = (door.client("dev7"), Vec::new());
    let mut rng = fastrand::Rng::with_seed(7);
    for round in 0..60 {
        // In some rounds there is more for one session than a share holds.
        let bytes = if round % 25 == 10 { 30_000 } else { 100 };
        let message = |at| {
            let topic = match rng.usize(..SESSIONS + 12) {
                number if number < SESSIONS => format!("cmd/{number}"),
                _ => "all".to_owned(),
            };
            (topic, format!("{round}.{at:0bytes$}"))
        };
        let messages: Vec<_> = (0..40).map(message).collect();
        publish_all(&mut device, &messages);
        sent.extend(messages);
    }
    let returning = |number| door.returning(&format!("s{number}")).0;
    let clients: Vec<_> = (0..SESSIONS).map(returning).collect();
    for (number, mut client) in clients.into_iter().enumerate() {
        let (filters, mut got) = (filters_of(number), Vec::new());
        let matches =
            |topic: &str, it: &String| door::filter_matches(it.as_bytes(), topic.as_bytes());
        let is_wanted = |one: &&(String, String)| filters.iter().any(|it| matches(&one.0, it));
        let mut wanted: Vec<_> = sent.iter().filter(is_wanted).cloned().collect();
        for _ in 0..wanted.len() {
            let (_, topic, payload) = client.message();
            got.push((topic, payload));
        }
        client.expect_alive();
        // The order holds within each topic.
        got.sort_by(|one, other| one.0.cmp(&other.0));
        wanted.sort_by(|one, other| one.0.cmp(&other.0));
        assert!(got == wanted, "session {number}");
    }
}

#[test]
fn what_was_read_ahead_does_not_outlast_its_subscription() {
    let door = Door::open();
    door.subscribe_and_leave("s", "cmd", 1);
    let mut device = door.client("dev7");
    (0..5).for_each(|number| device.publish("cmd", &number.to_string()));
    // It goes on with its session, and takes one message at a time.
    let mut connect = connect_v5("s", &[17, 0, 0, 0, 60, 33, 0, 1]);
    connect[9] = 0;
    let mut client = door.socket_with(&connect);
    client.version = 5;
    assert_eq!(client.packet()[0], 0x20);
    let first = client.packet();
    client.send(&frame(0xa2, &[&[0, 9, 0], &text(b"cmd")[..]].concat()));
    assert_eq!(client.packet()[0], 0xb0);
    assert_eq!(client.take_message(&first).2, "0");
    client.expect_silence(200);
}
