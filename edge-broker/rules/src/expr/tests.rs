//! The cases in which rules differ from SQLite, which the system tests compare with, and mistakes.

use super::*;

fn output(fields: &str, payload: &str) -> String {
    let row = Row {
        payload: Some(&serde_json::from_str(payload).unwrap()),
        topic: Some(b"plant/press1"),
        ..Row::default()
    };
    String::from_utf8(select(fields, false).unwrap().json(&row)).unwrap()
}

#[test]
fn a_field_is_written_as_it_came() {
    let payload = r#"{"id": 18446744073709551615, "on": true, "a b": {"c": [1, {"d": "\n"}]}}"#;
    assert_eq!(
        output(
            r#"payload.id, payload.on, payload."a b".c[1].d, payload['a b'].c, TOPIC"#,
            payload
        ),
        r#"{"id":18446744073709551615,"on":true,"d":"\n","c":[1,{"d":"\n"}],"#.to_owned()
            + r#""topic":"plant/press1"}"#
    );
    assert_eq!(output("payload * 2 AS twice", "35.5"), r#"{"twice":71}"#);
}

#[test]
fn values_that_do_not_suit_an_operation_give_null() {
    let payload = r#"{"text": " 5", "word": "on", "list": [1]}"#;
    for (expr, value) in [
        ("payload.text > 20", "null"),
        ("payload.text + 1", "null"),
        ("payload.list = payload.list", "null"),
        ("payload.list IS NULL", "false"),
        ("CAST(payload.text AS REAL) / 2", "2.5"),
        ("CAST(payload.word AS REAL)", "null"),
        ("CAST('inf' AS REAL)", "null"),
        ("1e308 * 10", "null"),
        ("7.5 % 2", "1.5"),
        ("'Ärger' LIKE '_rg%'", "true"),
        ("'ON' LIKE 'on'", "false"),
    ] {
        assert_eq!(
            output(&format!("{expr} AS v"), payload),
            format!("{{\"v\":{value}}}"),
            "{expr}"
        );
    }
}

#[test]
fn a_mistake_is_named_with_its_column() {
    for (text, told) in [
        (
            "payload.rpm > ",
            "column 15: expected an expression, found the end",
        ),
        (
            "payload.rpm > 0 AMD x",
            "column 17: expected an operator or the end, found AMD",
        ),
        (
            "payload.a = 1 AND\n  rpm > 0",
            "its line 2, column 3: rpm is unknown: write payload.rpm",
        ),
        ("topic = \"plant\"", "column 9: \"plant\" is unknown"),
        (
            "payload.a != null",
            "column 1: this is never true: write payload.a IS NOT NULL",
        ),
        (
            "1 < 2 OR payload.a = NULL",
            "column 10: this is never true: write payload.a IS NULL",
        ),
        ("payload.DS18B20-1.t > 3", "as in payload.\"DS18B20-1\""),
        ("payload.2nd > 3", "needs double quotes"),
        (
            "topic = 'plant",
            "column 9: what begins here is never closed: add ' at its end",
        ),
        (
            "1 < sqrt(payload.a)",
            "column 5: there is no sqrt with 1 arguments",
        ),
        (
            "1 < avg(payload.a)",
            "column 5: avg(payload.a) can only stand in the select",
        ),
        (
            "topic LIKE payload.a",
            "column 1: rules do not support this",
        ),
        (&"(".repeat(200), "nested too deeply"),
        (&["1"; 2000].join("+"), "too many operators"),
    ] {
        let Mistake(reason) = condition(text).unwrap_err();
        assert!(reason.contains(told), "{reason}");
    }
    for (text, told) in [
        (
            "count(*) AS n, payload.t",
            "column 16: a window has many messages",
        ),
        ("max(payload.t)", "column 1: give it a name"),
        (
            "max(min(payload.t)) AS t",
            "column 5: min(payload.t) can only stand",
        ),
        ("count(DISTINCT payload.t) AS t", "do not support"),
        ("key, topic AS key", "column 6: two fields are named key"),
        ("*", "name the fields"),
    ] {
        let Mistake(reason) = select(text, true).unwrap_err();
        assert!(reason.contains(told), "{reason}");
    }
}

#[test]
fn a_deadband_reads_paths_as_sql_does() {
    for text in ["payload", "item.v", "payload.a[2].b", r#"payload."a.b".c"#] {
        let Ok(Expr::Field(path, _)) = condition(text) else {
            panic!("{text}")
        };
        assert_eq!(path.name(), text);
        assert_eq!(Path::parse(text), Some(path));
    }
    for text in ["temp", "payloads", "payload.", "payload[x]", "payload.\"a"] {
        assert_eq!(Path::parse(text), None);
    }
}

#[test]
fn bits_levels_and_casts_to_text() {
    let payload = r#"{"word": 5, "signed": -32768, "long": 9223372036854775809, "t": 1.5}"#;
    for (expr, value) in [
        ("bit(payload.word, 2) AND NOT bit(payload.word, 1)", "true"),
        ("bit(payload.signed, 15)", "true"),
        ("bit(payload.long, 0) AND bit(payload.long, 63)", "true"),
        ("bit(payload.word, 64)", "null"),
        ("bit(payload.word, -1)", "null"),
        ("bit(payload.t, 0)", "null"),
        ("payload.word & 0x0C = 4", "true"),
        ("payload.signed & 0xffff", "32768"),
        ("payload.long & 3", "1"),
        ("topic_level(1)", r#""plant""#),
        ("topic_level(-1)", r#""press1""#),
        ("topic_level(3)", "null"),
        ("topic_level(-3)", "null"),
        ("split_part('a;;b', ';', 2)", r#""""#),
        ("CAST(payload.long AS TEXT)", r#""9223372036854775809""#),
        ("'It is ' || payload.t || 2 || TRUE", r#""It is 1.52true""#),
        ("'n' || payload", "null"),
        ("'n' || payload.none", "null"),
        ("'n' || CAST(payload.t * 2 AS VARCHAR)", r#""n3""#),
        ("CAST(payload.none AS TEXT)", "null"),
    ] {
        let written = output(&format!("{expr} AS v"), payload);
        assert_eq!(written, format!("{{\"v\":{value}}}"), "{expr}");
    }
}

#[test]
fn a_fault_is_noted_unless_the_expression_provides_for_it() {
    let payload = serde_json::json!({"rate": "95.5", "n": 1, "word": "nan"});
    for (text, missing, mistyped) in [
        ("payload.rate > 80", "", "payload.rate"),
        ("payload.n + payload.rate > 80", "", "payload.rate"),
        ("payload.rate", "", "payload.rate"),
        ("payload.n IN ('1', '2')", "", "payload.n"),
        ("payload.n LIKE '1%'", "", "payload.n"),
        ("CAST(payload.word AS REAL) > 1", "", "payload.word"),
        (
            "CASE WHEN payload.rate > 80 THEN 1 ELSE 0 END",
            "",
            "payload.rate",
        ),
        ("coalesce(payload.rate * 2, 0)", "", "payload.rate"),
        ("'1' > 0", "", "a part of an expression"),
        ("payload.temp-1 > 0", "payload.temp", ""),
        ("payload.a > 0 OR payload.n = 2", "payload.a", ""),
        ("payload.a > 0 OR payload.n = 1", "", ""),
        ("payload.a > 0 AND payload.n = 2", "", ""),
        ("payload.a IS NULL", "", ""),
        ("coalesce(payload.a, 0)", "", ""),
        ("payload.n / 0", "", ""),
    ] {
        let mut expr = condition(text).unwrap();
        let mut binder = Binder::new("site", &TimeZone::UTC);
        binder.bind(&mut expr);
        let fields = binder.needs.fields;
        let row = Row {
            payload: Some(&payload),
            faults: Some(&Cell::default()),
            ..Row::default()
        };
        expr.truth(&row);
        let noted = [row.noted().missing, row.noted().mistyped].map(|it| fields.names(it));
        assert_eq!(noted, [missing, mistyped], "{text}");
    }
}

#[test]
fn operators_bind_and_are_spelled_as_in_sql() {
    for (field, value) in [
        ("1 + 2 * 3 - 4 - 1 AS v", "2"),
        ("-payload.n % 3 v", "-2"),
        ("NOT 1 = 2 AND false OR true `v`", "true"),
        ("1 BETWEEN 0 AND 2 AND 3 NOT IN (1, 2) AS 'v'", "true"),
        ("'a' || 'b' NOT LIKE 'a_' AS \"v\"", "false"),
        ("payload.n + 1 == 6 NOT NULL AS v", "true"),
        ("2 * payload.'and'::double precision AS v", "3"),
        ("try_cast(payload.and AS float(24)) AS v", "1.5"),
        ("payload.$id /* a comment */ AS v -- another", "7"),
        ("CASE WHEN false THEN 1 WHEN true THEN 2 END v", "2"),
    ] {
        let written = output(field, r#"{"n": 5, "and": "1.5", "$id": 7}"#);
        assert_eq!(written, format!("{{\"v\":{value}}}"), "{field}");
    }
}

#[test]
fn numbers_texts_names_and_comments_have_many_spellings() {
    let payload = r##"{"@t": 1, "#text": 2, "größe": 3, "a\"b": 4, "x": 5, "l": [{"_id": 6}]}"##;
    for (field, value) in [
        ("1.e1 + .5 + 25E-1 + 2L v", "15"),
        ("0x1f + X'10' v", "47"),
        ("1e1v", "10"),
        (
            r"'it''s -- no /* comment \' v",
            r#""it's -- no /* comment \\""#,
        ),
        ("payload.@t+payload.#text+payload.größe v", "6"),
        (r#"payload."a""b" + payload.`a"b` v"#, "8"),
        ("payload.x'v'", "5"),
        ("payload.l[0]._id v", "6"),
        ("1 -- isn't\r\n+ /* a /* b */ ' */ 2\u{a0}v", "3"),
        ("1 /*!50110 + 2 */ v", "3"),
        ("1<-1 v", "false"),
    ] {
        let written = output(field, payload);
        assert_eq!(written, format!("{{\"v\":{value}}}"), "{field}");
    }
}

#[test]
fn a_reserved_word_names_a_field_only_after_as_or_in_quotes() {
    let written = output(r#"1 AS from, 2 "limit", payload.order"#, r#"{"order": 3}"#);
    assert_eq!(written, r#"{"from":1,"limit":2,"order":3}"#);
    let Mistake(reason) = select("payload.t From mqtt", false).unwrap_err();
    assert!(reason.ends_with("or the end, found From"), "{reason}");
}

#[test]
fn a_mistake_quotes_the_expression_as_it_is_written() {
    for (text, told) in [
        ("'é' || 'it''s' != NULL", "write 'é' || 'it''s' IS NOT NULL"),
        ("payload.a -- why\n= NULL", "write payload.a IS NULL"),
        (
            "'é' ->> 'a'",
            "column 5: expected an operator or the end, found ->>",
        ),
        (
            "topic = E'a'",
            "column 9: expected an expression, found E'a'",
        ),
        (
            "1 +\n 2 /* /* */",
            "line 2, column 4: what begins here is never closed: add */",
        ),
    ] {
        let Mistake(reason) = condition(text).unwrap_err();
        assert!(reason.contains(told), "{reason}");
    }
}

/// Draws texts from the characters that begin or end a token. `EDGE_SEED` draws other ones.
#[test]
fn drawn_text_survives_quotes_and_comments_and_never_panics() {
    let seed = std::env::var("EDGE_SEED").map_or(1, |it| it.parse().unwrap());
    let mut random = fastrand::Rng::with_seed(seed);
    let letters: Vec<char> = "''\"`\\/**/!--+.01exL_$@#?<=>|:()[], \n\ré日\u{a0}"
        .chars()
        .collect();
    for _ in 0..5000 {
        let count = random.usize(..12);
        let drawn: String = (0..count)
            .map(|_| random.choice(&letters).unwrap())
            .collect();
        drop((
            condition(&drawn),
            select(&format!("payload.{drawn}"), false),
        ));

        let quoted =
            |quote: &str| format!("{quote}{}{quote}", drawn.replace(quote, &quote.repeat(2)));
        let (text, name, alias) = (quoted("'"), quoted("\""), quoted("`"));
        let comment = drawn.replace('\n', "");
        let field = format!("{text} || --{comment}\npayload.{name} AS {alias}");
        let written = output(&field, &serde_json::json!({&drawn: "!"}).to_string());
        let expected = serde_json::json!({&drawn: format!("{drawn}!")});
        assert_eq!(written, expected.to_string(), "EDGE_SEED={seed}: {field}");
    }
}

#[test]
fn texts_are_replaced_and_times_are_read() {
    for (text, expected) in [
        ("replace('a.b.c', '.', '/')", r#""a/b/c""#),
        ("replace('abc', '', '/')", r#""abc""#),
        ("replace(1, '1', '2')", "null"),
        ("hour(1795252323120)", "9"),
        ("hour('2026-11-21T00:30:00+01:00')", "23"),
        ("weekday('2026-11-22T12:00:00Z')", "7"),
        ("weekday('Sunday')", "null"),
        ("hour(1e30)", "null"),
    ] {
        let value = condition(text).unwrap().value(&Row::default()).json();
        assert_eq!(String::from_utf8(value).unwrap(), expected, "{text}");
    }
    let grown = (0..4).fold("'a'".to_owned(), |inner, _| {
        format!("replace({inner}, 'a', '{}')", "a".repeat(100))
    });
    assert!(condition(&grown).unwrap().value(&Row::default()).is_null());
}

#[test]
fn a_condition_is_never_true_outside_its_required_topics() {
    let topics = ["a", "a/b", "ab", "b", "c_d"];
    for (text, expected) in [
        ("topic = 'a' AND payload > 1", "a"),
        ("topic LIKE 'a%' AND topic = 'ab'", "ab"),
        (
            "topic LIKE 'a_b' OR topic IN ('b', 'c_d')",
            "a a/b ab b c_d",
        ),
        ("topic LIKE 'a/%'", "a/b"),
        ("topic = 'a' OR payload > 1", "any"),
        ("topic IN ('a', key)", "any"),
        ("NOT topic = 'a'", "any"),
        ("topic <> 'a'", "any"),
        ("topic >= 'a'", "any"),
    ] {
        let found = condition(text).unwrap().required_topics().map(|required| {
            let among = topics
                .into_iter()
                .filter(|it| required.contains(it.as_bytes()));
            Vec::from_iter(among).join(" ")
        });
        assert_eq!(found.as_deref().unwrap_or("any"), expected, "{text}");
    }
}

#[test]
fn a_time_without_an_offset_is_local_and_the_nearer_one_in_a_repeated_hour() {
    let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    let ms = |time: &str| time.parse::<jiff::Timestamp>().unwrap().as_millisecond();
    for (text, arrival, expected) in [
        ("2026-11-21T09:12:03", "11-21T08:13Z", "11-21T08:12:03Z"),
        ("2026-07-01 09:12:03.5", "07-01T07:13Z", "07-01T07:12:03.5Z"),
        ("2026-07-01T09:12:03Z", "07-01T07:13Z", "07-01T09:12:03Z"),
        ("2026-10-25T02:30:00", "10-25T00:31Z", "10-25T00:30Z"),
        ("2026-10-25T02:30:00", "10-25T01:31Z", "10-25T01:30Z"),
    ] {
        let [arrival_ms, expected_ms] = [arrival, expected].map(|it| ms(&format!("2026-{it}")));
        let time_ms = Value::Text(text.into()).time_ms(&berlin, arrival_ms);
        assert_eq!(time_ms, Some(expected_ms), "{text}");
    }
    assert_eq!(Value::Text("2026-11-21".into()).time_ms(&berlin, 0), None);
}

#[test]
fn seconds_since_1970_have_no_hour_and_no_weekday() {
    for text in [
        "hour(1795252323)",
        "weekday(1795252323.5)",
        "hour('1970-01-01T00:00:12')",
    ] {
        let row = Row {
            faults: Some(&Cell::default()),
            ..Row::default()
        };
        assert!(condition(text).unwrap().value(&row).is_null(), "{text}");
        assert!(row.noted().has_early_time && row.noted().mistyped == 0);
    }
}

#[test]
fn a_metric_without_a_value_reaches_no_later_branch_unless_the_rule_asks_for_it() {
    let item = serde_json::json!({ "name": "Temp", "value": null, "quality": 0 });
    let row = Row {
        item: Some(&item),
        aggregates: &[Value::Null],
        ..Row::default()
    };
    let result = |first: &str| {
        let window_s = if first.contains("avg") { 60 } else { 0 };
        let config = crate::RuleConfig {
            decode: "sparkplug".into(),
            each: "payload.metrics".into(),
            select: format!("CASE WHEN {first} THEN 'OFF' WHEN TRUE THEN 'ON' END AS v"),
            window_s,
            ..crate::RuleConfig::default()
        };
        let select = config.compile().unwrap().select.unwrap();
        select.fields[0]
            .1
            .value(&row)
            .into_text()
            .map(Cow::into_owned)
    };
    for (first, expected) in [
        ("item.value > 20", None),
        ("NOT item.value + 1 BETWEEN 0 AND 20", None),
        ("avg(item.value) > 20", None),
        ("item.value IS NULL OR item.value > 20", Some("OFF")),
        ("item.value > 20 OR item.quality = 0", Some("OFF")),
        ("coalesce(item.value, 99) > 20", Some("OFF")),
        ("item.name = 'Flow' AND item.value > 20", Some("ON")),
        ("item.historical", Some("ON")),
    ] {
        assert_eq!(result(first).as_deref(), expected, "{first}");
    }
}
