//! MQTT.js on a page of Chromium, with the certificate and the user that our commands make.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

use test_support::gateway::{Gateway, Setup, certificate_lines, make_certificates};
use test_support::mqtt::{Hello, Packet};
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
    make_certificates(dir, &[]);
    let plain = "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n";
    let files = certificate_lines(dir);
    let listeners = format!("{plain}{plain}websocket = true\nallow_anonymous = \"no\"\n{files}");
    Setup::on(dir)
        .local_anonymous()
        .listeners(&listeners)
        .start()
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

#[test]
fn a_page_in_a_browser_speaks_mqtt_5_over_a_secure_websocket() {
    let dir = scratch();
    let gateway = open(dir.path());
    let password = gateway.add_user(
        "page",
        "--subscribe to/%u --publish from/%u --publish burst",
    );
    // The page calls the secure WebSocket by the name in the certificate.
    let url = format!("wss://localhost:{}", gateway.listener("wss", 0).port());
    let file = page(dir.path()).display().to_string();
    let page = format!("file://{file}?url={url}&username=page&password={password}");
    let mut client = gateway.subscriber(&Hello::v5("test"), "from/page", 1);
    let _browser = Browser::open(dir.path(), &dir.path().join("tls/ca.crt"), &page);
    let word = client.try_wait(BROWSER_MAX, Packet::is_publish);
    let Ok(Packet::Publish { payload, .. }) = word else {
        panic!("{word:?} instead of the page's word that it listens");
    };
    assert_eq!(
        String::from_utf8_lossy(&payload),
        "listening on connection 1"
    );
    for qos in 0..=2 {
        let payload = format!("with QoS {qos}");
        client.publish("to/page", payload.as_bytes(), qos, false);
        assert_eq!(client.receive().1, payload.into_bytes());
    }
    proved!(
        "MQTT.js in Chromium: MQTT 5 at QoS 0, 1 and 2 by wss://, with a user and our certificate"
    );
}
