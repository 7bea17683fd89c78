//! Generates the payloads of the demo's devices, and recognises them when they are read back.
//!
//! Each message's id is derived from a seed that only the devices know, so finding an id proves
//! that the message itself arrived.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher};

use load_generator::{Book, Id, Script};

/// Generates the state messages of simulated factory machines.
#[derive(Debug, Clone, Copy)]
pub struct Payloads {
    /// The seed from which ids and payloads are derived.
    pub seed: u64,
}

impl Script for Payloads {
    fn name(&self, device: u32) -> String {
        name(device)
    }

    fn message(&self, id: Id) -> (String, Vec<u8>) {
        let topic = format!("plant/{}/state", name(id.0));
        (topic, self.payload(id))
    }
}

/// The multiplier that scrambles ids. It is odd, so no two messages share an id.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

impl Payloads {
    /// The id that a message carries.
    pub fn id(&self, (device, n): Id) -> u64 {
        let number = u64::from(device) << 32 | u64::from(n);
        (number ^ self.seed << 40).wrapping_mul(SPREAD)
    }

    /// Maps the digest of every sent message to that message.
    pub fn sent(&self, book: &Book) -> HashMap<PayloadDigest, Id> {
        let sent = book.messages();
        sent.map(|(id, _)| (payload_digest(&self.payload(id)), id))
            .collect()
    }

    /// About 200 bytes of JSON, the same each time.
    fn payload(&self, (device, n): Id) -> Vec<u8> {
        let id = self.id((device, n));
        let mut rng = fastrand::Rng::with_seed(id);
        let (temp, bar, rpm) = (
            60.0 + rng.f64() * 20.0,
            3.0 + rng.f64() * 2.0,
            rng.u32(1_200..1_600),
        );
        let name = name(device);
        format!(
            "{{\"id\":\"{id:016x}\",\"device\":\"{name}\",\"n\":{n},\"temperature_c\":{temp:.2},\
             \"pressure_bar\":{bar:.3},\"speed_rpm\":{rpm},\"state\":\"running\",\"alarm\":false,\
             \"program\":\"housing-4711\",\"firmware\":\"2.4.1\"}}"
        )
        .into_bytes()
    }
}

/// The name of a device, which is also its client id.
pub fn name(device: u32) -> String {
    format!("press{:02}", u64::from(device) + 1)
}

/// The digest of a payload that was read back. It covers all bytes, so only an intact message is
/// recognised.
pub type PayloadDigest = u64;

/// Computes the digest of a payload.
pub fn payload_digest(payload: &[u8]) -> PayloadDigest {
    let mut hasher = DefaultHasher::new();
    hasher.write(payload);
    hasher.finish()
}
