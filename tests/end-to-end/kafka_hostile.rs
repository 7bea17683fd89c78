//! Attacks on the Kafka door: the attacker gets an error or is closed, and others are served.
//!
//! Bytes that lie are here. Valid requests in harmful amounts are in [`floods`].

mod floods;
mod target;

use std::time::Duration;

use kafka_wire::protocol::*;
use kafka_wire::{Bytes, Compression};

use target::Target;
use test_support::raw_kafka::groups::{Member, initing, joining, offsets_of};
use test_support::raw_kafka::topics::*;
use test_support::raw_kafka::{End, TIMEOUT, frame_of, framed};

/// A write of an attacker ends after so long: the door need not take its bytes.
const MOMENT: Duration = Duration::from_millis(5);

/// A request with any body; a flexible one has an empty list of tags after its header.
fn request(key: ApiKey, version: u8, flexible: bool, body: &[&[u8]]) -> Vec<u8> {
    let header = [0, key as u8, 0, version, 0, 0, 0, 1, 0xff, 0xff, 0];
    let header = &header[..10 + usize::from(flexible)];
    framed(&[header, &body.concat()].concat())
}

fn lies() -> Vec<(&'static str, Vec<u8>)> {
    const MAX: &[u8] = &[0x7f, 0xff, 0xff, 0xff];
    const VARINT_MAX: &[u8] = &[0xff, 0xff, 0xff, 0xff, 0x07];
    let old = |key, version, body: &[&[u8]]| request(key, version, false, body);
    let new = |key, version, body: &[&[u8]]| request(key, version, true, body);
    let produce = [0xff, 0xff, 0, 1, 0, 0, 0, 1];
    let topic = [0, 0, 0, 1, 0, 1, b't'];
    let metadata_1 = |body: &[&[u8]]| old(ApiKey::Metadata, 1, body);
    let metadata_12 = |body: &[&[u8]]| new(ApiKey::Metadata, 12, body);
    let produce_3 = |rest: &[&[u8]]| old(ApiKey::Produce, 3, &[&produce, &topic, &rest.concat()]);
    let tiny_topics = [1, 1, 0].repeat(2_000_000);
    vec![
        ("a size of 2 GiB", MAX.to_vec()),
        ("a negative size", vec![0xff; 4]),
        ("9 MB of Metadata", metadata_1(&[&vec![0; 9_000_000]])),
        ("9 MB of partitions", produce_3(&[MAX, &vec![0; 9_000_000]])),
        (
            "9 MB with records of 2 GiB",
            produce_3(&[&[0, 0, 0, 1, 0, 0, 0, 0], MAX, &vec![0; 9_000_000]]),
        ),
        ("an empty frame", framed(&[])),
        ("half a header", framed(&[0, 3, 0, 1])),
        ("HTTP", b"GET / HTTP/1.1\r\n\r\n".to_vec()),
        ("TLS", vec![0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3]),
        (
            "a client id past the end",
            framed(&[0, 3, 0, 1, 0, 0, 0, 1, 0x7f, 0xff]),
        ),
        (
            "2^31 tags in the header",
            old(ApiKey::Metadata, 12, &[VARINT_MAX]),
        ),
        ("2^31 topics", metadata_1(&[MAX])),
        ("2^31 compact topics", metadata_12(&[VARINT_MAX])),
        ("a varint without end", metadata_12(&[&[0xff; 100]])),
        (
            "2^31 tags",
            metadata_12(&[&[1, 0, 0], VARINT_MAX, &[0; 500_000]]),
        ),
        (
            "a tag past the end",
            metadata_12(&[&[1, 0, 0, 1, 0], VARINT_MAX]),
        ),
        (
            "a name that is no UTF-8",
            metadata_1(&[&[0, 0, 0, 1, 0, 1, 0xff]]),
        ),
        ("2^31 partitions", produce_3(&[MAX])),
        (
            "records of 2 GiB",
            produce_3(&[&[0, 0, 0, 1, 0, 0, 0, 0], MAX]),
        ),
        (
            "two million topics",
            new(
                ApiKey::Produce,
                9,
                &[&[0], &produce[2..], VARINT_MAX, &tiny_topics],
            ),
        ),
        (
            "nested arrays",
            old(ApiKey::CreateTopics, 2, &[MAX, &[0; 8], MAX, &[0; 4], MAX]),
        ),
        (
            "250,000 groups",
            new(
                ApiKey::DescribeGroups,
                5,
                &[&[0x91, 0xa1, 0x0f], &[1; 250_000], &[0, 0]],
            ),
        ),
    ]
}

