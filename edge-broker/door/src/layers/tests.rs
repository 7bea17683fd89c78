//! TLS and a WebSocket over each other, and clients that came to the wrong port.

use std::net::Shutdown;

use rustls::version::TLS13;
use smol::future::zip;
use smol::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::tls::tests::{Plant, connect, pair};

fn layers(plant: Option<&Plant>, websocket: bool) -> Layers {
    Layers {
        tls: plant.map(|plant| Tls::open(plant.files())),
        websocket,
    }
}

#[test]
fn a_websocket_goes_through_tls() {
    let plant = Plant::new();
    let layers = layers(Some(&plant), true);
    assert_eq!(layers.scheme(), "wss");
    let (ours, theirs) = pair();
    let client = async {
        let mut client = connect(plant.client(None, &TLS13), theirs).await.unwrap();
        let request = "GET / HTTP/1.1\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\
                       Origin: https://gateway\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
        client.write_all(request.as_bytes()).await.unwrap();
        let mut response = [0; 12];
        client.read_exact(&mut response).await.unwrap();
        assert_eq!(&response, b"HTTP/1.1 101");
        client.write_all(b"\x82\x82\0\0\0\0\xc0\0").await.unwrap();
        client
    };
    let (opened, _client) = smol::block_on(zip(layers.open(ours), client));
    let mut opened = opened.unwrap().unwrap();
    assert!(opened.is_for_others && opened.certificate.is_none());
    let mut read = [0; 2];
    smol::block_on(opened.stream.read_exact(&mut read)).unwrap();
    assert_eq!(read, [0xc0, 0]);
}

#[test]
fn a_client_at_the_wrong_port_is_told_which_one_is_right() {
    let plant = Plant::new();
    let [tls, websocket] = [layers(Some(&plant), false), layers(None, true)];
    let refused = |layers: &Layers, first: &[u8]| {
        let (ours, mut theirs) = pair();
        let send = async {
            theirs.write_all(first).await.unwrap();
            theirs.get_ref().shutdown(Shutdown::Write).unwrap();
            let mut answer = String::new();
            let _ = theirs.read_to_string(&mut answer).await;
            answer
        };
        let (opened, answer) = smol::block_on(zip(layers.open(ours), send));
        (opened.map(|opened| opened.unwrap_err().what), answer)
    };
    let (what, answer) = refused(&tls, b"\x10\x0c\0\x04MQTT");
    assert!(what.unwrap().contains("mqtts:// instead of mqtt://") && answer.is_empty());
    let (what, answer) = refused(&tls, b"GET / HTTP/1.1\r\n\r\n");
    assert!(what.unwrap().contains("wss:// instead of ws://"));
    assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
    let (what, _) = refused(&websocket, b"\x10\x0c\0\x04MQTT");
    assert!(what.unwrap().contains("ws:// instead of mqtt://"));
    let (what, _) = refused(&websocket, b"\x16\x03\x01\0\x05hello");
    assert!(what.unwrap().contains("ws:// instead of wss://"));
    let (what, answer) = refused(&websocket, b"GET / HTTP/1.1\r\n\r\n");
    assert!(what.unwrap().contains("MQTT client") && answer.starts_with("HTTP/1.1 426 "));
    // A port scan, or the health check of a load balancer.
    assert_eq!(refused(&tls, b""), (None, String::new()));
    assert_eq!(refused(&websocket, b""), (None, String::new()));
}
