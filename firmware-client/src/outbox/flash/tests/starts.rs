//! A device whose `random` is the same at every start never seals under the same keys twice.

use super::*;
use crate::gateway::{Output, Rules, Session};
use crate::{Client, Device};

const DEVICE: Device = Device {
    name: "press-7",
    key: [7; 16],
};

/// Starts the device, which may queue a message, and says its HELLO.
fn start(flash: Simulated, payload: Option<&[u8]>) -> (Client<'static, Tested>, Vec<u8>) {
    let mut client = Client::with_outbox(DEVICE, [1; 8], Tested::new(flash));
    let topic = client.topic("dev/press-7/secret").unwrap();
    if let Some(payload) = payload {
        let _ = client.publish(topic, b"", payload, Level::Disk, 0);
    }
    let hello = take(&mut client);
    (client, hello)
}

fn take(client: &mut Client<Tested>) -> Vec<u8> {
    let bytes = client.transmit(0).to_vec();
    client.sent(bytes.len());
    bytes
}

/// The answer of a gateway that seals, always with the same nonce of its own.
fn challenge(hello: &[u8]) -> Vec<u8> {
    let rules = Rules {
        seal: true,
        ..Rules::default()
    };
    let mut gateway = Session::new(rules, [3; 8], 0);
    gateway.handle_bytes(0, hello);
    let asked = gateway.poll_output();
    assert!(matches!(asked, Some(Output::WantKey { .. })), "{asked:?}");
    gateway.handle_key(Some(&DEVICE.key));
    gateway.take_bytes()
}

#[test]
fn a_replayed_handshake_gets_no_sealed_frame() {
    for payload in [None, Some(&b"secret"[..])] {
        let (mut client, hello) = start(Simulated::new(), payload);
        let recorded = challenge(&hello);
        client.receive(&recorded, 0);
        assert!(!take(&mut client).is_empty(), "the real handshake goes on");

        let (mut client, hello) = start(client.into_outbox().into_inner(), payload);
        client.receive(&recorded, 0);
        assert_eq!(take(&mut client), [], "the replay is not answered");
        client.receive(&challenge(&hello), 0);
        assert!(!take(&mut client).is_empty(), "a real gateway is");
    }
}

#[test]
fn a_count_that_was_used_never_comes_again_whenever_the_power_fails() {
    for seed in 0..500 {
        let mut dice = Simulated::new();
        dice.noise = seed;
        let mut flash = Simulated::new();
        flash.bytes.truncate((2 + seed as usize % 3) * SECTOR);
        let power = flash.power.clone();
        let mut used = Vec::new();
        for _ in 0..60 {
            power.set(1 + usize::from(dice.noise()) * 6);
            let mut outbox = Tested::new(flash);
            outbox.start([1; 8]);
            let count = outbox.starts().unwrap();
            if dice.noise() < 128 {
                let _ = push(&mut outbox, &[7; 40]);
            }
            outbox.note_start();
            // The gateway acknowledges everything, which also makes room in a full outbox.
            while let Some(entry) = outbox.find(0).filter(|_| power.get() > 0) {
                outbox.free(entry.number);
            }
            if power.get() > 0 {
                used.push(count);
                outbox.note_received(1);
            }
            flash = outbox.into_inner();
        }
        assert!(used.len() > 20, "seed {seed}: {used:?}");
        assert!(used.is_sorted_by(|a, b| a < b), "seed {seed}: {used:?}");
    }
}

#[test]
fn starts_without_an_answer_write_nothing_and_an_answer_is_written_once() {
    let (client, _) = start(Simulated::new(), None);
    let flash = client.into_outbox().into_inner();
    let before = flash.bytes.clone();
    let (client, _) = start(flash, None);
    let flash = client.into_outbox().into_inner();
    assert_eq!(flash.bytes, before);

    let mut outbox = Tested::new(flash);
    outbox.start([1; 8]);
    push(&mut outbox, b"one").unwrap();
    outbox.note_start();
    push(&mut outbox, b"two").unwrap();
    let before = outbox.flash.bytes.clone();
    outbox.note_start();
    assert_eq!(outbox.flash.bytes, before);
}

#[test]
fn a_full_outbox_counts_starts_and_keeps_room_for_commands() {
    let mut outbox = Tested::new(Simulated::new());
    outbox.start([1; 8]);
    while push(&mut outbox, &[7; 40]).is_ok() {}
    let waiting = all(&mut outbox);
    let mut counts = Vec::new();
    for _ in 0..20 {
        outbox = Tested::new(outbox.into_inner());
        outbox.start([1; 8]);
        counts.push(outbox.starts());
        outbox.note_start();
    }
    assert!(counts[..4].is_sorted_by(|a, b| a < b), "{counts:?}");
    (1..=4).for_each(|id| outbox.note_received(id));
    outbox = Tested::new(outbox.into_inner());
    assert_eq!(outbox.start([1; 8]).received, 4);
    assert_eq!(all(&mut outbox), waiting);
}
