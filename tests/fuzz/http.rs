//! The head of an HTTP request, and chunked bodies. The input is also tried as a URL, as the
//! headers of a valid request, and as the data in valid chunks.
#![no_main]
#![allow(dead_code)]

#[path = "../../edge-broker/mqtt-door/src/listener/http/chunks.rs"]
mod chunks;
#[path = "../../edge-broker/mqtt-door/src/listener/http/query.rs"]
mod query;
#[path = "../../edge-broker/mqtt-door/src/listener/http/request.rs"]
mod request;
#[path = "../../edge-broker/history/src/answer/subject.rs"]
mod subject;

use libfuzzer_sys::fuzz_target;
use request::{Body, Purpose};

// The parser needs only this type of the package `history`, which would bring the whole log along.
extern crate self as history;

use subject::Subject;

fuzz_target!(|data: &[u8]| {
    check_head(data);
    check_head(&[b"GET /publish/", data, b" HTTP/1.1\r\n\r\n"].concat());
    check_head(&[b"GET http://", data, b"/publish/a HTTP/1.1\r\n\r\n"].concat());
    check_head(&[b"POST /publish/a?ID=a&", data, b" HTTP/1.1\r\n\r\n"].concat());
    check_head(&[b"POST /publish/a?b HTTP/1.1\r\n", data, b"\r\n\r\n"].concat());
    check_head(&[b"POST /publish/a?ID=a&PASSWORD=b&", data, WITH_CHUNKS].concat());
    check_chunks(data);
});

const WITH_CHUNKS: &[u8] = b" HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";

fn check_head(bytes: &[u8]) {
    let Ok(Some(parsed)) = request::parse(bytes, false, &[]) else {
        return;
    };
    assert!(parsed.topic.len() < request::HEAD_BYTES_MAX);
    let incomplete = request::parse(&bytes[..parsed.head_bytes - 1], false, &[]);
    assert!(matches!(incomplete, Ok(None)));
    let head = String::from_utf8_lossy(&bytes[..parsed.head_bytes]).to_ascii_lowercase();
    assert!(!(head.contains("\ntransfer-encoding:") && head.contains("\ncontent-length:")));
    let mut names = Vec::from_iter(parsed.properties.iter().map(|(name, _)| name.clone()));
    if !parsed.payload.is_empty() {
        assert!(parsed.is_only_url);
        let payload: serde_json::Value = serde_json::from_str(&parsed.payload).unwrap();
        names.extend(payload.as_object().unwrap().keys().cloned());
        assert!(parsed.body != Body::Chunked && parsed.body.declared_bytes() == 0);
    } else {
        assert!(!matches!(parsed.body, Body::Undeclared { .. }));
        let publishes_fields = parsed.has_fields && parsed.purpose == Purpose::Publish;
        assert!(!publishes_fields || parsed.body != Body::Length(0));
    }
    let has = |wanted| names.iter().any(|name| name == wanted);
    assert!(!has("retain"));
    assert!(!has("PASSWORD") && !parsed.topic.contains("PASSWORD="));
}

fn check_chunks(data: &[u8]) {
    let size = usize::from(data.last().copied().unwrap_or(0)) + 1;
    // The result does not depend on how the network has split the bytes.
    let whole = decode(data, usize::MAX);
    assert_eq!(whole, decode(data, 1));
    assert_eq!(whole, decode(data, size));
    let mut encoded = Vec::new();
    for chunk in data.chunks(size) {
        encoded.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
        encoded.extend_from_slice(chunk);
        encoded.extend_from_slice(b"\r\n");
    }
    encoded.extend_from_slice(b"0\r\n\r\n");
    assert_eq!(decode(&encoded, 7), Ok(Some(data.to_vec())));
    assert_eq!(decode(&encoded[..encoded.len() - 1], 7), Ok(None));
}

/// Returns the body if it is complete.
fn decode(bytes: &[u8], read_bytes: usize) -> Result<Option<Vec<u8>>, &'static str> {
    let mut decoder = chunks::Decoder::default();
    let mut body = Vec::new();
    for read in bytes.chunks(read_bytes) {
        decoder.decode(read, &mut body)?;
    }
    Ok(decoder.is_complete().then_some(body))
}
