//! The page in a headless Chromium. The steps are in the scripts beside this file.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use test_support::gateway::Gateway;
use test_support::mqtt::Hello;
use test_support::{proved, raise_file_limit, tools};

use super::{link, patient, with_actions};

/// Stays text as a client id, a topic, a payload and a filter.
const HOSTILE: &str = "<script>alert(1)</script><img src=x onerror=alert(2)>\u{1b}[2J";

fn node(script: &str, input: &Value) -> Command {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/operations/dashboard");
    let mut node = Command::new("node");
    node.arg(folder.join(script)).arg(input.to_string());
    node.env("NODE_PATH", tools::installed("playwright/node_modules"));
    node
}

/// Runs a script with its input, and returns what it prints.
pub fn run(script: &str, input: &Value) -> Value {
    serde_json::from_str(&tools::stdout_of(&mut node(script, input))).unwrap()
}

/// Runs a script, and lets `act` carry out each step that it orders with `order(...words)`.
pub fn converse(script: &str, input: &Value, mut act: impl FnMut(&[&str])) {
    let mut command = node(script, input);
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let mut replies = child.stdin.take().unwrap();
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        if let Ok(words) = serde_json::from_str::<Vec<String>>(&line.unwrap()) {
            act(&Vec::from_iter(words.iter().map(String::as_str)));
            writeln!(replies).unwrap();
        }
    }
    let ended = child.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{script}: {errors}");
}

/// The alarms on the Overview at each URL or link, each as `CODE message fix`.
pub fn overview_alarms(urls: &[String]) -> Vec<Vec<String>> {
    serde_json::from_value(run("alarms.js", &json!(urls))).unwrap()
}

pub(super) fn url(gateway: &Gateway) -> String {
    format!("http://{}/", gateway.http())
}

