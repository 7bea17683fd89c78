//! Sessions that outlive their connection, and the gateway.

use std::time::Duration;

use super::backpressure::soon;
use super::client::{Client, Door, connect, connect_v5, frame, publish, subscribe, text};

impl Door {
    /// A 3.1.1 client that wants its session; says whether it was there.
    pub(super) fn returning(&self, id: &str) -> (Client, bool) {
        let mut client = self.socket_with(&connect(4, 0, 60, &text(id.as_bytes())));
        let connack = client.packet();
        assert_eq!((connack[0], connack[3]), (0x20, 0), "{connack:02x?}");
        (client, connack[2] == 1)
    }

    /// Leaves a session with one subscription behind.
    pub(crate) fn subscribe_and_leave(&self, id: &str, filter: &str, qos: u8) {
        let (mut client, _) = self.returning(id);
        client.subscribe(filter, qos);
        client.leave();
    }

    /// A returning client of MQTT 5, whose session is kept for so many seconds.
    pub(super) fn returning_v5(&self, id: &str, clean: bool, expiry_s: u32) -> (Client, bool) {
        let mut client = self.socket();
        client.version = 5;
        let properties = [&[17][..], &expiry_s.to_be_bytes()].concat();
        let mut connect = connect_v5(id, &properties);
        connect[9] = u8::from(clean) << 1;
        client.send(&connect);
        let connack = client.packet();
        assert_eq!((connack[0], connack[3]), (0x20, 0), "{connack:02x?}");
        (client, connack[2] == 1)
    }
}

impl Client {
    fn payload(&mut self) -> String {
        self.message().2
    }

    /// Says good-bye; the gateway knows when it closes.
    pub(super) fn leave(mut self) {
        self.send(&[0xe0, 0]);
        self.expect_closed();
    }

    /// A message at QoS 2, as it comes: flags, packet id, payload. Not answered.
    fn exact(&mut self) -> (u8, [u8; 2], String) {
        let packet = self.packet();
        assert_eq!(packet[0] & 0xf6, 0x34, "{packet:02x?}");
        let at = 4 + usize::from(u16::from_be_bytes([packet[2], packet[3]]));
        let payload = String::from_utf8_lossy(&packet[at + 2..]).into_owned();
        (packet[0], [packet[at], packet[at + 1]], payload)
    }

    fn receive(&mut self, [high, low]: [u8; 2]) {
        self.send(&[0x50, 2, high, low]);
        self.expect(&[0x62, 2, high, low]);
    }

    pub(super) fn publish_exactly(&mut self, topic: &str, payload: &str) {
        self.throw(0x34, topic, payload);
        let received = self.packet();
        assert_eq!(received[0], 0x50);
        self.send(&[0x62, 2, received[2], received[3]]);
        self.expect(&[0x70, 2, received[2], received[3]]);
    }
}

#[test]
fn messages_wait_for_a_client_that_is_away_also_over_a_restart() {
    let door = Door::open();
    let (mut hmi, was_there) = door.returning("hmi");
    assert!(!was_there);
    hmi.subscribe("a/#", 1);
    hmi.leave();
    let mut device = door.client("dev7");
    device.publish("a/b", "1");
    device.publish("other", "not for it");
    let door = Door::reopen(door.close(), |_| {});
    door.client("dev7").publish("a/c", "2");
    let (mut hmi, was_there) = door.returning("hmi");
    assert!(was_there);
    assert_eq!([hmi.payload(), hmi.payload()], ["1", "2"]);
    door.client("dev8").publish("a/d", "3");
    assert_eq!(hmi.payload(), "3", "live again");
    hmi.leave();
    let (mut hmi, _) = door.returning("hmi");
    hmi.expect_silence(200);
}

#[test]
fn a_message_without_an_acknowledgement_comes_again_with_its_packet_id() {
    let door = Door::open();
    let (mut hmi, _) = door.returning("hmi");
    hmi.subscribe("a", 2);
    let mut device = door.client("dev7");
    device.publish_exactly("a", "1");
    device.publish_exactly("a", "2");
    let first = hmi.exact();
    let second = hmi.exact();
    hmi.receive(second.1);
    drop(hmi);
    let door = Door::reopen(door.close(), |_| {});
    let (mut hmi, _) = door.returning("hmi");
    // The second one is the client's: only its PUBREL is owed.
    hmi.expect(&[0x62, 2, second.1[0], second.1[1]]);
    hmi.send(&[0x70, 2, second.1[0], second.1[1]]);
    let again = hmi.exact();
    assert_eq!(again, (first.0 | 8, first.1, first.2));
    hmi.receive(again.1);
    hmi.expect_silence(200);
}

