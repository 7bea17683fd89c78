//! Both ends on a line that loses nothing: levels, refusals, commands, and lines that are swapped.

mod announcements;
mod sizes;

use std::vec::Vec;

use super::{COMMAND_BYTES, CommandError, Output, Reason, Rules, Session};
use crate::client::Topic;
use crate::wire::cobs::{Cobs, Step};
use crate::wire::down::{Denial, Refusal};
use crate::wire::frame::CHECK_BYTES;
use crate::wire::link::Link;
use crate::wire::up::Publish;
use crate::wire::{Down, Level, Up};
use crate::{Client, Device, Event, Ram};

const KEY: [u8; 16] = [9; 16];
const TOPIC: Topic = Topic::by_id(0);

/// A device and its gateway, and what the gateway's log would have.
struct Pair {
    client: Client<'static, Ram<1024>>,
    session: Session,
    now_ms: u64,
    /// Answer to `Opened`.
    next: u64,
    outputs: Vec<Output>,
}

fn client(random: [u8; 8], outbox: Ram<1024>) -> Client<'static, Ram<1024>> {
    let device = Device {
        name: "press-7",
        key: KEY,
    };
    let mut client = Client::with_outbox(device, random, outbox);
    client.topic("a").unwrap();
    client
}

fn session(seal: bool, address: Option<u8>) -> Session {
    let rules = Rules {
        has_site: true,
        seal,
        ..Rules::default()
    };
    let session = Session::new(rules, [1; 8], 0);
    match address {
        Some(address) => session.with_address(address),
        None => session,
    }
}

fn pair() -> Pair {
    Pair {
        client: client([2; 8], Ram::new()),
        session: session(false, None),
        now_ms: 0,
        next: 0,
        outputs: Vec::new(),
    }
}

impl Pair {
    fn publish(&mut self, payload: &[u8], level: Level) -> u32 {
        self.client
            .publish(TOPIC, b"", payload, level, self.now_ms)
            .unwrap()
    }

    /// Bytes of the device.
    fn up(&mut self) -> Vec<u8> {
        let bytes = self.client.transmit(self.now_ms).to_vec();
        self.client.sent(bytes.len());
        bytes
    }

    /// Carries bytes until nobody has more to say. Returns the bytes of the device.
    fn run(&mut self) -> usize {
        self.run_with(KEY)
    }

    /// The same with a door that has this key.
    fn run_with(&mut self, key: [u8; 16]) -> usize {
        let mut sum = 0;
        loop {
            let up = self.up();
            self.session.handle_bytes(self.now_ms, &up);
            while let Some(output) = self.session.poll_output() {
                match &output {
                    Output::WantKey { .. } => self.session.handle_key(Some(&key)),
                    Output::Opened { .. } => self.session.handle_opened(self.next, 5000, 0),
                    _ => {}
                }
                self.outputs.push(output);
            }
            let down = self.session.take_bytes();
            self.client.receive(&down, self.now_ms);
            sum += up.len();
            if up.is_empty() && down.is_empty() {
                return sum;
            }
        }
    }

    /// Gives the device the turn, as on a line with many.
    fn poll(&mut self) {
        self.session.send_packet(&Down::Poll);
        let bytes = self.session.take_bytes();
        self.client.receive(&bytes, self.now_ms);
    }

    fn payloads(&self) -> Vec<Vec<u8>> {
        let of = |output: &'_ Output| matches!(output, Output::Message(_));
        let messages = self.outputs.iter().filter(|output| of(output));
        let payload = |output: &'_ _| match output {
            Output::Message(message) => message.payload.clone(),
            _ => Vec::new(),
        };
        messages.map(payload).collect()
    }

    fn events(&mut self) -> Vec<Event> {
        std::iter::from_fn(|| self.client.event()).collect()
    }
}

#[test]
fn a_message_leaves_the_outbox_at_its_level() {
    let mut pair = pair();
    let number = pair.publish(b"1", Level::Site);
    pair.run();
    pair.session.handle_stored(1, Level::Disk, false);
    pair.run();
    assert!(!pair.client.is_empty());
    pair.session.handle_stored(1, Level::Site, false);
    pair.run();
    assert!(pair.client.is_empty());
    let opened = Event::Opened { refused_filters: 0 };
    assert_eq!(pair.events(), [opened, Event::Reached(number, Level::Site)]);
}

