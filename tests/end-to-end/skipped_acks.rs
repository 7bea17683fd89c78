//! Subscribers that leave out an acknowledgement, and then get more messages than there are ids.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::time::Duration;

use test_support::clock::{Clocks, DAY};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, End, Hello, Packet, SOON, publish};
use test_support::needs_uptime;
use test_support::scratch;

const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBREL: u8 = 0x62;
const PUBCOMP: u8 = 0x70;

/// The packet ids of persistent sessions for messages of the log.
const LOGGED_IDS: u32 = 57_344;

/// Publishes these numbers at QoS 1, and waits until they are stored.
fn send(gateway: &Gateway, topic: impl Fn(u32) -> String, numbers: Range<u32>, retain: bool) {
    let mut sensor = gateway.connect(&Hello::v3("sensor"));
    for some in Vec::from_iter(numbers).chunks(500) {
        let packet =
            |(id, n): (u16, &u32)| publish(4, &topic(*n), n.to_string().as_bytes(), 1, retain, id);
        sensor.send(&Vec::from_iter((1..).zip(some).flat_map(packet)));
        some.iter().for_each(|_| assert_eq!(sensor.puback().1, 0));
    }
    sensor.leave();
}

fn send_data(gateway: &Gateway, numbers: Range<u32>) {
    send(gateway, |_| "data".into(), numbers, false);
}

/// A client that answers everything, except where it is told not to.
struct Subscriber {
    client: Client,
    /// The numbers that its application got, in their order.
    got: Vec<u32>,
    distinct: BTreeSet<u32>,
    /// The packet ids at QoS 2 that are not released.
    unreleased: HashSet<u16>,
    /// The kind of answer that it leaves out, and for which of the packets that ask for one.
    omits: (u8, fn(usize) -> bool),
    asked: usize,
}

impl Subscriber {
    fn new(client: Client, omits: (u8, fn(usize) -> bool)) -> Subscriber {
        Subscriber {
            client,
            got: Vec::new(),
            distinct: BTreeSet::new(),
            unreleased: HashSet::new(),
            omits,
            asked: 0,
        }
    }

    /// Takes packets until its application has so many different messages.
    fn take(&mut self, count: u32, timeout: Duration) -> Result<(), End> {
        while self.distinct.len() < count as usize {
            match self.client.next(timeout)? {
                Packet::Publish {
                    payload, qos, id, ..
                } => {
                    if qos == 1 || self.unreleased.insert(id) {
                        let number = String::from_utf8(payload).unwrap().parse().unwrap();
                        self.got.push(number);
                        self.distinct.insert(number);
                    }
                    self.answer(if qos == 1 { PUBACK } else { PUBREC }, id);
                }
                Packet::Pubrel { id } => {
                    self.unreleased.remove(&id);
                    self.answer(PUBCOMP, id);
                }
                other => panic!("{other:?}"),
            }
        }
        Ok(())
    }

    fn answer(&mut self, kind: u8, id: u16) {
        self.asked += usize::from(kind == self.omits.0);
        if kind != self.omits.0 || !self.omits.1(self.asked - 1) {
            self.client.ack(kind, id);
        }
    }

    /// Takes packets while minutes pass, until the gateway closes the connection.
    fn await_close(&mut self, clocks: &Clocks, step: Duration) {
        for _ in 0..40 {
            if self.take(u32::MAX, Duration::from_millis(500)) == Err(End::Closed) {
                return;
            }
            clocks.pass(step);
            // A packet wakes the connection, whose timer does not know of the clock step.
            self.client.send(&publish(4, "wake", b"", 0, false, 0));
        }
        panic!("still connected, with {} messages", self.got.len());
    }
}

fn persistent() -> Hello {
    let mut hello = Hello::v3("historian").persistent();
    hello.keep_alive_s = 0;
    hello
}

#[test]
fn one_missing_puback_holds_up_nothing_and_its_message_comes_again() {
    let gateway = Gateway::fresh();
    let subscribe = |hello: &Hello, filter| {
        Subscriber::new(gateway.subscriber(hello, filter, 1), (PUBACK, |n| n == 0))
    };
    let mut clean = Hello::v3("panel");
    clean.keep_alive_s = 0;
    let mut all = [subscribe(&persistent(), "data"), subscribe(&clean, "data")];
    let count = 66_000;
    send_data(&gateway, 0..count);
    for one in &mut all {
        assert_eq!(one.take(count, SOON), Ok(()), "{}", one.got.len());
        assert!(one.got.iter().copied().eq(0..count) && one.client.is_alive());
    }
    drop(all);
    let again = gateway.connect(&persistent()).wait(Packet::is_publish);
    assert!(matches!(again, Packet::Publish { payload, dup: true, .. } if payload == b"0"));
}

