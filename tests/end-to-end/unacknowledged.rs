//! A persistent subscriber leaves a message unacknowledged. That one comes again, and no other.

use std::thread::sleep;
use std::time::Duration;

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, Packet, unsubscribe};

/// The progress of a session is on the disk within this time.
const NOTED: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Break {
    Reconnect,
    Stop,
    Kill,
}

const BREAKS: [Break; 3] = [Break::Reconnect, Break::Stop, Break::Kill];

fn valve() -> Hello {
    Hello::v3("valve").persistent()
}

/// Takes the next message without acknowledging it. Returns its payload, packet id and DUP flag.
fn take(client: &mut Client) -> (String, u16, bool) {
    let Packet::Publish {
        payload, id, dup, ..
    } = client.wait(Packet::is_publish)
    else {
        unreachable!()
    };
    (String::from_utf8(payload).unwrap(), id, dup)
}

/// Ends a connection in one of the ways, and returns the gateway as it runs afterwards.
fn interrupt(setup: &Setup, gateway: Gateway, mut client: Client, how: Break) -> Gateway {
    assert!(client.is_alive());
    match how {
        Break::Reconnect => {
            client.leave();
            return gateway;
        }
        Break::Stop => _ = gateway.stop(),
        Break::Kill => {
            sleep(NOTED);
            // Whatever waits for the log goes with this message.
            gateway.publish_each(&Hello::v3("other"), "other", ["flush".to_owned()]);
            gateway.kill9();
        }
    }
    setup.start()
}

/// The payloads that the valve gets and acknowledges before a new message on `end`.
fn repeats(gateway: &Gateway) -> Vec<String> {
    let (mut client, has_session) = Client::resume(gateway.mqtt(), &valve());
    assert!(has_session);
    gateway.publish_each(&Hello::v3("panel"), "end", ["end".to_owned()]);
    let all = std::iter::repeat_with(|| String::from_utf8(client.receive().1).unwrap());
    let repeats = all.take_while(|payload| payload != "end").collect();
    client.leave();
    repeats
}

#[test]
fn only_the_open_message_comes_again() {
    for how in BREAKS {
        let setup = Setup::fresh();
        let gateway = setup.start();
        let mut client = gateway.connect(&valve());
        client.subscribe(&[("set", 1), ("end", 1)]);
        gateway.publish_each(
            &Hello::v3("panel"),
            "set",
            (0..=20).map(|it| it.to_string()),
        );
        assert_eq!(take(&mut client).0, "0");
        (1..=20).for_each(|it| client.expect_message("set", it.to_string().as_bytes(), false));
        let gateway = interrupt(&setup, gateway, client, how);
        assert_eq!(repeats(&gateway), ["0"], "{how:?}");
        assert_eq!(repeats(&gateway), [""; 0], "{how:?}");
    }
}

/// MQTT-3.10.4-3.
#[test]
fn an_open_message_comes_again_after_its_filter_is_given_up() {
    for (how, qos) in BREAKS.into_iter().flat_map(|how| [(how, 1), (how, 2)]) {
        let setup = Setup::fresh();
        let gateway = setup.start();
        let mut client = gateway.subscriber(&valve(), "set", qos);
        let mut panel = gateway.connect(&Hello::v3("panel"));
        let id = panel.publish("set", b"open", 2, false);
        panel.complete(id);
        let (_, id, _) = take(&mut client);
        client.send(&unsubscribe(4, 9, "set"));
        client.wait(|packet| matches!(packet, Packet::Unsuback { .. }));
        panel.publish_acked("set", b"too late");
        let gateway = interrupt(&setup, gateway, client, how);

        let mut client = gateway.connect(&valve());
        assert_eq!(take(&mut client), ("open".to_owned(), id, true), "{how:?}");
        client.ack(if qos == 1 { 0x40 } else { 0x50 }, id);
        client.subscribe(&[("set", 1), ("end", 1)]);
        client.leave();
        assert_eq!(repeats(&gateway), [""; 0], "{how:?}");
        gateway.expect_counted("unsubscribed", 0);
    }
}
