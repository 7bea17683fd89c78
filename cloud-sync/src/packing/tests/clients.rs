//! Batches of Kafka clients: transactions, and stamps of other clocks.

use edge_site::{Aborted, Committed};

use super::*;

fn in_transaction(first: i64, count: i64, value_bytes: usize) -> RecordBatch {
    let batch = stored(first, &[count], value_bytes).remove(0);
    batch.with_producer(7, 0, 0).in_transaction()
}

fn marker(offset: i64, commits: bool) -> RecordBatch {
    RecordBatch::marker(7, 0, commits, 0).with_base_offset(offset, 0)
}

/// Packs a log in which 3 and 4 are aborted, and a transaction is open from 12 on.
fn run_committed(mut batches: Vec<RecordBatch>, request: &ReadRequest) -> Packed {
    let aborted = vec![Aborted {
        producer_id: 7,
        first_offset: 3,
        marker_offset: 5,
    }];
    let mut packing = packing(Compression::Zstd);
    packing.read_to = Committed { end: 12, aborted }.sift(&mut batches).unwrap();
    run_with(&packing, &batches, request)
}

fn log() -> Vec<RecordBatch> {
    vec![
        in_transaction(0, 2, 20),
        marker(2, true),
        in_transaction(3, 2, 20),
        marker(5, false),
        in_transaction(6, 5, 20),
        marker(11, true),
        in_transaction(12, 2, 20),
    ]
}

#[test]
fn committed_records_go_in_one_batch_and_progress_passes_the_last_marker() {
    let packed = run_committed(log(), &request(0));
    assert_eq!(packed.chunks.len(), 1);
    check(&packed, 0, 12, &[2, 3, 4, 5, 11], 20);
}

#[test]
fn a_read_with_nothing_for_central_moves_progress_and_is_no_loss() {
    let packed = run_committed(log()[1..4].to_vec(), &request(2));
    check(&packed, 2, 6, &[2, 3, 4, 5], 20);
    assert_eq!(packed.chunks[0].unreadable, 0);
    assert_eq!(packed.unreadable, []);
}

#[test]
fn a_read_that_is_packed_in_part_passes_nothing_behind_that_part() {
    let mut request = request(0);
    request.chunk_records_max = 1;
    let packed = run_committed(log(), &request);
    let next = packed.chunks.last().unwrap().next;
    assert!(next < 11, "{next}");
    check(&packed, 0, next, &[2, 3, 4, 5], 20);
}

#[test]
fn no_batch_is_sent_as_part_of_a_transaction_however_large_it_is() {
    for count in [1, 20_000] {
        let packed = run(&[in_transaction(0, count, 20)], &request(0));
        for chunk in &packed.chunks {
            assert!(!chunk.batch.as_ref().unwrap().header().is_transactional());
        }
        check(&packed, 0, packed.chunks.last().unwrap().next, &[], 20);
    }
}

#[test]
fn stamps_that_a_kafka_client_chose_are_not_corrected_and_do_not_wait() {
    let batches = [stored(0, &[4], 20).remove(0).of_client()];
    let own: Vec<_> = (0..4).map(|n| (n, 1_000 + n)).collect();
    for add_ms in [CORRECTION.add_ms, None] {
        let correction = Correction {
            add_ms,
            ..CORRECTION
        };
        assert_eq!(stamps(&batches, &[correction]), (own.clone(), false));
    }
}

#[test]
fn the_time_of_appending_goes_with_every_record_and_is_corrected_as_the_gateways() {
    let batch = stored(2, &[2], 20).remove(0).of_client();
    let batches = [batch.with_log_append_time(1_001)];
    assert_eq!(stamps(&batches, &[]).0, [(2, 1_001), (3, 1_001)]);
    let corrected = [(2, 5_001_001), (3, 5_001_001)];
    assert_eq!(stamps(&batches, &[CORRECTION]).0, corrected);
}