#[test]
fn a_level_that_cannot_be_had_is_answered_with_the_one_reached() {
    let mut pair = pair();
    pair.publish(b"1", Level::Site);
    pair.run();
    pair.session.handle_stored(1, Level::Disk, true);
    pair.run();
    assert_eq!(pair.events().pop(), Some(Event::Reached(0, Level::Disk)));
}

#[test]
fn a_message_for_central_stays_and_others_pass_it() {
    let mut pair = pair();
    pair.publish(b"1", Level::Central);
    for _ in 0..100 {
        let number = pair.publish(b"2", Level::Disk);
        pair.run();
        pair.session
            .handle_stored(u64::from(number) + 1, Level::Disk, false);
        pair.run();
    }
    assert_eq!(pair.payloads().len(), 101);
    assert!(!pair.client.is_empty());
    pair.session.handle_central(50);
    pair.run();
    assert!(pair.client.is_empty());
    assert_eq!(pair.events().pop(), Some(Event::Reached(0, Level::Central)));
}

#[test]
fn a_refused_message_uses_up_its_number() {
    let mut pair = pair();
    pair.publish(b"1", Level::Disk);
    pair.publish(b"2", Level::Disk);
    pair.run();
    pair.session.handle_refused(0, Refusal::NotPermitted);
    pair.session.handle_stored(2, Level::Disk, false);
    pair.run();
    assert!(pair.client.is_empty());
    let refused = Event::Refused(0, Refusal::NotPermitted);
    assert_eq!(
        pair.events()[1..],
        [refused, Event::Reached(1, Level::Disk)]
    );
}

#[test]
fn a_command_waits_until_it_is_carried_out() {
    let mut pair = pair();
    pair.run();
    pair.session.command(1, "valve", b"open").unwrap();
    assert_eq!(
        pair.session.command(2, "valve", b"shut"),
        Err(CommandError::Busy)
    );
    pair.run();
    let command = pair.client.command().unwrap();
    assert_eq!(
        (command.id, command.topic, command.payload),
        (1, &b"valve"[..], &b"open"[..])
    );
    // Messages pass a command that waits.
    pair.publish(b"1", Level::Memory);
    pair.run();
    pair.session.handle_stored(1, Level::Memory, false);
    pair.run();
    assert!(pair.client.is_empty());
    pair.client.command_done();
    pair.run();
    assert_eq!(pair.outputs.last(), Some(&Output::Done { id: 1 }));
    assert_eq!(pair.client.command(), None);
}

/// The gateway is on the other line's device: its messages must not be taken for the first one's.
#[test]
fn a_device_on_a_line_that_was_swapped_is_not_taken_for_another() {
    let (mut one, mut two) = (pair(), pair());
    two.session = Session::new(Rules::default(), [7; 8], 0);
    one.run();
    two.run();
    core::mem::swap(&mut one.session, &mut two.session);
    one.publish(b"of one", Level::Disk);
    one.run();
    assert!(one.payloads().is_empty());
    while one.payloads().is_empty() {
        one.now_ms = one.client.next_wakeup(one.now_ms).unwrap();
        one.run();
    }
    assert!(one.now_ms < 10_000, "{}", one.now_ms);
}

/// The frame with another bit in one byte of its packet, and with the checksum that belongs to it.
fn forged(line: &[u8], at: usize, link: &mut Link, is_inside: bool) -> Option<Vec<u8>> {
    let (mut cobs, mut plain) = (Cobs::default(), Vec::new());
    for byte in line {
        if let Step::Byte(byte) = cobs.push(*byte) {
            plain.push(byte);
        }
    }
    plain.truncate(plain.len() - CHECK_BYTES);
    *plain.get_mut(at)? ^= 1;
    let mut bytes = std::vec![0; 300];
    let mut frame = link.begin(&mut bytes, is_inside);
    frame.raw(&plain);
    let len = link.finish(frame, is_inside)?;
    bytes.truncate(len);
    Some(bytes)
}

