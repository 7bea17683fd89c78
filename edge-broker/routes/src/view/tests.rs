//! The meaning of a record survives rules, and no Kafka client can forge it.

use bytes::Bytes;
use door::rights::{Action, Dollar, Rights, Rules};
use edge_site::headers::{CopyVerdict, origin_of_backfill};
use edge_site::{Compression, Header, Record, Unpacked};
use kafka_wire::BatchBuilder;

use super::*;
use crate::{KeptHeaders, Sources};

fn headers(all: &[(&str, &str)]) -> Vec<Header> {
    let header = |(name, value): &(&str, &str)| Header {
        key: name.to_string().into(),
        value: Some(value.to_string().into()),
    };
    all.iter().map(header).collect()
}

/// Shows a record of the topic `mqtt` with the key `by/key`.
fn viewed<T>(is_of_client: bool, headers: Vec<Header>, show: impl FnOnce(&View) -> T) -> T {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        key: Some("by/key".into()),
        headers,
        ..Record::default()
    });
    let batch = builder.build(0, 0);
    let unpacked = Unpacked::new(&batch, 0);
    let record = unpacked.records().next().unwrap().1.unwrap();
    let routes = Routes::compile("", &[]).unwrap();
    show(
        &routes
            .viewer("mqtt", is_of_client.then(ClientMarks::default))
            .view(record),
    )
}

fn published<T>(topic: &str, sender: &str, show: impl FnOnce(&View) -> T) -> T {
    viewed(
        false,
        headers(&[("mqtt.topic", topic), ("mqtt.client_id", sender)]),
        show,
    )
}

fn is_denied(view: &View, filter: &str) -> bool {
    let mut rights = Rights::new(Some("anna"), "", false);
    let rules = Rules {
        deny_subscribe: vec![filter.into()],
        ..Rules::everything()
    };
    rights.add(&rules, Dollar::Included);
    !view.may_be_read(true, &|resource| rights.allows(Action::Read, resource))
}

fn rule() -> Bytes {
    "r".into()
}

#[test]
fn the_headers_of_a_kafka_client_gain_no_trust_in_a_chain_of_rules() {
    let forged = headers(&[
        ("edge-rule", "x"),
        ("edge-read-by", "rule:r"),
        ("mqtt.retain", "1"),
        ("mqtt.client_id", "\0uplink/up"),
    ]);
    let pass = |view: &View, topic: &[u8]| {
        assert_eq!(view.origin(), Origin::Kafka);
        assert!(!view.is_retained() && !view.was_read_by("rule:r"));
        assert!(is_denied(view, "by/#") && !is_denied(view, "other/#"));
        view.output_headers(&rule(), Some(topic), KeptHeaders::All)
    };
    let first = viewed(true, forged, |view| pass(view, b"first"));
    let second = viewed(false, first, |view| pass(view, b"second"));
    let third = viewed(false, second, |view| pass(view, b"not/+/valid"));
    viewed(false, third, |view| {
        assert_eq!(view.topic(), Some(&b"second"[..]));
        assert!(is_denied(view, "first") && !view.is_for_subscribers());
    });
}

#[test]
fn a_row_of_many_topics_stays_small_and_is_covered_by_the_denial_of_each() {
    let topics = Vec::from_iter((0..300).map(|n| format!("plant/{n}{}", "/x".repeat(n % 7))));
    let mut sources = published("first", "a", Sources::of);
    for topic in &topics {
        published(topic, "a", |view| sources.add(view));
    }
    assert!(sources.bytes() < 300);
    assert_eq!(
        Sources::from_bytes(&sources.to_bytes()).as_ref(),
        Some(&sources)
    );
    viewed(
        false,
        sources.output_headers(&rule(), Some(b"sum")),
        |view| {
            assert!(topics.iter().all(|topic| is_denied(view, topic)));
            assert!(is_denied(view, "first") && !is_denied(view, "office/#"));
        },
    );
}

#[test]
fn a_row_comes_from_an_uplink_only_if_all_of_its_messages_do() {
    let origin = |it: &Sources| viewed(false, it.output_headers(&rule(), None), |it| it.origin());
    let mut sources = published("a", "\0uplink/up", Sources::of);
    assert_eq!(origin(&sources), Origin::Uplink);
    published("a", "sensor", |view| sources.add(view));
    published("a", "\0uplink/up", |view| sources.add(view));
    assert_eq!(origin(&sources), Origin::Local);
}

