//! Requests of browsers, of devices, and of others.

use super::*;

/// The example of RFC 6455 §1.3, with the subprotocol of MQTT.
const FIELDS: [(&str, &str); 6] = [
    ("Host", "gateway:9001"),
    ("Upgrade", "websocket"),
    ("Connection", "keep-alive, Upgrade"),
    ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ("Sec-WebSocket-Protocol", "mqttv3.1, mqtt"),
    ("Sec-WebSocket-Version", "13"),
];

/// A request in which one field is another, or new, or missing ("").
fn ask(field: &str, value: &str) -> Result<Accepted, Rejection> {
    let others = FIELDS.iter().filter(|(name, _)| *name != field);
    let fields = others.copied().chain([(field, value)]);
    let fields = fields.filter(|(_, value)| !value.is_empty());
    let fields: String = fields
        .map(|(name, value)| format!("{name}: {value}\r\n"))
        .collect();
    answer(&format!("GET /mqtt HTTP/1.1\r\n{fields}\r\n"))
}

#[test]
fn a_good_request_gets_its_proof() {
    let welcome = ask("Accept-Language", "de").ok().unwrap();
    let expected = "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\
                    Connection: Upgrade\r\nSec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\
                    Sec-WebSocket-Protocol: mqtt\r\n\r\n";
    assert_eq!(welcome.response, expected);
    let silent = ask("Sec-WebSocket-Protocol", "").ok().unwrap();
    assert!(!silent.response.contains("Sec-WebSocket-Protocol"));
}

#[test]
fn a_client_of_mqtt_3_1_gets_the_subprotocol_that_it_offers() {
    for name in ["mqttv3.1", "MQTTV3.1"] {
        let welcome = ask("Sec-WebSocket-Protocol", &format!("chat, {name}"));
        let response = welcome.ok().unwrap().response;
        let end = format!("\r\nSec-WebSocket-Protocol: {name}\r\n\r\n");
        assert!(response.ends_with(&end), "{response}");
    }
}

#[test]
fn others_are_told_what_this_port_is() {
    let refused = |field, value| ask(field, value).err().unwrap();
    let Rejection {
        response,
        reason: what,
    } = refused("Upgrade", "");
    assert!(response.starts_with("HTTP/1.1 426 "), "{response}");
    assert!(
        response.ends_with(&format!("\r\n\r\n{what}\n")),
        "{response}"
    );
    assert_eq!(refused("Connection", "close").reason, NO_WEBSOCKET);
    assert_eq!(refused("Sec-WebSocket-Version", "8").reason, VERSION);
    assert_eq!(refused("Sec-WebSocket-Key", "short").reason, KEY);
    assert_eq!(refused("Sec-WebSocket-Key", "").reason, KEY);
    assert_eq!(refused("Sec-WebSocket-Protocol", "chat").reason, PROTOCOL);
    assert_eq!(
        answer("POST / HTTP/1.1\r\n\r\n").err().unwrap().reason,
        NO_WEBSOCKET
    );
    assert_eq!(answer("").err().unwrap().reason, NO_WEBSOCKET);
}

/// Each page on the internet may open a WebSocket to `localhost`, where no account is needed.
#[test]
fn pages_and_proxies_do_not_count_as_programs_of_this_machine() {
    let is_for_others = |field, value| ask(field, value).ok().unwrap().is_for_others;
    assert!(!is_for_others("Origin", ""));
    assert!(!is_for_others("Origin", "http://localhost:3000"));
    assert!(!is_for_others("Origin", "http://127.0.0.1"));
    assert!(!is_for_others("Origin", "https://[::1]:8443"));
    assert!(is_for_others("Origin", "https://news.example"));
    assert!(is_for_others("Origin", "https://localhost.news.example"));
    assert!(is_for_others("Origin", "null"));
    assert!(is_for_others("X-Forwarded-For", "203.0.113.7"));
}

#[test]
fn a_sloppy_request_is_accepted_and_hides_no_proxy() {
    let fields = FIELDS.map(|(name, value)| format!("{name}:{value}\n\r\n"));
    let (fields, many) = (fields.concat(), "no colon\r\nA: b\r\n".repeat(500));
    let request = format!("GET  HTTP/1.1\r\n{many}{fields}via: \x01, proxy\r\n\r\n");
    assert!(answer(&request).ok().unwrap().is_for_others);
}
