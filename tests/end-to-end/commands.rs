//! Commands and configuration: exit codes, errors with their place, answers for machines.

use std::fs;
use std::process::Command;

use test_support::gateway::{Gateway, Setup, program};
use test_support::mqtt::Hello;
use test_support::process::Process;
use test_support::{assert_contains, assert_contains_all, scratch};

fn check_config(toml: &str) -> (Option<i32>, String) {
    let dir = scratch();
    let file = dir.path().join("edge-broker.toml");
    fs::write(&file, toml).unwrap();
    let mut check = Command::new(env!("CARGO_BIN_EXE_edge-broker"));
    let out = check.arg("check-config").arg(&file).output().unwrap();
    (out.status.code(), String::from_utf8(out.stderr).unwrap())
}

#[test]
fn a_wrong_configuration_is_refused_with_its_place() {
    let cases = [
        (
            "[storage]\n\nslice_byte = \"1MiB\"\n",
            ":3",
            "slice_byte",
            "slice_bytes",
        ),
        ("[mqtt]\nhold_s_max = \"long\"\n", ":2", "hold_s_max", ""),
        (
            "[storage]\nwhen_full = \"explode\"\n",
            ":2",
            "when_full",
            "drop-oldest",
        ),
        (
            "[storage]\nslice_bytes = \"1GiB\"\n",
            ":2",
            "slice_bytes",
            "64MiB",
        ),
        ("[storrage]\n", ":1", "storrage", "storage"),
    ];
    for (toml, line, key, remedy) in cases {
        let (code, said) = check_config(toml);
        assert_eq!(code, Some(78), "{toml}: {said}");
        for part in [line, key, remedy, "edge-broker.toml"] {
            assert!(said.contains(part), "{toml}: {part} is not in: {said}");
        }
    }
}

#[test]
fn routes_that_disagree_about_a_topic_are_refused() {
    let toml = "[[route]]\nfilter = \"a/#\"\ntopic = \"t\"\nforward = true\n\
                [[route]]\nfilter = \"b/#\"\ntopic = \"t\"\nforward = false\n";
    let (code, said) = check_config(toml);
    assert_eq!(code, Some(78), "{said}");
    assert_contains(&said, "forward");
}

#[test]
fn serve_refuses_what_check_config_refuses() {
    let ended = Setup::fresh().config("[mqtt]\nno_such = 1\n").try_start();
    let ended = ended.err().expect("refused");
    assert_eq!(ended.status.code(), Some(78), "{ended:#?}");
}

#[test]
fn wrong_usage_is_64() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_edge-broker"));
    let out = command.args(["topic", "creates", "x"]).output().unwrap();
    assert_eq!(out.status.code(), Some(64), "{out:?}");
}

#[test]
fn topics_are_created_described_changed_and_deleted() {
    let gateway = Gateway::fresh();
    gateway.command("topic create orders --partitions 3 retention.ms=1000");
    let described = gateway.ask(&["topic", "describe", "orders"]);
    assert_contains_all(&described, &["retention.ms", "1000"]);
    gateway.ask(&["topic", "set", "orders", "retention.ms=2000"]);
    assert_contains(&gateway.command("topic describe orders"), "2000");
    gateway.ask(&["topic", "delete", "orders"]);
    assert!(!gateway.ask(&["topic", "list"]).contains("orders"));
    gateway.refusal(&["topic", "describe", "orders"]);
}

#[test]
fn a_setting_that_a_route_names_is_not_changed_behind_its_back() {
    let routes = "[[route]]\nfilter = \"a/#\"\ntopic = \"a\"\nforward = false\n";
    let setup = Setup::fresh().config(routes);
    let gateway = setup.start();
    let said = gateway.refusal(&["topic", "set", "a", "edge.forward=true"]);
    let parts = [
        "edge.forward of a is decided by the configuration: route[0].forward = false",
        "the route with filter \"a/#\"",
        "remove that key",
    ];
    assert_contains_all(&said, &parts);
    // A setting that no route names stays as it was set, also of the topic of the built-in route.
    for topic in ["a", "mqtt"] {
        gateway.ask(&["topic", "set", topic, "edge.priority=high"]);
    }
    gateway.ask(&["topic", "set", "mqtt", "edge.forward=false"]);
    gateway.stop();
    let gateway = setup.start();
    for topic in ["a", "mqtt"] {
        let described = gateway.ask(&["topic", "describe", topic]);
        for setting in ["edge.forward=false", "edge.priority=high"] {
            assert!(described.contains(setting), "{topic}: {described}");
        }
    }
}

#[test]
fn topics_of_the_gateway_itself_are_not_deleted() {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v5("d"));
    device.retain_acked("state", b"kept");
    let said = gateway.refusal(&["topic", "delete", "_retained"]);
    assert_contains(&said, "delete this topic: _retained");
    // The way out that it names.
    assert_contains(&said, "publish --mqtt --retain TOPIC \"\"");
    gateway.ask(&["publish", "--mqtt", "--retain", "state", ""]);
    let mut late = gateway.subscriber(&Hello::v3("late"), "state", 1);
    device.publish_acked("state", b"live");
    late.expect_message("state", b"live", false);
}

