//! Reads the records before and after a part of the log that cannot be read.
//!
//! The store salvages a damaged slice within seconds and then serves what is left of it. Until
//! then, or if a part stays unreadable, readers can skip the damage. The MQTT door does so when it
//! loads retained messages, and so does `tail`. The store itself counts permanent losses in the
//! ledger.

use kafka_wire::RecordBatch;

use crate::model::ReadError;

/// A future that reads at least one batch from an offset on, up to an approximate byte limit.
pub trait Reading: Future<Output = Result<Vec<RecordBatch>, ReadError>> {}
impl<R: Future<Output = Result<Vec<RecordBatch>, ReadError>>> Reading for R {}

/// Reads batches from `at` on. Damage anywhere in the range fails the whole read, so after a
/// storage error this retries with only the first batch.
pub async fn read_up_to_damage<R: Reading>(
    read: &impl Fn(i64, usize) -> R,
    at: i64,
    bytes_max: usize,
) -> Result<Vec<RecordBatch>, ReadError> {
    match read(at, bytes_max).await {
        Err(ReadError::Storage(_)) => read(at, 1).await,
        done => done,
    }
}

/// Finds the first readable offset after an unreadable one, up to `end`. It uses an exponential
/// search because each read may be slow, so it may skip intact batches that lie between damaged
/// ones.
pub async fn next_readable<R: Reading>(
    read: &impl Fn(i64, usize) -> R,
    unreadable: i64,
    end: i64,
) -> i64 {
    let (mut bad, mut step) = (unreadable, 1);
    let mut good = loop {
        let at = bad.saturating_add(step).min(end);
        if at == end || read(at, 1).await.is_ok() {
            break at;
        }
        (bad, step) = (at, step * 2);
    };
    while good - bad > 1 {
        let middle = bad + (good - bad) / 2;
        match read(middle, 1).await {
            Ok(_) => good = middle,
            Err(_) => bad = middle,
        }
    }
    good
}
