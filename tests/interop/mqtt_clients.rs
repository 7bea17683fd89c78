//! mosquitto_pub, mosquitto_sub and paho-mqtt against our listener, in every version, and Mosquitto
//! itself as a bridge.

use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use test_support::gateway::{Gateway, Setup};
use test_support::mosquitto::Mosquitto;
use test_support::mqtt::{Client, Hello, SOON};
use test_support::presence::PRESENCE;
use test_support::process::Process;
use test_support::{proved, scratch, tools, wait_until};

const VERSIONS: [&str; 3] = ["mqttv31", "mqttv311", "mqttv5"];

/// A client of Mosquitto for this address, with pipes. None of the arguments has a space.
pub fn mosquitto(program: &str, address: SocketAddr, version: &str, args: &str) -> Command {
    let all = format!("-h 127.0.0.1 -p {} -V {version} {args}", address.port());
    let mut command = Command::new(program);
    command.args(all.split_whitespace()).stdin(Stdio::piped());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn publish(gateway: &Gateway, version: &str, args: &str) {
    let out = mosquitto("mosquitto_pub", gateway.mqtt(), version, args).output();
    let out = out.expect("mosquitto_pub; tests/run installs it");
    assert!(
        out.status.success() && out.stderr.is_empty(),
        "{version} {args:?}: {out:?}"
    );
}

/// Waits until so many subscriptions match a topic.
fn await_subscribers(gateway: &Gateway, topic: &str, count: u64) {
    wait_until("mosquitto_sub subscribes", SOON, || {
        gateway.json(&format!("subscriptions --topic {topic}"))["total"] == count
    });
}

#[test]
fn mosquitto_publishes_a_thousand_lines_and_reads_them_back() {
    let gateway = Gateway::fresh();
    for version in VERSIONS {
        let topic = format!("lines/{version}");
        let args = format!("-q 1 -t {topic} -C 1000 -W 30 -F");
        let mut reader = mosquitto("mosquitto_sub", gateway.mqtt(), version, &args);
        let reader = reader.arg("%t %p").spawn().unwrap();
        await_subscribers(&gateway, &topic, 1);
        let args = format!("-q 1 -t {topic} -l");
        let writer = mosquitto("mosquitto_pub", gateway.mqtt(), version, &args).spawn();
        let mut writer = writer.unwrap();
        let lines: Vec<String> = (0..1000).map(|n| format!("line {n}")).collect();
        let mut stdin = writer.stdin.take().unwrap();
        stdin
            .write_all((lines.join("\n") + "\n").as_bytes())
            .unwrap();
        drop(stdin);
        assert!(writer.wait().unwrap().success());
        let got = reader.wait_with_output().unwrap();
        let got = String::from_utf8(got.stdout).unwrap();
        let expected: String = lines.iter().map(|l| format!("{topic} {l}\n")).collect();
        assert_eq!(got, expected, "{version}");
    }
    proved!("mosquitto_pub and _sub 3.1, 3.1.1 and 5: 3,000 lines at QoS 1, in order");
}

#[test]
fn mosquitto_retains_clears_and_leaves_a_will() {
    let gateway = Gateway::fresh();
    for version in VERSIONS {
        publish(&gateway, version, "-q 1 -r -t state/lamp -m on");
        let args = "-q 1 -t state/# -C 1 -W 10 -F";
        let mut reader = mosquitto("mosquitto_sub", gateway.mqtt(), version, args);
        let out = reader.arg("%t %p %r").output().unwrap();
        assert_eq!(
            String::from_utf8_lossy(&out.stdout),
            "state/lamp on 1\n",
            "{version}"
        );
        publish(&gateway, version, "-q 1 -r -t state/lamp -n");
        let mut watcher = gateway.subscriber(&Hello::v3("watcher"), "#", 1);
        let with_will = "-t x --will-topic will/sub --will-payload gone --will-qos 1";
        let dying = mosquitto("mosquitto_sub", gateway.mqtt(), version, with_will).spawn();
        let mut dying = dying.unwrap();
        // The watcher is the other one.
        await_subscribers(&gateway, "x", 2);
        dying.kill().unwrap();
        dying.wait().unwrap();
        assert_eq!(
            watcher.receive(),
            ("will/sub".into(), b"gone".to_vec(), false),
            "{version}"
        );
    }
    publish(&gateway, "mqttv311", "-q 2 -t two -m once");
    let twos = gateway
        .log("mqtt")
        .iter()
        .filter(|r| r.key == "two")
        .count();
    assert_eq!(twos, 1, "QoS 2 of 3.1.1");
    proved!("mosquitto 3.1, 3.1.1 and 5: retained, cleared, will; QoS 2 in 3.1.1");
}

/// A Mosquitto that forwards everything to a gateway and back.
fn bridge(dir: &Path, gateway: &Gateway) -> Mosquitto {
    let lines = format!(
        "allow_anonymous true\nconnection plant\naddress {}\n\
         topic # both 1\ncleansession true\nnotifications false\n",
        gateway.mqtt()
    );
    Mosquitto::without_accounts(dir, &lines)
}

/// Its bridge says protocol level 0x84, and relies on not getting its own messages back.
#[test]
fn mosquitto_as_a_bridge_sends_and_gets_each_message_once() {
    let dir = scratch();
    let gateway = Gateway::start(dir.path());
    let mosquitto = bridge(dir.path(), &gateway);
    wait_until("the bridge connects", Duration::from_secs(20), || {
        let said = gateway.get("/metrics").1;
        said.contains("edge_devices_connected 1.0")
    });
    let mut phone = Client::connect(mosquitto.address, &Hello::v3("phone"));
    phone.subscribe(&[("#", 1)]);
    let mut device = gateway.subscriber(&Hello::v3("device"), "#", 1);
    phone.publish("lamp/set", b"on", 1, false);
    assert_eq!(device.receive().0, "lamp/set");
    device.retain_acked("lamp/state", b"on");
    // One that came back to the phone would come before the state.
    let topics = [phone.receive().0, phone.receive().0];
    assert_eq!(topics, ["lamp/set", "lamp/state"]);
    let mut late = Client::connect(mosquitto.address, &Hello::v3("late"));
    late.subscribe(&[("lamp/state", 1)]);
    let retained = ("lamp/state".into(), b"on".to_vec(), true);
    assert_eq!(late.receive(), retained, "the retain flag is kept");
    assert_eq!(gateway.log("mqtt").len(), 2);
    proved!("mosquitto as a bridge: each message once, retained ones stay so");
}

#[test]
fn paho_works_in_both_versions() {
    let gateway = Gateway::fresh();
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/interop/paho_client.py"
    );
    let mut said = Vec::new();
    for version in ["3.1.1", "5"] {
        let mut python = Command::new(tools::python());
        let port = gateway.mqtt().port().to_string();
        let text = tools::stdout_of(python.args([script, &port, version]));
        said.push(format!("{version}: {}", text.trim()));
    }
    proved!("paho-mqtt {}", said.join("; "));
}

