//! Both kinds are ordinary uplinks: the commands and keys of the others work for them.

use std::time::{Duration, Instant};

use serde_json::json;
use test_support::gateway::Setup;
use test_support::gateways::raises;
use test_support::influx::Influx;
use test_support::proxy::Proxy;
use test_support::relay::{Link, Relay};
use test_support::{assert_contains, assert_contains_all, proved, reserved_address, wait_until};

use crate::lake::{BOTH, Lake, files, flush};
use crate::{TIME, noise, outcome, publish, readings, uplink, wait_drained};

fn influx_section(address: std::net::SocketAddr) -> String {
    format!("[[uplink]]\nname = 'history'\n{}", Influx::keys_at(address))
}

#[test]
fn a_large_message_crosses_a_slow_buffered_link_that_takes_longer_than_any_timeout() {
    let (lake, influx) = (Lake::start(), Influx::start());
    let [to_bucket, to_influx] = [lake.server.address, influx.address].map(|server| {
        let modem = Relay::start(reserved_address(), server, Link::Modem(8_000));
        Relay::start(reserved_address(), modem.address, Link::Far(Duration::ZERO))
    });
    let config = lake.config_with(&lake.server.keys_at(to_bucket.address), "interval_s = 1");
    let gateway = Setup::fresh()
        .config(&config)
        .config(&influx_section(to_influx.address))
        .start();
    let texts: serde_json::Value = (0..8).map(|it| (format!("t{it}"), noise(60_000))).collect();
    let began = Instant::now();
    publish(
        &gateway,
        "camera/gate",
        [texts.to_string(), "{\"n\":1}".into()],
    );
    for name in ["lake", "history"] {
        wait_drained(&gateway, name);
    }
    let took = began.elapsed();
    assert!(took > Duration::from_secs(40), "{took:?}");
    assert_eq!(lake.assert_once(&gateway, "mqtt"), 2);
    assert_eq!(["t7_text", "n"].map(|it| influx.count("mqtt", it)), [1, 1]);
    let bytes = [to_bucket.bytes(), to_influx.bytes()];
    assert!(bytes.iter().all(|it| *it < 500_000), "{bytes:?}");
    proved!("480 kB crossed a buffered link of 64 kbit/s once, to a bucket and to InfluxDB");
}

#[test]
fn a_wrong_key_or_bucket_is_named_and_records_wait_for_the_reload() {
    let lake = Lake::start();
    let file = lake.scratch.path().join("edge.toml");
    let write = |bucket: &str| {
        let doors = "[[mqtt.listener]]\naddress = '127.0.0.1:0'\n\
                     [[kafka.listener]]\naddress = '127.0.0.1:0'\n[admin]\nhttp = '127.0.0.1:0'\n";
        std::fs::write(&file, doors.to_owned() + &lake.config_with(bucket, "")).unwrap();
    };
    write(&lake.server.wrong_keys());
    let gateway = Setup::fresh().file(&file).start();
    publish(&gateway, "a/b", readings(0..10));
    let words = ["SignatureDoesNotMatch", "aws_credentials_file"];
    assert_contains_all(&raises(&gateway, "central.auth").to_string(), &words);
    let (code, said) = outcome(&gateway, "central check lake");
    assert_contains_all(&said, &words);
    assert_ne!(code, 0);

    let right = lake.server.keys_at(lake.server.address);
    // SeaweedFS creates a bucket for a key that may do everything.
    if std::env::var_os("EDGE_S3_SERVER").is_none() {
        write(&right.replace("/plants/", "/planets/"));
        gateway.command("reload");
        assert_contains(
            &outcome(&gateway, "central check lake").1,
            "create the bucket",
        );
    }
    assert_eq!(uplink(&gateway, "lake")["waiting"], 10);
    write(
        &(right.clone() + "[[uplink]]\nname = 'hook'\nhttp = 'http://127.0.0.1:1/?code=secret'\n"),
    );
    let (_, said) = outcome(&gateway, "reload --dry-run");
    assert!(
        said.contains("127.0.0.1:1/") && !said.contains("secret"),
        "{said}"
    );
    write(&right);
    gateway.command("reload");
    assert_contains(&gateway.command("central check lake"), "PUTs a month");
    assert_eq!(lake.assert_once(&gateway, "mqtt"), 10);
    wait_until("no alarm", TIME, || gateway.status()["alarms"] == json!([]));
}