#[test]
fn on_the_same_gateway_a_repeated_message_says_so() {
    let door = Door::open();
    let (mut hmi, _) = door.returning("hmi");
    hmi.subscribe("a", 2);
    door.client("dev7").publish_exactly("a", "1");
    let first = hmi.exact();
    drop(hmi);
    let (mut hmi, _) = door.returning("hmi");
    let again = hmi.exact();
    assert_eq!((again.0, again.1), (first.0 | 8, first.1));
}

#[test]
fn a_retained_message_that_is_repeated_says_so() {
    let door = Door::open();
    let mut device = door.client("dev7");
    for topic in ["a", "b"] {
        device.throw(0x33, topic, "on");
        assert_eq!(device.packet()[0], 0x40);
    }
    let (mut hmi, _) = door.returning("hmi");
    hmi.subscribe("a", 1);
    assert_eq!(hmi.packet()[0], 0x33);
    drop(hmi);
    let (mut hmi, _) = door.returning("hmi");
    assert_eq!(hmi.message().0, 0x0b);
    hmi.expect_alive();
    hmi.subscribe("b", 1);
    assert_eq!(hmi.message().0, 0x03);
}

#[test]
fn a_message_that_is_sent_again_at_qos_2_is_stored_once() {
    let door = Door::open();
    let (mut device, _) = door.returning("dev7");
    device.throw(0x34, "a", "1");
    device.expect(&[0x50, 2, 0, 1]);
    drop(device);
    let door = Door::reopen(door.close(), |_| {});
    let (mut device, was_there) = door.returning("dev7");
    assert!(was_there);
    device.send(&publish(4, 0x3c, "a", 1, b"1"));
    device.expect(&[0x50, 2, 0, 1]);
    device.send(&[0x62, 2, 0, 1]);
    device.expect(&[0x70, 2, 0, 1]);
    device.send(&publish(4, 0x34, "a", 1, b"2"));
    device.expect(&[0x50, 2, 0, 1]);
    let stored = door.records("mqtt");
    let payloads: Vec<_> = stored
        .iter()
        .map(|one| one.value.clone().unwrap())
        .collect();
    assert_eq!(payloads, ["1", "2"]);
}

/// The log had its subscription and live delivery did not: nothing waited for it.
#[test]
fn a_client_that_goes_without_waiting_for_its_suback_is_subscribed() {
    let door = Door::open();
    let say_and_go = |packet: Vec<u8>| {
        let (mut hmi, _) = door.returning("hmi");
        hmi.send(&[&packet[..], &[0xe0, 0]].concat());
        while hmi.try_packet().is_some() {}
        // The socket closes before the change is stored, and nothing is promised until then.
        let is_gone = || door.broker.stats().connected == 1;
        test_support::wait_until("hmi is gone", Duration::from_secs(10), is_gone);
    };
    let mut device = door.client("dev7");
    say_and_go(subscribe(4, 1, "a", 1));
    device.publish("a", "1");
    assert_eq!(door.returning("hmi").0.payload(), "1");
    say_and_go(frame(0xa2, &[&[0, 2][..], &text(b"a")].concat()));
    device.publish("a", "2");
    door.returning("hmi").0.expect_silence(200);
}

#[test]
fn a_clean_start_ends_the_session_before() {
    let door = Door::open();
    door.subscribe_and_leave("hmi", "a", 1);
    door.client("dev7").publish("a", "old");
    drop(door.client("hmi"));
    let (mut hmi, was_there) = door.returning("hmi");
    assert!(!was_there);
    hmi.expect_silence(200);
}

/// MQTT 5: MQTT-4.1.0-2.
#[test]
fn a_session_ends_when_its_client_is_away_for_too_long() {
    let door = Door::open();
    let (hmi, _) = door.returning_v5("hmi", true, 1);
    hmi.leave();
    let (hmi, was_there) = door.returning_v5("hmi", false, 1);
    assert!(was_there);
    hmi.leave();
    soon("the session ends", || door.broker.stats().sessions == 0);
    assert!(!door.returning_v5("hmi", false, 1).1);
}

