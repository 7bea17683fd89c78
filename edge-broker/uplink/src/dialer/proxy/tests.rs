//! The bytes that a proxy gets, and the words for each of its answers.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;

use super::*;
use crate::{Dialer, Label};

/// Dials `host` through a proxy that says `answer`. Returns what the proxy heard, and either the
/// first bytes from the tunnel or the error with its hint.
fn through(scheme: &str, host: &str, answer: &[u8]) -> (Vec<u8>, Result<String, String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("{scheme}{}", listener.local_addr().unwrap());
    let answer = answer.to_vec();
    let heard = std::thread::spawn(move || {
        let (mut socket, mut heard) = (listener.accept().unwrap().0, Vec::new());
        socket.write_all(&answer).unwrap();
        drop(socket.shutdown(std::net::Shutdown::Write));
        let _ = socket.read_to_end(&mut heard);
        heard
    });
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"p:w\r\n").unwrap();
    let path = file.path().to_str().filter(|_| scheme.ends_with('@'));
    let proxy = Proxy::of(&url, path.unwrap_or_default()).unwrap();
    let dialer = Dialer::new(Label::mqtt("hub"), None, Arc::default()).through(proxy);
    let outcome = smol::block_on(async {
        let dialed = dialer.dial(host, 9093).await;
        let mut dialed = dialed.map_err(|it| format!("{it}; {}", it.hint_for(dialer.label())))?;
        assert!(
            !dialed.is_private,
            "a proxy on this machine leads elsewhere"
        );
        let mut rest = String::new();
        dialed.stream.read_to_string(&mut rest).await.unwrap();
        Ok(rest)
    });
    (heard.join().unwrap(), outcome)
}

#[test]
fn connect_names_the_server_and_leaves_its_bytes_alone() {
    let (heard, outcome) = through(
        "http://gw@",
        "::1",
        b"HTTP/1.0 200 OK\r\nVia: x\r\n\r\nhello",
    );
    let request = "CONNECT [::1]:9093 HTTP/1.1\r\nHost: [::1]:9093\r\n\
                   Proxy-Authorization: Basic Z3c6cDp3\r\n\r\n";
    assert_eq!(String::from_utf8(heard).unwrap(), request);
    assert_eq!(outcome.as_deref(), Ok("hello"));
}

#[test]
fn socks_leaves_the_name_to_the_proxy() {
    let answer = b"\x05\x02\x01\x00\x05\x00\x00\x03\x02px\x00\x01hello";
    let (heard, outcome) = through("socks5://gw@", "k.invalid", answer);
    let request = b"\x05\x02\x00\x02\x01\x02gw\x03p:w\x05\x01\x00\x03\x09k.invalid\x23\x85";
    assert_eq!(heard, request);
    assert_eq!(outcome.as_deref(), Ok("hello"));
}

#[test]
fn each_refusal_has_its_words_and_its_remedy() {
    let ntlm = b"HTTP/1.1 407 No\r\nproxy-authenticate: NTLM\r\n\r\n";
    let cases: [(&str, &[u8], &str, &str); 7] = [
        (
            "http://",
            b"HTTP/1.1 407 Who\r\n\r\n",
            "407 Who",
            "hub.proxy_password_file",
        ),
        ("http://gw@", ntlm, "offers NTLM", "hub.proxy_password_file"),
        (
            "http://",
            b"HTTP/1.1 403 \x1b[2J\r\n\r\n",
            "403 \\u{1b}[2J",
            "allow",
        ),
        (
            "http://",
            b"\x05\xff",
            "not HTTP",
            "scheme of uplink.hub.proxy",
        ),
        (
            "socks5://",
            b"\x05\xff",
            "asks for one",
            "hub.proxy_password_file",
        ),
        (
            "socks5://",
            b"\x05\x00\x05\x02\x00\x01",
            "its rules",
            "allow",
        ),
        (
            "socks5://",
            b"HT",
            "not SOCKS5",
            "scheme of uplink.hub.proxy",
        ),
    ];
    for (scheme, answer, cause, remedy) in cases {
        let told = through(scheme, "k.invalid", answer).1.unwrap_err();
        assert!(told.contains(cause) && told.contains(remedy), "{told}");
    }
}

#[test]
fn an_advertised_name_cannot_add_a_header() {
    let (heard, outcome) = through("http://", "k\r\nVia: x", b"");
    assert!(heard.is_empty() && outcome.unwrap_err().contains("not a host name"));
}

#[test]
fn keys_that_cannot_work_are_named() {
    let key = |url, file| Proxy::of(url, file).unwrap_err().0;
    assert_eq!(key("http://proxy", "/secret"), "proxy_password_file");
    assert_eq!(key("", "/secret"), "proxy_password_file");
    assert_eq!(key("http://wpad/proxy.pac", ""), "proxy");
    assert_eq!(key("https://proxy", ""), "proxy");
    assert_eq!(Proxy::of("", ""), Ok(None));
}
