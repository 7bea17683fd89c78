//! History and last values by MQTT and on the command line.

mod http;
mod values;

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{self, Client, Hello, Packet, SOON};
use test_support::transaction::Job;
use test_support::{assert_contains, picture, scratch, wait_until};

fn publish_all(gateway: &Gateway, messages: &[(&str, &str)]) {
    let mut device = gateway.connect(&Hello::v3("device"));
    for (topic, payload) in messages {
        device.publish_acked(topic, payload.as_bytes());
    }
}

/// The next messages, as `mosquitto_sub -v` prints them. None may have the retain flag.
fn lines(client: &mut Client, count: usize) -> Vec<String> {
    let mut next = || {
        let (topic, payload, retain) = client.receive();
        assert!(!retain, "{topic}");
        format!("{topic} {}", String::from_utf8(payload).unwrap())
    };
    (0..count).map(|_| next()).collect()
}

fn import(gateway: &Gateway, rows: &[(i64, &str, &str)]) {
    let folder = scratch();
    let rows = rows
        .iter()
        .map(|(ms, topic, value)| format!("{ms},mqtt,{topic},{value}\n"));
    let file = folder.path().join("rows.csv");
    let text = format!(
        "timestamp_ms,topic,mqtt_topic,value\n{}",
        String::from_iter(rows)
    );
    std::fs::write(&file, text).unwrap();
    gateway.ask(&["import", "messages", file.to_str().unwrap()]);
}

#[test]
fn a_subscriber_gets_the_stored_messages_and_then_new_ones_under_the_prefix() {
    let gateway = Gateway::fresh();
    let hour_ago = base::wall_ms() - 3_600_000;
    import(
        &gateway,
        &[
            (hour_ago - 60_000, "p/a/t", "too-old"),
            (hour_ago + 60_000, "p/a/t", "0"),
        ],
    );
    publish_all(
        &gateway,
        &[("p/a/t", "1"), ("p/a/other", "x"), ("p/b/t", "2")],
    );
    let mut actuator = gateway.subscriber(&Hello::v3("actuator"), "#", 1);
    let mut chart = gateway.connect(&Hello::v3("chart"));
    assert_eq!(chart.subscribe(&[("$history/1h/p/+/t", 2)]), [0]);
    let stored = ["a/t 0", "a/t 1", "b/t 2"].map(|it| format!("$history/1h/p/{it}"));
    assert_eq!(lines(&mut chart, 3), stored);
    let mut device = gateway.connect(&Hello::v3("device"));
    device.publish("p/c/t", b"3", 0, true);
    assert_eq!(lines(&mut chart, 1), ["$history/1h/p/c/t 3"]);
    assert_eq!(lines(&mut actuator, 1), ["p/c/t 3"]);

    chart.send(&mqtt::unsubscribe(4, 9, "$history/1h/p/+/t"));
    chart.subscribe(&[("end", 1)]);
    publish_all(&gateway, &[("p/a/t", "4"), ("end", "")]);
    assert_eq!(lines(&mut chart, 1), ["end "]);
}