#[test]
fn a_frame_that_lies_closes_its_connection() {
    let (target, lies) = (Target::start(), lies());
    for (name, bytes) in &lies {
        let mut client = target.client();
        client.send_bytes(bytes, TIMEOUT);
        assert_eq!(client.frame(TIMEOUT), Err(End::Closed), "{name}");
    }
    target.survived(&format!("{} frames that lie", lies.len()));
}

/// Frames of valid requests: some that do work, and an empty one of each kind and version.
fn valid_frames() -> (Vec<Vec<u8>>, Vec<Vec<u8>>) {
    struct Empty(Vec<Vec<u8>>);
    impl EachRequest for Empty {
        fn visit<R: Request>(&mut self) {
            let versions = R::VERSIONS.0..=R::VERSIONS.1;
            self.0
                .extend(versions.map(|version| frame_of(version, &R::default())));
        }
    }
    let mut empty = Empty(Vec::new());
    for_each_request(&mut empty);
    let working = vec![
        frame_of(7, &producing("t", batch(&["v"]).into_bytes())),
        frame_of(11, &fetching("t", 0)),
        frame_of(12, &fetching("t", 0).with_session_epoch(0)),
        frame_of(7, &offset_at("t", 5)),
        frame_of(
            5,
            &creating(vec![new_topic("n", 1, &[("retention.ms", "1")])]).with_validate_only(true),
        ),
        frame_of(4, &configs_of("t")),
        frame_of(3, &joining("g", &["a"], &"m".into())),
        frame_of(7, &Member::outside("o").committing("t", 1, "m")),
        frame_of(7, &offsets_of("o", "t")),
        frame_of(4, &initing(Some("x"))),
    ];
    (working, empty.0)
}

#[test]
fn empty_mutated_and_half_requests_stop_nobody() {
    let target = Target::start();
    let (working, empty) = valid_frames();
    for frame in &empty {
        let mut client = target.client();
        client.send_bytes(frame, TIMEOUT);
        let _ = client.frame(MOMENT);
    }
    let seed = test_support::seed();
    let mut rng = fastrand::Rng::with_seed(seed);
    for _ in 0..1000 {
        let mut frame = rng.choice(&working).unwrap().clone();
        for _ in 0..rng.usize(1..4) {
            // Behind the header; runs of one byte make the largest and the smallest numbers.
            let at = rng.usize(17..frame.len());
            let end = frame.len().min(at + rng.choice([1, 1, 4, 8]).unwrap());
            frame[at..end].fill(rng.choice([0, 1, 0x7f, 0x80, 0xff]).unwrap());
        }
        if rng.u8(..10) == 0 {
            frame.truncate(rng.usize(..frame.len()));
        }
        let mut client = target.client();
        client.send_bytes(&frame, TIMEOUT);
        let _ = client.frame(MOMENT);
    }
    target.survived(&format!("{} empty and 1,000 mutated requests", empty.len()));
}

#[test]
fn compression_bombs_are_refused_in_all_codecs() {
    let zeros = [record(Bytes::from(vec![0; 130 << 20]))];
    let bombs: Vec<_> = Compression::ALL[1..]
        .iter()
        .map(|codec| batch_of(*codec, &zeros))
        .collect();
    let target = Target::start();
    target.at_once(16, |number| {
        let bomb = &bombs[number % bombs.len()];
        assert!(bomb.bytes().len() < 8_000_000, "the topic allows its size");
        let refused = target.client().produce("t", bomb);
        assert_eq!(
            refused,
            Err(ErrorCode::MESSAGE_TOO_LARGE),
            "{}",
            bomb.compression()
        );
    });
    target.survived("16 bombs of 130 MiB in four codecs");
}

#[test]
fn a_thousand_connections_that_announce_8_mib_and_stall_hold_up_nobody() {
    let target = Target::start();
    // The size and the header of a `Produce`.
    let begin = [0, 0x80, 0, 0, 0, 0, 0, 9, 0, 0, 0, 1, 0xff, 0xff, 0];
    let mut slow: Vec<_> = (0..1000).map(|_| target.client()).collect();
    for client in &mut slow {
        client.send_bytes(&begin, MOMENT);
    }
    let most = vec![0; 7 << 20];
    for client in &mut slow[..40] {
        client.send_bytes(&most, MOMENT);
    }
    for _ in 0..4 {
        std::thread::sleep(Duration::from_millis(300));
        slow.iter_mut()
            .skip(40)
            .for_each(|client| _ = client.send_bytes(&[0], MOMENT));
    }
    target.survived("1,000 slow connections that announce 8 MiB");
}
