//! A consumer that catches up in a session, whose next response the gateway reads ahead.

use kafka_wire::Compression;
use kafka_wire::protocol::{ErrorCode, PartitionData};

use test_support::gateway::Gateway;
use test_support::raw_kafka::Client;
use test_support::raw_kafka::topics::{batch_of, batches, deleting_records, fetching, record};

/// Each response has three records.
const RECORD_BYTES: usize = 300_000;

struct Session {
    client: Client,
    id: i32,
    epoch: i32,
}

impl Session {
    /// Fetches the offsets below 9 of 30, so that those from 9 on are read ahead.
    fn catching_up(gateway: &Gateway) -> Session {
        let mut client = gateway.kafka();
        client.create("t", 1, &[]);
        for offset in 0..30 {
            let batch = batch_of(Compression::None, &[record(vec![offset; RECORD_BYTES])]);
            client.produce("t", &batch).unwrap();
        }
        let (id, epoch) = (0, 0);
        let mut session = Session { client, id, epoch };
        for offset in [0, 3, 6] {
            session.expect_records_from(offset);
        }
        session
    }

    fn fetch(&mut self, offset: i64) -> PartitionData {
        let request = fetching("t", offset).with_session_id(self.id);
        let mut response = self.client.ask(12, &request.with_session_epoch(self.epoch));
        (self.id, self.epoch) = (response.session_id, self.epoch + 1);
        response.responses.remove(0).partitions.remove(0)
    }

    fn expect_records_from(&mut self, offset: i64) -> PartitionData {
        let answer = self.fetch(offset);
        let offsets = Vec::from_iter(batches(&answer).iter().map(|batch| batch.base_offset()));
        assert_eq!(offsets, [offset, offset + 1, offset + 2]);
        answer
    }
}

#[test]
fn a_consumer_that_seeks_gets_the_records_that_it_asks_for() {
    let gateway = Gateway::fresh();
    let mut session = Session::catching_up(&gateway);
    for offset in [1, 4, 7, 10, 20, 23, 26] {
        session.expect_records_from(offset);
    }
    assert_eq!(batches(&session.fetch(29)).len(), 1);
}

#[test]
fn records_that_were_read_ahead_come_with_the_present_marks_and_not_after_their_deletion() {
    let gateway = Gateway::fresh();
    let mut session = Session::catching_up(&gateway);
    let mut admin = gateway.kafka();
    admin.ask(2, &deleting_records("t", 5));
    assert_eq!(session.expect_records_from(9).log_start_offset, 5);
    admin.ask(2, &deleting_records("t", 13));
    let refused = session.fetch(12);
    assert_eq!(
        ErrorCode(refused.error_code),
        ErrorCode::OFFSET_OUT_OF_RANGE
    );
    assert!(batches(&refused).is_empty());
}
