//! The example of `PROTOCOL.md`, made by this code.

use std::string::String;
use std::vec::Vec;

use crate::proof::Greeting;
use crate::seal::Sealer;
use crate::wire::down::{Ack, Welcome};
use crate::wire::link::Link;
use crate::wire::up::{Hello, Proof, Publish};
use crate::wire::{Down, Frame, Level, Up};

const KEY: &[u8; 16] = b"16 secret bytes!";

fn line(link: &mut Link, is_inside: bool, write: impl FnOnce(&mut Frame<'_>)) -> String {
    let mut bytes = [0; 200];
    let mut frame = link.begin(&mut bytes, is_inside);
    write(&mut frame);
    let len = link.finish(frame, is_inside).unwrap();
    bytes[..len]
        .iter()
        .map(|byte| std::format!("{byte:02x}"))
        .collect()
}

const FIRST: Publish<'_> = Publish {
    level: Level::Disk,
    number: 0,
    topic: 0,
    name: Some("t"),
    age: 0,
    key: None,
    payload: b"21.5",
};

fn packets() -> Vec<(&'static str, String)> {
    let (boot, device_nonce, gateway_nonce, name) = (&[1; 8], &[2; 8], &[3; 8], "press-7");
    let greeting = Greeting {
        boot,
        device_nonce,
        gateway_nonce,
        name,
    };
    let (version, nonce) = (1, *device_nonce);
    let hello = Hello {
        version,
        boot: *boot,
        nonce,
        name,
    };
    let gateway = greeting.prove_gateway(KEY, false);
    let (nonce, proof) = (*gateway_nonce, gateway.proof);
    let said = b"\x00\x00\x00\x80\x02\x01\x05valve";
    let proof_packet = Proof {
        said,
        proof: greeting.prove_device(KEY, said).proof,
    };
    let (refused_filters, next, time_ms) = (0, 0, 1_800_000_000_000);
    let welcome = Welcome {
        refused_filters,
        next,
        time_ms,
        window: 32,
        frame_bytes_max: 4096,
    };
    let second = Publish {
        number: 1,
        name: None,
        ..FIRST
    };
    let ack = Ack {
        level: Level::Disk,
        is_final: false,
        from: 0,
        count: 2,
    };
    let link = &mut Link::default();
    let challenge = Down::Challenge {
        is_sealed: false,
        nonce,
        proof,
    };
    let mut packets = Vec::new();
    packets.push((
        "hello",
        line(link, false, |frame| Up::Hello(hello).write(frame)),
    ));
    packets.push((
        "challenge",
        line(link, false, |frame| challenge.write(frame)),
    ));
    link.salt = gateway.salt;
    packets.push((
        "proof",
        line(link, true, |frame| Up::Proof(proof_packet).write(frame)),
    ));
    packets.push((
        "welcome",
        line(link, true, |frame| Down::Welcome(welcome).write(frame)),
    ));
    packets.push((
        "publish0",
        line(link, true, |frame| Up::Publish(FIRST).write(frame)),
    ));
    packets.push((
        "publish1",
        line(link, true, |frame| Up::Publish(second).write(frame)),
    ));
    packets.push(("ack", line(link, true, |frame| Down::Ack(ack).write(frame))));
    link.sealer = Some(Sealer::new(KEY, device_nonce, gateway_nonce, true));
    // PROOF has counter 0.
    line(link, true, |frame| Up::Ping.write(frame));
    packets.push((
        "sealed",
        line(link, true, |frame| Up::Publish(FIRST).write(frame)),
    ));
    packets
}

/// Somebody who has only the document and a library for HMAC arrives at the same proof.
#[test]
fn the_document_spells_out_the_input_of_a_proof() {
    use hmac::{Hmac, KeyInit, Mac};
    let document = include_str!("../../../PROTOCOL.md");
    let (_, rest) = document.split_once("is the HMAC of").unwrap();
    let digits: String = rest.split("```").nth(1).unwrap()["text".len()..]
        .lines()
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    let input: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
    let mac = Hmac::<sha2::Sha256>::new_from_slice(KEY).unwrap();
    let mac = mac.chain_update(input).finalize().into_bytes();
    let proof: String = mac[..16].iter().map(|b| std::format!("{b:02x}")).collect();
    assert!(packets()[1].1.contains(&proof), "{proof}");
}

#[test]
fn the_example_in_the_document_is_right() {
    let document = include_str!("../../../PROTOCOL.md");
    for (name, bytes) in packets() {
        assert!(
            document.contains(&std::format!("`{bytes}`")),
            "{name} is {bytes}"
        );
    }
}
