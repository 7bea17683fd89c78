//! Files that other programs have written, or that are meant for them.

use test_support::gateway::program_under;
use test_support::tools::run;

use super::*;

#[test]
fn the_output_of_kcat_brings_every_byte() {
    let (gateway, dir) = (with_odd_records(), scratch());
    let address = gateway.kafka_address().to_string();
    let printed = run("kcat", &["-C", "-e", "-J", "-b", &address, "-t", "odd"]);
    let file = saved(dir.path(), "kcat", printed.stdout);
    let out = gateway.run(&["import", "messages", &file, "--topic", "copy", "--publish"]);
    assert!(
        out.status.success() && !complaints(&out).contains("warning"),
        "{out:?}"
    );
    assert_eq!(by_kcat(&gateway, "copy"), by_kcat(&gateway, "odd"));
}

#[test]
fn the_output_of_mosquitto_sub_is_stored_whole_or_refused() {
    let (gateway, dir) = (Gateway::fresh(), scratch());
    let common = format!("-h 127.0.0.1 -p {} -V 5 -q 1 -t p/a", gateway.mqtt().port());
    let import = |payload: &[u8], format: &str, topic: &str| {
        let payload = saved(dir.path(), "payload", payload);
        let properties = "-D publish content-type a/b -D publish user-property u 1";
        let words = format!("{common} -r -f {payload} {properties}");
        output_of("mosquitto_pub", &Vec::from_iter(words.split(' ')));
        let words = format!("TZ=IST-5:30 mosquitto_sub {common} -C 1 -F {format}");
        let printed = run("env", &Vec::from_iter(words.split(' '))).stdout;
        let file = saved(dir.path(), "recorded", printed);
        complaints(&gateway.run(&["import", "messages", &file, "--topic", topic]))
    };
    let first = |topic, name| field_of_each(&gateway.ask(&["export", topic]), name).remove(0);
    assert_contains(&import(b"\"\xff\n", "%j", "copy"), "storing 1 message");
    assert_eq!(first("copy", "value"), json!({ "hex": "22ff0a" }));
    assert_eq!(first("copy", "key"), "p/a");
    let headers = json!([
        ["mqtt.topic", "p/a"],
        ["mqtt.content_type", "a/b"],
        ["u", "1"],
        ["edge-imported", "1"]
    ]);
    assert_eq!(first("copy", "headers"), headers);
    let [sent, heard] = ["mqtt", "copy"].map(|it| first(it, "timestamp_ms").as_i64().unwrap());
    assert!(sent.abs_diff(heard) < 600_000);

    assert_contains(&import(b"21.50", "%J", "whole"), "record with -F %j");
    // Some versions end the payload at the zero byte. The refusal has a format that does not.
    let said = import(b"a\0b", "%j", "whole");
    if let Some(format) = said.split('\'').nth(1) {
        import(b"a\0b", format, "whole");
    }
    assert_eq!(first("whole", "value"), "a\0b");
}

#[test]
fn the_table_of_a_data_logger_keeps_the_names_of_its_sensors() {
    let (gateway, dir) = (Gateway::fresh(), scratch());
    let mut subscriber = gateway.subscriber(&Hello::v5("s"), "hall/#", 1);
    // The files differ in nothing but the name.
    for name in ["hall/oven", "Oven 2", "oven3"] {
        let table = format!("time,topic,value\n2026-11-21,{name},5\n");
        let file = saved(dir.path(), "log.csv", table);
        gateway.ask(&["import", "messages", &file, "--topic", "t", "--publish"]);
    }
    let keys = field_of_each(&gateway.ask(&["export", "t"]), "key");
    assert_eq!(keys, ["hall/oven", "Oven 2", "oven3"]);
    subscriber.expect_message("hall/oven", b"5", false);
}

