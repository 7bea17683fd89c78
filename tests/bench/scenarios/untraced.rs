//! The resident memory of a gateway whose work is missing from `edge-broker/package/workload`.
//!
//! The packages are linked in the order of that workload, so this shows what the order is worth to
//! other users. Keep these features out of the workload, or replace them here.

use std::io;
use std::time::Duration;

use test_support::gateway::Gateway;
use test_support::mqtt::{Client, Hello};
use test_support::raw_kafka::topics::batch;
use test_support::sensor::{KEY_HEX, Sensor};
use test_support::tunnel::Way;

use super::megabytes;
use crate::Options;
use crate::peers::{self, gateway};
use crate::table::Table;

const MESSAGES: usize = 500;

const LISTENERS: &str = "[[mqtt.listener]]\naddress = '127.0.0.1:0'\n\
    [[mqtt.listener]]\naddress = '127.0.0.1:0'\nwebsocket = true\n";

const CONFIG: &str = "[device]\nlistener = '127.0.0.1:0'\n\
    [mqtt]\npresence_topic = 'presence/{client}'\n\
    [[route]]\nfilter = 'pictures/#'\nstore_qos0 = false\n\
    [[rule]]\nname = 'means'\nfrom = 'mqtt'\nto = 'means'\nwindow_s = 1\n\
    select = 'count(*) AS n, round(avg(payload.t), 1) AS t'\n";

/// `untraced`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("untraced");
    let ours = resident(options)?;
    table.row("edge-broker", ours, "MB", String::new());
    if let Some(other) = options.of_earlier_build() {
        let theirs = resident(&other)?;
        table.row("the other build", theirs, "MB", String::new());
        table.figure("edge-broker / the other build", ours / theirs, "x");
    }
    Ok(table)
}

/// Returns the megabytes of a new gateway after the work.
fn resident(options: &Options) -> io::Result<f64> {
    let folder = peers::folder(options, "untraced")?;
    let starter = gateway::starter(options, &folder).config(CONFIG);
    let gateway = starter.listeners(LISTENERS).start();
    use_websocket(&gateway);
    use_device(&gateway);
    use_transaction(&gateway);
    gateway.command("export mqtt --format csv");
    let backup = folder.path().join("gateway.ebk");
    gateway.ask(&["backup", &backup.to_string_lossy()]);
    std::thread::sleep(Duration::from_secs(options.seconds));
    Ok(megabytes(gateway.memory_bytes()))
}

fn use_websocket(gateway: &Gateway) {
    let way = Way::to(gateway.listener("ws", 0)).websocket("");
    let mut browser = Client::connect(way.open(), &Hello::v5("browser"));
    browser.subscribe(&[("pictures/#", 0)]);
    for _ in 0..MESSAGES {
        browser.publish("pictures/door", &[7; 1000], 0, false);
        browser.receive();
    }
}

fn use_device(gateway: &Gateway) {
    gateway.ask(&["device", "add", "tank", "--key", KEY_HEX]);
    let (mut sensor, address) = (Sensor::new("tank"), gateway.device());
    let topic = sensor.client.topic("dev/tank/state").unwrap();
    for number in 0..MESSAGES {
        sensor.publish(address, topic, &format!("{{\"t\":{number}}}"));
    }
    sensor.drive_until(address, |sensor| sensor.client.is_empty());
}

fn use_transaction(gateway: &Gateway) {
    let mut client = gateway.kafka();
    client.create("orders", 1, &[("cleanup.policy", "compact")]);
    let producer = client.transactor("shop");
    assert!(!client.add(&producer, "orders").is_error());
    let request = producer.producing("orders", batch(&["one", "two"]), 0);
    client.produced(&request).unwrap();
    assert!(!client.end(&producer, true).is_error());
}
