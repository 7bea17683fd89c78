//! Hostile bytes allocate little and never panic: an allocator that counts watches every decoder.
//!
//! "Little" is a multiple of what was received, never of what was claimed. The bytes come from a
//! seed; a failure names it.
#![allow(unsafe_code, clippy::unwrap_used, missing_docs)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::any::type_name;
use std::cell::Cell;

use kafka_wire::protocol::{
    EachRequest, ErrorCode, Message, REQUEST_BYTES_MAX, Request, for_each_request,
    parse_request_header,
};
use kafka_wire::{BatchBuilder, BatchRules, Bytes, Compression, Record, RecordBatch};

struct Counting;

thread_local! {
    static LIVE: Cell<usize> = const { Cell::new(0) };
    static PEAK: Cell<usize> = const { Cell::new(0) };
}

fn grown(bytes: usize) {
    let live = LIVE.get().saturating_add(bytes);
    LIVE.set(live);
    PEAK.set(PEAK.get().max(live));
}

// SAFETY: hands every call on to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        grown(layout.size());
        // SAFETY: the caller's promises are those `System` asks for.
        unsafe { System.alloc(layout) }
    }

    /// Counts as growth in place, which it is for large blocks.
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        LIVE.set(LIVE.get().saturating_sub(layout.size()));
        grown(bytes);
        // SAFETY: the caller's promises are those `System` asks for.
        unsafe { System.realloc(pointer, layout, bytes) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        LIVE.set(LIVE.get().saturating_sub(layout.size()));
        // SAFETY: the caller's promises are those `System` asks for.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Most bytes `work` had allocated at one time.
fn peak_bytes(work: impl FnOnce()) -> usize {
    LIVE.set(0);
    PEAK.set(0);
    work();
    PEAK.get()
}

/// A reader of one message in one version.
type Decode = fn(&mut Bytes, i16) -> bool;

fn decode<M: Message>(from: &mut Bytes, version: i16) -> bool {
    M::decode(from, version).is_ok()
}

/// The readers of all requests and of all responses; a request with its newest version.
#[derive(Default)]
struct Decoders {
    all: Vec<(&'static str, Decode)>,
    requests: Vec<(&'static str, Decode, i16)>,
}

impl EachRequest for Decoders {
    fn visit<R: Request>(&mut self) {
        self.all.push((type_name::<R>(), decode::<R>));
        self.all
            .push((type_name::<R::Response>(), decode::<R::Response>));
        self.requests
            .push((type_name::<R>(), decode::<R>, R::VERSIONS.1));
    }
}

fn decoders() -> Decoders {
    let mut decoders = Decoders::default();
    for_each_request(&mut decoders);
    decoders
}

/// Arrays reserve up to 1,024 elements before they are read, tags 40 bytes per byte left.
fn allowed_bytes(received: usize) -> usize {
    (2 << 20) + 128 * received
}

/// Bytes that look like lengths often enough to get deep into a decoder.
fn hostile_bytes(rng: &mut fastrand::Rng, bytes: usize) -> Bytes {
    let byte = |rng: &mut fastrand::Rng| match rng.u8(..10) {
        0..4 => 0,
        4..6 => rng.u8(..8),
        6 => 0xff,
        7 => 0x7f,
        _ => rng.u8(..),
    };
    (0..bytes).map(|_| byte(rng)).collect()
}

#[test]
fn hostile_bodies_allocate_by_what_was_received() {
    let decoders = decoders().all;
    for seed in 0..80_000 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let size = rng.usize(..200);
        let body = hostile_bytes(&mut rng, size);
        let (name, decode) = decoders[rng.usize(..decoders.len())];
        let version = rng.i16(-1..20);
        let mut from = body.clone();
        let peak = peak_bytes(|| _ = decode(&mut from, version));
        let allowed = allowed_bytes(size);
        assert!(
            peak <= allowed,
            "seed {seed}, {name} {version}: {peak} bytes of {body:?}"
        );
    }
}

#[test]
fn the_largest_count_in_front_of_every_body_allocates_by_what_was_received() {
    let counts: [&[u8]; 4] = [
        &[0x7f, 0xff, 0xff, 0xff],
        &[0xff, 0xff, 0xff, 0xff, 0x07],
        &[0xff, 0xff, 0xff, 0xff, 0x0f],
        &[0, 0, 0x7f, 0xff, 0xff, 0xff],
    ];
    for (name, decode) in decoders().all {
        for version in 0..20 {
            for count in counts {
                for zeros in [0, 3, 100, 30_000] {
                    let body = [count, &vec![0; zeros][..]].concat();
                    let (size, mut from) = (body.len(), Bytes::from(body));
                    let peak = peak_bytes(|| _ = decode(&mut from, version));
                    assert!(
                        peak <= allowed_bytes(size),
                        "{name} {version} {size}: {peak}"
                    );
                }
            }
        }
    }
}

/// Bytes of 1 are valid anywhere in a flexible version: an empty string, an empty array, one
/// tagged field. A count at each place among them meets every array and every list of tags.
#[test]
fn the_largest_request_of_each_kind_takes_at_most_8_mb() {
    // 8,191, 16,383 and 32,767 elements, and as many as the bytes can hold.
    let counts: [&[u8]; 4] = [
        &[0x80, 0x40],
        &[0x80, 0x80, 1],
        &[0x80, 0x80, 2],
        &[0xff, 0xff, 0x7f],
    ];
    let requests = decoders().requests;
    let mut worst = 0;
    for (bytes, count) in [32 << 10, REQUEST_BYTES_MAX]
        .into_iter()
        .flat_map(|b| counts.map(|c| (b, c)))
    {
        for at in 0..40 {
            let mut body = vec![1; bytes];
            body[at..at + count.len()].copy_from_slice(count);
            let body = Bytes::from(body);
            for (name, decode, version) in &requests {
                let peak = peak_bytes(|| _ = decode(&mut body.clone(), *version));
                assert!(peak <= 8_000_000, "{name}, {count:?} at {at}: {peak}");
                worst = worst.max(peak);
            }
        }
    }
    assert!(worst > 1_000_000, "the counts met no array: {worst}");
}

#[test]
fn hostile_headers_never_panic() {
    for seed in 0..20_000 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let size = rng.usize(..40);
        let mut header = hostile_bytes(&mut rng, size);
        let peak = peak_bytes(|| drop(parse_request_header(&mut header)));
        assert!(peak < 1 << 16, "seed {seed}: {peak}");
    }
}

#[test]
fn hostile_records_allocate_by_what_was_received_and_what_the_cap_allows() {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record::default());
    let head = builder.build(0, 0).bytes()[..61].to_vec();
    let cap_bytes = 64 << 10;
    for seed in 0..20_000 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let size = rng.usize(..300);
        let payload = hostile_bytes(&mut rng, size);
        let mut bytes = [&head[..], &payload[..]].concat();
        let length = (bytes.len() - 12) as i32;
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[22] = rng.u8(..5);
        bytes[23..27].copy_from_slice(&i32::MAX.to_be_bytes());
        bytes[57..61].copy_from_slice(&i32::MAX.to_be_bytes());
        let batch = RecordBatch::parse_stored(bytes.into()).unwrap();
        let peak = peak_bytes(|| {
            if let Ok(records) = batch.records(cap_bytes) {
                records.for_each(drop);
            }
        });
        // The codecs' own tables, then twice the cap while a vector grows.
        assert!(
            peak <= (512 << 10) + 2 * cap_bytes,
            "seed {seed}: {peak} bytes"
        );
    }
}

