//! A proposal as bytes, whole and damaged.

use edge_log::TopicId;
use kafka_wire::{BatchBuilder, Compression, Record};

use super::*;

fn tp(topic: u128) -> TopicPartition {
    TopicPartition {
        topic: TopicId::from_u128(topic),
        partition: 3,
    }
}

fn proposal() -> Proposal {
    let record = Record {
        timestamp_ms: 5,
        key: Some(Bytes::from_static(b"key")),
        value: Some(Bytes::from_static(b"value")),
        headers: vec![],
    };
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&record);
    let items = vec![(tp(1), record.clone()), (tp(2), record.clone())];
    let mut request = AppendRequest::records(items, AckLevel::Disk);
    request.batches.push((tp(1), builder.build(0, 0)));
    request.changes = vec![
        Change::numbered((1, tp(2)), ("press1", 3), 1),
        Change::forwarded(vec![(tp(1), 4)]),
    ];
    // One of the records was refused at the door.
    request.take_out(&[0]);
    Proposal {
        store_id: 7,
        boot_id: 8,
        boot_ms: 9,
        number: 10,
        notes: vec![Control::Level {
            level: crate::model::control::Level::SECOND,
        }],
        requests: vec![request],
        left_spool_ms: Some(11),
        received_ms: None,
        arrival: Some(Arrival {
            seen: 12,
            site_ms: 13,
            is_exact: true,
            boot_ms: 14,
            waited_ms: Some(15),
        }),
    }
}

#[test]
fn a_proposal_comes_out_as_it_went_in() {
    let (before, after) = (proposal(), Proposal::decode(proposal().encode()).unwrap());
    assert_eq!((after.store_id, after.number), (7, 10));
    assert_eq!(after.left_spool_ms, Some(11));
    assert_eq!(after.arrival, before.arrival);
    assert_eq!(after.notes, before.notes);
    let written = |proposal: &Proposal| -> Vec<_> {
        let items = proposal.requests[0].items.written();
        items
            .map(|(i, parts)| (i.partition, parts.to_vec()))
            .collect()
    };
    assert_eq!(written(&after), written(&before));
    assert_eq!(written(&after).len(), 1);
    assert_eq!(after.requests[0].batches, before.requests[0].batches);
    let changes = |one: &Proposal| format!("{:?}", one.requests[0].changes);
    assert_eq!(changes(&after), changes(&before));
}

#[test]
fn a_proposal_that_is_cut_short_or_changed_never_panics() {
    let whole = proposal().encode();
    for at in 0..whole.len() {
        let _ = Proposal::decode(whole.slice(..at));
        let mut changed = whole.to_vec();
        changed[at] ^= 0x81;
        let _ = Proposal::decode(changed.into());
    }
}

#[test]
fn records_of_a_provisional_topic_move_to_the_partitions_of_their_keys() {
    let topic = |id: u128, partitions| crate::Topic {
        id: TopicId::from_u128(id),
        name: "line-7".into(),
        partitions,
        config: crate::TopicConfig::default(),
    };
    let settings = Settings::from([("retention.ms".to_owned(), "5".to_owned())]);
    let (mut proposal, provisional, real) = (proposal(), topic(2, 4), topic(9, 50));
    proposal.add_provisional(&provisional, &settings);
    let mut proposal = Proposal::decode(proposal.encode()).unwrap();
    let described = (provisional.id, "line-7".to_owned(), settings);
    assert_eq!(proposal.provisional_topics(), [described]);

    let moved = real.partition(kafka_wire::partition_for_key(b"key", 50));
    proposal.bind(&[(provisional.id, real.into())].into());
    let request = &proposal.requests[0];
    let partitions: Vec<_> = request.partitions().copied().collect();
    assert_eq!(partitions, [moved, tp(1)]);
    let numbered = Change::numbered((0, moved), ("press1", 3), 1);
    assert_eq!(request.changes[0].entry, numbered.entry);
    assert!(!proposal.is_unbound());
}