#[test]
fn paho_sees_presence_and_stays_connected_while_it_is_throttled() {
    let settings = format!("[mqtt]\n{PRESENCE}presence_delay_s = 0");
    let gateway = Setup::fresh().config(&settings).local_anonymous().start();
    let password = gateway.add_user("anna", "--messages-per-s 20");
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/interop/paho_fleet.py"
    );
    let port = gateway.mqtt().port().to_string();
    tools::stdout_of(Command::new(tools::python()).args([script, &port, &password]));
    let log = gateway.log("mqtt").into_iter();
    assert_eq!(log.filter(|it| it.key == "plant/press").count(), 240);
}

/// It was `mosquitto_sub -t '#'` for every user without a topic to publish to.
#[test]
fn the_line_that_user_add_prints_works() {
    let gateway = Gateway::fresh();
    let cases = [
        ("--publish dev/%c/#", "mosquitto_pub", ""),
        ("--subscribe hall/+/%u", "mosquitto_sub", " -E"),
        ("--subscribe to/%c", "mosquitto_sub", " -E"),
        ("--publish $kafka/topic/orders", "kcat", ""),
    ];
    for (number, (rights, program, end)) in cases.into_iter().enumerate() {
        let said = gateway.command(&format!("user add user{number} {rights}"));
        let (_, rest) = said.split_once("on this machine:\n  ").expect(&said);
        let line = rest.split("\n\n").next().unwrap().trim_end();
        assert!(line.starts_with(program), "{said}");
        let out = tools::run("sh", &["-c", &format!("{line}{end}")]);
        assert!(
            out.status.success() && out.stderr.is_empty(),
            "{line}: {out:?}"
        );
    }
    let said = gateway.ask(&["user", "add", "idle", "--publish", ""]);
    assert!(!said.contains("To try"), "{said}");
    proved!("the lines of user add with mosquitto_pub, mosquitto_sub and kcat");
}

#[test]
fn the_example_worker_rejects_a_bad_job_and_leaves_an_unfinished_one_to_the_next() {
    let gateway = Gateway::fresh();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/worker.py");
    let port = gateway.mqtt().port().to_string();
    let start = |name| {
        Process::start(Command::new(tools::python()).args([script, name, "127.0.0.1", &port]))
    };
    let await_line = |worker: &mut Process, line: &str| {
        worker.until(line, |lines| lines.iter().position(|it| it == line));
    };
    let mut first = start("first");
    await_line(&mut first, "ready");
    let mut planner = gateway.connect(&Hello::v3("planner"));
    planner.publish_acked("jobs/long", br#"{"seconds":200}"#);
    planner.publish_acked("jobs/bad", b"no JSON");
    planner.publish_acked("jobs/short", br#"{"seconds":0}"#);
    await_line(&mut first, "begun jobs/long");
    let mut second = start("second");
    await_line(&mut second, "done jobs/short");
    gateway.expect_counted("unsubscribed", 1);
    drop(first);
    await_line(&mut second, "begun jobs/long");
}
