//! One payload: read as serde_json reads it if it is JSON, and alike by all who read it.
#![no_main]

#[path = "../../edge-broker/payload/src/tests/any_payload.rs"]
mod any_payload;

use libfuzzer_sys::fuzz_target;
use payload::{Container, Form, Pointer, Scalar, Step, Tree, Visitor, walk};

fuzz_target!(|data: &[u8]| {
    any_payload::check(data);
});
