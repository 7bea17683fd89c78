//! Rules on the payloads that devices send, their warnings, and the recipes of the manual.

use std::time::Duration;

use kafka_wire::Compression;
use serde_json::json;
use test_support::bridged::Subscriber;
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::Hello;
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::{assert_contains, assert_contains_all, reserved_address, wait_until};

const TIME: Duration = Duration::from_secs(60);
const MANUAL: &str = include_str!("../../docs/rules.md");
const REFERENCE: &str = include_str!("../../docs/rules-reference.md");
const RAW: &str = "[[route]]\nfilter = 'plant/#'\ntopic = 'raw'\nforward = false\n";

/// A rule that reads `raw`, and writes to the topic of its name.
fn rule(name: &str, keys: &str) -> String {
    format!("[[rule]]\nname = '{name}'\nfrom = 'raw'\nto = '{name}'\n{keys}\n")
}

fn with_rule(keys: &str) -> Setup {
    Setup::fresh().config(RAW).config(&rule("out", keys))
}

/// Publishes lines of `TOPIC PAYLOAD`, and waits until the rules have read and counted them.
fn publish(gateway: &Gateway, lines: &[&str]) {
    let mut device = gateway.connect(&Hello::v3("device"));
    for line in lines {
        let (topic, payload) = line.split_once(' ').unwrap();
        device.retain_acked(topic, payload.as_bytes());
    }
    wait_until("the rules have read all", TIME, || {
        let rules = gateway.json("rule list");
        let mut rules = rules.as_array().unwrap().iter();
        rules.all(|it| it["waiting"] == 0 && it["read"] != 0)
    });
}

fn output(gateway: &Gateway, topic: &str, format: &str) -> Vec<String> {
    let text = gateway.ask(&["tail", topic, "-e", "--format", &format!("{format}\\n")]);
    text.lines().map(str::to_owned).collect()
}

/// Asserts that the payloads that begin with `+` are written, and no others. The gateway is killed
/// between two parts.
#[track_caller]
fn assert_writes(keys: &str, parts: &[&[&str]]) {
    let setup = with_rule(keys);
    let mut expected: Vec<&str> = Vec::new();
    for part in parts {
        let gateway = setup.start();
        let line = |it: &&str| format!("plant/a {}", it.trim_start_matches('+'));
        let lines = Vec::from_iter(part.iter().map(line));
        publish(&gateway, &Vec::from_iter(lines.iter().map(String::as_str)));
        expected.extend(part.iter().filter_map(|it| it.strip_prefix('+')));
        assert_eq!(output(&gateway, "out", "%s"), expected);
        gateway.kill9();
    }
}

#[test]
fn the_recipes_of_the_manual_give_the_output_that_it_shows() {
    for name in ["Tasmota", "Zigbee2MQTT", "rtl_433", "Kepware"] {
        let (_, section) = MANUAL.split_once(&format!("\n### {name}\n")).unwrap();
        let mut blocks = section.split("```").skip(1).step_by(2);
        let [config, input, expected] = ["toml\n", "text\n", "text\n"]
            .map(|language| blocks.next().unwrap().strip_prefix(language).unwrap());
        let gateway = Setup::fresh().config(config).start();
        publish(&gateway, &Vec::from_iter(input.lines()));
        let mut written = Vec::new();
        for rule in gateway.json("rule list").as_array().unwrap() {
            written.extend(output(&gateway, rule["to"].as_str().unwrap(), "%m %s"));
            assert_eq!(rule["warnings"], json!([]), "{name}");
            assert_eq!([&rule["unreadable"], &rule["skipped"]], [0, 0], "{name}");
        }
        assert_eq!(written, Vec::from_iter(expected.lines()), "{name}");
    }
}

#[test]
fn a_deadband_writes_the_value_that_follows_a_message_which_passed_unchanged() {
    let before = ["+21.5", "+nan", "+21.5", "21.5", "+null", "+21.5", "+"];
    assert_writes(
        "deadband = { payload = 0.5 }",
        &[&before, &["+21.5", "21.6"]],
    );
}

