//! A container that is created again from another folder, so that its configuration is missing.

use std::fs;

use serde_json::Value;
use test_support::process::Process;
use test_support::{assert_contains, assert_contains_all, wait_until};

use super::SOON;
use super::engine::Container;

const FILE: &str = "config/edge-broker.toml";
const OPEN: &str = "[[mqtt.listener]]\naddress = ':1884'\nallow_anonymous = 'yes'\n";

/// Starts the gateway with a file, and waits until that is the last good one in the folder `data`.
fn start_with(container: &mut Container, text: &str, data: &str) -> Process {
    container.write(FILE, text);
    container.mounts = vec![["config", "/etc/edge-broker", "ro"]];
    let gateway = container.start();
    wait_until("the copy", SOON, || last_good(container, data) == text);
    gateway
}

fn last_good(container: &Container, data: &str) -> String {
    fs::read_to_string(container.path(data).join("last-good.toml")).unwrap_or_default()
}

fn status(container: &Container) -> Value {
    let (_, said) = container.try_run("status --json");
    serde_json::from_str(&said).expect(&said)
}

fn alarm(container: &Container) -> Option<String> {
    let status = status(container);
    let mut alarms = status["alarms"].as_array().into_iter().flatten();
    let found = alarms.find(|it| it["code"] == "config.rejected");
    found.map(Value::to_string)
}

fn may_publish(container: &Container, topic: &str) -> bool {
    let line = format!("mosquitto_pub -h gateway -p 1884 -V 5 -q 1 -t {topic} -m 71.3");
    let (is_ok, said) = container.beside("gateway", &line);
    is_ok && said.is_empty()
}

#[test]
fn the_last_good_file_runs_until_the_operator_chooses_the_defaults() {
    let mut container = Container::new();
    container.write("acl", "topic readwrite open\n");
    let acl = container.path("acl");
    let text = format!("[storage]\nbytes_max = '77MiB'\n[mqtt]\nacl_file = {acl:?}\n{OPEN}");
    drop(start_with(&mut container, &text, "data"));

    container.mounts = vec![["elsewhere", "/etc/edge-broker", "ro"]];
    let gateway = container.start();
    assert!(may_publish(&container, "open") && !may_publish(&container, "secret"));
    assert_eq!(status(&container)["log"]["bytes_max"], 77 << 20);
    let words = ["edge-broker.toml is missing", "to return to the defaults"];
    assert!(!container.try_run("reload").0);
    assert_contains_all(&alarm(&container).unwrap(), &words);
    assert_eq!(last_good(&container, "data"), text);

    let comment = "# the defaults\n";
    container.write("elsewhere/edge-broker.toml", comment);
    container.try_run("reload");
    assert_eq!(alarm(&container), None);
    wait_until("the copy", SOON, || {
        last_good(&container, "data") == comment
    });
    drop(gateway);
    container.mounts.clear();
    let _gateway = container.start();
    assert_eq!(alarm(&container), None);
    assert_eq!(status(&container)["config"]["source"], "built-in defaults");
}

#[test]
fn the_data_folder_that_the_file_named_is_found_and_its_missing_acl_admits_nothing() {
    let mut container = Container::new();
    container.write("config/acl", "topic readwrite open\n");
    let ssd = container.path("ssd");
    let acl = "[mqtt]\nacl_file = '/etc/edge-broker/acl'";
    let text = format!("[storage]\ndir = {ssd:?}\n{acl}\n{OPEN}");
    let gateway = start_with(&mut container, &text, "ssd");
    assert!(may_publish(&container, "open"));
    drop(gateway);

    container.mounts.clear();
    let _gateway = container.start();
    container.run("status --alive");
    assert_contains(&alarm(&container).unwrap(), "is missing");
    assert_contains(&container.run("tail mqtt --from-beginning -e"), "71.3");
    assert!(!may_publish(&container, "secret"));
    assert!(!container.path("data/identity").exists());
}