#[test]
fn one_missing_puback_holds_up_no_retained_message() {
    let (gateway, count) = (Gateway::fresh(), 8500);
    send(&gateway, |n| format!("state/{n:05}"), 0..count, true);
    let client = gateway.subscriber(&persistent(), "state/#", 1);
    let mut one = Subscriber::new(client, (PUBACK, |n| n == 0));
    assert_eq!(one.take(count, SOON), Ok(()), "{}", one.got.len());
}

#[test]
fn at_qos_2_each_message_comes_once_after_a_missing_pubrec_or_pubcomp() {
    for omitted in [PUBCOMP, PUBREC] {
        let gateway = Gateway::fresh();
        let client = gateway.subscriber(&persistent(), "data", 2);
        let mut one = Subscriber::new(client, (omitted, |n| n == 0));
        let mut sensor = gateway.connect(&Hello::v3("meter"));
        let mut send_exactly_once = |number: u32| {
            let id = sensor.publish("data", number.to_string().as_bytes(), 2, false);
            sensor.wait(|packet| matches!(packet, Packet::Pubrec { .. }));
            sensor.ack(PUBREL, id);
        };
        send_exactly_once(0);
        // Its PUBREL is to come before the others.
        assert_eq!(one.take(2, Duration::from_secs(1)), Err(End::Silent));
        send_data(&gateway, 1..5000);
        // These only use up offsets, and so packet ids.
        send(&gateway, |_| "other".into(), 5000..LOGGED_IDS, false);
        send_exactly_once(5000);
        send_data(&gateway, 5001..5010);
        if omitted == PUBREC {
            assert_eq!(one.take(5010, SOON), Err(End::Closed));
            one.client = gateway.connect(&persistent());
        }
        assert_eq!(one.take(5010, SOON), Ok(()), "{}", one.got.len());
        one.got.retain(|number| [0, 5000].contains(number));
        assert_eq!(one.got, [0, 5000]);
    }
}

#[test]
fn a_window_that_fills_with_skipped_messages_ends_the_connection_and_loses_nothing() {
    needs_uptime!();
    for (filter, count) in [("data", 600), ("$share/group/data", 60)] {
        let dir = scratch();
        let clocks = Clocks::up_for(&dir.path().join("clocks"), DAY);
        let gateway = Setup::fresh().clock(&clocks).start();
        let client = gateway.subscriber(&persistent(), filter, 1);
        let mut one = Subscriber::new(client, (PUBACK, |n| n % 2 == 0));
        send_data(&gateway, 0..count);
        one.await_close(&clocks, Duration::from_secs(31));
        gateway.wait_for_line("left messages unacknowledged", SOON);
        let mut two = Subscriber::new(gateway.connect(&persistent()), (PUBACK, |_| false));
        two.distinct = one.got.into_iter().skip(1).step_by(2).collect();
        assert_eq!(two.take(count, SOON), Ok(()), "{filter}");
    }
}

#[test]
fn a_slow_client_may_take_days_but_a_skipped_message_is_repeated_after_one() {
    needs_uptime!();
    let dir = scratch();
    let clocks = Clocks::up_for(&dir.path().join("clocks"), DAY);
    let gateway = Setup::fresh().clock(&clocks).start();
    let mut hello = Hello::v3("slow");
    hello.keep_alive_s = 0;
    let mut slow = gateway.subscriber(&hello, "data", 1);
    let client = gateway.subscriber(&persistent(), "data", 1);
    let mut one = Subscriber::new(client, (PUBACK, |n| n == 0));
    send_data(&gateway, 0..300);
    assert_eq!(one.take(300, SOON), Ok(()));
    one.await_close(&clocks, DAY / 2);
    for _ in 0..3 {
        clocks.pass(DAY / 2);
        assert!(slow.is_alive());
    }
    assert_eq!(gateway.connect(&persistent()).receive().1, b"0");
}