#[test]
fn each_page_at_each_level_shows_hostile_names_as_text_behind_a_proxy() {
    let gateway = with_actions();
    let mut client = gateway.subscriber(&patient(HOSTILE).persistent(), HOSTILE, 0);
    client.retain_acked(&format!("{HOSTILE}/x"), HOSTILE.as_bytes());
    // MQTTX#1505 and #2012: numbers that JSON.parse would change.
    client.publish_acked("plant/press", br#"{"id":1724442618569203714,"bar":127.0}"#);
    client.publish_acked("plant/raw", &[0xff, 0x41]);
    gateway.connect(&Hello::v3(&format!("{HOSTILE}2"))).leave();
    let view = "--subscribe $admin/view";
    let read = format!("{view} --subscribe $admin/messages --subscribe #");
    let act = format!("{read} --publish $admin/act --publish #");
    let input = json!({
           "url": url(&gateway),
           "hostile": HOSTILE,
    "host": host::machine::host_name(),
           "passwords": {
               "viewer": gateway.add_user("viewer", &format!("{view} --connections 4")),
               "reader": gateway.add_user("reader", &read),
               "actor": gateway.add_user("actor", &act),
           },
       });
    run("levels.js", &input);
    assert_eq!(gateway.values("mqtt")[3], "from the page");
    assert_eq!(gateway.json("retained")["total"], 0);
    assert!(!client.is_alive());
}

#[test]
fn the_next_user_of_a_tab_finds_nothing_of_the_last_one() {
    let gateway = Gateway::fresh();
    gateway.command("publish --retain office/code vault-4711");
    gateway.command("publish --retain home/temp 21.5");
    let add = |name, filter| {
        gateway.add_user(name, &format!("--subscribe $admin/# --subscribe {filter}"))
    };
    let passwords = json!({ "admin": add("admin", "#"), "anna": add("anna", "home/#") });
    run(
        "handover.js",
        &json!({ "url": url(&gateway), "passwords": passwords }),
    );
}

#[test]
fn the_overview_counts_what_subscribers_get_and_topics_leads_to_their_topics() {
    let gateway = Gateway::fresh();
    let _display = gateway.subscriber(&Hello::v3("display"), "#", 0);
    let (mut sensor, link) = (gateway.connect(&Hello::v3("sensor")), link(&gateway));
    let browser = std::thread::spawn(move || run("subscriber.js", &json!(link)));
    while !browser.is_finished() {
        sensor.publish_acked("hall/temp", b"21");
        std::thread::sleep(std::time::Duration::from_millis(200));
    }
    browser.join().unwrap();
}

#[test]
fn the_table_of_rules_shows_what_passed_and_their_faults_and_warnings() {
    let rules = "[[rule]]\nname = 'fast'\nfrom = 'mqtt'\nto = 'fast'\nwhere = 'payload > 80'\n\
                 [[rule]]\nname = 'lost'\nfrom = 'rwa'\nto = 'lost'\nwhere = 'TRUE'\n\
                 [[rule]]\nname = 'act'\nfrom = 'mqtt'\npublish = 'topic'\npayload = 'NULL'\n\
                 expiry_s = 0";
    let gateway = test_support::gateway::Setup::fresh().config(rules).start();
    gateway.ask(&["publish", "plant/rate", "\"95.5\""]);
    test_support::wait_until("it is skipped", test_support::mqtt::SOON, || {
        gateway.command("rule list").contains("1 message skipped")
    });
    let rows = run("rules.js", &json!({ "link": link(&gateway) }));
    let expected = [
        "fast|mqtt → fast|",
        "|1|0|0|0|0|1|–",
        "act|mqtt → topic|",
        "|1|1|0|0|0|0|–|1|0",
        "fast|Its source mqtt is forwarded",
        "lost|Its source rwa does not exist",
        "act|1 message skipped: the output's payload is NULL",
    ];
    test_support::assert_contains_all(rows.as_str().unwrap(), &expected);
}

#[test]
fn the_first_view_is_small_and_polls_disturb_nothing() {
    let gateway = Gateway::fresh();
    let connect = |number| gateway.connect(&patient(&format!("press-{number:03}")));
    let _clients = Vec::from_iter((0..120).map(connect));
    let outcome = run("polls.js", &json!({ "link": link(&gateway) }));
    let bytes = outcome["first_view_bytes"].as_u64().unwrap();
    // A gateway that has run for an hour sends 720 points more, in about 6,600 bytes.
    assert!((20_000..=70_000 - 7000).contains(&bytes), "{bytes} bytes");
    proved!("the first view of the dashboard takes {bytes} bytes on the wire");
}

#[test]
fn the_overview_shows_an_alarm_with_its_fix() {
    let central = test_support::reserved_address().to_string();
    let gateway = test_support::gateway::Setup::fresh()
        .central(&central)
        .start();
    gateway.command("publish --mqtt plant/press 1");
    let alarm = test_support::gateways::raises(&gateway, "central.unreachable");
    let shown = overview_alarms(&[link(&gateway), url(&gateway)]);
    let [lines, public] = [0, 1].map(|at| shown[at].join("\n"));
    test_support::assert_contains_all(&public, &["does not answer", "edge-broker status"]);
    let fix = alarm["fix"].as_str().unwrap();
    test_support::assert_contains_all(&lines, &["central.unreachable", &central, &fix[1..]]);
}

#[test]
fn long_ten_thousand_clients_are_shown_within_a_second() {
    raise_file_limit();
    let limits = "[mqtt]\nconnections_max = 11000";
    let gateway = test_support::gateway::Setup::fresh().config(limits).start();
    let connect = |number| gateway.connect(&Hello::v3(&format!("press-{number:05}")));
    let _clients = Vec::from_iter((0..10_000).map(connect));
    let ms = run("crowd.js", &json!({ "link": link(&gateway) }))["ms"].take();
    proved!("the Clients page shows 10,000 clients after {ms} ms");
    assert!(ms.as_u64().unwrap() <= 1000, "{ms} ms");
}
