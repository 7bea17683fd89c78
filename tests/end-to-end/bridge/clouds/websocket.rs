//! An uplink over `ws://` at servers that answer in unusual or wrong ways.
//! `tests/interop/websocket.rs` has Mosquitto, TLS and a proxy.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use data_encoding::BASE64;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use test_support::assert_contains;
use test_support::gateway::program;

const SWITCH: &str = "HTTP/1.1 101 OK\r\nupgrade: WebSocket\r\nconnection: upgrade\r\n\
                      sec-websocket-accept: PROOF\r\n";

/// Runs `central check` at a server that sends this head and these frames at once. Returns
/// whether it passed, and what it printed.
fn check(head: &str, frames: &'static [u8]) -> (bool, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("ws://{}", listener.local_addr().unwrap());
    let head = format!("{head}\r\n");
    std::thread::spawn(move || {
        for mut socket in listener.incoming().map_while(Result::ok) {
            let mut lines = BufReader::new(&socket).lines().map_while(Result::ok);
            let key = lines.find_map(|it| Some(it.strip_prefix("Sec-WebSocket-Key: ")?.to_owned()));
            let text = key.unwrap() + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
            let proof = BASE64.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes()).as_ref());
            let _ = socket.write_all(&[head.replace("PROOF", &proof).as_bytes(), frames].concat());
            let _ = socket.read_to_end(&mut Vec::new());
        }
    });
    let out = program()
        .args(["central", "check", "--uplink", &url])
        .output()
        .unwrap();
    (out.status.success(), String::from_utf8(out.stdout).unwrap())
}

/// moquette#90: the response names no subprotocol.
#[test]
fn a_connack_may_come_in_fragments_with_pings_between_them() {
    let frames = &[0x89, 0, 0x02, 2, 0x20, 3, 0x89, 1, 7, 0x80, 3, 0, 0, 0];
    let (has_passed, shown) = check(SWITCH, frames);
    assert!(has_passed, "{shown}");
}

#[test]
fn a_server_that_opens_no_websocket_is_explained() {
    let deflate = format!("{SWITCH}Sec-WebSocket-Extensions: permessage-deflate\r\n");
    let cases: [(&str, &[u8], &str); 7] = [
        ("HTTP/1.1 404 Not Found\r\n", &[], "404; check the path"),
        ("HTTP/1.1 403 Forbidden\r\n", &[], "authentication refused"),
        ("SSH-2.0", &[], "not HTTP"),
        (&"H".repeat(20_000), &[], "not HTTP"),
        (&SWITCH.replace("PROOF", "x"), &[], "does not match"),
        (&deflate, &[], "extension"),
        (
            SWITCH,
            &[0x82, 0x80],
            "not understood: a server must not mask",
        ),
    ];
    for (head, frames, words) in cases {
        let (has_passed, shown) = check(head, frames);
        assert!(!has_passed);
        assert_contains(&shown, words);
    }
}
