//! The stream behind the frames, with a client that reads late, and one that says good-bye.

use std::os::unix::net::UnixStream;

use smol::Async;
use smol::future::zip;

use super::frames::tests::masked;
use super::*;

type Client = Async<UnixStream>;

const REQUEST: &str = "GET / HTTP/1.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                       Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
                       \r\n";

/// A WebSocket and its client, both behind the request.
fn open() -> (Stream, Client) {
    let (ours, theirs) = UnixStream::pair().unwrap();
    let mut client = Async::new(theirs).unwrap();
    let request = async {
        client.write_all(REQUEST.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        while !response.ends_with(REQUEST_END) {
            let mut byte = [0];
            client.read_exact(&mut byte).await.unwrap();
            response.push(byte[0]);
        }
    };
    let accepted = accept(Stream::try_from(ours).unwrap());
    let (accepted, ()) = smol::block_on(zip(accepted, request));
    (accepted.unwrap().unwrap().0, client)
}

fn expect(client: &mut Client, bytes: &[u8]) {
    let mut read = vec![0; bytes.len()];
    smol::block_on(client.read_exact(&mut read)).unwrap();
    assert_eq!(read, bytes);
}

#[test]
fn pings_are_answered_between_the_bytes_of_mqtt() {
    let (mut ours, mut client) = open();
    let sent = [
        masked(0x82, b"one "),
        masked(0x89, b"?"),
        masked(0x82, b"two"),
    ]
    .concat();
    smol::block_on(client.write_all(&sent)).unwrap();
    let mut read = [0; 7];
    smol::block_on(ours.read_exact(&mut read)).unwrap();
    assert_eq!(&read, b"one two");
    smol::block_on(ours.write_all(b"three")).unwrap();
    expect(&mut client, b"\x8a\x01?\x82\x05three");
}

#[test]
fn a_client_that_reads_late_gets_all_of_it() {
    let (mut ours, mut client) = open();
    let bytes: Vec<u8> = (0..3_000_000_u32).map(|at| (at / 3) as u8).collect();
    let late = async {
        smol::Timer::after(std::time::Duration::from_millis(30)).await;
        let mut payload = Vec::new();
        while payload.len() < bytes.len() {
            let mut head = [0; 2];
            client.read_exact(&mut head).await.unwrap();
            let mut long = vec![0; [0, 2, 8][usize::from(head[1].saturating_sub(125))]];
            client.read_exact(&mut long).await.unwrap();
            let length = long
                .iter()
                .fold(0, |sum, byte| sum << 8 | usize::from(*byte));
            let mut part = vec![
                0;
                if long.is_empty() {
                    head[1].into()
                } else {
                    length
                }
            ];
            client.read_exact(&mut part).await.unwrap();
            payload.extend(part);
        }
        payload
    };
    let (written, read) = smol::block_on(zip(ours.write_all(&bytes), late));
    written.unwrap();
    assert!(read == bytes, "other bytes arrived");
}

#[test]
fn both_sides_may_say_good_bye() {
    let (mut ours, mut client) = open();
    smol::block_on(client.write_all(&masked(0x88, &[3, 0xe8]))).unwrap();
    assert_eq!(smol::block_on(ours.read(&mut [0; 9])).unwrap(), 0);
    expect(&mut client, b"\x88\x02\x03\xe8");
    smol::block_on(ours.write_all(b"late")).unwrap_err();

    let (mut ours, mut client) = open();
    smol::block_on(ours.close()).unwrap();
    expect(&mut client, b"\x88\x02\x03\xe8");
    assert_eq!(smol::block_on(client.read(&mut [0])).unwrap(), 0);
}

#[test]
fn a_mistake_is_named_in_the_good_bye() {
    let (mut ours, mut client) = open();
    smol::block_on(client.write_all(&masked(0x81, b"text"))).unwrap();
    let error = smol::block_on(ours.read(&mut [0; 9])).unwrap_err();
    assert!(error.to_string().contains("binary frames"), "{error}");
    expect(&mut client, b"\x88\x02\x03\xeb");
}

#[test]
fn a_request_without_end_is_refused() {
    let (ours, theirs) = UnixStream::pair().unwrap();
    let mut client = Async::new(theirs).unwrap();
    let request = async {
        let begin = b"GET / HTTP/1.1\r\nCookie: ".iter().chain(&[b'x'; 20_000]);
        let begin: Vec<u8> = begin.copied().collect();
        // The other side may close before it has all of it.
        let _ = client.write_all(&begin).await;
    };
    let accepted = accept(Stream::try_from(ours).unwrap());
    let (accepted, ()) = smol::block_on(zip(accepted, request));
    let refused = accepted.unwrap().unwrap_err();
    assert!(
        refused.what.contains("larger than 16384 bytes"),
        "{refused:?}"
    );
}