#[test]
fn a_bomb_is_refused_within_the_cap() {
    let mut builder = BatchBuilder::new(Compression::None);
    let value = Some(Bytes::from(vec![0; 100 << 20]));
    builder.push(&Record {
        value,
        ..Record::default()
    });
    let plain = builder.build(0, 0);
    for codec in Compression::ALL.into_iter().skip(1) {
        let mut builder = BatchBuilder::new(codec);
        let (_, record) = plain.records(usize::MAX).unwrap().next().unwrap().unwrap();
        builder.push(&record);
        let bomb = builder.build(0, 0);
        assert!(bomb.bytes().len() < plain.bytes().len() / 20, "{codec}");
        let cap_bytes = 9 << 20;
        let mut refused = None;
        let peak = peak_bytes(|| refused = bomb.validate(&rules(cap_bytes), |_| {}).err());
        assert_eq!(refused.unwrap().code, ErrorCode::MESSAGE_TOO_LARGE);
        let block_bytes = if codec == Compression::Lz4 {
            4 << 20
        } else {
            0
        };
        let allowed = cap_bytes + block_bytes + (512 << 10);
        assert!(peak <= allowed, "{codec}: {peak} bytes");
    }
}

fn rules(decompressed_bytes_max: usize) -> BatchRules {
    BatchRules {
        decompressed_bytes_max,
        needs_keys: false,
        timestamps_ms: 0..=i64::MAX,
    }
}

#[test]
fn checking_an_uncompressed_batch_allocates_nothing() {
    let mut builder = BatchBuilder::new(Compression::None);
    (0..100).for_each(|_| builder.push(&Record::default()));
    let (batch, mut seen) = (builder.build(0, 0), 0);
    let peak = peak_bytes(|| _ = batch.validate(&rules(0), |_| seen += 1));
    assert_eq!((peak, seen), (0, 100));
}

/// Two bytes on the wire became 64 in memory, for each of a million headers.
#[test]
fn a_record_of_a_million_empty_headers_is_refused_before_it_takes_memory() {
    let header = kafka_wire::Header::default();
    let mut builder = BatchBuilder::new(Compression::Lz4);
    builder.push(&Record {
        headers: vec![header; 1_000_000],
        ..Record::default()
    });
    let batch = builder.build(0, 0);
    let peak = peak_bytes(|| {
        let mut records = batch.records(32 << 20).unwrap();
        assert!(records.next().is_some_and(|record| record.is_err()));
    });
    assert!(peak < 8 << 20, "{peak} bytes");
}
