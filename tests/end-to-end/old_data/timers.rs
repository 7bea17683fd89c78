//! The fixture of a gateway that was killed with running timers of rules, and with a large message.

use std::path::Path;

use test_support::bridged::Subscriber;
use test_support::gateway::Gateway;
use test_support::gateways::AGREED;
use test_support::mqtt::Hello;
use test_support::{load, wait_until};

use super::archive::after_a_boot;

const CONFIG: &str = r#"
[topics]
"retention.ms" = -1
[[route]]
filter = "camera/#"
topic = "pictures"
[[rule]]
name = "watchdog"
from = "mqtt"
where = "topic LIKE 'plant/%'"
silence_s = SECONDS
deadband = { silent = 0 }
heartbeat_s = 0
publish = "'silent/' || topic"
payload = "silent"
retain = true
[[rule]]
name = "open-door"
from = "mqtt"
plain_text = true
where = "topic LIKE 'door/%'"
deadband = { "payload = 'open'" = 0 }
heartbeat_s = 0
hold_s = SECONDS
publish = "'alarm/' || topic"
payload = "payload = 'open'"
retain = true
"#;

/// Starts the gateway with timers of this length. A change of the length keeps the stored timers.
fn start(folder: &Path, seconds: u32) -> Gateway {
    let config = CONFIG.replace("SECONDS", &seconds.to_string());
    after_a_boot(&folder.join("data")).config(&config).start()
}

/// It is larger than a frame, and repeats itself so that the fixture stays small.
fn picture() -> String {
    load::value(0, 0, 100).repeat(19_000)
}

pub fn write(folder: &Path) {
    let gateway = start(folder, 3600);
    let mut device = gateway.connect(&Hello::v3("device"));
    device.publish_acked("plant/oven", b"21");
    device.publish_acked("door/cellar", b"open");
    wait_until("both rules have stored their timers", AGREED, || {
        let rules = gateway.json("rule list");
        rules[0]["waiting"] == 0 && rules[1]["waiting"] == 0 && gateway.log("mqtt").len() > 2
    });
    device.retain_acked("camera/gate", picture().as_bytes());
    assert_eq!(gateway.values("mqtt").iter().find(|it| *it == "true"), None);
    gateway.kill9();
}

pub fn check(folder: &Path) {
    let gateway = start(folder, 1);
    for topic in ["silent/plant/oven", "alarm/door/cellar"] {
        Subscriber::new(gateway.mqtt(), &[topic]).until(&format!("{topic} true (retained)"));
    }
    assert!(gateway.values("pictures") == [picture()]);
    let mut viewer = gateway.subscriber(&Hello::v3("viewer"), "camera/#", 1);
    viewer.expect_message("camera/gate", picture().as_bytes(), true);
    assert_eq!(gateway.status()["ledger"]["lost"], 0);
}