#[test]
fn a_time_in_another_unit_is_refused_with_the_flag_that_reads_it() {
    let (gateway, dir) = (Gateway::fresh(), scratch());
    for (text, unit) in [
        ("time,value\n1795219200120456,a", "us"),
        ("timestamp_ms,value\n1795219200120456789,b", "ns"),
        (r#"{"timestamp_ms":1795219200120456,"value":"c"}"#, "us"),
        (r#"{"time":1795219200120,"value":"d"}"#, "ms"),
        ("time;value\n1795219200,12;e", "s"),
    ] {
        let file = saved(dir.path(), "times", text);
        let words = [
            "import",
            "messages",
            &file,
            "--topic",
            "t",
            "--time-unit",
            unit,
        ];
        assert_contains(&gateway.refusal(&words[..5]), &words[5..].join(" "));
        gateway.ask(&words);
    }
    let times = field_of_each(&gateway.ask(&["export", "t"]), "timestamp_ms");
    assert_eq!(times, [DAY_MS + 120; 5]);
}

#[test]
fn csv_for_excel_begins_with_a_byte_order_mark() {
    let gateway = with_odd_records();
    for topic in ["odd", "mqtt"] {
        let [plain, marked] = ["", " --bom"].map(|it| format!("export {topic} --format csv{it}"));
        let plain = gateway.command(&plain);
        assert_eq!(gateway.command(&marked), format!("\u{feff}{plain}"));
    }
    assert_contains(
        &gateway.refusal(&["export", "odd", "--bom"]),
        "--format csv",
    );
}

#[test]
fn a_line_of_20_mb_is_answered_within_128_mib() {
    let dir = scratch();
    let data = dir.path().join("data");
    let _gateway = Gateway::start(&data);
    let json = |field| format!(r#"{{"timestamp_ms":1,"value":"","{field}":["#);
    for (start, piece, end, words) in [
        ("[", r#"{"v":1},"#, "1]", "line 1, start: "),
        (&json("value"), r#"{"v":1},"#, "1]}", "line 1, value: "),
        (&json("more"), r#"{"v":1},"#, "1]}", "is ignored: more"),
        (&json("headers"), r#"["",""],"#, "1]}", "at most 10,000"),
        ("", "a ", "", "neither JSON"),
        ("time,value\n", ",", "", "line 2, row: "),
        ("time,value\n", "-", ",1", "line 2, time: "),
        ("time,value\n2026-11-21,", "a", "", "at most 8 MiB"),
    ] {
        let line = [start, &piece.repeat(20_000_000 / piece.len()), end].concat();
        let file = saved(dir.path(), "long", line);
        let limited = ["sh", "-c", "ulimit -d 131072 && exec \"$@\"", "sh"];
        let mut command = program_under(&limited.map(String::from));
        command.args([
            "import",
            "messages",
            &file,
            "--topic",
            "t",
            "--dry-run",
            "--data",
        ]);
        let out = command.arg(&data).output().unwrap();
        assert_contains(&complaints(&out), words);
        assert!(matches!(out.status.code(), Some(0 | 1)), "{out:?}");
    }
}

#[test]
fn a_stray_quote_joins_no_rows() {
    let (gateway, dir) = (Gateway::fresh(), scratch());
    let table = |payloads: &[&str]| {
        let rows = payloads.iter().map(|it| format!("2026-11-21,{it}\n"));
        let text = format!("\"time\",\"value\"\n{}", String::from_iter(rows));
        saved(dir.path(), "log.csv", text)
    };
    for (payloads, end) in [
        (&["1", "\"belt stop", "3", "5\" pipe", "6"][..], "in line 5"),
        (&["1", "\"belt\" stop"], "in line 3"),
        (&["1", "\"a\" \"b\""], "in line 3"),
        (&["1", "\"{\"on\":1}\""], "in line 3"),
    ] {
        let said = gateway.refusal(&["import", "messages", &table(payloads), "--topic", "t"]);
        assert_contains_all(&said, &["line 3, cell 2: ", end]);
    }
    let file = table(&["1", "\"belt stop", "3", "pipe 5\"", "6"]);
    let said = gateway.refusal(&["import", "messages", &file, "--topic", "t"]);
    assert_contains_all(&said, &["line 3, quotes: ", "line 4", "2026-11-21,3"]);
    let file = table(&["5\" pipe", "\"a\" ", "\"b\"\"\nc\"", "x\"y\"z"]);
    gateway.ask(&["import", "messages", &file, "--topic", "t"]);
    let values = field_of_each(&gateway.ask(&["export", "t"]), "value");
    assert_eq!(values, ["5\" pipe", "a ", "b\"\nc", "x\"y\"z"]);
}

#[test]
fn any_json_value_is_stored_as_it_is_written() {
    let (gateway, dir) = (Gateway::fresh(), scratch());
    let values = [
        "21.50",
        "1e3",
        "true",
        "[1, 2]",
        r#"{"b": 1.0,"a":"\u00e4"}"#,
    ];
    for (time, value) in [("time", "value"), ("timestamp", "payload")] {
        let line = |it| format!("{{\"{time}\":\"2026-11-21\",\"key\":7,\"{value}\": {it} }}\n");
        let file = saved(dir.path(), "log.jsonl", values.map(line).concat());
        let out = gateway.run(&["import", "messages", &file, "--topic", value]);
        assert!(!complaints(&out).contains("ignored"), "{out:?}");
        let exported = gateway.ask(&["export", value]);
        assert_eq!(field_of_each(&exported, "value"), values);
        assert_eq!(field_of_each(&exported, "key"), ["7"; 5]);
        assert_eq!(field_of_each(&exported, "timestamp_ms"), [DAY_MS; 5]);
    }
}

#[test]
fn a_qos_with_a_decimal_point_is_kept() {
    let (gateway, dir) = (Gateway::fresh(), scratch());
    let file = |qos: &str| {
        let properties = r#""properties":{"message-expiry-interval":60.0,"content-type":null}"#;
        let line = format!(r#"{{"tst":1,"topic":"a","qos":{qos},{properties},"payload":""}}"#);
        saved(dir.path(), "log.jsonl", line)
    };
    gateway.ask(&["import", "messages", &file("0.0"), "--topic", "t"]);
    let headers = json!([
        ["mqtt.topic", "a"],
        ["mqtt.qos", "0"],
        ["mqtt.expiry_s", "60"],
        ["edge-imported", "1"]
    ]);
    assert_eq!(
        field_of_each(&gateway.ask(&["export", "t"]), "headers"),
        [headers]
    );
    let said = gateway.refusal(&["import", "messages", &file("3"), "--topic", "t"]);
    assert_contains(&said, "line 1, qos: ");
}
