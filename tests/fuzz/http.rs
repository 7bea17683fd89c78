//! The head of an HTTP request. The input is also tried as a URL and as the headers of a valid one.
#![no_main]
#![allow(dead_code)]

// The parser needs one file of that package, and the rest would take minutes to build.
extern crate self as uplink;

#[path = "../../bridge/src/listener/http/request.rs"]
mod request;
#[path = "../../edge-broker/uplink/src/url.rs"]
mod url;

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    check(data);
    check(&[b"GET /publish/", data, b" HTTP/1.1\r\n\r\n"].concat());
    check(&[b"POST /publish/a HTTP/1.1\r\n", data, b"\r\n\r\n"].concat());
});

fn check(bytes: &[u8]) {
    let Ok(Some(parsed)) = request::parse(bytes) else {
        return;
    };
    assert!(parsed.topic.len() < request::HEAD_BYTES_MAX);
    let incomplete = request::parse(&bytes[..parsed.head_bytes - 1]);
    assert!(matches!(incomplete, Ok(None)));
    if parsed.is_get && parsed.publishes {
        let payload: serde_json::Value = serde_json::from_str(&parsed.payload).unwrap();
        assert!(payload.is_object() && payload.get("retain").is_none());
        assert_eq!(parsed.body_bytes, 0);
    }
}
