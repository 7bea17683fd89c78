//! Reads the log back through a newly started gateway, so that the records cannot come from the old
//! process's memory.

use std::io;

use admin::api::path;
use admin::record::Streamed;
use admin::tail::{Query, Start};
use host::failure::{Exit, Failure};

use super::TOPIC;
use super::gateway::{ANY_PORT, GatewaySpec};
use super::payloads::{Sighting, sighting};

/// Starts a new gateway on the same data, without devices or central, and returns the digests of
/// all device records by partition.
pub async fn read_log(spec: &GatewaySpec) -> io::Result<Vec<Vec<Sighting>>> {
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
pub async fn stream(spec: &GatewaySpec) -> Result<Vec<Vec<Sighting>>, Failure> {
    let query = Query {
        topic: Some(TOPIC.to_owned()),
        start: Start::Beginning,
        ..Query::default()
    };
    let mut lines = spec.admin().lines(path::TAIL, &query).await?;
    let mut partitions = Vec::new();
    while let Some(line) = lines.next().await? {
        take(&line, &mut partitions)?;
    }
    Ok(partitions)
}

fn take(line: &[u8], partitions: &mut Vec<Vec<Sighting>>) -> Result<(), Failure> {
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
        partitions[number].push(sighting(&payload.unwrap_or_default()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{sighting, take};

    #[test]
    fn a_line_is_a_partition_and_a_payload() {
        let line = br#"{"topic":"mqtt","partition":1,"offset":0,"timestamp_ms":5,"key":null,
            "value":"21.5","headers":[]}"#;
        let mut partitions = Vec::new();
        take(line, &mut partitions).unwrap();
        assert_eq!(partitions, [vec![], vec![sighting(b"21.5")]]);
        assert!(take(b"error", &mut partitions).is_err());
    }
}