/// Somebody without the key raised the device's lowest number, and messages were lost.
#[test]
fn nobody_on_the_line_changes_hello_or_proof() {
    for (at, is_proof) in (1..80).flat_map(|at| [(at, false), (at, true)]) {
        let mut pair = pair();
        pair.publish(b"1", Level::Disk);
        if is_proof {
            let hello = pair.up();
            pair.session.handle_bytes(0, &hello);
            pair.session.handle_key(Some(&KEY));
            let challenge = pair.session.take_bytes();
            pair.client.receive(&challenge, 0);
        }
        let attempt = pair.session.attempt.as_ref();
        let mut link = attempt.map_or(Link::default(), |attempt| attempt.link.clone());
        let Some(bytes) = forged(&pair.up(), at, &mut link, is_proof) else {
            assert!(at > 20);
            continue;
        };
        pair.session.handle_bytes(0, &bytes);
        pair.run();
        assert!(!pair.session.is_open(), "byte {at}, PROOF: {is_proof}");
    }
}

#[test]
fn a_device_that_wakes_up_sends_everything_in_two_round_trips() {
    let mut pair = pair();
    pair.client.trust_random();
    pair.publish(b"1", Level::Disk);
    pair.publish(b"2", Level::Disk);
    pair.client.finish();
    for _ in 0..2 {
        let up = pair.client.transmit(0).to_vec();
        pair.client.sent(up.len());
        pair.session.handle_bytes(0, &up);
        while let Some(output) = pair.session.poll_output() {
            match &output {
                Output::WantKey { .. } => pair.session.handle_key(Some(&KEY)),
                Output::Opened { .. } => pair.session.handle_opened(0, 0, 0),
                _ => {}
            }
            pair.outputs.push(output);
        }
        pair.session.handle_stored(2, Level::Disk, false);
        let down = pair.session.take_bytes();
        pair.client.receive(&down, 0);
    }
    assert_eq!(pair.payloads(), [b"1", b"2"]);
    pair.run();
    assert!(pair.client.is_idle());
    assert_eq!(pair.client.next_wakeup(0), None);
    assert_eq!(pair.outputs.last(), Some(&Output::Closed(Reason::Bye)));
}

/// Numbers on the line are one byte, and the gateway's log lost 256 of them.
#[test]
fn messages_that_come_with_the_proof_are_not_taken_for_older_ones() {
    let mut pair = pair();
    pair.publish(b"old", Level::Central);
    pair.run();
    for _ in 1..257 {
        let number = pair.publish(b"x", Level::Memory);
        pair.run();
        pair.session
            .handle_stored(u64::from(number) + 1, Level::Memory, false);
        pair.session.handle_stored(1, Level::Disk, false);
        pair.run();
    }
    pair.outputs.clear();
    pair.next = 1;
    pair.session = Session::new(Rules::default(), [3; 8], 0);
    pair.publish(b"new", Level::Disk);
    pair.run();
    let numbers = pair.outputs.iter().filter_map(|output| match output {
        Output::Message(message) => Some((message.number, &message.payload[..])),
        _ => None,
    });
    assert_eq!(numbers.collect::<Vec<_>>(), [(257, &b"new"[..])]);
}

