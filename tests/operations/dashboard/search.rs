//! The search of the log, the tree of topics, and the pages of lists.

use std::time::Duration;

use edge_site::{Compression, Header, Record};
use serde_json::{Value, json};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Hello, SOON};
use test_support::page::Tab;
use test_support::raw_kafka::groups::Member;
use test_support::raw_kafka::topics::{batch, batch_of, producing, record};
use test_support::{picture, scratch_in_memory, wait_until};

use super::{column, operator};

/// The answers of a search that goes on until it is complete.
fn search_all(tab: &Tab, mut request: Value) -> Vec<Value> {
    let mut answers: Vec<Value> = Vec::new();
    while answers.last().is_none_or(|last| last["complete"] == false) {
        assert!(answers.len() < 100, "the search does not end");
        answers.push(tab.ok("messages/search", &request));
        request["before"] = answers.last().unwrap()["before"].clone();
    }
    answers
}

fn numbers(answers: &[Value]) -> Vec<i64> {
    let values = answers.iter().flat_map(|answer| column(answer, "value"));
    values.map(|value| value.parse().unwrap()).collect()
}

#[test]
fn pages_of_a_search_have_each_message_once_and_the_newest_first() {
    let gateway = Gateway::fresh();
    let (mut kafka, mut random) = (gateway.kafka(), fastrand::Rng::with_seed(7));
    kafka.create("numbers", 3, &[]);
    let (begin_ms, mut next) = (base::wall_ms() - 10_000, 0_i64);
    while next < 1000 {
        let end = (next + random.i64(1..150)).min(1000);
        let numbered = |number: i64| Record {
            timestamp_ms: begin_ms + number,
            key: Some(format!("k{}", number % 10).into()),
            ..record(number.to_string())
        };
        let records = Vec::from_iter((next..end).map(numbered));
        let batch = batch_of(Compression::Lz4, &records);
        let mut request = producing("numbers", batch.into_bytes());
        request.topic_data[0].partition_data[0].index = random.i32(0..3);
        kafka.produced(&request).unwrap();
        next = end;
    }
    let tab = operator(&gateway);
    let found = |request| numbers(&search_all(&tab, request));
    let all = search_all(&tab, json!({}));
    assert_eq!(numbers(&all), Vec::from_iter((0..1000).rev()));
    assert_eq!(column(&all[0], "value").len(), 100);
    let (since_ms, until_ms) = (begin_ms + 250, begin_ms + 520);
    let period = json!({ "since_ms": since_ms, "until_ms": until_ms });
    assert_eq!(found(period), Vec::from_iter((250..520).rev()));
    assert_eq!(found(json!({ "key": "k3", "text": "77" })), [773]);
    kafka.produce("numbers", &batch(&["1000"])).unwrap();
    assert_eq!(found(json!({ "after": all[0]["after"] })), [1000]);
    let series = tab.ok("messages/series", &json!({ "key": "k9" }));
    assert_eq!(series["items"][0], json!([begin_ms + 999, 999.0]));
    let (status, answer) = tab.ask("messages/search", &json!({ "mqtt": "a/#/b" }));
    assert_eq!(status, 400, "{answer}");
    let mut wild = json!({ "before": all[0]["before"], "after": { "numbers": [i64::MIN] } });
    wild["before"]["frame"] = u64::MAX.into();
    wild["before"]["offset"] = i64::MAX.into();
    tab.ok("messages/search", &wild);
}

