//! Frames of a client in any split, and those that no client may send.

use super::*;

/// A frame as a client sends it: masked.
pub(in crate::websocket) fn masked(first: u8, payload: &[u8]) -> Vec<u8> {
    const MASK: [u8; 4] = [0x37, 0xfa, 0x21, 0x3d];
    let mut bytes = frame(first, payload);
    let head = bytes.len() - payload.len();
    (bytes[0], bytes[1]) = (first, bytes[1] | 0x80);
    let payload = payload.iter().zip(MASK.iter().cycle());
    let payload: Vec<u8> = payload.map(|(byte, mask)| byte ^ mask).collect();
    bytes.truncate(head);
    [bytes, MASK.to_vec(), payload].concat()
}

const LAST: u8 = 0x80;

/// All payload, read in parts of `part_bytes`.
fn read(frames: &mut Frames, bytes: &[u8], part_bytes: usize) -> Result<Vec<u8>, &'static str> {
    let mut payload = Vec::new();
    for part in bytes.chunks(part_bytes) {
        let mut part = part.to_vec();
        let count = frames.read(&mut part)?;
        payload.extend_from_slice(&part[..count]);
    }
    Ok(payload)
}

#[test]
fn payload_is_whole_however_it_is_split() {
    let long: Vec<u8> = (0..70_000_u32).map(|at| at as u8).collect();
    let bytes = [
        masked(LAST | BINARY, b"first"),
        masked(BINARY, b""),
        masked(LAST | PING, b"are you there"),
        masked(CONTINUATION, &long[..300]),
        masked(LAST | PONG, b"unasked"),
        masked(LAST | CONTINUATION, &long[300..]),
        masked(LAST | BINARY, b"last"),
    ];
    let expected = [b"first", &long[..], b"last"].concat();
    for part_bytes in [1, 2, 3, 5, 7, 64, 1000, 1 << 20] {
        let mut frames = Frames::default();
        let payload = read(&mut frames, &bytes.concat(), part_bytes);
        assert!(payload.unwrap() == expected, "in parts of {part_bytes}");
        assert_eq!(frames.take_ping().as_deref(), Some(&b"are you there"[..]));
        assert_eq!((frames.take_ping(), frames.closed()), (None, None));
    }
}

#[test]
fn nothing_is_read_behind_a_good_bye() {
    let mut frames = Frames::default();
    let bytes = [
        masked(LAST | BINARY, b"a"),
        masked(LAST | CLOSE, &[3, 0xe8]),
        masked(LAST | BINARY, b"b"),
    ];
    assert_eq!(read(&mut frames, &bytes.concat(), 100), Ok(b"a".to_vec()));
    assert_eq!(frames.closed(), Some(NORMAL));
}

#[test]
fn frames_that_no_client_may_send_end_the_connection() {
    let wrong = [
        (masked(LAST | TEXT, b"x"), UNSUPPORTED_DATA),
        (masked(LAST | 0x40 | BINARY, b"x"), PROTOCOL_ERROR),
        (masked(LAST | 3, b"x"), PROTOCOL_ERROR),
        (masked(LAST | CONTINUATION, b"x"), PROTOCOL_ERROR),
        (masked(PING, b"x"), PROTOCOL_ERROR),
        (masked(LAST | PING, &[0; 126]), PROTOCOL_ERROR),
        (frame(BINARY, b"x"), PROTOCOL_ERROR),
        (
            [masked(BINARY, b"x"), masked(LAST | BINARY, b"x")].concat(),
            PROTOCOL_ERROR,
        ),
    ];
    for (bytes, code) in wrong {
        let mut frames = Frames::default();
        assert!(read(&mut frames, &bytes, 1).is_err(), "{bytes:02x?}");
        assert_eq!(frames.closed(), Some(code), "{bytes:02x?}");
    }
}

/// A frame of 2⁶³ bytes is an endless stream, and nothing is set aside for it.
#[test]
fn a_hostile_length_takes_no_memory() {
    let mut frames = Frames::default();
    let head = [&[LAST | BINARY, 0xff][..], &[0xff; 8], &[0; 4], b"x"].concat();
    assert_eq!(read(&mut frames, &head, 1), Ok(b"x".to_vec()));
    let mut random = fastrand::Rng::with_seed(3);
    for _ in 0..20_000 {
        let mut bytes: Vec<u8> = (0..random.usize(..64)).map(|_| random.u8(..)).collect();
        let mut frames = Frames::default();
        let _ = frames.read(&mut bytes);
        assert!(frames.control.capacity() <= 256);
    }
}

#[test]
fn our_frames_have_the_shortest_length() {
    for (length, head_bytes) in [(0, 2), (125, 2), (126, 4), (65_535, 4), (65_536, 10)] {
        assert_eq!(frame(BINARY, &vec![0; length]).len(), head_bytes + length);
    }
}