#[test]
fn wildcards_fit_as_in_mqtt_and_also_under_a_dollar() {
    let fits = |filter, topic| published(topic, "a", |view| view.fits(filter, false));
    assert!(fits("tele/+/SENSOR", "tele/plug1/SENSOR"));
    assert!(!fits("tele/+/SENSOR", "tele/plug1/x/SENSOR"));
    assert!(!fits("tele/+", "tele"));
    assert!(fits("tele/+", "tele/"));
    assert!(fits("tele/#", "tele"));
    assert!(fits("#", "$SYS/x"));
    assert!(fits("/+", "/a"));
    assert!(!fits("+", "/a"));
    assert!(fits("a/b", "a/b"));
    assert!(!fits("a/b", "a/b/c"));
}

#[test]
fn misplaced_wildcards_are_refused() {
    for text in ["", "a/#/b", "a#", "a/b+", "+a"] {
        assert!(door::check_filter(text).is_err(), "{text}");
    }
}

#[test]
fn a_dead_letter_keeps_its_mqtt_topic_and_stays_withheld_after_a_join() {
    let all = [
        ("edge-origin", "kafka"),
        ("mqtt.topic", "a/b"),
        ("kafka_dlt-original-topic", ""),
    ];
    for (is_of_client, first) in [(true, 1), (false, 0)] {
        viewed(is_of_client, headers(&all[first..]), |routed| {
            assert!(routed.is_for_bridges());
            let routes = Routes::compile("", &[]).unwrap();
            let viewer = routes.viewer("mqtt-dlt", is_of_client.then(ClientMarks::default));
            let letter = viewer.view(routed.record);
            assert_eq!(letter.topic(), Some(&b"a/b"[..]));
            assert!(!letter.is_for_bridges() && !letter.is_for_subscribers());
        });
    }
}

#[test]
fn a_dead_letter_without_an_mqtt_topic_stays_withheld_and_guarded_after_a_join() {
    let all = [
        ("edge-origin", "kafka"),
        ("kafka_dlt-original-topic", "orders"),
    ];
    for (is_of_client, first) in [(true, 1), (false, 0)] {
        viewed(is_of_client, headers(&all[first..]), |letter| {
            assert!(!letter.is_for_bridges() && !letter.is_for_subscribers());
            assert!(is_denied(letter, "by/#") && !is_denied(letter, "other/#"));
        });
    }
}

#[test]
fn a_record_keeps_the_rules_under_which_it_was_stored_also_after_a_join() {
    use CopyVerdict::{Published, Withheld};
    use TopicRules::{FirstHeader, LastHeader};
    let (old, id) = (("mqtt.topic", "old"), ("mqtt.client_id", "probe"));
    let (added, source) = (("mqtt.topic", "by/key"), ("edge-src", "north/mqtt/0/7"));
    let routes = Routes::compile("", &[]).unwrap();
    for (all, verdict, rules, expected) in [
        (&[old, id, added][..], Withheld, FirstHeader, Some("old")),
        (&[old, id, added], Withheld, LastHeader, Some("by/key")),
        (&[old, id], Withheld, FirstHeader, Some("old")),
        (&[old, id], Withheld, LastHeader, None),
        (&[old, id], Published, LastHeader, Some("old")),
        (&[old, id, source], Withheld, LastHeader, Some("old")),
        (&[old], Withheld, LastHeader, Some("old")),
    ] {
        let marks = ClientMarks { verdict, rules };
        let origin = (
            "edge-origin",
            str::from_utf8(origin_of_backfill(marks)).unwrap(),
        );
        for (all, marks) in [
            (all.to_vec(), Some(marks)),
            ([&[origin], all].concat(), None),
        ] {
            viewed(false, headers(&all), |stored| {
                let viewer = routes.viewer("mqtt", marks);
                let view = viewer.view(stored.record);
                assert_eq!(
                    view.topic(),
                    expected.map(str::as_bytes),
                    "{all:?} {marks:?}"
                );
                assert_eq!(view.is_for_bridges(), expected.is_some());
                assert_eq!(view.covered_by().count(), expected.map_or(2, |_| 1));
            });
        }
    }
}
