//! The content of an archive, and the times at which it is written.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::thread::sleep;
use std::time::Duration;

use kafka_wire::{Compression, Header, Record};
use serde_json::{Value, json};
use test_support::clock::{Clocks, HOUR};
use test_support::gateway::Setup;
use test_support::gateways::raises;
use test_support::http_server::{Response, serve};
use test_support::raw_kafka::topics::{batch, batch_of, producing, record};
use test_support::transaction::Job;
use test_support::{assert_contains, needs_uptime, proved, scratch, secret_file, wait_until};

use crate::lake::{BOTH, Lake, duckdb, export, files, flush, table};
use crate::{TIME, noise, publish, readings, uplink, wait_drained};

#[test]
fn one_message_in_a_quiet_topic_is_written_after_the_interval_and_is_no_backlog() {
    needs_uptime!();
    let lake = Lake::start();
    let clocks = Clocks::up_for(&lake.scratch.path().join("clocks"), HOUR);
    let gateway = Setup::fresh()
        .config(&lake.config(""))
        .clock(&clocks)
        .start();
    // What is stored before an uplink has started counts as a backlog, and does not wait.
    publish(&gateway, "door/state", ["closed"]);
    assert_eq!(lake.assert_once(&gateway, "mqtt"), 1);
    let earlier = lake.server.names();
    publish(&gateway, "door/state", ["open"]);
    sleep(Duration::from_secs(1));
    clocks.pass(Duration::from_secs(800));
    sleep(Duration::from_secs(2));
    assert_eq!(lake.server.names(), earlier);
    assert_eq!(uplink(&gateway, "usb")["waiting"], 1);
    assert_eq!(gateway.status()["alarms"], json!([]));
    clocks.pass(Duration::from_secs(100));
    BOTH.iter().for_each(|name| wait_drained(&gateway, name));
    clocks.pass(HOUR);
    assert_eq!(lake.assert_once(&gateway, "mqtt"), 2);
}

#[test]
fn any_value_comes_back_from_duckdb_and_from_export_without_the_card() {
    let lake = Lake::start();
    let config = format!(
        "[topics]\n'max.message.bytes' = 8388608\n{}",
        lake.config("")
    );
    let gateway = Setup::fresh().config(&config).start();
    let (mut kafka, large) = (gateway.kafka(), noise((8 << 20) - 100));
    kafka.create("values", 1, &[("edge.forward", "true")]);
    let mut records = [&b"{\"t\":1}"[..], b"\xff\x00", b"", b"", b"\x1b[2J"].map(record);
    records[3] = Record {
        key: None,
        value: None,
        headers: vec![Header {
            key: "h".into(),
            value: None,
        }],
        ..record("")
    };
    for records in [&records[..], &[record(large.clone())], &[record("last")]] {
        kafka
            .produce("values", &batch_of(Compression::None, records))
            .unwrap();
    }
    let expected = [
        json!(["k", "{\"t\":1}", "text", "1"]),
        json!(["k", "ff00", "hex", null]),
        json!(["k", "", "text", null]),
        json!([null, null, "text", null]),
        json!(["k", "1b5b324a", "hex", null]),
        json!(["k", large, "text", null]),
        json!(["k", "last", "text", null]),
    ];
    let flat = lake.scratch.path().join("flat.jsonl");
    std::fs::write(&flat, gateway.command("export values --format flat")).unwrap();
    let tables = lake.flushed(&gateway).map(|it| table(&it, "values"));
    for table in tables.into_iter().chain([format!("'{}'", flat.display())]) {
        let columns = "key, value, value_encoding, try(value->>'t')";
        let rows = duckdb(&format!(
            "SELECT {columns} FROM {table} ORDER BY \"offset\""
        ));
        assert!(rows == expected, "{table}: {:?}", &rows[..5]);
    }

    let from_log = gateway.command("export values");
    gateway.kill9();
    for name in BOTH {
        let exported = export(&config, "values", name);
        assert!(
            exported.status.success() && exported.stdout == from_log.as_bytes(),
            "{name}"
        );
    }
}

