//! Each kind of message, whole and damaged.

use super::*;

fn messages() -> Vec<PeerMessage> {
    let entry = Entry {
        index: 7,
        term: 3,
        data: Bytes::from_static(b"frame"),
        ..Default::default()
    };
    let mut append = Message {
        from: 1,
        to: 2,
        term: 3,
        index: 6,
        entries: vec![entry].into(),
        ..Default::default()
    };
    append.set_msg_type(MessageType::MsgAppend);
    let tp = TopicPartition {
        topic: TopicId::from_u128(1),
        partition: 0,
    };
    vec![
        PeerMessage::Hello(Hello::default()),
        PeerMessage::Raft(append),
        PeerMessage::HandIn {
            after: 4,
            proposal: Bytes::from_static(b"proposal"),
        },
        PeerMessage::Taken { term: 3, number: 5 },
        PeerMessage::Stopping {
            boot_count: 2,
            leaves: true,
        },
        PeerMessage::Starts(BTreeMap::from([(tp, 7)])),
        PeerMessage::Gateways {
            changed_index: 7,
            list: BTreeMap::from([(4, Member::default())]),
        },
        PeerMessage::Ask {
            id: 1,
            op: SiteOp::Delete { name: "t".into() },
        },
        PeerMessage::Answered {
            id: 1,
            index: 9,
            outcome: Err(TopicError::Unknown("t".into())),
        },
    ]
}

#[test]
fn messages_come_out_as_they_went_in() {
    for message in messages() {
        let read = PeerMessage::decode(&message.encode());
        assert_eq!(format!("{read:?}"), format!("{:?}", Some(message)));
    }
}

#[test]
fn messages_that_are_cut_short_or_changed_never_panic() {
    for message in messages() {
        let whole = message.encode();
        for at in 0..whole.len() {
            assert!(PeerMessage::decode(&whole.slice(..at)).is_none());
            let mut changed = whole.to_vec();
            changed[at] ^= 0x81;
            let _ = PeerMessage::decode(&changed.into());
        }
    }
}

/// Raft would answer some kinds with a panic, and others mean something only within a gateway.
#[test]
fn only_what_gateways_say_to_each_other_is_read() {
    let mut message = Message::default();
    message.set_msg_type(MessageType::MsgSnapshot);
    let sent = PeerMessage::Raft(message).encode();
    assert!(PeerMessage::decode(&sent).is_none());
}

/// Otherwise a gateway that is updated first is taken for dead by the others.
#[test]
fn the_hello_of_a_later_version_is_heard() {
    let hello = PeerMessage::Hello(Hello {
        applied_index: 7,
        ..Hello::default()
    });
    let longer = [&hello.encode()[..], b"more"].concat();
    let read = PeerMessage::decode(&longer.into());
    assert_eq!(format!("{read:?}"), format!("{:?}", Some(hello)));
}