#[test]
fn select_keeps_every_digit_of_a_number() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut numbers = vec![
        "108.19000244140625".to_owned(),
        u64::MAX.to_string(),
        i64::MIN.to_string(),
    ];
    numbers.extend((0..500).map(|_| json!(f64::from(random.f32() * 1000.0)).to_string()));
    let numbers = numbers.join(",");
    let gateway = with_rule("select = 'payload AS every, payload[0] * 1 AS one'").start();
    publish(&gateway, &[&format!("plant/a [{numbers}]")]);
    let expected = format!(r#"{{"every":[{numbers}],"one":108.19000244140625}}"#);
    assert_eq!(gateway.values("out"), [expected]);
}

#[test]
fn where_and_a_deadband_read_plain_text() {
    let keys = "plain_text = true\nwhere = \"payload <> 'Offline'\"\ndeadband = { payload = 0 }";
    let payloads = [
        "+ON", "ON\r\n", "Offline", "+OFF", "+", "+OFF", "{cut", "OFF",
    ];
    assert_writes(keys, &[&payloads]);
}

#[test]
fn sensors_on_one_topic_have_a_deadband_each() {
    assert_writes(
        "key = 'payload[0]'\ndeadband = { 'payload[1]' = 1 }",
        &[
            &[
                "+[1,20]",
                "+[2,5]",
                "[1,20]",
                "+[1,null]",
                "[2,5]",
                "+[1,20]",
                "+",
            ],
            &["+[2,5]", "[2,5]", "+[]", "+[1,20]"],
            &["[1,20]", "[2,5]", "+[3,5]"],
        ],
    );
}

