//! The payloads of the demo's devices, and how one is recognised wherever it is found.
//!
//! The seed decides the id of every message. Nobody but the devices knows it, so whoever finds an
//! id later found the message.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher};

use load_generator::{Book, Id, Script};

/// Machines of a plant that tell their state.
#[derive(Debug, Clone, Copy)]
pub struct Payloads {
    /// Decides ids and payloads.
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

/// Odd, so that no two messages share an id.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

impl Payloads {
    /// The id that a message carries.
    pub fn id(&self, (device, n): Id) -> u64 {
        let number = u64::from(device) << 32 | u64::from(n);
        (number ^ self.seed << 40).wrapping_mul(SPREAD)
    }

    /// Every message that was sent, by its sighting.
    pub fn sent(&self, book: &Book) -> HashMap<Sighting, Id> {
        let sent = book.messages();
        sent.map(|(id, _)| (sighting(&self.payload(id)), id))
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

/// Name of a device, its client id too.
pub fn name(device: u32) -> String {
    format!("press{:02}", u64::from(device) + 1)
}

/// A message as somebody found it: a digest of its bytes, so that only a whole one is recognised.
pub type Sighting = u64;

/// The sighting of a payload from the log or from central.
pub fn sighting(payload: &[u8]) -> Sighting {
    let mut hasher = DefaultHasher::new();
    hasher.write(payload);
    hasher.finish()
}