#[test]
fn an_object_can_be_imported_into_another_gateway() {
    let lake = Lake::start();
    let gateway = Setup::fresh().config(&lake.config("")).start();
    publish(&gateway, "a/b", [&b"1"[..], b"\xff"]);
    let [bucket, _] = lake.flushed(&gateway);
    let other = Setup::fresh().start();
    other.ask(&["import", "messages", files(&bucket)[0].to_str().unwrap()]);
    let content = |it: &test_support::gateway::Gateway| {
        let lines = it.command("export mqtt --format flat");
        let lines = lines.lines().map(|line| line.parse::<Value>().unwrap());
        Vec::from_iter(
            lines.map(|it| ["mqtt_topic", "value", "timestamp_ms"].map(|f| it[f].clone())),
        )
    };
    assert_eq!(content(&other), content(&gateway));
}

#[test]
fn an_aborted_transaction_is_left_out_and_a_topic_made_again_replaces_nothing() {
    let lake = Lake::start();
    let gateway = Setup::fresh().config(&lake.config("")).start();
    publish(&gateway, "a/b", ["before"]);
    let mut job = Job::new(&gateway, "job");
    for (payload, commits) in [("aborted", false), ("committed", true)] {
        job.send("a/b", &[payload]);
        job.end(commits);
    }
    for value in ["first", "second"] {
        let mut kafka = gateway.kafka();
        kafka.create("again", 1, &[("edge.forward", "true")]);
        kafka.produce("again", &batch(&[value])).unwrap();
        flush(&gateway);
        gateway.command("topic delete again --yes");
    }
    for archive in lake.flushed(&gateway) {
        let values = |topic| {
            let from = table(&archive, topic);
            duckdb(&format!("SELECT value FROM {from} ORDER BY 1"))
        };
        assert_eq!(values("mqtt"), [json!(["before"]), json!(["committed"])]);
        assert_eq!(values("again"), [json!(["first"]), json!(["second"])]);
    }
}

#[test]
fn a_gateway_in_1970_is_let_in_and_its_records_get_their_true_day_later() {
    let lake = Lake::start();
    let clocks = Clocks::showing(&lake.scratch.path().join("clocks"), 20_000);
    let gateway = Setup::fresh()
        .config(&lake.config("interval_s = 1"))
        .clock(&clocks)
        .start();
    publish(&gateway, "a/b", ["no time service"]);
    sleep(Duration::from_secs(3));
    clocks.pass(Duration::from_secs(130));
    flush(&gateway);
    gateway.kill9();

    let clocks = Clocks::showing(&lake.scratch.path().join("later"), 20_000);
    let gateway = Setup::fresh()
        .config(&lake.config(""))
        .clock(&clocks)
        .start();
    publish(&gateway, "a/b", ["corrected"]);
    clocks.set_right();
    sleep(Duration::from_secs(3));
    for archive in lake.flushed(&gateway) {
        let columns = "value, year(date) > 2020, epoch_ms(timestamp_ms)::date = date";
        let rows = duckdb(&format!(
            "SELECT {columns} FROM {} ORDER BY 1",
            table(&archive, "mqtt")
        ));
        assert_eq!(
            rows,
            [
                json!(["corrected", true, true]),
                json!(["no time service", false, true])
            ]
        );
    }
}

#[test]
fn a_thousand_partitions_take_no_more_memory_and_a_day_can_have_2500_objects() {
    let lake = Lake::start();
    let config = format!("[storage]\nwear_gb_per_day = 0\n{}", lake.config(""));
    let data = test_support::scratch_in_memory();
    let gateway = Setup::on(data.path()).config(&config).start();
    let mut kafka = gateway.kafka();
    kafka.create("wide", 1000, &[("edge.forward", "true")]);
    publish(&gateway, "a/b", readings(0..1));
    flush(&gateway);
    let mut growth = 0;
    for partitions in [1000, 1000, 500] {
        let mut request = producing("wide", batch(&["1", "2"]).bytes().clone());
        let all = &mut request.topic_data[0].partition_data;
        *all = vec![all[0].clone(); partitions];
        (0..).zip(all).for_each(|(index, it)| it.index = index);
        kafka.produced(&request).unwrap();
        let before = gateway.memory_bytes();
        flush(&gateway);
        growth = growth.max(gateway.peak_bytes().saturating_sub(before));
    }
    assert!(growth < 20 << 20, "{growth} bytes");
    assert_eq!(lake.assert_once(&gateway, "wide"), 5000);
    assert_eq!(lake.server.names().len(), 2501);
    for name in BOTH {
        let exported = String::from_utf8(export(&config, "wide", name).stdout).unwrap();
        assert_eq!(exported.lines().count(), 5000);
    }
    proved!(
        "1,000 partitions were archived in 2,500 objects with {} MB more",
        growth >> 20
    );
}

