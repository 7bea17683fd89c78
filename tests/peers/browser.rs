//! MQTT.js on a page of Chromium, with the certificate and the user that our commands make.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

use test_support::gateway::{Gateway, Setup, command_on};
use test_support::mqtt::{Client, Hello, Packet};
use test_support::{proved, scratch, tools};

const BROWSER_MAX: Duration = Duration::from_secs(60);

/// A browser that trusts `ca.crt`. Dropped, it ends with all its processes.
struct Browser(Child);

impl Browser {
    fn open(dir: &Path, authority: &Path, page: &str) -> Browser {
        let home = dir.join("home");
        let trusted = home.join(".pki/nssdb");
        std::fs::create_dir_all(&trusted).unwrap();
        let database = format!("sql:{}", trusted.display());
        let authority = authority.to_str().unwrap();
        tools::output_of("certutil", &["-d", &database, "-N", "--empty-password"]);
        let add = ["-A", "-n", "plant", "-t", "C,,", "-i", authority];
        tools::output_of("certutil", &[&["-d", &database][..], &add].concat());
        let mut command = Command::new("chromium");
        command.args(["--headless", "--no-sandbox", "--disable-gpu"]);
        command.arg(format!("--user-data-dir={}", dir.join("profile").display()));
        command.arg(page).env("HOME", home).stdin(Stdio::null());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        Browser(command.spawn().expect("chromium; tests/run installs it"))
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

/// A gateway with TLS and WebSocket for users, and a plain door for the test.
fn open(dir: &Path) -> Gateway {
    assert!(command_on(dir, &["certificate"]).status.success());
    let file = |name: &str| dir.join("tls").join(name).display().to_string();
    let listeners = format!(
        "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n\
         [[mqtt.listener]]\naddress = \"127.0.0.1:0\"\nwebsocket = true\nallow_anonymous = \"no\"\n\
         cert_file = {:?}\nkey_file = {:?}\n",
        file("server.crt"),
        file("server.key"),
    );
    Setup::on(dir).listeners(&listeners).start()
}

/// A folder with the page and MQTT.js.
fn page(dir: &Path) -> PathBuf {
    let page = dir.join("browser.html");
    std::fs::write(&page, include_str!("browser.html")).unwrap();
    let script = tools::folder().join("mqtt.min.js");
    let missing = format!("no {}: start this through tests/run", script.display());
    std::fs::copy(&script, dir.join("mqtt.min.js")).expect(&missing);
    page
}

/// The address of the secure WebSocket, by the name in the certificate.
fn websocket(gateway: &Gateway) -> String {
    let said = gateway.said();
    let mut words = said.iter().flat_map(|line| line.split(' '));
    let address = words.find_map(|word| word.strip_prefix("wss://127.0.0.1:"));
    format!("wss://localhost:{}", address.expect("the line of the door"))
}

#[test]
fn a_page_in_a_browser_speaks_mqtt_5_over_a_secure_websocket() {
    let dir = scratch();
    let gateway = open(dir.path());
    let rules = ["--subscribe", "to/%u", "--publish", "from/%u", "--json"];
    let added = command_on(dir.path(), &[&["user", "add", "page"][..], &rules].concat());
    assert!(added.status.success(), "{added:?}");
    let added: serde_json::Value = serde_json::from_slice(&added.stdout).expect("JSON");
    let password = added["password"].as_str().expect("a password");
    let url = websocket(&gateway);
    let file = page(dir.path()).display().to_string();
    let page = format!("file://{file}?url={url}&username=page&password={password}");
    let mut client = Client::connect(gateway.mqtt(), &Hello::v5("test"));
    client.subscribe(&[("from/page", 1)]);
    let _browser = Browser::open(dir.path(), &dir.path().join("tls/ca.crt"), &page);
    let hears = |packet: &Packet| matches!(packet, Packet::Publish { .. });
    client
        .try_wait(BROWSER_MAX, hears)
        .expect("the page's word that it listens");
    for qos in 0..=2 {
        let payload = format!("with QoS {qos}");
        client.publish("to/page", payload.as_bytes(), qos, false);
        assert_eq!(client.receive().1, payload.into_bytes());
    }
    proved(
        "peers",
        "MQTT.js in Chromium: MQTT 5 at QoS 0, 1 and 2 by wss://, with a user and our certificate",
    );
}
