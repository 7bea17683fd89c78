//! Failed readings, and the one cause that `rule list` gives for each skipped message.

use std::time::Duration;

use serde_json::{Value, json};
use test_support::bridged::Subscriber;
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::Hello;
use test_support::{assert_contains, wait_until};

const TIME: Duration = Duration::from_secs(60);

fn start(rules: &[(&str, &str)]) -> Gateway {
    let rule =
        |(name, keys): &(&str, &str)| format!("[[rule]]\nname = '{name}'\nfrom = 'raw'\n{keys}\n");
    let route = "[[route]]\nfilter = 'in'\ntopic = 'raw'\nforward = false\n";
    let rules = String::from_iter(rules.iter().map(rule));
    Setup::fresh().config(route).config(&rules).start()
}

/// Publishes the payloads, and returns the rules by their names once they have read all.
fn feed(gateway: &Gateway, payloads: &[impl AsRef<[u8]>]) -> Value {
    let mut device = gateway.connect(&Hello::v3("device"));
    for payload in payloads {
        device.publish_acked("in", payload.as_ref());
    }
    let rules = || gateway.json("rule list").as_array().unwrap().clone();
    wait_until("the rules have read all", TIME, || {
        rules().iter().all(|it| it["read"] == payloads.len())
    });
    let named = |rule: Value| (rule["name"].as_str().unwrap().to_owned(), rule);
    rules().into_iter().map(named).collect()
}

#[test]
fn a_failed_reading_stops_only_the_rule_that_reads_it() {
    let switch = |field: &str| {
        format!(
            "publish = \"'out/{field}'\"\nexpiry_s = 0\n\
             payload = \"CASE WHEN payload.{field} > 90 THEN 'OFF at ' || payload.{field} \
             ELSE 'ON' END\""
        )
    };
    let gateway = start(&[
        ("oven", &switch("oven")),
        ("room", &switch("room")),
        ("deeper", &switch("room.t")),
        ("whole", "to = 'whole'\nselect = 'payload AS v'"),
    ]);
    let mut heater = Subscriber::new(gateway.mqtt(), &["out/#"]);
    let rules = feed(&gateway, &[r#"{"oven":95,"room":nan}"#]);
    assert_eq!(heater.take(1), ["out/oven OFF at 95"]);
    for name in ["room", "deeper"] {
        assert_eq!(rules[name]["written"], 0);
        assert_eq!(rules[name]["skipped_by"], json!({ "not_finite": 1 }));
    }
    let whole = r#"{"v":{"oven":95,"room":null}}"#;
    assert_eq!(gateway.values("whole"), [whole]);
}

#[test]
fn a_failed_reading_in_a_list_costs_only_its_element() {
    let switch = "each = 'payload'\npublish = \"'out/' || item.id\"\nexpiry_s = 0\n\
                  payload = \"CASE WHEN item.v > 20 THEN 'OFF' ELSE 'ON' END\"";
    let thin = "each = 'payload'\nto = 'thin'\nkey = 'item.id'\ndeadband = { item.v = 1 }";
    let local = "each = 'payload'\nto = 'local'\nwhere = 'coalesce(item.v, 0) < 20'";
    let gateway = start(&[("switch", switch), ("thin", thin), ("local", local)]);
    let mut heaters = Subscriber::new(gateway.mqtt(), &["out/#"]);
    let list = r#"[{"id":1,"v":30,"x":nan},{"id":2,"v":nan},{"id":3,"v":.5}]"#;
    let rules = feed(&gateway, &[list]);
    assert_eq!(heaters.take(2), ["out/1 OFF", "out/3 ON"]);
    assert_eq!(gateway.values("thin")[1], r#"{"id":2,"v":null}"#);
    assert_eq!(gateway.values("local"), [r#"{"id":3,"v":0.5}"#]);
    let once = json!({ "not_finite": 1 });
    assert_eq!(rules["switch"]["skipped_by"], once);
    assert_eq!(rules["thin"]["unreadable_by"], once);
}

#[test]
fn with_plain_text_a_badge_stays_a_text() {
    let keys = "to = 'out'\nplain_text = true\nselect = 'payload AS v'";
    let gateway = start(&[("out", keys)]);
    let payloads = ["0042", "+3.5", "nan", "[01]", "ON\0", "42\0", r#"{"t":01}"#];
    feed(&gateway, &payloads);
    let expected = r#""0042" "+3.5" "nan" "[01]" "ON" 42 {"t":1}"#.split(' ');
    let expected = expected.map(|it| format!(r#"{{"v":{it}}}"#));
    assert_eq!(gateway.values("out"), Vec::from_iter(expected));
}

#[test]
fn each_skipped_message_has_one_cause() {
    let act = "publish = \"'out/' || payload.to\"\nexpiry_s = 0\nkey = 'payload.id'\n\
               payload = \"payload.say || payload.say || payload.say\"\nretain = true\n\
               deadband = { payload.n = 0 }\nkeys_max = 1";
    let list = "to = 'list'\neach = 'payload.list'\nselect = 'item AS n'";
    let last = "to = 'last'\nwindow_s = 1\n\
                select = 'first(payload.say) AS a, last(payload.say) AS b, last(payload.n) AS n'";
    let gateway = start(&[("act", act), ("list", list), ("last", last)]);
    let with = |name: &str, value: Value| {
        let mut payload = json!({ "id": 1, "n": 1, "to": "a", "say": "hi" });
        payload[name] = value;
        payload.to_string().into_bytes()
    };
    let cases = [
        ("empty", Vec::new()),
        ("not_json", b"ON".into()),
        ("too_large", with("say", "x".repeat(300_000).into())),
        ("too_deep", "[".repeat(200).into()),
        ("not_utf8", b"{\"say\":\"\xb0\"}".into()),
        ("not_finite", br#"{"n":inf}"#.into()),
        ("no_key", with("id", Value::Null)),
        ("no_value", with("n", Value::Null)),
        ("no_topic", with("to", Value::Null)),
        ("no_payload", with("say", Value::Null)),
        ("forbidden_topic", with("to", "a/".repeat(300).into())),
        ("large_output", with("say", "x".repeat(200_000).into())),
        ("", with("list", vec![0; 10_001].into())),
        ("keys_max", with("id", 2.into())),
    ];
    let rules = feed(&gateway, &cases.each_ref().map(|it| &it.1));
    let causes = cases.iter().map(|it| it.0).filter(|it| !it.is_empty());
    let each_once = Value::from_iter(causes.map(|it| (it, 1)));
    assert_eq!(rules["act"]["skipped_by"], each_once);
    assert_eq!(rules["act"]["skipped"], 13);
    let of_list = &rules["list"]["skipped_by"];
    assert_eq!([&of_list["long_list"], &of_list["no_list"]], [1, 9]);
    assert_eq!(rules["last"]["skipped_by"]["large_value"], 1);
    let line = "act: 1 message skipped: the output's payload is NULL\n";
    assert_contains(&gateway.command("rule list"), line);
}