/// A device with a key that says anything at all, in frames that pass every check.
#[test]
fn a_hostile_device_does_no_harm() {
    let mut opened = 0;
    for seed in 1..200u64 {
        let mut pair = pair();
        pair.session = pair.session.with_address(7);
        pair.client.set_address(7);
        let mut dice = seed;
        let mut roll = || {
            dice = dice
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (dice >> 33) as usize
        };
        for _ in 0..300 {
            let is_inside = roll() % 8 > 0;
            let mut link = pair
                .session
                .open
                .as_ref()
                .map_or(Link::new(Some(7)), |o| o.link.clone());
            let mut bytes = [0; 100];
            let mut frame = link.begin(&mut bytes, is_inside);
            for at in 0..roll() % 30 {
                let byte = [0, 1, 0x7f, 0xff, roll() as u8][roll() % 5];
                frame.byte(if at == 0 {
                    ((roll() % 9) << 4) as u8 | (byte & 15)
                } else {
                    byte
                });
            }
            let len = link.finish(frame, is_inside).unwrap_or_default();
            pair.session.handle_bytes(0, &bytes[..len]);
            while let Some(output) = pair.session.poll_output() {
                match output {
                    Output::WantKey { .. } => pair.session.handle_key(Some(&KEY)),
                    Output::Opened { first, .. } => pair.session.handle_opened(first, 0, 0),
                    Output::Message(message) => {
                        pair.session
                            .handle_stored(message.number + 1, Level::Disk, false);
                    }
                    _ => {}
                }
            }
            pair.session.take_bytes();
            if roll() % 20 == 0 {
                // The real device comes back, so that there is a session to harm.
                pair.client.connect(0);
                for _ in 0..4 {
                    pair.poll();
                    pair.run();
                }
                opened += usize::from(pair.session.is_open());
            }
        }
    }
    assert!(opened > 1000, "{opened}");
}

/// Numbers that leave no room for the next one, and a frame that is only a checksum.
#[test]
fn a_hostile_device_cannot_reach_the_end_of_the_numbers() {
    let mut pair = pair();
    pair.run();
    let mut link = pair.session.open.as_ref().unwrap().link.clone();
    let mut send_packet = |session: &mut Session, packet: &Up<'_>| {
        let mut bytes = [0; 100];
        let mut frame = link.begin(&mut bytes, true);
        packet.write(&mut frame);
        let len = link.finish(frame, true).unwrap();
        session.handle_bytes(0, &bytes[..len]);
    };
    let message = Publish {
        level: Level::Disk,
        number: 0xff,
        topic: 0,
        name: Some("a"),
        age: 0,
        key: None,
        payload: b"",
    };
    send_packet(
        &mut pair.session,
        &Up::Skip {
            from: 0,
            to: u64::MAX,
        },
    );
    send_packet(&mut pair.session, &Up::Publish(message));
    assert_eq!(pair.session.poll_output(), None);

    let mut session = Session::new(Rules::default(), [1; 8], 0).with_address(7);
    session.open = pair.session.open.take();
    let open = session.open.as_mut().unwrap();
    open.link = Link::new(Some(7));
    open.link.salt = 7;
    session.handle_bytes(0, &[2, 7, 1, 1, 1, 0]);
}

/// The device was reset after a minute. Its clock began anew, or went on.
#[test]
fn an_age_from_before_a_reset_is_known_if_the_clock_went_on() {
    for (keeps_ages, after, expected) in [(false, 500, None), (true, 70_500, Some(1500))] {
        let mut pair = pair();
        pair.now_ms = 70_000;
        pair.publish(b"old", Level::Disk);
        let outbox = core::mem::replace(&mut pair.client, client([5; 8], Ram::new())).into_outbox();
        pair.client = client([3; 8], outbox.keep_ages(keeps_ages));
        pair.now_ms = after;
        pair.publish(b"new", Level::Disk);
        pair.now_ms += 1000;
        pair.run();
        let ages = pair.outputs.iter().filter_map(|output| match output {
            Output::Message(message) => Some(message.age_ms),
            _ => None,
        });
        assert_eq!(ages.collect::<Vec<_>>(), [expected, Some(1000)]);
    }
}

/// Frame that the device would send in the session that is not open yet.
fn behind_proof(pair: &Pair, packet: &Up<'_>) -> Vec<u8> {
    let mut link = pair.session.attempt.as_ref().unwrap().link.clone();
    let mut bytes = std::vec![0; 100];
    let mut frame = link.begin(&mut bytes, true);
    packet.write(&mut frame);
    let len = link.finish(frame, true).unwrap();
    bytes.truncate(len);
    bytes
}

