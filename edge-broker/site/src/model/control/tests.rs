//! The stored form, fixed for ever.

use super::*;
use crate::model::committed_frame::LogPosition;

fn all() -> Vec<Control> {
    let id = TopicId::from_u128(5);
    let tp = TopicPartition {
        topic: id,
        partition: 1,
    };
    let config = TopicConfig::default();
    vec![
        Control::TopicCreated {
            id,
            name: "a".into(),
            partitions: 2,
            config: config.clone(),
        },
        Control::TopicAltered {
            id,
            partitions: 3,
            config,
        },
        Control::TopicDeleted {
            id,
            loss: Some(LossCause::TopicDeleted),
        },
        Control::StartsMoved {
            starts: vec![(tp, 9)],
            loss: None,
        },
        Control::Forwarded {
            progress: vec![(tp, 300)],
        },
        Control::Shed {
            cause: LossCause::Expired,
            topic: Some(id),
            count: 4,
        },
        Control::Incarnation {
            store_id: 1,
            lost: vec![(tp, 1, 2)],
        },
        Control::Clock {
            boot_ms: 1000,
            offset_ms: -1,
            trust: ClockTrust::Unsynced,
        },
        Control::Link {
            used: LinkUse {
                month: 1,
                at_ms: 2,
                sent_bytes: 3,
                received_bytes: 300,
            },
        },
        Control::Lost {
            lost: vec![(tp, 1, 2)],
        },
        Control::Level {
            level: Level::SECOND,
        },
        Control::Numbered {
            device: "press1".into(),
            boot: 3,
            from: 118,
            to: 120,
            partitions: vec![tp],
        },
        Control::Session {
            client: "device/press1".into(),
            session: Some(Session {
                filters: vec!["set/#".into()],
                place: Some(LogPosition::start_of(7)),
                done: 3,
            }),
        },
        Control::Looked {
            to: 9,
            waiting: vec!["device/press1".into()],
        },
        Control::Client {
            client: "hmi".into(),
            changes: vec![ClientChange::Kept(60), ClientChange::Received(7)],
        },
        Control::Delivered {
            to: 9,
            places: vec![("hmi".into(), Some(7))],
        },
    ]
}

#[test]
fn every_entry_reads_back_as_written() {
    for control in all() {
        assert_eq!(Control::decode(&control.encode()), Ok(control));
    }
}

#[test]
fn the_stored_form_does_not_change() {
    // Level, then the place of the variant: what the first release wrote is read for ever.
    let tags: Vec<_> = all()
        .iter()
        .map(|c| (c.encode()[0], c.encode()[1]))
        .collect();
    assert_eq!(
        tags,
        [
            (1, 0),
            (1, 1),
            (1, 2),
            (1, 3),
            (1, 4),
            (1, 5),
            (1, 6),
            (1, 7),
            (1, 8),
            (1, 9),
            (2, 10),
            (2, 11),
            (2, 12),
            (2, 13),
            (3, 14),
            (3, 15),
        ]
    );
    assert_eq!(all()[7].encode()[..], [1, 7, 232, 7, 1, 1]);
    assert_eq!(all()[8].encode()[..], [1, 8, 1, 4, 3, 172, 2]);
    assert_eq!(
        all()[14].encode()[..],
        [3, 14, 3, b'h', b'm', b'i', 2, 0, 60, 4, 7]
    );
    let created = all()[0].encode();
    let id = [16, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 5];
    let config = [128, 144, 228, 192, 4, 1, 140, 128, 64, 0, 1, 0, 0];
    assert_eq!(
        created[..],
        [&[1, 0], &id[..], &[1, b'a', 2], &config[..]].concat()
    );
}

/// A gateway of version 0.1 would stop at them, so they wait until none is left in the site.
#[test]
fn moves_between_gateways_need_a_reader_of_their_level() {
    let moved = |change| Control::Client {
        client: "hmi".into(),
        changes: vec![ClientChange::Kept(60), change],
    };
    let changes = [
        ClientChange::Wanted { ends: true },
        ClientChange::HandedOver { to: 1, place: 9 },
        ClientChange::Adopted { from: 2 },
    ];
    for (number, control) in (10..).zip(changes.map(moved)) {
        let bytes = control.encode();
        assert_eq!((bytes[0], bytes[9]), (4, number), "{bytes:?}");
        assert_eq!(Control::decode(&bytes), Ok(control));
    }
}

#[test]
fn what_is_not_known_is_not_guessed() {
    let known = all()[3].encode();
    let unknown = |bytes: &[u8]| Control::decode(bytes).unwrap_err().level;
    assert_eq!(unknown(&[]), 0);
    assert_eq!(unknown(&[2, 0]), 2);
    assert_eq!(
        unknown(&[&[2], &known[1..]].concat()),
        2,
        "of another level"
    );
    assert_eq!(unknown(&[1, 99]), 1);
    assert_eq!(unknown(&known[..known.len() - 1]), 1);
    assert_eq!(unknown(&[&known[..], &[0]].concat()), 1);
}

#[test]
fn the_log_knows_the_date_of_a_late_frame_by_its_first_bytes() {
    let late = Control::Late(Late {
        proposal: 7,
        seen: 5,
        accepted_ms: 1000,
        clock_behind_ms: None,
    });
    assert!(late.encode().starts_with(&edge_log::DATE_PREFIX));
}