#[test]
fn a_deadband_takes_expressions_and_percentages() {
    let texts = [r#"+"317.4""#, r#""333.2""#, r#"+"333.3""#];
    let numbers = ["+-100", "-105", "+-105.1", "+0", "0", "+0.001"];
    let keys = "deadband = { 'CAST(payload AS REAL)' = '5 %' }";
    assert_writes(keys, &[&[&texts[..], &numbers].concat()]);
    let payloads = [
        r#"+{"word":4,"t-1":1,"t":1,"a - 1":1}"#,
        r#"{"word":5,"t-1":1,"t":2,"a - 1":1}"#,
        r#"+{"word":1,"t-1":1,"t":2,"a - 1":1}"#,
        r#"+{"word":1,"t-1":2,"t":2,"a - 1":1}"#,
        r#"+{"word":1,"t-1":2,"t":2,"a - 1":2}"#,
    ];
    let keys = "deadband = { 'payload.word & 4' = 0, 'payload.t-1' = 0, 'payload.a - 1' = 0 }";
    assert_writes(keys, &[&payloads]);
}

#[test]
fn a_list_becomes_one_message_for_each_element_up_to_its_limits() {
    let list = |count: usize, value: u8, note: usize| {
        let id = |at: usize| format!("Channel1.Device1.Pump{at}.Flow");
        let tag = |at| json!({"id": id(at), "v": value, "q": true, "t": 1u64 << 41});
        json!({"note": "x".repeat(note), "values": Vec::from_iter((0..count).map(tag))}).to_string()
    };
    let keys = "each = 'payload.values'\nkey = 'item.id'\ndeadband = { item.v = 0, item.q = 0 }\n\
                select = 'item.v, payload.note'\nmqtt_topic = \"'tags/' || key\"";
    let gateway = with_rule(keys).start();
    let mut expected = Vec::new();
    for (payload, elements) in [
        (list(1000, 1, 0), 1000),
        (list(1000, 1, 0), 0),
        (list(0, 1, 0), 0),
        (list(2000, 2, 0), 2000),
        (json!({ "values": vec![0; 10_001] }).to_string(), 0),
        (list(1, 2, 0), 0),
        (r#"{"values":7}"#.to_owned(), 0),
    ] {
        publish(&gateway, &[&format!("plant/a {payload}")]);
        expected.extend(vec![
            format!(r#"{{"v":{},"note":""}}"#, elements / 1000);
            elements
        ]);
    }
    let written = gateway.values("out");
    assert_eq!(written.len(), expected.len());
    assert!(written == expected);
    let tried = gateway.command("rule try out -n 1");
    let first = "Channel1.Device1.Pump0.Flow  on tags/Channel1.Device1.Pump0.Flow";
    assert_contains_all(
        &tried,
        &[
            first,
            "a list of more than 10,000 elements",
            "1 message skipped",
            "payload.values",
        ],
    );

    let thinning = "each = 'payload.values'\nkey = 'item.id'\ndeadband = { item.v = 0 }";
    let gateway = with_rule(thinning).start();
    let long = list(1, 2, 0).replace("[", &format!("[{}", "0,".repeat(10_000)));
    for payload in [&list(1, 1, 0), &long, &list(1, 1, 0)] {
        publish(&gateway, &[&format!("plant/a {payload}")]);
    }
    let written = gateway.values("out");
    assert!(written.len() == 3 && written[1] == long);
}

#[test]
fn changes_and_summaries_cross_one_bridge_on_their_own_topics() {
    let cloud = Gateway::fresh();
    let mut changes = Subscriber::new(cloud.mqtt(), &["changes/#"]);
    let mut sums = Subscriber::new(cloud.mqtt(), &["plant/+/sum/+"]);
    let window = "window_s = 1\neach = 'payload'\nkey = 'item[0]'\n\
                  select = 'sum(item[1]) AS n, max(bit(item[1], 2)) AS alarm'\n\
                  mqtt_topic = \"topic || '/sum/' || key\"";
    let gateway =
        with_rule("deadband = { payload = 0 }\nmqtt_topic = \"'changes/' || topic_level(2)\"")
            .config(&rule("sums", window))
            .args(&["--uplink", &format!("mqtt://{}", cloud.mqtt())])
            .start();
    let mut near = Subscriber::new(gateway.mqtt(), &["#"]);
    publish(&gateway, &["plant/a [[7,1],[8,4],[7,2]]", "plant/a "]);
    let changed = [
        "changes/a [[7,1],[8,4],[7,2]] (retained)",
        "changes/a  (retained)",
    ];
    assert_eq!(changes.take(2), changed);
    let mut rows = sums.take(2);
    rows.sort();
    assert_eq!(
        rows,
        [
            r#"plant/a/sum/7 {"n":3,"alarm":0}"#,
            r#"plant/a/sum/8 {"n":4,"alarm":1}"#
        ]
    );
    gateway.ask(&["publish", "the/last", "1"]);
    assert_eq!(near.until("the/last 1").len(), 2);
}

#[test]
fn a_value_that_is_no_mqtt_topic_is_encoded_or_leaves_the_topic_of_the_input() {
    let gateway = with_rule("plain_text = true\nmqtt_topic = 'payload'").start();
    let long = format!("plant/a {}", "x".repeat(1025));
    let odd = r#"plant/a "K1+M1\u0001 50%, ü $""#;
    publish(
        &gateway,
        &["plant/a b/#", "plant/a $SYS/b", odd, &long, "plant/a b"],
    );
    assert_eq!(
        output(&gateway, "out", "%m"),
        ["b/%23", "%24SYS/b", "K1%2BM1%01 50%, ü $", "plant/a", "b"]
    );
    assert_eq!(gateway.json("rule try out")["mistyped"], 1);
}

#[test]
fn missing_and_mistyped_fields_are_counted_and_named() {
    let mistyped = "wrong type or form in 1 of 1 messages: payload.rate;";
    let missing = "missing in 1 of 1 messages: payload.temp;";
    let cases = [
        ("text", "where = 'payload.rate > 80'", mistyped),
        ("dash", "where = 'payload.temp-1 > 0'", missing),
        ("band", "deadband = { payload.rate = 1 }", mistyped),
        (
            "bands",
            "deadband = { payload.temp-1 = 1, payload.temp = 1 }",
            missing,
        ),
        (
            "mean",
            "window_s = 1\nselect = 'avg(payload.rate) AS rate'",
            mistyped,
        ),
        ("chosen", "select = 'payload.temp'", missing),
    ];
    let rules = cases.map(|(name, keys, _)| rule(name, keys)).concat();
    let gateway = Setup::fresh().config(RAW).config(&rules).start();
    publish(&gateway, &[r#"plant/a {"rate":"95.5","temp-1":20}"#]);
    let listed = gateway.json("rule list");
    for (name, _, warning) in cases {
        let tried = gateway.command(&format!("rule try {name}"));
        assert_contains(&tried, warning);
        assert!(!tried.contains("100.0 %"), "{tried}");
        let rule = listed
            .as_array()
            .unwrap()
            .iter()
            .find(|it| it["name"] == name)
            .unwrap();
        assert_eq!(rule["missing"], u8::from(warning == missing), "{rule}");
        assert_eq!(rule["mistyped"], u8::from(warning == mistyped), "{rule}");
    }
    for text in ["rule list", "status"].map(|it| gateway.command(it)) {
        assert_contains_all(&text, &[missing, mistyped]);
        assert!(!text.contains("100.0 %"), "{text}");
    }
    let metric = "edge_rule_mistyped_field_records_total{rule=\"text\"} 1";
    assert_contains(&gateway.get("/metrics").1, metric);
}

#[test]
fn a_source_that_is_absent_or_forwarded_is_warned_of() {
    let gateway = Setup::fresh()
        .config("[[route]]\nfilter = 'plant/+'\ntopic = '{1}'")
        .config(&rule("out", "deadband = { payload = 1 }"))
        .args(&["--uplink", &format!("mqtt://{}", reserved_address())])
        .start();
    assert_contains(&gateway.command("rule list"), "raw does not exist");
    publish(&gateway, &["plant/raw 1"; 5]);
    let remedy = "topic set raw edge.forward=false";
    for text in ["rule list", "rule try out"].map(|it| gateway.command(it)) {
        assert_contains_all(&text, &["raw is forwarded", remedy]);
        assert!(!text.contains('%'), "{text}");
    }
    gateway.command(remedy);
    for text in ["rule list", "rule try out"].map(|it| gateway.command(it)) {
        assert!(text.contains('%') && !text.contains("warning"), "{text}");
    }
}

#[test]
fn senders_whose_clocks_differ_get_a_warning_with_a_remedy_that_works() {
    let gateway = with_rule("window_s = 60\nselect = 'count(*) AS n'").start();
    gateway
        .connect(&Hello::v3("device"))
        .publish_acked("plant/a", b"1");
    let mut readings = vec![record("1"); 120];
    readings
        .iter_mut()
        .skip(1)
        .step_by(2)
        .for_each(|it| it.timestamp_ms -= 180_000);
    let readings = batch_of(Compression::None, &readings);
    gateway.kafka().produce("raw", &readings).unwrap();
    wait_until("all are counted", TIME, || {
        gateway.json("rule list")[0]["read"] == 121
    });
    let remedy = "topic set raw message.timestamp.type=LogAppendTime";
    assert_contains_all(
        &gateway.command("rule list"),
        &["windows were closed early", "clocks", remedy],
    );
    gateway.command(remedy);
    gateway.kafka().produce("raw", &readings).unwrap();
    // A reading of another period closes the window.
    gateway.command("topic set raw message.timestamp.type=CreateTime");
    gateway.kafka().produce("raw", &readings).unwrap();
    wait_until("one row has them all", TIME, || {
        let rows = gateway.values("out");
        rows.iter()
            .any(|it| [r#"{"n":120}"#, r#"{"n":121}"#].contains(&&**it))
    });
}

#[test]
fn the_filter_of_the_manual_drops_offline_and_keeps_numbers() {
    let mut examples = REFERENCE.split('`');
    let filter = examples.find(|it| it.starts_with("where") && it.contains("'Offline'"));
    let keys = format!("plain_text = true\n{}", filter.unwrap());
    assert_writes(&keys, &[&["+21.5", "Offline", "+ON", "+0"]]);
}
