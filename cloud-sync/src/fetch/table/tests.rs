//! Transactions that commit, abort and stay open, as their batches lie in a log.

use kafka_wire::{BatchBuilder, Bytes, Compression, Record};

use super::*;
use crate::fetch::whole_batches;

const TRANSACTIONAL: u8 = 0x10;
const MARKER: u8 = 0x30;

/// A log that is written batch by batch.
#[derive(Default)]
struct Log {
    bytes: Vec<u8>,
    end: i64,
}

impl Log {
    /// One record by a producer, -1 = none, with these flags in the attributes.
    fn push(mut self, producer: i64, flags: u8, key: &[u8], value: Option<&str>) -> Self {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record {
            key: Some(Bytes::copy_from_slice(key)),
            value: value.map(|value| value.to_owned().into()),
            ..Record::default()
        });
        let batch = builder.build(self.end, 0).with_producer(producer, 0, 0);
        let mut bytes = batch.into_bytes().to_vec();
        bytes[22] |= flags;
        let crc = crc32c::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        self.bytes.extend(bytes);
        self.end += 1;
        self
    }

    fn plain(self, key: &str, value: &str) -> Self {
        self.push(-1, 0, key.as_bytes(), Some(value))
    }

    fn by(self, producer: i64, key: &str, value: &str) -> Self {
        self.push(producer, TRANSACTIONAL, key.as_bytes(), Some(value))
    }

    fn commit(self, producer: i64) -> Self {
        self.push(producer, MARKER, &[0, 0, 0, 1], Some(""))
    }

    fn abort(self, producer: i64) -> Self {
        self.push(producer, MARKER, &[0, 0, 0, 0], Some(""))
    }

    fn read(self, prefix: &str) -> Table {
        let mut table = Table::new(prefix);
        let batches = whole_batches(self.bytes.into()).unwrap();
        let end = table.handle_batches(&batches, 0).unwrap();
        assert_eq!((end, table.next_offset()), (self.end, Some(self.end)));
        table
    }
}

fn get<'t>(table: &'t Table, key: &str) -> Option<&'t str> {
    Some(std::str::from_utf8(table.get(key)?).unwrap())
}

#[test]
fn a_record_counts_once_its_transaction_is_committed() {
    let begun = || Log::default().plain("a", "1").by(7, "a", "2");
    let open = begun().read("");
    assert_eq!(
        (get(&open, "a"), open.has_open_transaction()),
        (Some("1"), true)
    );
    let committed = begun().commit(7).read("");
    let told = (get(&committed, "a"), committed.has_open_transaction());
    assert_eq!(told, (Some("2"), false));
    let aborted = begun().abort(7).read("");
    let told = (get(&aborted, "a"), aborted.has_open_transaction());
    assert_eq!(told, (Some("1"), false));
}

#[test]
fn a_marker_ends_the_transaction_of_its_own_producer_only() {
    let log = Log::default().by(7, "a", "1").by(8, "b", "1");
    let table = log.abort(8).commit(7).by(8, "b", "2").commit(8).read("");
    assert_eq!((get(&table, "a"), get(&table, "b")), (Some("1"), Some("2")));
}

/// One site's gateway that died in a transaction would have held up all other sites.
#[test]
fn open_transactions_on_other_keys_decide_nothing_here() {
    let log = Log::default().by(8, "other", "1").by(7, "site", "1");
    let table = log.commit(7).read("site");
    assert_eq!(
        (get(&table, "site"), table.has_open_transaction()),
        (Some("1"), false)
    );
    assert_eq!(get(&table, "other"), None);
}

#[test]
fn a_key_without_value_is_gone() {
    let log = Log::default().plain("a", "1").push(-1, 0, b"a", None);
    assert_eq!(get(&log.read(""), "a"), None);
}

#[test]
fn reading_goes_on_behind_the_last_whole_batch() {
    let log = Log::default().plain("a", "1").plain("a", "2");
    let cut = log.bytes.len() - 3;
    let mut table = Table::new("");
    let first = whole_batches(Bytes::copy_from_slice(&log.bytes[..cut])).unwrap();
    assert_eq!(table.handle_batches(&first, 0).unwrap(), 1);
    assert_eq!(get(&table, "a"), Some("1"));
    let both = whole_batches(log.bytes.into()).unwrap();
    assert_eq!(table.handle_batches(&both, 1).unwrap(), 2);
    assert_eq!(get(&table, "a"), Some("2"));
}
