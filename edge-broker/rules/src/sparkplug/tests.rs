//! The types of metrics, and the births that name them.

use std::io::Read;

use flate2::Compression;
use flate2::read::{GzEncoder, ZlibEncoder};
use kafka_wire::Bytes;
use prost::Message;

use super::payload::{Content, Envelope};
use super::quality::{Properties, Property};
use super::*;

const BIRTH: &[u8] = b"spBv1.0/plant/NBIRTH/line1";

fn encoded(metrics: impl IntoIterator<Item = Metric>) -> Vec<u8> {
    let envelope = Envelope {
        timestamp: Some(7),
        metrics: metrics
            .into_iter()
            .map(|it| it.encode_to_vec().into())
            .collect(),
        ..Envelope::default()
    };
    envelope.encode_to_vec()
}

fn metric(name: &str, alias: u64, datatype: u32, content: Option<Content>) -> Metric {
    Metric {
        name: name.to_owned().into(),
        alias: Some(alias),
        datatype,
        is_null: content.is_none(),
        content,
        ..Metric::default()
    }
}

fn born(births: &mut Births, payload: &[u8]) -> Changes {
    let (address, payload) = (Address::parse(BIRTH).unwrap(), Payload::decode(payload));
    births.handle_birth(&address, payload.as_ref(), (0, 0))
}

fn read(births: &Births, metric: Metric) -> (Json, LeftOut) {
    let birth = births.get(&Address::parse(BIRTH).unwrap());
    let (mut json, left_out) = Payload::decode(&encoded([metric]))
        .unwrap()
        .to_json(birth, true);
    (json["metrics"].take(), left_out)
}

#[test]
fn data_has_the_type_that_its_birth_has_given() {
    use Content::*;
    for (datatype, content, expected) in [
        (1, Some(Int(0xff)), json!(-1)),
        (1, Some(Int(0xffff_ff80)), json!(-128)),
        (2, Some(Int(0x8000)), json!(-32768)),
        (3, Some(Int(u32::MAX)), json!(-1)),
        (4, Some(Long(1 << 63)), json!(i64::MIN)),
        (5, Some(Int(0xff)), json!(255)),
        (7, Some(Int(u32::MAX)), json!(u32::MAX)),
        (7, Some(Long(u32::MAX.into())), json!(u32::MAX)),
        (8, Some(Long(u64::MAX)), json!(u64::MAX)),
        (9, Some(Float(21.3)), json!(21.3)),
        (9, Some(Float(f32::NAN)), json!(null)),
        (10, Some(Double(-0.1)), json!(-0.1)),
        (11, Some(Boolean(false)), json!(false)),
        (
            12,
            Some(Text(Bytes::from_static(b"20 \xb0C"))),
            json!("20 \u{fffd}C"),
        ),
        (
            13,
            Some(Long(1_795_252_323_120)),
            json!(1_795_252_323_120_u64),
        ),
        (3, None, json!(null)),
    ] {
        let mut births = Births::default();
        born(&mut births, &encoded([metric("m", 0, datatype, None)]));
        let (metrics, _) = read(&births, metric("", 0, 0, content));
        let found = ["name", "value", "timestamp"].map(|it| metrics[0][it].clone());
        assert_eq!(found, [json!("m"), expected, json!(7)], "type {datatype}");
    }
}

#[test]
fn what_has_no_certain_name_or_no_scalar_value_is_left_out() {
    let mut births = Births::default();
    let names = [
        ("a", 1, 3),
        ("b", 1, 3),
        ("table", 2, 16),
        ("udt", 3, 19),
        ("array", 4, 22),
    ];
    born(
        &mut births,
        &encoded(names.map(|it| metric(it.0, it.1, it.2, None))),
    );
    let number = || Some(Content::Int(200));
    for (metric, expected) in [
        (metric("", 1, 0, number()), (1, 0)),
        (metric("", 9, 3, number()), (1, 0)),
        (metric("new", 9, 0, number()), (1, 0)),
        (
            metric("", 2, 0, Some(Content::DataSet(Bytes::new()))),
            (0, 1),
        ),
        (
            metric("", 3, 0, Some(Content::Template(Bytes::new()))),
            (0, 1),
        ),
        (
            metric("", 4, 0, Some(Content::Binary(Bytes::new()))),
            (0, 1),
        ),
    ] {
        let (metrics, left_out) = read(&births, metric);
        assert_eq!(
            (metrics, (left_out.unknown, left_out.complex)),
            (json!([]), expected)
        );
    }
    assert_eq!(read(&births, metric("b", 1, 0, number())).0[0]["name"], "b");
}

#[test]
fn a_birth_that_cannot_be_read_ends_the_one_before_it() {
    let mut births = Births::default();
    let stored = born(&mut births, &encoded([metric("m", 1, 3, None)])).remove(0);
    assert_eq!(born(&mut births, b"\x12\x7f"), [(stored.0, None)]);
    assert_eq!(read(&births, metric("", 1, 0, None)).1.unknown, 1);
    births.restore([(stored.1.unwrap(), 0)]);
    assert_eq!(read(&births, metric("", 1, 0, None)).0[0]["name"], "m");
}