#[test]
fn mqtt_5_tells_the_time_and_whether_a_message_is_stored() {
    let gateway = Gateway::fresh();
    import(&gateway, &[(1_700_000_000_123, "oven", "71.3")]);
    let mut chart = gateway.subscriber(&Hello::v5("chart"), "$history/2023-11-14/oven", 0);
    let mut next = || match chart.wait(Packet::is_publish) {
        Packet::Publish { properties, .. } => {
            ["edge-time-ms", "edge-source"].map(|it| properties.user(it).unwrap().to_owned())
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(next(), ["1700000000123", "stored"]);
    gateway.command("publish --mqtt oven 71.4");
    assert_eq!(next()[1], "live");
}

#[test]
fn last_values_need_no_retain_flag_and_no_import_replaces_a_newer_one() {
    let gateway = Gateway::fresh();
    publish_all(
        &gateway,
        &[("p/oven", "71.3"), ("p/oven", "71.4"), ("q", "x")],
    );
    let mut device = gateway.connect(&Hello::v3("device"));
    for (topic, payload) in [("p/door", "shut"), ("p/gone", "1"), ("p/gone", "")] {
        device.retain_acked(topic, payload.as_bytes());
    }
    let mut panel = gateway.subscriber(&Hello::v3("panel"), "$last/p/#", 1);
    assert_eq!(
        lines(&mut panel, 2),
        ["$last/p/door shut", "$last/p/oven 71.4"]
    );
    import(&gateway, &[(1000, "p/oven", "old"), (1000, "p/tank", "3")]);
    assert_eq!(lines(&mut panel, 1), ["$last/p/tank 3"]);
    device.publish_acked("p/oven", b"71.5");
    assert_eq!(lines(&mut panel, 1), ["$last/p/oven 71.5"]);

    let shown = |filter| {
        let printed = gateway.ask(&["last", filter]);
        Vec::from_iter(
            printed
                .lines()
                .map(|line| line.split_once(' ').unwrap().1.to_owned()),
        )
    };
    assert_eq!(shown("p/#"), ["p/door shut", "p/oven 71.5", "p/tank 3"]);
    assert_eq!(gateway.json("last p/tank")["time_ms"], 1000);
    assert_contains(
        &gateway.refusal(&["last", "a/#/b"]),
        "# must be the whole last level",
    );
    // Only the retained value outlasts its record.
    gateway.command("topic delete mqtt --yes");
    assert_eq!(shown("#"), ["p/door shut"]);
}

#[test]
fn the_step_from_stored_to_live_messages_has_no_gap_and_no_repeat_under_load() {
    const COUNT: u32 = 30_000;
    let config = "[topics]\npartitions = 3\n[storage]\nslice_bytes = '1MiB'";
    let (gateway, sent) = (Setup::fresh().config(config).start(), AtomicU32::new(0));
    let follow = |filter: &str, after: u32| {
        wait_until("messages", 12 * SOON, || {
            sent.load(Ordering::Relaxed) >= after
        });
        let hello = Hello::v3(&format!("{filter}{after}"));
        let mut client = gateway.subscriber(&hello, &format!("{filter}/n/+"), 0);
        let mut newest: [Option<u32>; 10] = [None; 10];
        while newest.iter().any(|it| *it < Some(COUNT - 10)) {
            let number: u32 = String::from_utf8(client.receive().1)
                .unwrap()
                .parse()
                .unwrap();
            match newest[number as usize % 10].replace(number) {
                Some(before) => assert_eq!(number, before + 10, "{filter}"),
                None => assert!(number < 10 || filter == "$last", "{number}"),
            }
        }
    };
    std::thread::scope(|scope| {
        for after in [100, 9000, 17_000, 26_000] {
            scope.spawn(move || follow("$history/1h", after));
            scope.spawn(move || follow("$last", after));
        }
        let mut device = gateway.connect(&Hello::v3("device"));
        for number in 0..COUNT {
            let payload = number.to_string();
            device.publish(&format!("n/{}", number % 10), payload.as_bytes(), 1, false);
            if number >= 20 {
                device.puback();
            }
            sent.store(number, Ordering::Relaxed);
        }
        (0..20).for_each(|_| _ = device.puback());
    });
}

#[test]
fn a_reader_that_stalls_delays_nobody_and_loses_nothing() {
    let gateway = Gateway::fresh();
    let mut stalled = gateway.subscriber(&Hello::v3("stalled"), "$history/1h/#", 0);
    let mut viewer = gateway.subscriber(&Hello::v3("viewer"), "#", 1);
    let mut camera = gateway.connect(&Hello::v3("camera"));
    for number in 0..80 {
        camera.publish_acked(&format!("still/{number}"), &picture(300_000));
        assert_eq!(viewer.receive().0, format!("still/{number}"));
    }
    for number in 0..80 {
        let (topic, payload, _) = stalled.receive();
        assert_eq!(
            (topic, payload.len()),
            (format!("$history/1h/still/{number}"), 300_000)
        );
    }
}

#[test]
fn a_transaction_that_is_open_at_the_subscription_comes_with_its_commit() {
    let gateway = Gateway::fresh();
    publish_all(&gateway, &[("job", "first")]);
    let [mut slow, mut failing] = ["slow", "failing"].map(|id| Job::new(&gateway, id));
    slow.send("job", &["slow"]);
    failing.send("job", &["aborted"]);
    publish_all(&gateway, &[("job", "second")]);
    let mut reader = gateway.subscriber(&Hello::v3("reader"), "$history/0/job", 0);
    assert_eq!(
        lines(&mut reader, 2),
        ["$history/0/job first", "$history/0/job second"]
    );
    failing.end(false);
    slow.end(true);
    publish_all(&gateway, &[("job", "end")]);
    assert_eq!(
        lines(&mut reader, 2),
        ["$history/0/job slow", "$history/0/job end"]
    );
}

#[test]
fn a_persistent_session_keeps_the_filter_and_replays_anew() {
    let folder = scratch();
    let (gateway, hello) = (
        Gateway::start(folder.path()),
        Hello::v3("chart").persistent(),
    );
    publish_all(&gateway, &[("a", "1")]);
    let mut chart = gateway.subscriber(&hello, "$history/1h/a", 1);
    assert_eq!(lines(&mut chart, 1), ["$history/1h/a 1"]);
    chart.leave();
    publish_all(&gateway, &[("a", "2")]);
    gateway.stop();
    let gateway = Gateway::start(folder.path());
    let (mut chart, is_present) = Client::resume(gateway.mqtt(), &hello);
    assert!(is_present);
    assert_eq!(lines(&mut chart, 2), ["$history/1h/a 1", "$history/1h/a 2"]);
}

#[test]
fn history_needs_a_right_of_its_own_and_each_message_that_to_its_topic() {
    let gateway = Setup::fresh().local_anonymous().start();
    publish_all(
        &gateway,
        &[
            ("p/secret", "s"),
            ("q/other", "o"),
            ("p/hidden", "h"),
            ("p/a", "1"),
        ],
    );
    let both = [("$history/1h/#", 0), ("$last/#", 0)];
    let mut guest = gateway.connect(&Hello::v3("guest"));
    assert_eq!(guest.subscribe(&both[1..]), [0]);
    lines(&mut guest, 4);
    let connect = |name, rights| {
        gateway.connect(&Hello::v3(name).login(name, &gateway.add_user(name, rights)))
    };
    for (name, rights) in [("plain", ""), ("all", "--subscribe # --subscribe +/#")] {
        assert_eq!(
            connect(name, rights).subscribe(&both),
            [0x80, 0x80],
            "{name}"
        );
    }
    let rights =
        "--subscribe $history/# --subscribe p/# --deny p/secret --deny $history/+/p/hidden";
    let mut app = connect("app", rights);
    assert_eq!(app.subscribe(&both), [0, 0x80]);
    assert_eq!(lines(&mut app, 1), ["$history/1h/p/a 1"]);

    // The first user has ended the right of local clients without a login.
    assert_eq!(guest.subscribe(&[("$last/p/a", 0), ("end", 0)]), [0x80, 0]);
    gateway.command("user set app --add --deny p/a");
    publish_all(&gateway, &[("p/a", "2"), ("p/b", "3")]);
    assert_eq!(lines(&mut app, 1), ["$history/1h/p/b 3"]);
    publish_all(&gateway, &[("end", "")]);
    assert_eq!(lines(&mut guest, 1), ["end "]);
}

#[test]
fn nobody_publishes_under_the_prefixes_or_shares_them() {
    let gateway = Gateway::fresh();
    let mut client = gateway.connect(&Hello::v5("client"));
    for topic in ["$history/1h/a", "$last/a", "$last"] {
        let id = client.publish(topic, b"forged", 1, true);
        assert_eq!(client.reason_of(id, SOON), Ok(0x87), "{topic}");
        assert_contains(
            &gateway.refusal(&["publish", "--mqtt", topic, "x"]),
            "only the gateway",
        );
    }
    client.publish_acked("$lastly/a", b"1");
    let will = Hello::v5("dying").will("$last/a", "forged", 1, false);
    assert_eq!(Client::connack_code(gateway.mqtt(), &will), 0x87);
    for filter in [
        "$share/g/$last/#",
        "$history/#",
        "$history/soon/a",
        "$history/+/a",
    ] {
        assert_eq!(client.subscribe(&[(filter, 0)]), [0x8f], "{filter}");
    }
    gateway.wait_for_line("cannot be shared", SOON);
}

#[test]
fn the_readers_are_limited_and_their_places_come_back() {
    let gateway = Gateway::fresh();
    let filters = Vec::from_iter((0..130).map(|number| format!("$last/{number}")));
    let filters = Vec::from_iter(filters.iter().map(|filter| (filter.as_str(), 0)));
    let mut greedy = gateway.connect(&Hello::v5("greedy"));
    assert_eq!(greedy.subscribe(&filters)[127..], [0, 0x97, 0x97]);
    assert_eq!(greedy.subscribe(&filters[..1]), [0]);
    greedy.disconnect();
    let mut other = gateway.connect(&Hello::v5("other"));
    wait_until("a free place", SOON, || {
        other.subscribe(&filters[..1]) == [0]
    });
}

#[test]
fn one_user_leaves_readers_for_the_others_and_its_returning_session_waits_for_one() {
    let gateway = Setup::fresh().local_anonymous().start();
    publish_all(&gateway, &[("a", "1")]);
    let rights = "--subscribe # --subscribe $last/#";
    let [password, other] = ["app", "other"].map(|name| gateway.add_user(name, rights));
    let panel = Hello::v3("panel").persistent().login("app", &password);
    let mut away = gateway.subscriber(&panel, "$last/a", 0);
    assert_eq!(lines(&mut away, 1), ["$last/a 1"]);
    away.leave();

    // Packets that come in one write count together.
    let mut greedy = gateway.connect(&Hello::v5("greedy").login("app", &password));
    let packets = (101..=240).map(|id| mqtt::subscribe(5, id, &[(&format!("$last/{id}"), 0)]));
    greedy.send(&Vec::from_iter(packets).concat());
    assert_eq!(greedy.subscribe(&[("end", 0)]), [0]);
    let mut other = gateway.subscriber(&Hello::v5("other").login("other", &other), "$last/a", 0);
    assert_eq!(lines(&mut other, 1), ["$last/a 1"]);

    let (mut back, is_present) = Client::resume(gateway.mqtt(), &panel);
    assert!(is_present);
    gateway.wait_for_line("until a place is free", SOON);
    assert_eq!(back.subscribe(&[("$last/a", 0)]), [0x80]);
    greedy.disconnect();
    assert_eq!(lines(&mut back, 1), ["$last/a 1"]);
}

#[test]
fn an_imported_record_belongs_to_the_last_of_its_mqtt_topics() {
    let (gateway, folder) = (Gateway::fresh(), scratch());
    let line = serde_json::json!({
        "topic": "mqtt", "timestamp_ms": 1_795_252_323_120_i64, "key": "hall/f", "value": "70.7",
        "headers": [["mqtt.topic", "hall/c"], ["mqtt.client_id", "c"], ["mqtt.topic", "hall/f"]],
    });
    let file = folder.path().join("export.jsonl");
    std::fs::write(&file, line.to_string()).unwrap();
    gateway.ask(&["import", "messages", file.to_str().unwrap()]);
    let (table, other) = (folder.path().join("export.csv"), Gateway::fresh());
    std::fs::write(&table, gateway.command("export mqtt --format csv")).unwrap();
    other.ask(&["import", "messages", table.to_str().unwrap()]);
    for gateway in [gateway, other] {
        assert!(gateway.command("last hall/#").ends_with(" hall/f 70.7\n"));
    }
}

#[test]
fn a_missing_or_damaged_index_is_made_again_in_idle_time() {
    let folder = scratch();
    let setup = Setup::on(folder.path()).config("[storage]\nslice_bytes = '1MiB'");
    let gateway = setup.start();
    let mut camera = gateway.connect(&Hello::v3("camera"));
    camera.publish_acked("door", b"shut");
    for _ in 0..10 {
        camera.publish_acked("camera", &picture(300_000));
    }
    let (file, wait) = (
        folder.path().join("slices/1/history"),
        Duration::from_secs(60),
    );
    wait_until("the index", wait, || file.exists());
    gateway.stop();
    let good = std::fs::read(&file).unwrap();
    std::fs::write(&file, [&good[..good.len() - 1], b"xy"].concat()).unwrap();
    let gateway = setup.start();
    assert_contains(&gateway.command("last door"), "door shut");
    wait_until("the new index", wait, || {
        std::fs::read(&file).unwrap() == good
    });
}
