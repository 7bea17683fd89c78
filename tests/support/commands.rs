//! Commands as an application at central writes them, and the receipts that it reads.

use kafka_wire::{Compression, Header, Record, RecordBatch};

use crate::clock::wall_ms;
use crate::raw_kafka::topics::batch_of;

/// One command, written so long ago.
pub fn command(topic: &str, payload: &str, age_ms: i64, headers: &[(&str, &str)]) -> RecordBatch {
    let header = |(name, value): &(&str, &str)| Header {
        key: (*name).to_owned().into(),
        value: Some((*value).to_owned().into()),
    };
    let record = Record {
        timestamp_ms: wall_ms() - age_ms,
        key: Some(payload.to_owned().into()),
        value: Some(payload.to_owned().into()),
        headers: [("mqtt.topic", topic)]
            .iter()
            .chain(headers)
            .map(header)
            .collect(),
    };
    batch_of(Compression::None, &[record])
}

/// The field `status` of a receipt.
pub fn status_of(receipt: &str) -> String {
    let receipt: serde_json::Value = receipt.parse().unwrap();
    receipt["status"]
        .as_str()
        .unwrap_or("no receipt")
        .to_owned()
}
