//! Frames and packets: what goes in comes out, and what is damaged does not.

mod example;

use std::vec::Vec;

use super::cobs::{Cobs, Step, encode, gap};
use super::crc::crc32c;
use super::down::{Ack, Down, Pong, Refusal, Welcome};
use super::fields::Reader;
use super::frame::{Frame, checked};
use super::up::{Hello, Proof, Publish, Up};
use super::{Level, nearest};

fn encoded(plain: &[u8]) -> Vec<u8> {
    let from = gap(plain.len() + 20);
    let mut bytes = std::vec![0xee; from + plain.len() + 20];
    bytes[from..from + plain.len()].copy_from_slice(plain);
    let len = encode(&mut bytes, from, from + plain.len()).unwrap();
    bytes.truncate(len);
    bytes
}

fn decoded(line: &[u8]) -> Option<Vec<u8>> {
    let (mut cobs, mut out) = (Cobs::default(), Vec::new());
    for byte in line {
        match cobs.push(*byte) {
            Step::Byte(byte) => out.push(byte),
            Step::Nothing => {}
            Step::End => return Some(out),
            Step::Broken => return None,
        }
    }
    None
}

#[test]
fn checksum_is_castagnoli() {
    assert_eq!(crc32c(0, b"123456789"), 0xe306_9283);
    assert_eq!(crc32c(crc32c(0, b"1234"), b"56789"), 0xe306_9283);
}

#[test]
fn cobs_is_as_published() {
    assert_eq!(encoded(&[0x11, 0x22, 0, 0x33]), [3, 0x11, 0x22, 2, 0x33, 0]);
    assert_eq!(encoded(&[0, 0]), [1, 1, 1, 0]);
}

#[test]
fn frames_of_every_length_return() {
    for len in 0..1100usize {
        for zeros in [usize::MAX, 1, 2, 7, 254, 255] {
            let byte = |i: usize| {
                if i % zeros == zeros - 1 {
                    0
                } else {
                    i as u8 | 1
                }
            };
            let plain: Vec<u8> = (0..len).map(byte).collect();
            let line = encoded(&plain);
            assert!(!line[..line.len() - 1].contains(&0));
            assert_eq!(decoded(&line), Some(plain));
        }
    }
}

#[test]
fn numbers_are_found_by_their_low_byte() {
    assert_eq!(nearest(300, 0x2a), Some(298));
    assert_eq!(nearest(300, 0x01), Some(257));
    assert_eq!(nearest(250, 3), Some(259));
    assert_eq!(nearest(3, 250), None);
}

fn line(write: impl FnOnce(&mut Frame<'_>)) -> Vec<u8> {
    let mut bytes = [0; 300];
    let mut frame = Frame::new(&mut bytes, None);
    write(&mut frame);
    let len = frame.finish(7).unwrap();
    bytes[..len].to_vec()
}

#[test]
fn packets_of_the_device_return() {
    let hello = Hello {
        version: 1,
        boot: [1; 8],
        nonce: [2; 8],
        name: "press-7",
    };
    let publish = Publish {
        level: Level::Site,
        number: 9,
        topic: 4,
        name: Some("dev/press-7/temperature"),
        age: 300,
        key: Some(b"k"),
        payload: b"21.5",
    };
    let packets = [
        Up::Hello(hello),
        Up::Proof(Proof {
            said: &[1, 1, b'#'],
            proof: [5; 16],
        }),
        Up::Publish(publish),
        Up::Publish(Publish {
            name: None,
            key: None,
            ..publish
        }),
        Up::Got(77),
        Up::Ping,
        Up::Over { is_more: true },
        Up::Bye,
        Up::Skip {
            from: 3,
            to: 1 << 40,
        },
    ];
    for packet in packets {
        let frame = decoded(&line(|frame| packet.write(frame))).unwrap();
        assert_eq!(Up::parse(checked(&frame, 7).unwrap()), Some(packet));
        assert_eq!(checked(&frame, 8), None, "another session");
    }
}

#[test]
fn packets_of_the_gateway_return() {
    let welcome = Welcome {
        refused_filters: 2,
        next: 1 << 33,
        time_ms: 1_800_000_000_000,
        window: 32,
        frame_bytes_max: 4096,
    };
    let packets = [
        Down::Challenge {
            is_sealed: true,
            nonce: [3; 8],
            proof: [4; 16],
        },
        Down::Welcome(welcome),
        Down::Ack(Ack {
            level: Level::Disk,
            is_final: true,
            from: 250,
            count: 9,
        }),
        Down::Refused {
            number: 7,
            reason: Refusal::BadTopic,
        },
        Down::Command {
            id: 8,
            topic: b"valve",
            payload: b"open",
        },
        Down::Pong(Pong {
            time_ms: 5,
            central: 300,
            level: Level::Disk,
        }),
        Down::Who,
        Down::Poll,
        Down::Want(6),
    ];
    for packet in packets {
        let frame = decoded(&line(|frame| packet.write(frame))).unwrap();
        assert_eq!(Down::parse(checked(&frame, 7).unwrap()), Some(packet));
    }
}

#[test]
fn a_small_message_costs_ten_bytes() {
    let publish = Publish {
        level: Level::Disk,
        number: 1,
        topic: 0,
        name: None,
        age: 0,
        key: None,
        payload: b"21.5",
    };
    assert_eq!(
        line(|frame| Up::Publish(publish).write(frame)).len(),
        4 + 10
    );
}

/// The fields are those of postcard, which other languages have, too.
#[test]
fn fields_have_the_form_of_postcard() {
    let name = "press-7";
    let packets = (1u8, [1u8; 8], [2u8; 8], name);
    let hello = Hello {
        version: 1,
        boot: [1; 8],
        nonce: [2; 8],
        name,
    };
    let frame = decoded(&line(|frame| Up::Hello(hello).write(frame))).unwrap();
    let body = checked(&frame, 7).unwrap();
    assert_eq!(body[1..], postcard::to_vec(&packets).unwrap());
    for number in [0, 127, 128, 300, u64::from(u32::MAX), u64::MAX] {
        let bytes = postcard::to_vec(&number).unwrap();
        let mut fields = Reader::new(&bytes);
        let read = fields.number();
        assert_eq!((read, fields.is_whole()), (number, true));
    }
}

#[test]
fn a_packet_that_is_cut_is_none() {
    let body = [0x50, 1, 0, 0, 0, 5, b'v', b'a', b'l', b'v', b'e'];
    assert!(Down::parse(&body).is_some());
    for len in 0..body.len() {
        assert_eq!(Down::parse(&body[..len]), None);
    }
    assert_eq!(
        Up::parse(&[0x80, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1]),
        None
    );
}