/// A damaged PROOF lost the session, and the messages after it were stored under the boot value of
/// the one before.
#[test]
fn a_message_behind_a_damaged_proof_waits_for_it() {
    let mut pair = pair();
    pair.run();
    pair.client = client([3; 8], Ram::new());
    let hello = pair.up();
    pair.session.handle_bytes(0, &hello);
    pair.session.poll_output();
    pair.session.handle_key(Some(&KEY));
    let publish = Publish {
        level: Level::Disk,
        number: 0,
        topic: 0,
        name: Some("a"),
        age: 0,
        key: None,
        payload: b"new",
    };
    let bytes = behind_proof(&pair, &Up::Publish(publish));
    pair.session.handle_bytes(0, &bytes);
    assert_eq!(pair.session.poll_output(), None);
}

/// A late PROOF of the session before was taken for a wrong one of the new session.
#[test]
fn a_late_proof_does_not_end_the_new_session() {
    let mut pair = pair();
    let hello = pair.up();
    pair.session.handle_bytes(0, &hello);
    pair.session.handle_key(Some(&KEY));
    let challenge = pair.session.take_bytes();
    pair.client.receive(&challenge, 0);
    let proof = pair.up();
    pair.session.handle_bytes(0, &proof);
    pair.session.handle_opened(0, 0, 0);
    pair.client = client([3; 8], Ram::new());
    let hello = pair.up();
    pair.session.handle_bytes(0, &hello);
    pair.session.handle_key(Some(&KEY));
    pair.session.handle_bytes(0, &proof);
    assert!(pair.session.attempt.is_some());
    assert_eq!(pair.session.counters().wrong_proofs, 0);
}

/// Nobody heard of a wrong key: the door was asked once, and the device ignored every answer.
#[test]
fn both_ends_hear_of_a_wrong_key() {
    let mut pair = pair();
    let (name, key) = ("press-7", [1; 16]);
    pair.client = Client::new(Device { name, key }, [2; 8]);
    for _ in 0..5 {
        pair.run();
        pair.now_ms = pair.client.next_wakeup(pair.now_ms).unwrap();
    }
    let name = name.into();
    assert_eq!(pair.outputs, std::vec![Output::WantKey { name }; 5]);
    assert_eq!(pair.events(), [Event::Denied(Denial::Unknown)]);
    // The right key is added while the device goes on trying.
    while !pair.session.is_open() {
        pair.run_with([1; 16]);
        pair.now_ms = pair.client.next_wakeup(pair.now_ms).unwrap();
    }
}

/// Somebody who looks for the fault of a line sees damage, gaps, and each answer.
#[test]
fn a_watched_session_hides_nothing() {
    let mut pair = pair();
    pair.session.watch(true);
    pair.session.handle_bytes(0, &[9, 9, 0, 3, 9, 9, 0]);
    pair.run();
    pair.publish(b"1", Level::Disk);
    pair.publish(b"2", Level::Disk);
    let mut bytes = pair.up();
    bytes[6] ^= 1;
    pair.session.handle_bytes(0, &bytes);
    pair.run();
    let texts = pair.outputs.iter().filter_map(|output| match output {
        Output::Heard(text) => Some(std::format!("> {text}")),
        Output::Said(text) => Some(std::format!("< {text}")),
        _ => None,
    });
    let starts = [
        "> a damaged frame, length 1",
        "> a frame of no session",
        "< Who",
        "> Hello",
        "< Challenge",
        "> Proof",
        "< Welcome",
        "> a damaged frame, length",
        "> Publish",
        "< Want(0)",
    ];
    let texts: Vec<_> = texts.collect();
    assert!(texts.len() >= starts.len(), "{texts:#?}");
    for (text, start) in texts.iter().zip(starts) {
        assert!(text.starts_with(start), "{start}: {texts:#?}");
    }
}

/// The answer was lost with the line, and no cluster ever will say that it has the message.
#[test]
fn a_message_for_central_does_not_stay_where_there_is_none() {
    let mut pair = pair();
    pair.publish(b"1", Level::Central);
    pair.run();
    let rules = Rules {
        has_central: false,
        ..Rules::default()
    };
    pair.session = Session::new(rules, [7; 8], 0);
    pair.next = 1;
    pair.client.connect(pair.now_ms);
    pair.run();
    assert!(pair.client.is_empty());
    assert_eq!(pair.events().pop(), Some(Event::Reached(0, Level::Disk)));
}
