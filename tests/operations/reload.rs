//! `reload`, and the last good configuration.

mod doors;
mod fallback;
mod messages;
mod rows;
mod secrets;
mod topics;

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, SOON};
use test_support::{assert_contains, assert_contains_all, reserved_address, scratch_in_memory};

/// The beginning of each file. Keys that follow belong to the MQTT listener.
const DOORS: &str = "[admin]\nhttp = '127.0.0.1:0'\n\
                     [[kafka.listener]]\naddress = '127.0.0.1:0'\n\
                     [[mqtt.listener]]\naddress = '127.0.0.1:0'\n";

/// A configuration file and a data folder.
struct Plant(TempDir);

impl Plant {
    fn new() -> Plant {
        Plant(scratch_in_memory())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn file(&self) -> PathBuf {
        self.path("gateway.toml")
    }

    fn write(&self, more: &str) {
        fs::write(self.file(), format!("{DOORS}{more}\n")).unwrap();
    }

    fn setup(&self) -> Setup {
        Setup::on(&self.path("data")).file(&self.file())
    }

    fn start(&self, more: &str) -> Gateway {
        self.write(more);
        self.setup().start()
    }

    /// Changes the file, and insists that all of it applies.
    #[track_caller]
    fn reload(&self, gateway: &Gateway, more: &str) -> String {
        self.write(more);
        gateway.ask(&["reload"])
    }
}

/// The exit code of `reload` with these flags, and all that it printed.
fn reload(gateway: &Gateway, flags: &[&str]) -> (i32, String) {
    let out = gateway.run(&[&["reload"], flags].concat());
    let text = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
    (out.status.code().unwrap(), text)
}

fn route(filter: &str, topic: &str) -> String {
    format!("[[route]]\nfilter = '{filter}'\ntopic = '{topic}'\n")
}

fn listener(address: impl std::fmt::Display) -> String {
    format!("[[mqtt.listener]]\naddress = '{address}'\n")
}

/// The topic to which a message goes now.
fn topic_of(gateway: &Gateway, mqtt_topic: &str) -> String {
    let told = gateway
        .connect(&Hello::v5("probe"))
        .publish_acked(mqtt_topic, b"probe");
    told.user("edge-topic").unwrap().to_owned()
}

fn config_of(gateway: &Gateway) -> Value {
    gateway.status()["config"].clone()
}

/// A port that another program has.
fn taken_port() -> (TcpListener, SocketAddr) {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    (taken, address)
}

#[test]
fn a_reload_is_all_or_nothing() {
    let plant = Plant::new();
    let gateway = plant.start("");
    let (free, socket) = (reserved_address(), plant.path("mqtt.sock"));
    let on_socket = format!("[[mqtt.listener]]\nsocket = {socket:?}\n");
    let good = listener(free) + &on_socket + &route("a/#", "new");
    let (_taken, taken) = taken_port();
    let tls = "cert_file = '/nowhere.crt'\nkey_file = '/nowhere.key'";
    let mistakes = [
        (
            "[log]\nlevel = 'loud'".to_owned(),
            ":15: log.level cannot be",
        ),
        (listener(taken), "gateway.toml:15: 127.0.0.1:"),
        (
            format!("[[kafka.listener]]\naddress = '{taken}'"),
            "give kafka.listener[1].address",
        ),
        (
            format!("[[kafka.listener]]\naddress = '{free}'"),
            "another listener",
        ),
        (
            "[device]\nsocket = '/nowhere/s'".into(),
            "set device.socket to",
        ),
        (listener("127.0.0.1:0") + tls, "/nowhere.crt"),
        ("[mqtt]\nacl_file = '/nowhere.acl'".into(), "/nowhere.acl"),
    ];
    let is_as_before = || {
        assert_eq!(topic_of(&gateway, "a/1"), "mqtt");
        assert!(Client::dial(free).is_err() && !socket.exists());
    };
    for (mistake, words) in mistakes {
        plant.write(&format!("{good}{mistake}"));
        let (code, said) = reload(&gateway, &[]);
        assert_contains_all(&said, &[words, "nothing has changed"]);
        assert_eq!(code, 78, "{said}");
        assert!(gateway.alarm("config.rejected").is_some());
        is_as_before();
    }
    fs::write(plant.file(), "").unwrap();
    assert_contains(&gateway.refusal(&["reload"]), "is empty");
    fs::remove_file(plant.file()).unwrap();
    assert_eq!(reload(&gateway, &[]).0, 78);
    assert_eq!(config_of(&gateway)["last_reload"]["outcome"], "refused");

    plant.write(&good);
    let (code, said) = reload(&gateway, &["--dry-run"]);
    assert_eq!(code, 0);
    assert_contains_all(
        &said,
        &["route[0].topic", "now", r#""mqtt" -> "new""#, "dry run"],
    );
    is_as_before();
    gateway.signal(Signal::HUP);
    gateway.wait_for_line("changed now: route[0].filter", SOON);
    let said = gateway.command("reload --config /dev/null");
    assert_contains_all(&said, &["no key has changed", "not started with /dev/null"]);
    assert_eq!(topic_of(&gateway, "a/1"), "new");
    assert!(Client::connect(free, &Hello::v3("c")).is_alive() && socket.exists());
    assert_eq!(gateway.alarm("config.rejected"), None);
}

#[test]
fn status_tells_of_a_file_that_differs_and_of_keys_that_wait_for_a_restart() {
    let plant = Plant::new();
    let gateway = plant.start("");
    let is_current = |gateway: &Gateway| {
        let is_current = config_of(gateway)["is_current"] == true;
        let metric = format!("edge_config_current {}", u8::from(is_current));
        assert_contains(&gateway.get("/metrics").1, &metric);
        let status = String::from_utf8(gateway.run(&["status"]).stdout).unwrap();
        assert_eq!(
            status.contains("differs from the running settings"),
            !is_current
        );
        is_current
    };
    plant.write("# Only a comment.\n[storage]\ncache_bytes = 4194304");
    assert!(is_current(&gateway));
    let more = route("a/#", "new") + "[storage]\ncache_bytes = '8MiB'";
    plant.write(&more);
    assert!(!is_current(&gateway));
    assert_eq!(reload(&gateway, &["--dry-run"]).0, 1);
    assert_eq!(gateway.alarm("config.pending"), None);

    for _ in 0..2 {
        let (code, said) = reload(&gateway, &[]);
        assert_contains_all(&said, &["storage.cache_bytes", "needs a restart"]);
        assert_eq!((code, topic_of(&gateway, "a/1").as_str()), (1, "new"));
    }
    assert_contains(
        &gateway.alarm("config.pending").unwrap().to_string(),
        "cache_bytes",
    );
    assert!(!is_current(&gateway));
    plant.reload(&gateway, &route("a/#", "new"));
    assert!(is_current(&gateway) && gateway.alarm("config.pending").is_none());
}
