//! Payloads as devices send them, and drawn ones against serde_json.

mod any_payload;

use fastrand::Rng;
use serde_json::json;

use super::*;

fn number(field: &str, payload: impl AsRef<[u8]>) -> Option<f64> {
    Pointer::of_field(field).number_in(payload.as_ref())
}

fn pick(rng: &mut Rng, all: &[&'static str]) -> &'static str {
    all[rng.usize(..all.len())]
}

fn draw_text(rng: &mut Rng) -> String {
    let pieces =
        r#"a b 0 ~ / nan °C 😀 \n \" \\ \/ \b \f \r \t \u0061 \u00B0 \ud83d\ude00 { ] , :"#;
    let pieces = Vec::from_iter(pieces.split(' ').chain([" ", "a longer piece", "\u{7f}"]));
    let text = String::from_iter((0..rng.u8(..5)).map(|_| pick(rng, &pieces)));
    format!("\"{text}\"")
}

fn draw_number(rng: &mut Rng) -> String {
    let edges = "0 -0 -0.0 0e0 1E+2 18446744073709551615 18446744073709551616 9007199254740993 \
                 -9223372036854775808 -9223372036854775809 5e-324 1e-999 1.7976931348623157e308";
    match rng.u8(..5) {
        0 => pick(rng, &Vec::from_iter(edges.split(' '))).to_owned(),
        1 => (rng.i128(..) >> rng.u8(..128)).to_string(),
        2 => format!("{:.*}", rng.usize(..25), rng.f64() * 2000.0 - 1000.0),
        3 => format!("{}.{}e{}", rng.i8(..), rng.u64(..), rng.i16(-330..300)),
        _ => json!(f64::from_bits(rng.u64(..))).to_string(),
    }
}

fn draw_json(rng: &mut Rng, depth: u8) -> String {
    let count = rng.u8(..5);
    let value = match rng.u8(..if depth == 0 { 4 } else { 8 }) {
        0 => pick(rng, &["null", "true", "false"]).to_owned(),
        1 => draw_text(rng),
        2 | 3 => draw_number(rng),
        4 => {
            let items = (0..count).map(|_| draw_json(rng, depth - 1));
            format!("[{}]", Vec::from_iter(items).join(","))
        }
        _ => {
            let member = |_| format!("{}:{}", draw_text(rng), draw_json(rng, depth - 1));
            format!("{{{}}}", Vec::from_iter((0..count).map(member)).join(", "))
        }
    };
    let spaces = ["", "", " ", "\r\n\t"];
    format!("{}{value}{}", pick(rng, &spaces), pick(rng, &spaces))
}

#[test]
fn drawn_json_is_read_as_serde_json_reads_it_and_damage_is_noticed() {
    let seeds = match std::env::var("EDGE_SEED") {
        Ok(seed) => seed.parse().map(|seed| seed..seed + 1).unwrap(),
        Err(_) => 0..5000,
    };
    for seed in seeds {
        let checked = std::panic::catch_unwind(|| {
            let mut rng = Rng::with_seed(seed);
            let mut payload = draw_json(&mut rng, 4).into_bytes();
            serde_json::from_slice::<serde_json::Value>(&payload).unwrap();
            for _ in 0..4 {
                any_payload::check(&payload);
                let at = rng.usize(..payload.len());
                payload[at] = *rng.choice(b"\"\\{}[],:.+-0eud= \n\0\xb0").unwrap();
            }
        });
        assert!(checked.is_ok(), "repeat it with EDGE_SEED={seed}");
    }
}

#[test]
fn only_what_is_read_has_to_be_shallow_and_in_utf_8() {
    let nested = |depth| format!("{}1{}", "[".repeat(depth), "]".repeat(depth));
    for depth in 126..130 {
        any_payload::check(nested(depth).as_bytes());
    }
    let deep = format!(r#"{{"a":{},"t":2}}"#, nested(100_000));
    let cases = [
        (deep.as_bytes(), Unreadable::TooDeep),
        (b"{\"a\":\"\xb0C\",\"t\":2}", Unreadable::NotUtf8),
        (br#"{"a":"\ud83d!","t":2}"#, Unreadable::NotUtf8),
    ];
    for (payload, why) in cases {
        let read = |name: &str| Tree::read(payload, Some(&[name.into()])).map(Tree::into_json);
        assert_eq!((read("a"), read("t")), (Err(why), Ok(json!({ "t": 2 }))));
        assert_eq!(number("t", payload), Some(2.0));
    }
}

#[test]
fn a_number_may_be_written_as_printf_writes_it() {
    let words = ["09.5", "+3.5", ".5", "-.5", "5.", "00.155", "-007", "+1.e2"];
    for word in words {
        let expected = word.parse().ok();
        assert_eq!(number("", format!("\u{feff}{word}\r\n\0")), expected);
        assert_eq!(number("a.1", format!(r#"{{"a":[nan,{word}]}}"#)), expected);
        assert_eq!(number("t", format!(r#"{{"t":" {word}"}}"#)), expected);
        assert_eq!(number("t", format!("m t={word}")), expected);
        assert!(!Tree::read(word.as_bytes(), None).unwrap().is_standard());
    }
    for word in ". + - 1e 1.2.3 0x10 1,5 --1 -true .nan nano 21°C".split(' ') {
        assert_eq!(number("", word), None, "{word}");
        assert_eq!(number("t", format!(r#"{{"a":{word},"t":1}}"#)), None);
    }
}

#[test]
fn a_failed_reading_costs_no_other_field() {
    for word in ["nan", "-nan", "NaN", "inf", "+INF", "-Infinity", "1e999"] {
        let payload = format!(r#"{{"a":[{word}],"b":"nan","t":1}}"#);
        let tree = Tree::read(payload.as_bytes(), None).unwrap();
        let marked = tree.with_failed().unwrap();
        assert!(Tree::is_failed(&marked["a"][0]) && !Tree::is_failed(&marked["b"]));
        assert_eq!(tree.into_json(), json!({ "a": [null], "b": "nan", "t": 1 }));
        let numbers = ["a.0", "b", "t"].map(|field| number(field, &payload));
        assert_eq!(numbers, [None, None, Some(1.0)]);
    }
}

#[test]
fn a_switch_is_one_or_zero() {
    for payload in ["true", "True", "ON", "on\n", "\"oN\""] {
        assert_eq!(number("", payload), Some(1.0), "{payload}");
    }
    for payload in ["false", "FALSE", "Off\0", "\"OFF\""] {
        assert_eq!(number("", payload), Some(0.0), "{payload}");
    }
    assert_eq!([number("", "online"), number("t", "ON")], [None, None]);
}

#[test]
fn a_field_of_line_protocol_is_found_by_its_name_and_its_line() {
    let payload = b"air,room=a t=1,pm2.5=7i\nbad\nair,room=\xe4 t=2,on=T\nwater t=3,s=\"4\" 12";
    let fields = ["t", "air.t", "/air,room=a/t", "pm2.5", "on", "s"];
    let expected = [3.0, 2.0, 1.0, 7.0, 1.0, 4.0].map(Some);
    assert_eq!(fields.map(|it| number(it, payload)), expected);
    for field in ["", "room", "air", "oil.t"] {
        assert_eq!(number(field, payload), None, "{field}");
    }
    any_payload::check(payload);
}

#[test]
fn a_bad_line_costs_no_other() {
    let names = |text: &str| {
        let lines = Lines::of(text.as_bytes())?;
        let name = |it: Option<Point<'_>>| it.map_or("-".into(), |it| it.measurement.into_owned());
        Some(Vec::from_iter(lines.points().map(name)).join(" "))
    };
    for (text, expected) in [
        ("a t=\nb t=1\n\n# c\nd t=1 soon\ne t=1", Some("- b - e")),
        ("a s=\"open\nb t=1\nc s=\"x\"", Some("- b c")),
        ("a s=\"two\nlines\"\nb t=1", Some("a b")),
        ("a=b t=1\nc=x,d=e t=1\nf=1 t=1 5", Some("a=b c=x f=1")),
        ("temp=21.5 hum=40", None),
        ("T=-21.5C H=40", None),
        ("state=ON temp=21.5", None),
        ("open=false temp=21.5", None),
        ("temp=nan hum=40", None),
        ("temp=-inf hum=40", None),
        ("temp= hum=40", None),
        ("mode=\"auto\" temp=21.5", None),
        ("a=b t=1", Some("a=b")),
        ("state=ON temp=21.5 1795252323", Some("state=ON")),
        ("temp=21.5,hum=40 p=1000", None),
        ("door is open\nand x=", None),
    ] {
        assert_eq!(names(text).as_deref(), expected, "{text}");
    }
    assert!(Lines::of(b"\xff\xd8\x01\nm t=1\n").is_none());
}
