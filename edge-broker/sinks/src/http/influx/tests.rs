//! Lines for all kinds of payloads. `tests/sinks` has InfluxDB read such lines.

use super::*;

fn line(mqtt_topic: Option<&str>, payload: &[u8]) -> (String, Written) {
    let layout = Layout {
        measurement: "{topic}".into(),
        tags: tags(&["machine = 2".into()]).unwrap(),
    };
    let coordinates = Coordinates {
        site: None,
        topic: "mqtt",
        partition: u32::from(mqtt_topic.is_none()),
        offset: 1_000_007,
        timestamp_ms: 5,
        mqtt_topic: mqtt_topic.map(str::as_bytes),
    };
    let mut out = Vec::new();
    let written = layout
        .write(&mut out, "gw7", coordinates, (payload, None))
        .written;
    (String::from_utf8(out).unwrap(), written)
}

fn fields(payload: &str) -> String {
    let (line, _) = line(Some("a"), payload.as_bytes());
    let line = line.trim_start_matches("mqtt,site=gw7,topic=a ");
    line.trim_end_matches(" 5000007\n").to_owned()
}

#[test]
fn a_field_has_one_type_whatever_a_sensor_says() {
    for (payload, expected) in [
        ("21.5", "value=21.5"),
        (" +007\r\n", "value=7"),
        ("true", "value=1"),
        ("unavailable\0", r#"value_text="unavailable""#),
        ("NaN", r#"value_text="NaN""#),
        ("[1,[2]]", "value_0=1,value_1_0=2"),
        (r#"{"a":{"b":-1,"c":null},"d":"x"}"#, r#"a_b=-1,d_text="x""#),
        (r#"{"time":1,"Time":"t"}"#, r#"time_=1,Time_text="t""#),
        (r#"{"a":1} x"#, r#"value_text="{\"a\":1} x""#),
    ] {
        assert_eq!(fields(payload), expected);
    }
    for payload in [
        &b""[..],
        b" ",
        b"null",
        b"{}",
        b"[null]",
        b"\xff",
        b"\x01\x02",
    ] {
        assert_eq!(line(Some("a"), payload), (String::new(), Written::Nothing));
    }
}

#[test]
fn a_reading_that_is_no_number_costs_no_other_field() {
    for (payload, expected) in [
        (r#"{"t": 20.8, "h": NaN}"#, r#"t=20.8,h_text="NaN""#),
        (r#"{"h":-nan,"on":true}"#, r#"h_text="-nan",on=1"#),
        (
            "[1e-3,\n-Infinity\n]",
            r#"value_0=0.001,value_1_text="-Infinity""#,
        ),
        (
            r#"{"a":"ä\" nan \\","b":1e999}"#,
            r#"a_text="ä\" nan \\",b_text="1e999""#,
        ),
        ("[nan,", r#"value_text="[nan,""#),
    ] {
        assert_eq!(fields(payload), expected);
    }
}

#[test]
fn no_client_can_add_a_line_a_tag_or_a_field() {
    let payload = br#"{"a=1,b\n\\":"x\" 1\nother y=\"\\"}"#;
    let (text, _) = line(Some("p/m, x=1\\/\nq"), payload);
    let series = r"mqtt,machine=m\,\ x\=1_,site=gw7,topic=p/m\,\ x\=1_/_q";
    let fields = r#"a\=1\,b___text="x\" 1 other y=\"\\""#;
    assert_eq!(text, format!("{series} {fields} 5000007\n"));
    let (text, _) = line(None, b"1");
    assert_eq!(
        text,
        "mqtt,partition=1,site=gw7,topic=mqtt value=1 5000007\n"
    );
}

#[test]
fn a_line_has_all_fields_up_to_its_size() {
    let numbers = format!("{:?}", [0; 1000]);
    let (text, written) = line(Some("a"), numbers.as_bytes());
    assert_eq!(
        (text.matches("value_").count(), written),
        (1000, Written::Whole)
    );
    let wide = format!(r#"{{"{}":{:?}}}"#, "a".repeat(200), vec![0; 50_000]);
    let (text, written) = line(Some("a"), wide.as_bytes());
    assert_eq!((text.len() >> 20, written), (4, Written::Shortened));
    let long = format!(r#"{{"{}":{numbers},"b":1}}"#, "a".repeat(1000));
    assert_eq!(fields(&long), "b=1");
}

#[test]
fn a_payload_in_line_protocol_keeps_the_fields_tags_and_time_of_each_line() {
    let time = "1795252323000000000";
    for (payload, expected) in [
        ("m t=1.5", "measurement=m t=1.5 5000007".to_owned()),
        (
            r#"a\ b,room=x\,y n=-2i,u=3u,on=t,s="a \"b\", c",bad=nan"#,
            r#"room=x\,y,measurement=a\ b n=-2,u=3,on=1,s_text="a \"b\", c",bad_text="nan" 5000007"#
                .to_owned(),
        ),
        (
            "m,site=other,topic=t,measurement=n time=1i 12",
            "site_=other,topic_=t,measurement_=n,measurement=m time_=1 5000007".to_owned(),
        ),
        (
            &format!("# a comment\r\nm t=1i {time}\r\n\r\nn t=2i 1795252323\r\n"),
            format!("measurement=m t=1 {time}\nmqtt,site=gw7,topic=a,measurement=n t=2 {time}"),
        ),
    ] {
        let expected = format!("mqtt,site=gw7,topic=a,{expected}\n");
        assert_eq!(line(Some("a"), payload.as_bytes()), (expected, Written::Whole));
    }
    for text in ["a=1 b=2", "door is open", "m t=1 soon", "m t=", "# 5"] {
        assert!(fields(text).starts_with("value_text="), "{text}");
    }
    let (lines, written) = line(Some(&"a".repeat(60_000)), "m t=1\n".repeat(1000).as_bytes());
    assert!(written == Written::Shortened && lines.len() < 5 << 20);
}

#[test]
fn a_line_keeps_a_time_within_a_month_and_no_replaced_time_overwrites_a_value() {
    let times = |text: &str| {
        let mut out = Vec::new();
        let coordinates = Coordinates {
            site: None,
            topic: "mqtt",
            partition: 0,
            offset: 7,
            timestamp_ms: 1_800_000_000_000,
            mqtt_topic: None,
        };
        let (measurement, tags) = ("m".into(), Vec::new());
        Layout { measurement, tags }.write(&mut out, "s", coordinates, (text.as_bytes(), None));
        let out = String::from_utf8(out).unwrap();
        let ns = |line: &str| line.rsplit(' ').next().unwrap().parse::<i64>().unwrap();
        Vec::from_iter(out.lines().map(|it| ns(it) - 1_800_000_000_000_000_000))
    };
    let month_ns = 31 * 86_400 * 1_000_000_000;
    assert_eq!(times("m t=1 1802678400\nm t=2 1802678401"), [month_ns, 7]);
    let lines = "m,a=1,b=2 t=1 5\nm,b=2,a=1 h=1,t=2 5\nm,a=1,b=2 h=2\nm,a=1,b=2 p=1\nn t=1 6";
    assert_eq!(times(lines), [7, 1_000_007, 2_000_007, 7, 7]);
}
