//! Each mistake gets a corrected line, and that line gets no warning.

use routes::RouteConfig;

use super::*;

fn rule(filter: &str, payload: &str, deadband: &[&str]) -> RuleConfig {
    RuleConfig {
        from: "mqtt".into(),
        publish: "'out'".into(),
        filter: filter.into(),
        payload: payload.into(),
        deadband: deadband.iter().map(ToString::to_string).collect(),
        heartbeat_s: 0,
        ..RuleConfig::default()
    }
}

/// The remedies for a rule beside routes of the form `FILTER TOPIC`, or `FILTER TOPIC unstored`.
fn remedies(rule: &RuleConfig, routes: &[&str]) -> Vec<String> {
    let route = |line: &&str| {
        let words = Vec::from_iter(line.split(' '));
        RouteConfig {
            filter: words[0].into(),
            topic: words[1].into(),
            store_qos0: words.len() == 2,
            ..RouteConfig::default()
        }
    };
    let routes = Routes::compile("north", &Vec::from_iter(routes.iter().map(route))).unwrap();
    assert!(rule.compile().is_ok(), "{:?}", rule.compile());
    let remedy = |it: Problem| it.reason.split_once(": write ").unwrap().1.to_owned();
    rule.warnings(&routes).into_iter().map(remedy).collect()
}

#[track_caller]
fn assert_corrects_where(mut rule: RuleConfig, corrected: &str, rest: &str) {
    let expected = format!("where = \"{corrected}\"{rest}");
    assert_eq!(remedies(&rule, &[]), [expected]);
    rule.filter = corrected.into();
    assert_eq!(remedies(&rule, &[]), [""; 0]);
}

#[test]
fn an_else_needs_a_test_of_its_field() {
    let heater = "CASE WHEN payload.t > 21 THEN 'OFF' ELSE 'ON' END";
    let test = "(payload.t > 21) IS NOT NULL";
    assert_corrects_where(rule("", heater, &[]), test, "");
    let either = "topic = 'a' OR topic = 'b'";
    let corrected = format!("({either}) AND {test}");
    assert_corrects_where(rule(either, heater, &[]), &corrected, "");
    for payload in [
        "CASE WHEN payload.t > 21 THEN 'OFF' WHEN payload.t < 20 THEN 'ON' END",
        "CASE WHEN (payload.t > 9) IS NULL THEN 'OFF' WHEN payload.t > 9 THEN 'OFF' ELSE 'ON' END",
        "CASE WHEN coalesce(payload.t > 21, TRUE) THEN 'OFF' ELSE 'ON' END",
        "CASE WHEN coalesce(payload.action, '') = 'single' THEN 'ON' ELSE 'OFF' END",
        "CASE WHEN topic = 'a' THEN 'OFF' ELSE payload.t END",
    ] {
        assert_eq!(remedies(&rule("", payload, &[]), &[]), [""; 0], "{payload}");
    }
}

#[test]
fn a_test_must_also_keep_a_text_from_the_else() {
    let heater = "CASE WHEN payload.t > 21 THEN 'OFF' ELSE 'ON' END";
    for weak in [
        "payload.t IS NOT NULL",
        "coalesce(payload.t, 'x') <> 'unknown'",
        "(payload.t > 0 OR topic = 'a')",
    ] {
        let corrected = format!("{weak} AND (payload.t > 21) IS NOT NULL");
        assert_corrects_where(rule(weak, heater, &[]), &corrected, "");
    }
    for payload in [
        "CASE WHEN payload.t IS NULL THEN 'OFF' WHEN payload.t > 21 THEN 'OFF' ELSE 'ON' END",
        "CASE WHEN coalesce(payload.t[1], 99) > 21 THEN 'OFF' ELSE 'ON' END",
    ] {
        assert_eq!(remedies(&rule("", payload, &[]), &[]).len(), 1, "{payload}");
    }
    for guard in [
        "topic = 'a' AND payload.t BETWEEN -40 AND 80",
        "payload.t > 22 OR payload.t < 20",
        "payload.t > payload.least",
    ] {
        assert_eq!(remedies(&rule(guard, heater, &[]), &[]), [""; 0], "{guard}");
    }
}

#[test]
fn a_threshold_must_not_be_in_both_where_and_the_deadband() {
    let hot = ["payload.t > 80 = 0"];
    let corrected = "topic = 'a' AND (payload.t>80) IS NOT NULL";
    let alarm = |payload| rule("topic = 'a' AND payload.t>80", payload, &hot);
    assert_corrects_where(alarm("payload.t > 80"), corrected, "");
    assert_corrects_where(alarm(""), corrected, " and payload = \"payload.t>80\"");
    let once = " and payload = \"CASE WHEN payload.t>80 THEN 'hot' END\"";
    assert_corrects_where(alarm("'hot'"), corrected, once);
    let door = rule("payload.s = 'open'", "payload.s", &["payload.s = 0"]);
    assert_corrects_where(door, "(payload.s = 'open') IS NOT NULL", "");
    let hysteresis = rule("payload.t > 80 OR payload.t < 75", "", &hot);
    assert_eq!(remedies(&hysteresis, &[]), [""; 0]);
}

#[test]
fn mqtt_wildcards_become_those_of_sql() {
    let like = rule("topic LIKE 'plant/+/temp' OR topic = 'hall/#'", "", &[]);
    let corrected = "topic LIKE 'plant/%/temp' OR topic LIKE 'hall/%'";
    assert_corrects_where(like, corrected, "");
    let list = rule("topic IN ('a', 'b/+')", "", &[]);
    assert_eq!(remedies(&list, &[]), ["topic LIKE 'b/%' for it"]);
}

#[test]
fn a_route_that_keeps_the_input_away_is_named() {
    let stored = "store_qos0 = true in that route";
    for (filter, routes, expected) in [
        ("topic = 'a/b'", &["a/# raw"][..], &["from = \"raw\""][..]),
        ("topic LIKE 'a/%/t'", &["a/+/t raw"], &["from = \"raw\""]),
        ("topic LIKE 'a/%'", &["a/# mqtt unstored"], &[stored]),
        ("topic LIKE 'a/%'", &["a/+ raw"], &[]),
        ("topic LIKE 'a/%'", &["a/b/# raw"], &[]),
        ("topic LIKE 'a/%'", &["a/b mqtt", "a/# raw"], &[]),
        ("topic NOT LIKE 'a/%'", &["a/# raw"], &[]),
        ("", &["a/# mqtt unstored"], &[]),
    ] {
        assert_eq!(
            remedies(&rule(filter, "", &[]), routes),
            expected,
            "{filter}"
        );
    }
    let from_raw = |filter| RuleConfig {
        from: "raw".into(),
        ..rule(filter, "", &[])
    };
    assert_eq!(remedies(&from_raw(""), &["a/# raw unstored"]), [stored]);
    assert_eq!(remedies(&from_raw("topic = 'a'"), &[]), [""; 0]);
    assert_eq!(
        remedies(&from_raw("topic LIKE '%/t'"), &["a/# raw"]),
        [""; 0]
    );
}
