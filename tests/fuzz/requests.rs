//! One frame without its size, read as the door reads it: the header, then the request it names.
//!
//! A request with an odd correlation id gets 32 KiB of zeros behind it. So small inputs also reach
//! the walk that only large requests get.
#![no_main]

#[path = "../../edge-broker/kafka-wire/src/protocol/messages/tests/any_request.rs"]
mod any_request;

use kafka_wire::protocol::{EachRequest, Request, RequestHeader};
use kafka_wire::{Bytes, BytesMut, protocol};
use libfuzzer_sys::fuzz_target;

struct Frame(RequestHeader, Vec<u8>);

impl EachRequest for Frame {
    fn visit<R: Request>(&mut self) {
        if R::KEY as i16 == self.0.api_key {
            any_request::check::<R>(self.0.api_version, &self.1);
        }
    }
}

fuzz_target!(|data: &[u8]| {
    let mut frame = Bytes::copy_from_slice(data);
    let Ok(header) = protocol::parse_request_header(&mut frame) else {
        return;
    };
    let mut body = frame.to_vec();
    if header.correlation_id & 1 == 1 {
        body.resize(body.len() + (32 << 10), 0);
    }
    protocol::for_each_request(&mut Frame(header, body));
});