#[test]
fn verify_finds_a_deleted_object_and_resend_writes_its_records_again() {
    let lake = Lake::start();
    let gateway = Setup::fresh().config(&lake.config("")).start();
    for round in 0..3 {
        publish(&gateway, "a/b", readings(round * 10..(round + 1) * 10));
        flush(&gateway);
    }
    lake.server.delete(&lake.server.names()[1]);
    std::fs::remove_file(&files(&lake.folder.join("mqtt"))[1]).unwrap();
    for name in BOTH {
        let (code, said) = outcome(&gateway, &format!("verify --uplink {name}"));
        assert_contains(&said, &format!("uplink resend {name} --missing"));
        assert_eq!(code, 1, "{said}");
        assert_eq!(
            gateway.json(&format!("uplink resend {name} --missing"))["sent"],
            10
        );
        assert_eq!(gateway.json(&format!("verify --uplink {name}"))["once"], 30);
    }
    assert_eq!(lake.assert_once(&gateway, "mqtt"), 30);
}

#[test]
fn both_go_through_proxies_and_count_their_bytes_against_a_budget() {
    let (lake, influx) = (Lake::start(), Influx::start());
    let dir = lake.scratch.path();
    let (http, socks) = (Proxy::http(dir), Proxy::socks(dir));
    let budget = "link_gb_per_month_max = 0.00001\n";
    let bucket = lake.server.keys_at(lake.server.address) + &http.keys() + budget;
    let history = influx_section(influx.address) + &socks.keys() + budget;
    let gateway = Setup::fresh()
        .config(&lake.config_with(&bucket, ""))
        .config(&history)
        .start();
    publish(&gateway, "a/b", [noise(30_000)]);
    assert_eq!(lake.assert_once(&gateway, "mqtt"), 1);
    wait_drained(&gateway, "history");
    assert_eq!(influx.count("mqtt", "value_text"), 1);
    wait_until("an alarm for each", TIME, || {
        gateway.status()["alarms"]
            .to_string()
            .matches("\"link.budget\"")
            .count()
            == 2
    });
    drop((http, socks));
    for name in ["lake", "history"] {
        assert_ne!(outcome(&gateway, &format!("central check {name}")).0, 0);
    }
}

#[test]
fn a_full_log_counts_what_each_lacks_and_the_rest_arrives() {
    let (mut lake, mut influx) = (Lake::start(), Influx::start());
    lake.server.kill();
    influx.kill();
    let storage = "[storage]\nbytes_max = '24MiB'\nslice_bytes = '1MiB'";
    let setup = Setup::fresh().config(storage).config(&lake.config(""));
    let gateway = setup.config(&influx_section(influx.address)).start();
    for _ in 0..8 {
        publish(&gateway, "a/b", (0..100).map(|_| noise(50_000)));
        // Long before its interval, because the log has grown by an eighth.
        let is_written = || uplink(&gateway, "usb")["waiting"].as_u64() < Some(65);
        wait_until("the folder keeps up", TIME, is_written);
    }
    lake.server.resume();
    influx.resume();
    gateway.command("central retry mqtt");
    let [in_bucket, in_folder] = lake.flushed(&gateway).map(|archive| {
        let from = crate::lake::table(&archive, "mqtt");
        crate::lake::duckdb(&format!("SELECT count(*) FROM {from}"))[0][0]
            .as_u64()
            .unwrap()
    });
    wait_drained(&gateway, "history");
    assert_eq!(in_folder, 800);
    let lacking = 1600 - in_bucket - influx.count("mqtt", "value_text");
    assert!(lacking > 0);
    gateway.expect_counted("storage_full", lacking);
}
