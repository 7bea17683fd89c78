//! The Grafana board and the alert rules, against a real Prometheus that scrapes a real gateway.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use test_support::gateway::{Gateway, Setup, certificate_lines, make_certificates};
use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Hello, SOON};
use test_support::process::Process;
use test_support::raw_kafka::groups::Member;
use test_support::tools::{output_of, stdout_of};
use test_support::{
    assert_contains_all, eventually, proved, reserved_address, scratch, wait_until,
};

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../configs/monitoring")
}

fn read(name: &str) -> String {
    fs::read_to_string(folder().join(name)).unwrap()
}

fn board() -> Value {
    serde_json::from_str(&read("grafana/dashboards/edge-broker.json")).unwrap()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The texts between each `before` and the next character that ends a name.
fn names_after<'t>(text: &'t str, before: &str) -> BTreeSet<&'t str> {
    let is_end = |letter: char| !letter.is_alphanumeric() && !"_.".contains(letter);
    let rests = text.split(before).skip(1);
    rests.filter_map(|rest| rest.split(is_end).next()).collect()
}

#[test]
fn promtool_accepts_the_files_and_every_alert_has_a_case() {
    for arguments in ["check config prometheus.yml", "test rules alerts.test.yml"] {
        let mut promtool = Command::new("promtool");
        stdout_of(promtool.current_dir(folder()).args(arguments.split(' ')));
    }
    let (rules, cases) = (read("alerts.yml"), read("alerts.test.yml"));
    let alerts = names_after(&rules, "- alert: ");
    assert_eq!(alerts, names_after(&cases, "alertname=\""));
    let page = read("../../docs/monitoring.md");
    assert_contains_all(&page, &Vec::from_iter(alerts));

    // A cause or a code that is misspelt would never match.
    let causes = rules.split("cause=~\"").nth(1).unwrap().split('"').next();
    let mut names = names_after(&rules, "code=\"");
    names.extend(causes.unwrap().split('|'));
    let known = read("../../docs/ledger.md") + &read("../../docs/alarms.md");
    for name in names {
        assert!(known.contains(&format!("| `{name}` |")), "{name}");
    }
}

#[test]
fn the_board_takes_its_data_source_from_a_variable_and_its_panels_do_not_overlap() {
    let board = board();
    assert!(board["__inputs"].is_null());
    assert_eq!(board["templating"]["list"][0]["name"], "datasource");
    let (mut ids, mut cells) = (BTreeSet::new(), BTreeSet::new());
    for panel in list(&board["panels"]) {
        let title = &panel["title"];
        assert!(panel["type"] == "row" || panel["datasource"]["uid"] == "${datasource}");
        assert!(ids.insert(panel["id"].as_u64().unwrap()), "{title}");
        let [x, y, w, h] = ["x", "y", "w", "h"].map(|it| panel["gridPos"][it].as_u64().unwrap());
        let mut own = (x..x + w).flat_map(|x| (y..y + h).map(move |y| (x, y)));
        assert!(x + w <= 24 && own.all(|cell| cells.insert(cell)), "{title}");
    }
}

/// A gateway with something to show in every panel. Its uplink `central` answers, and `cloud` not.
fn busy_gateway(dir: &Path, central: &Gateway) -> Gateway {
    make_certificates(dir, &[]);
    let (certificate, line) = (certificate_lines(dir), dir.join("no-tty"));
    let config = format!(
        "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n\
         [[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n{certificate}\
         [[device.serial]]\npath = {line:?}\n\
         [[uplink]]\nname = \"cloud\"\nmqtt = \"mqtt://{}\"\n",
        reserved_address()
    );
    let setup = Setup::on(dir).listeners(&config);
    let gateway = setup.central(&central.kafka_address().to_string()).start();
    let mut away = gateway.subscriber(&Hello::v3("secret-id").persistent(), "a", 1);
    assert!(away.is_alive());
    away.leave();
    gateway.command("publish --mqtt a waits");
    gateway.command("kick secret-id --forget");
    gateway.expect_counted("session_deleted", 1);
    let commit = Member::outside("archive").committing("mqtt", 0, "");
    gateway.kafka().commit(&commit);
    gateway.ask(&["backup", &dir.join("gw.ebk").display().to_string()]);
    gateway
}

/// Prometheus with the example's configuration, but with these targets and short intervals.
fn prometheus(dir: &Path, example: &str, targets: &[&str]) -> (Process, SocketAddr) {
    let config = example
        .replace("edge-broker:9883", &targets.join("\n          - "))
        .replace(": 30s", ": 1s")
        .replace(": 25s", ": 1s");
    fs::write(dir.join("prometheus.yml"), config).unwrap();
    fs::write(dir.join("alerts.yml"), read("alerts.yml")).unwrap();
    let (mut command, address) = (Command::new("prometheus"), reserved_address());
    command.current_dir(dir).args([
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=data",
        &format!("--web.listen-address={address}"),
    ]);
    (Process::merged(&mut command), address)
}