#[test]
fn a_search_stops_after_32_megabytes_and_says_how_far_it_came() {
    let dir = scratch_in_memory();
    let setup = Setup::on(dir.path()).config("[storage]\nwear_gb_per_day = 0");
    let gateway = setup.start();
    let mut kafka = gateway.kafka();
    kafka.create("pictures", 1, &[]);
    let mut old = record("1");
    old.timestamp_ms -= 60_000;
    kafka
        .produce(
            "pictures",
            &batch_of(Compression::None, std::slice::from_ref(&old)),
        )
        .unwrap();
    let large = batch_of(Compression::None, &vec![record(vec![b'x'; 50_000]); 4]);
    for _ in 0..200 {
        kafka.produce("pictures", &large).unwrap();
    }
    let tab = operator(&gateway);
    let answers = search_all(&tab, json!({ "text": "1" }));
    assert_eq!(numbers(&answers), [1]);
    assert!(answers.len() >= 2 && answers[0]["reached_ms"].is_i64());
    let read = answers.iter().map(|it| it["read_bytes"].as_u64().unwrap());
    assert!(read.clone().all(|bytes| bytes <= 32_000_000));
    assert!(read.sum::<u64>() < 60_000_000, "much was read twice");
    // The newer records do not keep a search from the time that it asks for.
    let early = search_all(&tab, json!({ "until_ms": old.timestamp_ms + 1 }));
    assert_eq!(numbers(&early), [1]);
    // MQTT-Explorer#724 and #836: a payload that is cut says so.
    let newest = &tab.ok("messages/search", &json!({}))["items"][0];
    let length = |line: &Value| line["value"].as_str().unwrap().len();
    assert_eq!(
        (length(newest), &newest["value_bytes"]),
        (1000, &json!(50_000))
    );
    assert_eq!(tab.post("messages/payload", newest, "").body.len(), 50_000);
}

#[test]
fn the_tree_has_the_last_value_of_each_topic_and_follows() {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v3("press"));
    for number in 0..300 {
        device.publish("hall/press", number.to_string().as_bytes(), 0, false);
    }
    device.publish_acked("hall/door", &[0xff]);
    let tab = operator(&gateway);
    let values = || {
        let tree = tab.ok("messages/tree", &json!({ "open": ["hall"] }));
        json!([
            tree["items"][1]["last"]["value"],
            tree["items"][2]["last"]["value"]
        ])
    };
    assert_eq!(values(), json!([{ "hex": "ff" }, "299"]));
    device.publish_acked("hall/press", b"stopped");
    let timeout = SOON + Duration::from_secs(2);
    wait_until("the new value", timeout, || values()[1] == "stopped");
}

/// The value that the tree shows for a topic of one level.
fn last_value(tab: &Tab, topic: &str) -> Value {
    let tree = tab.ok("messages/tree", &json!({ "filter": topic }));
    tree["items"][0]["last"]["value"].clone()
}

#[test]
fn pictures_hide_no_value_that_came_before_them_from_the_tree() {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v3("device"));
    device.publish_acked("door", b"shut");
    let tab = operator(&gateway);
    assert_eq!(last_value(&tab, "door"), "shut");
    for (state, pictures) in [("open", 3), ("ajar", 10)] {
        device.publish_acked("door", state.as_bytes());
        for _ in 0..pictures {
            device.publish_acked("camera", &picture(1_500_000));
        }
        assert_eq!(last_value(&tab, "door"), state);
    }
}

#[test]
fn the_tree_shows_the_last_record_of_a_partition_whatever_its_date() {
    let gateway = Gateway::fresh();
    let mut kafka = gateway.kafka();
    kafka.create("states", 1, &[]);
    for (value, ahead_ms) in [("early", 1_800_000), ("1", 0), ("2", 0), ("last", 0)] {
        let dated = Record {
            timestamp_ms: base::wall_ms() + ahead_ms,
            headers: vec![Header {
                key: "mqtt.topic".into(),
                value: Some("door".into()),
            }],
            ..record(value)
        };
        let batch = batch_of(Compression::None, &[dated]);
        kafka.produce("states", &batch).unwrap();
    }
    assert_eq!(last_value(&operator(&gateway), "door"), "last");
}