/// One could be made that could not be deleted, and retained messages be put in by hand.
#[test]
fn topics_of_the_gateway_itself_are_not_made_written_or_changed() {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v5("d"));
    device.retain_acked("state", b"kept");
    let refused = |arguments: &[&str], words: &str| {
        let refused = gateway.run(arguments);
        assert_eq!(refused.status.code(), Some(1), "{refused:?}");
        let said = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(said.contains(words), "{words:?} is missing: {said}");
    };
    refused(
        &["topic", "create", "_edge"],
        "edge-broker topic create edge",
    );
    let own = "only the gateway itself may write, change or delete this topic: ";
    refused(&["publish", "_retained", "evil"], own);
    let policy = ["topic", "set", "_retained", "cleanup.policy=delete"];
    refused(&policy, own);
    refused(&["topic", "set", "_dead_letter", "edge.forward=true"], own);
}

#[test]
fn what_a_command_suggests_can_be_done() {
    let gateway = Gateway::fresh();
    let bad = gateway.refusal(&["publish", "bad name", "x"]);
    assert!(!bad.contains("topic create bad name"));
    let good = gateway.refusal(&["publish", "good", "x"]);
    assert_contains(&good, "topic create good");
    gateway.ask(&["topic", "create", "t", "partitions=4"]);
    let near = gateway.refusal(&["topic", "set", "t", "retention.msx=1"]);
    assert_contains(&near, "did you mean retention.ms?");
    let fewer = gateway.refusal(&["topic", "set", "t", "partitions=2"]);
    assert_contains(&fewer, "never fewer");
    let small = gateway.refusal(&["topic", "create", "u", "max.message.bytes=1"]);
    assert_contains(&small, "1024 to 8388608");
}

#[test]
fn a_path_that_reads_refuses_other_methods_and_says_which_it_takes() {
    use std::io::Write;
    let gateway = Gateway::fresh();
    let answer = |method: &str, host: &str| {
        let mut stream = std::net::TcpStream::connect(gateway.http()).unwrap();
        let end = "connection: close\r\ncontent-length: 0\r\n\r\n";
        let head = format!("{method} /status HTTP/1.1\r\nhost: {host}\r\n{end}");
        stream.write_all(head.as_bytes()).unwrap();
        std::io::read_to_string(stream).unwrap().to_lowercase()
    };
    let posted = answer("POST", "localhost");
    assert!(posted.starts_with("http/1.1 405"), "{posted}");
    assert_contains(&posted, "allow: get, head");
    let named = answer("GET", "evil.example");
    assert!(named.starts_with("http/1.1 421"), "{named}");
    assert_contains(&named, "use http://localhost");
}

#[test]
fn publish_and_tail_meet() {
    let gateway = Gateway::fresh();
    let said = gateway.ask(&["publish", "plant/press1/temp", "71.3"]);
    assert!(said.starts_with("acked disk mqtt[0]@0"), "{said}");
    let line = gateway.ask(&["tail", "mqtt", "--from-beginning", "-e"]);
    assert_contains_all(&line, &["mqtt[0]@0", "71.3"]);
    let mut device = gateway.connect(&Hello::v3("d"));
    device.publish_acked("plant/press2/temp", &[0xff, 0x00]);
    let json = gateway.json("tail mqtt -n 1 --offset 1");
    assert_eq!(json["offset"], 1, "{json}");
}

/// Kafka takes no record without a key into a compacted topic: this one would not reach central.
#[test]
fn a_message_for_a_compacted_topic_needs_a_key() {
    let gateway = Gateway::fresh();
    gateway.ask(&["topic", "create", "lamps", "cleanup.policy=compact"]);
    assert_contains(&gateway.refusal(&["publish", "lamps", "on"]), "--key");
    gateway.ask(&["publish", "lamps", "on", "--key", "hall"]);
}

#[test]
fn health_ready_metrics_and_status_answer_over_http() {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v3("d"));
    device.publish_acked("a", b"1");
    assert_eq!(gateway.get("/health").0, 200);
    assert_eq!(gateway.get("/ready").0, 200);
    let (code, metrics) = gateway.get("/metrics");
    assert_eq!(code, 200);
    assert!(
        metrics.lines().any(|l| l.starts_with("# TYPE edge_")),
        "{metrics}"
    );
    let (code, status) = gateway.get("/status");
    assert_eq!(code, 200);
    let _: serde_json::Value = serde_json::from_str(&status).expect("/status is JSON");
    assert_eq!(
        gateway.get("/topics").0,
        404,
        "what changes something is not here"
    );
}

#[test]
fn a_new_folder_may_have_a_relative_path() {
    let dir = scratch();
    let commands = [
        ("referee --listen 127.0.0.1:0 --data one", "one/peer.key"),
        ("referee --listen 127.0.0.1:0 --data a/b", "a/b/peer.key"),
        ("certificate --out tls", "tls/server.crt"),
        ("certificate --data c/d", "c/d/tls/server.crt"),
        (
            "serve --mqtt 127.0.0.1:0 --kafka= --admin= --data e",
            "e/admin.sock",
        ),
    ];
    for (line, made) in commands {
        let mut command = program();
        command.args(line.split(' ')).current_dir(dir.path());
        let mut process = Process::merged(&mut command);
        let is_made = || dir.path().join(made).exists();
        test_support::wait_until(line, test_support::mqtt::SOON, || {
            is_made() || process.has_ended()
        });
        assert!(is_made(), "{line}: {:?}", process.printed());
    }
}