/// The field `data` of an answer of Prometheus; null while it starts.
fn ask(prometheus: SocketAddr, path: &str) -> Value {
    // An answer to HTTP/1.0 is not sent in chunks.
    let answer = std::net::TcpStream::connect(prometheus).and_then(|mut stream| {
        use std::io::Write;
        write!(stream, "GET /api/v1/{path} HTTP/1.0\r\n\r\n")?;
        std::io::read_to_string(stream)
    });
    let answer = answer.unwrap_or_default();
    let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    let mut answer: Value = serde_json::from_str(body).unwrap_or_default();
    assert_ne!(answer["status"], "error", "{answer}");
    answer["data"].take()
}

/// The series of a query that have a number.
fn query(prometheus: SocketAddr, query: &str) -> Vec<Value> {
    let encoded: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let data = ask(prometheus, &format!("query?query={encoded}"));
    let series = list(&data["result"]).iter();
    series
        .filter(|it| it["value"][1] != "NaN")
        .cloned()
        .collect()
}

fn assert_metrics_exist(metrics: &str) {
    let files = read("alerts.yml") + &board().to_string();
    let is_of_name = |letter: char| letter.is_alphanumeric() || "_:".contains(letter);
    let is_metric = |word: &&str| word.starts_with("edge_") || word.starts_with("kafka_");
    let served = metrics.lines().filter_map(|it| it.split(['{', ' ']).next());
    let served: BTreeSet<&str> = served.collect();
    for name in files.split(|it| !is_of_name(it)).filter(is_metric) {
        assert!(served.contains(name), "no {name} in:\n{metrics}");
    }
}

#[test]
fn prometheus_scrapes_a_gateway_by_name_and_every_query_of_the_board_has_data() {
    let (dir, data, central) = (scratch(), scratch(), Gateway::fresh());
    let gateway = busy_gateway(dir.path(), &central);
    let named = format!("{}:{}", own_name(), gateway.http().port());
    let silent = reserved_address().to_string();
    let (_process, prometheus) =
        prometheus(data.path(), &read("prometheus.yml"), &[&named, &silent]);
    let mut client = gateway.connect(&Hello::v5("secret-id"));
    let (board, mut count) = (board(), 0);
    for panel in list(&board["panels"]) {
        for target in list(&panel["targets"]) {
            let expression = target["expr"].as_str().unwrap();
            let expression = expression.replace("$gateway", &named);
            let expression = expression.replace("$__rate_interval", "1m");
            wait_until(&expression, Duration::from_secs(60), || {
                client.publish_acked("a", b"1");
                !query(prometheus, &expression).is_empty()
            });
            count += 1;
        }
    }
    let metrics = gateway.get("/metrics").1;
    assert_metrics_exist(&metrics);
    assert!(!metrics.contains("secret-id"), "{metrics}");

    let first = board["panels"][1]["targets"][0]["expr"].as_str().unwrap();
    let verdict_of = |instance: &str| {
        let mut rows = query(prometheus, first).into_iter();
        let row = rows.find(|row| row["metric"]["instance"] == instance)?;
        row["value"][1].as_str()?.parse::<i32>().ok()
    };
    let exit_code = gateway.run(&["status"]).status.code();
    assert_eq!((verdict_of(&named), exit_code), (Some(1), Some(1)));
    assert_eq!(eventually("a row", SOON, || verdict_of(&silent)), 3);
    let uplinks = format!("edge_uplink_reachable{{instance={named:?}}}");
    assert_eq!(query(prometheus, &uplinks).len(), 2);
    wait_until("every rule is evaluated without an error", SOON, || {
        let rules = ask(prometheus, "rules");
        let groups = list(&rules["groups"]);
        let mut rules = groups.iter().flat_map(|group| list(&group["rules"]));
        !groups.is_empty() && rules.all(|rule| rule["health"] == "ok")
    });
    proved!("Prometheus scrapes a gateway by name, and all {count} queries of the board have data");
}

/// A name other than localhost that leads to 127.0.0.1: that of the machine, if it does.
fn own_name() -> String {
    let name = output_of("uname", &["-n"]).trim().to_owned();
    let found = std::net::ToSocketAddrs::to_socket_addrs(&(&*name, 0));
    let mut addresses = found.into_iter().flatten();
    match addresses.any(|address| address.ip() == std::net::Ipv4Addr::LOCALHOST) {
        true => name,
        false => "localhost".to_owned(),
    }
}

#[test]
fn the_example_with_its_lines_for_tls_scrapes_a_gateway_from_init_on_another_machine() {
    let (lan, home) = (Lan::new(1), scratch());
    let _gateway = crate::after_init::init(home.path())
        .under(&lan.at(1))
        .start();
    fs::copy(
        home.path().join("data/tls/ca.crt"),
        home.path().join("gateways.crt"),
    )
    .unwrap();
    let example = read("prometheus.yml")
        .replace("# scheme:", "scheme:")
        .replace("# tls_config:", "tls_config:");
    lan.run_at(CLIENTS, || {
        let target = format!("{}:9883", Lan::address(1));
        let (_prometheus, address) = prometheus(home.path(), &example, &[&target]);
        wait_until("a scrape", Duration::from_secs(60), || {
            !query(address, "up == 1").is_empty()
        });
    });
}