#[test]
fn people_see_bare_aliases_and_no_bytes_cause_a_panic() {
    let payload = encoded([metric("", 7, 0, Some(Content::Int(200)))]);
    let shown: Json = sparkplug_as_json(BIRTH, &payload).unwrap().parse().unwrap();
    assert_eq!(
        shown["metrics"],
        json!([{ "alias": 7, "raw_value": 200, "timestamp": 7 }])
    );
    assert_eq!(sparkplug_as_json(b"spBv1.0/STATE/host", &payload), None);
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..2000 {
        let mut damaged = payload.clone();
        damaged[random.usize(..payload.len())] = random.u8(..);
        sparkplug_as_json(BIRTH, &damaged);
    }
    assert_eq!(
        sparkplug_as_json(BIRTH, &[0x33; 100_000]),
        None,
        "nested groups"
    );
}

#[test]
fn a_compressed_payload_is_unpacked_up_to_the_limit() {
    let text = |text: String| Some(Content::Text(text.into()));
    let length_read = |algorithm: Option<&str>, length: usize| {
        let inner = encoded([metric("Note", 1, 12, text("x".repeat(length)))]);
        let mut body = Vec::new();
        let packed = match algorithm {
            Some("gzip") => GzEncoder::new(&inner[..], Compression::fast()).read_to_end(&mut body),
            _ => ZlibEncoder::new(&inner[..], Compression::fast()).read_to_end(&mut body),
        };
        packed.unwrap();
        let named = algorithm.map(|it| metric("algorithm", 0, 12, text(it.into())));
        let outer = Envelope {
            uuid: "SPBV1.0_COMPRESSED".into(),
            body: body.into(),
            ..Envelope::decode(&encoded(named)[..]).unwrap()
        };
        let (json, _) = Payload::decode(&outer.encode_to_vec())?.to_json(None, true);
        Some(json["metrics"][0]["value"].as_str().unwrap().len())
    };
    for algorithm in [None, Some("DEFLATE"), Some("gzip")] {
        assert_eq!(length_read(algorithm, 1000), Some(1000));
        assert_eq!(length_read(algorithm, 1 << 20), None);
    }
}

#[test]
fn a_bad_or_stale_metric_has_its_quality_and_no_value() {
    let good = [192, 216, 320, 2, 200, 203, 64, 1_073_742_084];
    let bad = [
        0,
        500,
        24,
        68,
        404,
        1_073_742_081,
        -2_147_483_132,
        -1_073_741_056,
    ];
    for code in good.into_iter().chain(bad) {
        let values = [None, Some(i32::cast_unsigned(code))].map(|int| Property { int, long: None });
        let properties = Properties {
            keys: vec!["engUnit".into(), "Quality".into()],
            values: values.into(),
        };
        let mut reading = metric("m", 1, 3, Some(Content::Int(0)));
        reading.properties = properties.encode_to_vec().into();
        let (metrics, _) = read(&Births::default(), reading);
        assert_eq!(metrics[0]["quality"], code);
        assert_eq!(metrics[0]["value"].is_null(), bad.contains(&code), "{code}");
    }
    let mut damaged = metric("m", 1, 3, Some(Content::Int(5)));
    damaged.properties = Bytes::from_static(b"\x0a\x7f");
    assert_eq!(read(&Births::default(), damaged).0[0]["value"], 5);
}

#[test]
fn names_in_latin_1_stay_apart_and_cost_no_other_metric() {
    let names: [&[u8]; 3] = [b"T\xfcr", b"T\xf6r", "Süd".as_bytes()];
    let named = (0..).zip(names).map(|(alias, name)| Metric {
        name: Bytes::from_static(name),
        ..metric("", alias, 3, None)
    });
    let mut births = Births::default();
    born(&mut births, &encoded(named));
    for (alias, name) in (0..).zip(["Tür", "Tör", "Süd"]) {
        assert_eq!(read(&births, metric("", alias, 0, None)).0[0]["name"], name);
    }
}

#[test]
fn a_birth_of_the_largest_size_is_stored_in_parts_and_removed_whole() {
    let name = |alias: u64| format!("{alias:x>90}");
    let payload = encoded((0..10_000).map(|alias| metric(&name(alias), alias, 3, None)));
    let mut births = Births::default();
    let parts = born(&mut births, &payload);
    let stored = parts.iter().rev().map(|(_, it)| (it.clone().unwrap(), 0));
    assert!(stored.clone().all(|(it, _)| it.len() < 800 << 10));
    let mut restored = Births::default();
    restored.restore(stored);
    for births in [&mut births, &mut restored] {
        for alias in [0, 9999] {
            let (metrics, _) = read(births, metric("", alias, 0, None));
            assert_eq!(metrics[0]["name"], name(alias));
        }
        let removals = parts.iter().map(|(name, _)| (name.clone(), None));
        assert_eq!(born(births, b"\x12\x7f"), Vec::from_iter(removals));
    }
}
