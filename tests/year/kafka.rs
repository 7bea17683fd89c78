//! Kafka requests to a server that may be away or have no leader. The caller tries again.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use kafka_wire::protocol::{ErrorCode, PartitionData, Request, parse_response};
use kafka_wire::{Record, RecordBatch};
use test_support::mqtt::SOON;
use test_support::raw_kafka::frame_of;
use test_support::raw_kafka::topics::{batches, fetching, offset_at, producing};

/// The timestamp by which ListOffsets asks for the start of a partition.
const EARLIEST: i64 = -2;

/// A connection that is made again after a failure.
pub struct Connection {
    address: SocketAddr,
    stream: Option<TcpStream>,
}

impl Connection {
    pub fn to(address: SocketAddr) -> Connection {
        Connection {
            address,
            stream: None,
        }
    }

    pub fn ask<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, String> {
        let frame = self.exchange(&frame_of(version, request));
        let frame = frame.map_err(|error| format!("{:?} has no answer: {error}", R::KEY))?;
        Ok(parse_response::<R>(version, frame.into()).unwrap().1)
    }

    pub fn produce(&mut self, topic: &str, batch: &RecordBatch) -> Result<(), String> {
        let answer = self.ask(11, &producing(topic, batch.bytes().clone()))?;
        accepted(answer.responses[0].partition_responses[0].error_code)
    }

    /// The first offset of a topic.
    pub fn start_of(&mut self, topic: &str) -> Result<i64, String> {
        let answer = self.ask(9, &offset_at(topic, EARLIEST))?;
        let found = &answer.topics[0].partitions[0];
        accepted(found.error_code).map(|()| found.offset)
    }

    /// Records from an offset on: one batch, or as many as fit into `bytes_max`.
    pub fn fetch(
        &mut self,
        topic: &str,
        offset: i64,
        bytes_max: i32,
    ) -> Result<Vec<(i64, Record)>, String> {
        let mut request = fetching(topic, offset);
        request.topics[0].partitions[0].partition_max_bytes = bytes_max;
        let answer = self.ask(12, &request)?;
        let fetched = &answer.responses[0].partitions[0];
        accepted(fetched.error_code)?;
        let records = records_from(fetched, offset);
        match batches(fetched).last() {
            // A control batch takes a consumer past the offsets that a restore has left out.
            Some(last) if records.is_empty() => self.fetch(topic, last.next_offset(), bytes_max),
            _ => Ok(records),
        }
    }

    fn exchange(&mut self, request: &[u8]) -> std::io::Result<Vec<u8>> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => TcpStream::connect_timeout(&self.address, SOON)?,
        };
        stream.set_read_timeout(Some(SOON))?;
        stream.write_all(request)?;
        let mut size = [0; 4];
        stream.read_exact(&mut size)?;
        let mut frame = vec![0; u32::from_be_bytes(size) as usize];
        stream.read_exact(&mut frame)?;
        self.stream = Some(stream);
        Ok(frame)
    }
}

/// The error code of an answer as a result.
pub fn accepted(code: i16) -> Result<(), String> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        code => Err(format!("the answer is {code:?}")),
    }
}

/// The records of a fetch, whose first batch may begin before the offset that was asked for.
pub fn records_from(fetched: &PartitionData, offset: i64) -> Vec<(i64, Record)> {
    let batches = batches(fetched);
    let batches = batches.iter().filter(|it| !it.header().is_control());
    let records = batches.flat_map(|it| it.records(64 << 20).unwrap());
    let records = records.map(Result::unwrap);
    records.filter(|(at, _)| *at >= offset).collect()
}