/// A gateway whose uplink `lake` leads to a server of the test. Its key is saved in the folder.
fn with_bucket_at(address: SocketAddr, folder: &Path) -> Setup {
    let key = "[default]\naws_access_key_id = a\naws_secret_access_key = b";
    let key = secret_file(&folder.join("key"), key);
    Setup::fresh().config(&format!(
        "[[uplink]]\nname = 'lake'\ns3 = 'http://{address}/b'\naws_credentials_file = {key:?}\n\
         interval_s = 1"
    ))
}

#[test]
fn a_server_that_refuses_the_checksum_gets_none_and_a_login_page_takes_no_record() {
    let (is_captive, (put, puts)) = (Arc::new(AtomicBool::new(true)), mpsc::channel());
    let shows_page = is_captive.clone();
    let address = serve(move |request| {
        let error = |status, code| Response(status, "", format!("<Code>{code}</Code>").into());
        match (&*request.method, request.header("x-amz-checksum-sha256")) {
            ("GET", _) => error(404, "NoSuchKey"),
            _ if shows_page.load(SeqCst) => Response(200, "", "<html>Please log in".into()),
            (_, Some(_)) => error(400, "BadRequest"),
            (_, None) => {
                put.send(request.text()).unwrap();
                Response(200, "ETag: \"1\"\r\n", Vec::new())
            }
        }
    });
    let folder = scratch();
    let gateway = with_bucket_at(address, folder.path()).start();
    publish(&gateway, "a/b", ["hello"]);
    assert_contains(
        &raises(&gateway, "central.unreachable").to_string(),
        "not an S3 response",
    );
    is_captive.store(false, SeqCst);
    wait_drained(&gateway, "lake");
    assert_contains(&puts.try_recv().unwrap(), "hello");
}

#[test]
fn a_limit_on_the_size_of_requests_makes_objects_smaller() {
    for (status, page) in [(413, "<html>"), (400, "<Code>EntityTooLarge</Code>")] {
        let (bytes_max, (put, puts)) = (Arc::new(AtomicUsize::new(10_000)), mpsc::channel());
        let limit = bytes_max.clone();
        let address = serve(move |request| match &*request.method {
            "GET" => Response(404, "", "<Code>NoSuchKey</Code>".into()),
            _ if request.body.len() > limit.load(SeqCst) => Response(status, "", page.into()),
            _ => {
                for line in request.text().lines() {
                    let line: Value = serde_json::from_str(line).unwrap();
                    put.send(line["offset"].as_u64().unwrap()).unwrap();
                }
                Response(200, "ETag: \"1\"\r\n", Vec::new())
            }
        });
        let folder = scratch();
        let gateway = with_bucket_at(address, folder.path()).start();
        publish(&gateway, "a/b", (0..200).map(|_| noise(1000)));
        wait_drained(&gateway, "lake");
        assert_eq!(Vec::from_iter(puts.try_iter()), Vec::from_iter(0..200));
        assert_eq!(gateway.alarm("central.perhaps_twice"), None);
        gateway.command("uplink resend lake --since 1h");
        assert_eq!(Vec::from_iter(puts.try_iter()), Vec::from_iter(0..200));

        // A message that is too large alone waits until the limit is raised.
        publish(&gateway, "a/b", [noise(15_000)]);
        wait_until("status names the remedy", TIME, || {
            gateway.status().to_string().contains("larger requests")
        });
        bytes_max.store(usize::MAX, SeqCst);
        wait_drained(&gateway, "lake");
        assert_eq!(Vec::from_iter(puts.try_iter()), [200]);
    }
}

#[test]
fn a_denial_of_everything_does_not_show_that_the_keys_are_accepted() {
    for (message, passes) in [("Forbidden: Invalid signature", false), ("Denied", true)] {
        let body = format!("<Error><Code>AccessDenied</Code><Message>{message}</Message></Error>");
        let address = serve(move |_| Response(403, "", body.clone().into()));
        let folder = scratch();
        let gateway = with_bucket_at(address, folder.path()).start();
        let (code, said) = crate::outcome(&gateway, "central check lake");
        assert_eq!(code == 0, passes, "{said}");
        let words = if passes {
            "only the first object"
        } else {
            "check the keys"
        };
        assert_contains(&said, words);
    }
}
