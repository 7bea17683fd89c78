//! Reads a partition of central to its end, into a [`Table`].
//!
//! Reading is resumable. If a timeout cancels a call, the next call continues where it stopped.

use std::time::Duration;

use kafka_wire::protocol::{ApiKey, ErrorCode};
use uplink::{ConnectError, Stage};

use super::{END, FIRST, Partition, fetch, offset, table::Table};
use crate::{call::CallError, connection::Connection};

/// The size limit of a fetch, which a 32 kbit/s link transfers in 4 s.
const FETCH_BYTES_MAX: usize = 16 << 10;
/// The polling interval while a transaction is still open.
const UNDECIDED_PAUSE: Duration = Duration::from_millis(20);

/// Reads up to the partition's current end, and continues until every transaction that wrote to one
/// of the table's keys has ended.
///
/// Cancel-safe. There is no overall timeout, so the caller must apply one.
pub(crate) async fn catch_up(
    table: &mut Table,
    partition: &Partition,
    leader: &mut Connection,
) -> Result<(), CallError> {
    let result = read_to_end(table, partition, leader).await;
    if let Err(CallError::Refused(_, ErrorCode::OFFSET_OUT_OF_RANGE)) = result {
        // Central's log was replaced, or retention has passed our position.
        table.clear();
    }
    result
}

async fn read_to_end(
    table: &mut Table,
    partition: &Partition,
    leader: &mut Connection,
) -> Result<(), CallError> {
    loop {
        let mut next = match table.next_offset() {
            Some(next) => next,
            None => offset(leader, partition, FIRST).await?,
        };
        let end = offset(leader, partition, END).await?;
        if next > end {
            let code = ErrorCode::OFFSET_OUT_OF_RANGE;
            return Err(CallError::Refused(ApiKey::ListOffsets, code));
        }
        while next < end {
            let fetched = fetch(leader, partition, next, FETCH_BYTES_MAX).await?;
            let read = table.handle_batches(&fetched.batches, next);
            next = read.map_err(|e| ConnectError::new(Stage::Protocol, &leader.address, e))?;
        }
        if !table.has_open_transaction() {
            return Ok(());
        }
        smol::Timer::after(UNDECIDED_PAUSE).await;
    }
}
