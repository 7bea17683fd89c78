//! The property `Quality` of a metric, and which of its codes mean that the value does not hold.
//!
//! | Sender | Good | Uncertain | Bad or stale |
//! |---|---|---|---|
//! | the specification | 192 | | 0, 500 |
//! | Ignition 7, as OPC DA | 192, 216, 320 | 64 to 127 | all others |
//! | Ignition 8 | 2, 192, 200 to 203 | the top bits are 01 | the top bit is 1 |
//!
//! Ignition 8 also has a good 0, but the specification comes first.

use kafka_wire::Bytes;
use prost::Message;

#[derive(Message)]
pub(super) struct Properties {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub keys: Vec<Bytes>,
    #[prost(message, repeated, tag = "2")]
    pub values: Vec<Property>,
}

#[derive(Message)]
pub(super) struct Property {
    #[prost(uint32, optional, tag = "3")]
    pub int: Option<u32>,
    #[prost(uint64, optional, tag = "4")]
    pub long: Option<u64>,
}

#[derive(Clone, Copy)]
pub(super) struct Quality(pub i32);

impl Quality {
    /// Finds the quality in the encoded properties of a metric. A good one is often left out.
    pub fn within(properties: &Bytes) -> Option<Quality> {
        let Properties { keys, values } = Properties::decode(properties.clone()).ok()?;
        let is_quality = |key: &Bytes| key.eq_ignore_ascii_case(b"Quality");
        let value = values.get(keys.iter().position(is_quality)?)?;
        Some(Quality(value.int.map(u64::from).or(value.long)? as i32))
    }

    /// An uncertain value holds, because one that is out of its range has to raise an alarm.
    pub fn is_bad_or_stale(self) -> bool {
        match self.0 {
            // These uncertain values are the last known one, or an initial one.
            68..=71 | 0x4000_0101 | 0x4000_0102 => true,
            2 | 64..=127 | 192..=255 | 320 | 0x4000_0000.. => false,
            _ => true,
        }
    }
}
