//! Reads the log back through a newly started gateway, so that the records cannot come from the old
//! process's memory.

use std::io;

use admin::api::path;
use admin::record::Streamed;
use admin::tail::{Query, Start};
use host::failure::{Exit, Failure};

use super::TOPIC;
use super::gateway::{ANY_PORT, GatewaySpec};
use super::payloads::{PayloadDigest, payload_digest};

/// Starts a new gateway on the same data, without devices or central, and returns the digests of
/// all device records by partition.
pub async fn read_log(spec: &GatewaySpec) -> io::Result<Vec<Vec<PayloadDigest>>> {
    let spec = GatewaySpec {
        central: None,
        mqtt: ANY_PORT,
        ..spec.clone()
    };
    let (gateway, _) = spec.start().await?;
    let read = stream(&spec).await;
    gateway.stop().await?;
    read.map_err(|failure| io::Error::other(failure.to_string()))
}

/// Like `read_log`, but reads from a gateway that is already running.
pub async fn stream(spec: &GatewaySpec) -> Result<Vec<Vec<PayloadDigest>>, Failure> {
    let query = Query {
        topic: Some(TOPIC.to_owned()),
        start: Start::Beginning,
        ..Query::default()
    };
    let mut lines = spec.admin().lines(path::TAIL, &query).await?;
    let mut partitions = Vec::new();
    while let Some(line) = lines.next().await? {
        add_record(&line, &mut partitions)?;
    }
    Ok(partitions)
}

fn add_record(line: &[u8], partitions: &mut Vec<Vec<PayloadDigest>>) -> Result<(), Failure> {
    let streamed = serde_json::from_slice(line)
        .map_err(|error| Failure::new(Exit::SOFTWARE, format!("not a record: {error}")))?;
    // Notices about unreadable records are ignored, because the check reports those records as
    // missing.
    if let Streamed::Record(record) = streamed {
        let number = record.partition as usize;
        if partitions.len() <= number {
            partitions.resize(number + 1, Vec::new());
        }
        let payload = record.value.and_then(|value| value.bytes());
        partitions[number].push(payload_digest(&payload.unwrap_or_default()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{add_record, payload_digest};

    #[test]
    fn a_line_is_a_partition_and_a_payload() {
        let line = br#"{"topic":"mqtt","partition":1,"offset":0,"timestamp_ms":5,"key":null,
            "value":"21.5","headers":[]}"#;
        let mut partitions = Vec::new();
        add_record(line, &mut partitions).unwrap();
        assert_eq!(partitions, [vec![], vec![payload_digest(b"21.5")]]);
        assert!(add_record(b"error", &mut partitions).is_err());
    }
}
