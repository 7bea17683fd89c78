//! `fleet` at a real Kafka and a real Mosquitto, and its page in a browser.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::shared_kafka::shared_kafka;
use test_support::gateway::{Gateway, Setup, get, program};
use test_support::mosquitto::Mosquitto;
use test_support::process::Process;
use test_support::{
    assert_contains, assert_contains_all, eventually, proved, reserved_address, scratch, tools,
};

const TIME: Duration = Duration::from_secs(60);
const HOSTILE: &str = r#"x:{"name":"<img src=x>\u001b[2J\"","interval_s":86400}"#;

/// Waits until `fleet` lists these gateways with these states, and returns its exit code.
#[track_caller]
fn lists(flags: [&str; 2], expected: &[&str]) -> i32 {
    eventually(&format!("fleet lists {expected:?}"), TIME, || {
        let out = program()
            .args(["fleet", "--json"])
            .args(flags)
            .output()
            .unwrap();
        let rows: Vec<Value> = serde_json::from_slice(&out.stdout).ok()?;
        let text = |row: &Value, field| row[field].as_str().unwrap().to_owned();
        let rows = rows
            .iter()
            .map(|row| text(row, "name") + " " + &text(row, "state"));
        rows.eq(expected.iter().copied())
            .then(|| out.status.code().unwrap())
    })
}

#[test]
fn the_fleet_shows_the_worst_first_and_names_the_silent_and_the_clones() {
    let scratch = scratch();
    let kafka = shared_kafka();
    let address = kafka.address();
    let start = |name: &str, more: &str| {
        let config = format!("[site]\nname = '{name}'\n[central]\nstatus_interval_s = 2\n{more}");
        Setup::fresh().central(&address).config(&config).start()
    };
    let flags = ["--central", &address];
    let out = program().arg("fleet").args(flags).output().unwrap();
    assert_contains(
        &String::from_utf8_lossy(&out.stderr),
        "no gateway has reported yet",
    );
    let (_a, b) = (start("a", ""), start("b", ""));
    assert_eq!(lists(flags, &["a ok", "b ok"]), 0);

    b.kill9();
    let _twins = [start("c", ""), start("c", "")];
    let troubled = start("d", "[[uplink]]\nname = 'hub'\nmqtt = 'mqtt://127.0.0.1:1'");
    troubled.ask(&["publish", "plant/press1", "1"]);
    assert_eq!(
        lists(flags, &["b silent", "c clone", "d degraded", "a ok"]),
        1
    );
    let shown = program().arg("fleet").args(flags).output().unwrap().stdout;
    let words = [
        "4 gateways: 1 silent, 1 clone",
        "two gateways have this name",
        "central.unreachable",
    ];
    assert_contains_all(&String::from_utf8_lossy(&shown), &words);

    tools::stdout_of(program().args(["fleet", "--forget", "b"]).args(flags));
    lists(flags, &["c clone", "d degraded", "a ok"]);
    let mut kcat = Command::new("kcat");
    Process::fed(
        kcat.args(["-P", "-K:", "-t", "edge-status", "-b", &address]),
        HOSTILE,
    )
    .finish();
    let page = reserved_address();
    let _server = Process::start(
        program()
            .args(["fleet", "--listen", &page.to_string()])
            .args(flags),
    );
    the_page_shows_texts_as_texts(page, scratch.path());
    proved!("fleet: ok, degraded, silent and cloned gateways, in a terminal and in a browser");
}

fn the_page_shows_texts_as_texts(page: SocketAddr, dir: &Path) {
    let metrics = eventually("metrics", TIME, || {
        get(page, "/metrics").ok().filter(|it| it.0 == 200)
    });
    let lines = [
        r#"edge_fleet_waiting_records{gateway="d"} 1"#,
        r#"edge_fleet_gateway{gateway="c",state="clone""#,
        r#"gateway="<img src=x>\\u{1b}[2J\"""#,
    ];
    assert_contains_all(&metrics.1, &lines);
    let mut chromium = Command::new("chromium");
    chromium.args(["--headless", "--no-sandbox", "--disable-gpu", "--dump-dom"]);
    chromium.arg(format!("--user-data-dir={}", dir.join("profile").display()));
    let dom = tools::stdout_of(chromium.arg(format!("http://{page}/")));
    assert_contains_all(
        &dom,
        &["<h1>Needs attention</h1>", "&lt;img src=x&gt;\\u{1b}[2J"],
    );
}

#[test]
fn a_fleet_reports_by_retained_messages() {
    let scratch = scratch();
    let mosquitto = Mosquitto::without_accounts(scratch.path(), "allow_anonymous true\n");
    let url = format!("mqtt://{}", mosquitto.address);
    let start = |name: &str| -> Gateway {
        let config = format!(
            "[site]\nname = '{name}'\n[[uplink]]\nname = 'hub'\nmqtt = '{url}'\n\
             status_topic = 'edge-status/{{site}}'\nstatus_interval_s = 2"
        );
        Setup::fresh().config(&config).start()
    };
    let (_a, b) = (start("a"), start("b"));
    assert_eq!(lists(["--uplink", &url], &["a ok", "b ok"]), 0);
    b.kill9();
    assert_eq!(lists(["--uplink", &url], &["b silent", "a ok"]), 1);
}