/// MQTT 5: MQTT-3.1.2-8, MQTT-3.1.3-9.
#[test]
fn a_delayed_will_is_sent_unless_the_client_is_back_in_time() {
    let door = Door::open();
    let mut watcher = door.subscriber("watcher", "state", 1);
    let with_will = |id: &str, delay_s: u8| {
        let will = [
            &[5, 24, 0, 0, 0, delay_s][..],
            &text(b"state"),
            &text(b"gone"),
        ]
        .concat();
        let properties = [5, 17, 0, 0, 0, 60];
        let payload = [&properties[..], &text(id.as_bytes()), &will].concat();
        connect(5, 0b110, 60, &payload)
    };
    for id in ["stays away", "comes back"] {
        let mut client = door.socket_with(&with_will(id, 2));
        assert_eq!(client.packet()[3], 0);
    }
    assert!(door.returning_v5("comes back", false, 60).1);
    watcher.expect_silence(900);
    assert_eq!(watcher.payload(), "gone");
    watcher.expect_silence(1500);
}

/// MQTT 5: section 4.8.2.
#[test]
fn a_group_shares_its_messages_and_takes_them_back_from_who_goes() {
    let door = Door::open();
    let (mut one, mut two) = (door.client("one"), door.client("two"));
    for client in [&mut one, &mut two] {
        client.subscribe("$share/g/job/+", 1);
    }
    let mut device = door.client("dev7");
    for job in 0..10 {
        device.publish(&format!("job/{job}"), "x");
    }
    for _ in 0..5 {
        one.message();
    }
    one.expect_silence(100);
    // The other one acknowledges nothing, and goes.
    assert_eq!(two.packet()[0], 0x32);
    drop(two);
    for _ in 0..5 {
        one.message();
    }
    one.expect_silence(100);
}

#[test]
fn a_message_of_a_group_goes_to_a_client_that_may_read_it() {
    let door = Door::denying(&["job/%c", "job/secret"]);
    let (mut one, mut two) = (door.client("one"), door.client("two"));
    for client in [&mut one, &mut two] {
        client.subscribe("$share/g/job/+", 1);
    }
    let mut device = door.client("dev7");
    for topic in ["job/one", "job/secret", "job/two", "job/one"] {
        device.publish(topic, topic);
    }
    assert_eq!([two.payload(), two.payload()], ["job/one"; 2]);
    assert_eq!(one.payload(), "job/two");
}

#[test]
fn jobs_wait_for_a_group_whose_clients_are_all_away() {
    let door = Door::open();
    door.subscribe_and_leave("worker", "$share/g/job/+", 1);
    door.client("dev7").publish("job/1", "x");
    let door = Door::reopen(door.close(), |_| {});
    door.client("dev7").publish("job/2", "y");
    let (mut worker, _) = door.returning("worker");
    assert_eq!([worker.payload(), worker.payload()], ["x", "y"]);
}

/// MQTT 5: MQTT-3.3.2-5, MQTT-3.3.2-6.
#[test]
fn a_message_that_expired_is_not_delivered_and_another_one_says_how_long_it_is_good() {
    let door = Door::open();
    let (mut hmi, _) = door.returning_v5("hmi", true, 60);
    hmi.subscribe("a", 1);
    hmi.leave();
    let mut device = door.client_v5("dev7");
    for (pkid, expiry_s) in [(1, 1), (2, 60)] {
        let properties = [5, 2, 0, 0, 0, expiry_s];
        let body = [&text(b"a")[..], &[0, pkid], &properties, b"x"].concat();
        device.send(&frame(0x32, &body));
        assert_eq!(device.packet()[0], 0x40);
    }
    std::thread::sleep(Duration::from_millis(2100));
    let (mut hmi, _) = door.returning_v5("hmi", false, 60);
    let message = hmi.packet();
    let left_s = message[12];
    assert!((56..=58).contains(&left_s), "{message:02x?}");
    hmi.expect_silence(200);
}

#[test]
fn figures_of_the_gateway_come_at_once_for_those_who_ask() {
    let door = Door::open();
    let mut check = door.subscriber("health check", "$SYS/broker/uptime", 0);
    let (flags, topic, payload) = check.message();
    assert_eq!((flags, &*topic), (1, "$SYS/broker/uptime"));
    assert!(payload.ends_with(" seconds"), "{payload}");
}

/// It took the whole log in memory, or all of its messages.
#[test]
fn a_client_comes_back_to_more_than_fits_in_memory() {
    let door = Door::open();
    door.subscribe_and_leave("hmi", "a", 1);
    let mut device = door.client("dev7");
    let payload = "x".repeat(1000);
    for round in 0..20 {
        (0..100).for_each(|_| device.throw(0x32, "a", &format!("{round} {payload}")));
        (0..100).for_each(|_| drop(device.packet()));
    }
    let (mut hmi, _) = door.returning("hmi");
    for round in 0..20 {
        for _ in 0..100 {
            let message = hmi.payload();
            assert!(
                message.starts_with(&format!("{round} ")),
                "{}",
                &message[..9]
            );
        }
    }
    hmi.expect_silence(100);
}