#[test]
fn a_cleared_topic_leaves_the_tree_until_its_next_message() {
    let route = "[[route]]\nfilter = \"trial\"\ntopic = \"trial\"";
    let gateway = Setup::fresh().config(route).start();
    let mut device = gateway.connect(&Hello::v3("press"));
    for (topic, value) in [("old/a", "1"), ("old/a", ""), ("lamp", "on")] {
        device.retain_acked(topic, value.as_bytes());
    }
    device.publish_acked("bell", b"");
    device.publish_acked("trial", b"1");
    let tab = operator(&gateway);
    let paths = || column(&tab.ok("messages/tree", &json!({})), "path").join(" ");
    assert_eq!(paths(), "bell lamp trial");
    let shows = |wanted| wait_until(wanted, 2 * SOON, || paths() == wanted);
    device.retain_acked("lamp", b"");
    device.publish_acked("old/a", b"2");
    shows("bell old/a trial");
    gateway.command("topic delete trial --yes");
    shows("bell old/a");
}

#[test]
fn lists_are_filtered_sorted_and_cut_by_the_gateway() {
    let route = "[[route]]\nfilter = \"hall/#\"\ntopic = \"hall\"";
    let gateway = Setup::fresh().config(route).start();
    let connect = |number| gateway.connect(&Hello::v3(&format!("press-{number:03}")));
    let mut clients = Vec::from_iter((0..130).map(connect));
    for _ in 0..3 {
        clients[77].publish_acked("hall/t", b"1");
    }
    let tab = operator(&gateway);
    let ids = |request| column(&tab.ok("view/clients", &request), "client");
    assert_eq!(ids(json!({})).len(), 100);
    assert_eq!(ids(json!({ "skip": 128 })), ["press-128", "press-129"]);
    assert_eq!(ids(json!({ "sort": "in" }))[0], "press-077");
    assert_eq!(ids(json!({ "filter": "ss-12" })).len(), 10);
    assert_eq!(ids(json!({ "skip": u64::MAX })), [""; 0]);
    let commit = Member::outside("erp").committing("hall", 1, "");
    gateway.kafka().commit(&commit);
    let groups = tab.ok("view/consumers", &json!({}));
    assert_eq!(groups["items"][0]["topics"], json!({ "hall": 2 }));
    let routes = tab.ok("view/routes", &json!({}));
    assert_eq!(column(&routes, "topic"), ["hall"]);
    assert_eq!(routes["items"][0]["store_qos0"], true);
    let set = tab.ok(
        "view/settings",
        &json!({ "sort": "changed", "filter": "admin" }),
    );
    assert_eq!(column(&set, "flag"), ["--admin"]);
    let log = tab.ok("view/log", &json!({ "filter": "logs in" }));
    assert_eq!(log["total"], 1);
}

#[test]
fn a_search_with_until_finds_records_behind_a_newer_timestamp() {
    let gateway = Gateway::fresh();
    let mut kafka = gateway.kafka();
    let begin_ms = base::wall_ms() - 10_000;
    let mut order = Vec::from_iter(0..600);
    fastrand::Rng::with_seed(3).shuffle(&mut order[150..]);
    for numbers in order.chunks(40) {
        let numbered = |number: &i64| Record {
            timestamp_ms: begin_ms + number,
            ..record(number.to_string())
        };
        let records = Vec::from_iter(numbers.iter().map(numbered));
        kafka
            .produce("mqtt", &batch_of(Compression::None, &records))
            .unwrap();
    }
    let tab = operator(&gateway);
    for period in [0..400, 200..201, 100..599] {
        let ask = json!({ "since_ms": begin_ms + period.start, "until_ms": begin_ms + period.end });
        let points = column(&tab.ok("messages/series", &ask), "").len();
        let mut found = numbers(&search_all(&tab, ask));
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter(period));
        assert_eq!(points, found.len());
    }
}

#[test]
fn a_chart_of_a_long_list_takes_little_memory() {
    let gateway = Gateway::fresh();
    let list = format!("[{}{{\"v\":7}}]", r#"{"v":1},"#.repeat(119_999));
    gateway
        .connect(&Hello::v3("plc"))
        .publish_acked("list", list.as_bytes());
    let tab = operator(&gateway);
    let before = gateway.peak_bytes();
    let series = tab.ok("messages/series", &json!({ "pointer": "/119999/v" }));
    assert_eq!(series["items"][0][1], 7.0);
    let grown = gateway.peak_bytes().saturating_sub(before);
    assert!(grown < 25_000_000, "{grown}");
}
