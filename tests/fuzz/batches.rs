//! One batch of a producer, in any codec: refused, or readable for every consumer.
#![no_main]

#[path = "../../edge-broker/kafka-wire/src/validate/tests/any_batch.rs"]
mod any_batch;

use kafka_wire::{BATCH_HEADER_BYTES, BatchRules, RecordBatch};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    any_batch::check(data);
});
