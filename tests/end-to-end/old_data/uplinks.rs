//! The fixture of a gateway or a pair that lost its links in the middle of its work.
//!
//! Central has a batch whose answer was lost, and lacks another one that was sent. More messages
//! wait behind them, also for an MQTT uplink. A deadband has a last value, a window is open, and
//! there is a command in each step of its way. Central is a gateway, and part of the fixture.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::archive::{BACKUP, after_a_boot, back_up, notes, save_notes};
use super::pair::leader_of_both;
use test_support::clock::{Clocks, DAY, wall_ms};
use test_support::commands::{command, status_of};
use test_support::gateway::{Gateway, Setup, ask_on};
use test_support::gateways::{AGREED, found};
use test_support::load::value;
use test_support::mqtt::{Hello, Packet};
use test_support::relay::{Link, Relay};
use test_support::{eventually, reserved_address, scratch, tools, wait_until};

/// A copy of a single gateway that was stopped in order, and so has its state in a checkpoint.
pub const STOPPED: &str = "stopped";

/// The numbers of the readings, by what has become of them.
const FORWARDED: Range<u32> = 0..10;
const UNANSWERED: Range<u32> = 10..11;
const LOST_ON_ITS_WAY: Range<u32> = 11..12;
const WAITING: Range<u32> = 12..22;
const NEW: Range<u32> = 22..24;

/// A batch of one reading has more bytes on the link than this, and all other requests have less.
const BATCH_BYTES_MIN: u64 = 1000;

/// The fixture is written with a date so far back, so that its window is over when it is opened.
const EARLIER_MS: i64 = 2 * DAY.as_millis() as i64;

const COMMANDS: &str = "plant-north.commands";
const SET: &str = "dev/press/set";

const CONFIG: &str = r#"
[topics]
"retention.ms" = -1
[mqtt]
session_expiry_s_max = 4_294_967_295
[[route]]
filter = "meter/#"
topic = "readings"
[[route]]
filter = "oven/#"
topic = "raw"
forward = false
[[rule]]
name = "changes"
from = "raw"
to = "changes"
deadband = { "payload.temp" = 0.5 }
heartbeat_s = 0
[[rule]]
name = "days"
from = "raw"
to = "days"
window_s = 86_400
select = "count(*) AS n"
[central]
bootstrap = ["CENTRAL"]
linger_ms = 0
drain_jitter_s = 0
retry_ms_max = 500
status_topic = ""
[central.commands]
allow = ["dev/+/set"]
[[uplink]]
name = "cloud"
mqtt = "mqtt://CLOUD"
topics = ["readings"]
start = "oldest"
"#;

/// The servers of both uplinks. The broker is a new one at each start.
struct Upstream {
    central: Gateway,
    link: Relay,
    cloud: Gateway,
}

impl Upstream {
    fn start(folder: &Path) -> Upstream {
        let address = reserved_address();
        let config = format!(
            "[topics]\n\"retention.ms\" = -1\n\
             [[kafka.listener]]\naddress = \"127.0.0.1:0\"\nadvertised = \"{address}\""
        );
        let central = after_a_boot(&folder.join("central"));
        let central = central.config(&config).start();
        Upstream {
            link: Relay::start(address, central.kafka_address(), Link::Far(Duration::ZERO)),
            central,
            cloud: Gateway::fresh(),
        }
    }

    fn config(&self) -> String {
        config(self.link.address, self.cloud.mqtt())
    }

    fn send(&self, payload: &str, age_ms: i64) {
        let batch = command(SET, payload, age_ms, &[("mqtt.expiry_s", "2000000000")]);
        self.central.kafka().produce(COMMANDS, &batch).unwrap();
    }
}

fn config(central: SocketAddr, cloud: SocketAddr) -> String {
    let config = CONFIG.replace("CENTRAL", &central.to_string());
    config.replace("CLOUD", &cloud.to_string())
}

/// The gateways in these folders, at the addresses by which a pair knows each other.
fn setups(folder: &Path, names: &[&str], config: &str) -> Vec<Setup> {
    let network = notes(folder)["network"].as_str().unwrap().to_owned();
    let setup = |(number, name): (u8, &&str)| {
        let mut site = "[site]\nname = \"plant-north\"\n".to_owned();
        if names.len() > 1 {
            site += &format!("listen = \"{network}.{number}:4883\"\nreferee = \"none\"\n");
        }
        after_a_boot(&folder.join(name)).config(&(site + config))
    };
    (1..).zip(names).map(setup).collect()
}

/// Starts them, and puts the leader first.
fn start(setups: &[Setup]) -> Vec<Gateway> {
    let mut gateways: Vec<Gateway> = setups.iter().map(Setup::start).collect();
    if gateways.len() > 1 {
        let leader = leader_of_both(&gateways[0]);
        gateways.swap(0, leader);
    }
    gateways
}

pub fn write(folder: &Path, names: &[&str]) {
    let network = format!("127.{}.{}", fastrand::u8(1..), fastrand::u8(..));
    save_notes(folder, &json!({ "network": network }));
    let machine = scratch();
    let clock = Clocks::showing(&machine.path().join("clock"), wall_ms() - EARLIER_MS);
    let earlier = |names: &[&str], config: &str| -> Vec<Setup> {
        let setups = setups(folder, names, config).into_iter();
        setups.map(|setup| setup.clock(&clock)).collect()
    };
    if names.len() > 1 {
        let both = Vec::from_iter(earlier(names, "").iter().map(Setup::start));
        found(&both);
        leader_of_both(&both[0]);
    }
    let upstream = Upstream::start(folder);
    let gateways = start(&earlier(names, &upstream.config()));
    write_while_linked(&gateways[0], &upstream);
    lose_the_links(&gateways[0], &upstream);
    upstream.send("unfetched", EARLIER_MS);
    publish_readings(&gateways[0], WAITING);
    gateways.into_iter().for_each(Gateway::kill9);
    assert!(upstream.central.stop().0.success());
    if let [name] = names {
        back_up(folder, name, "");
        tools::copy_folder(&folder.join(name), &folder.join(STOPPED));
        let unreachable = config(reserved_address(), reserved_address());
        let gateway = earlier(&[STOPPED], &unreachable)[0].start();
        assert!(gateway.stop().0.success());
    }
}

fn write_while_linked(gateway: &Gateway, upstream: &Upstream) {
    let mut press = gateway.subscriber(&hello_of_press(), SET, 1);
    arrived(&upstream.central, COMMANDS, 0);
    upstream.send("done", EARLIER_MS);
    press.expect_message(SET, b"done", false);
    press.leave();
    upstream.send("stored", EARLIER_MS);
    arrived(&upstream.central, "replies", 2);
    publish_temperatures(gateway, &[20.0, 20.4, 20.6]);
    arrived(&upstream.central, "changes", 2);
    publish_readings(gateway, FORWARDED);
    wait_until_nothing_waits(gateway);
    // The places of sessions and uplinks reach the log within two seconds.
    std::thread::sleep(Duration::from_secs(4));
}

fn lose_the_links(gateway: &Gateway, upstream: &Upstream) {
    let Upstream {
        central,
        link,
        cloud,
    } = upstream;
    cloud.signal(Signal::KILL);
    central.signal(Signal::STOP);
    let before = link.bytes();
    publish_readings(gateway, UNANSWERED);
    wait_until("a batch is on its way", AGREED, || {
        link.bytes() > before + BATCH_BYTES_MIN
    });
    link.cut_silently_after(BATCH_BYTES_MIN);
    publish_readings(gateway, LOST_ON_ITS_WAY);
    wait_until("the next batch is lost", AGREED, || link.has_cut());
    central.signal(Signal::CONT);
    let stored = arrived(central, "readings", UNANSWERED.end as usize);
    link.take_down();
    assert!(stored == readings(0..UNANSWERED.end));
    let topic = gateway.json("topic describe readings");
    assert_eq!(topic["partitions"][0]["forwarded"], FORWARDED.end);
}

pub fn check(folder: &Path, names: &[&str]) {
    check_with(&Upstream::start(folder), folder, names);
}

/// Restores the backup as the manual says.
pub fn check_backup(folder: &Path) {
    let (upstream, data) = (Upstream::start(folder), folder.join("restored"));
    let (backup, file) = (folder.join(BACKUP), folder.join("edge-broker.toml"));
    ask_on(&data, &["restore", backup.to_str().unwrap()]);
    std::fs::write(&file, upstream.config()).unwrap();
    let adopt = ["verify", "--adopt", "--config", file.to_str().unwrap()];
    ask_on(&data, &adopt);
    check_with(&upstream, folder, &["restored"]);
}

fn check_with(upstream: &Upstream, folder: &Path, names: &[&str]) {
    let gateways = start(&setups(folder, names, &upstream.config()));
    let (leader, central) = (&gateways[0], &upstream.central);
    check_commands(gateways.last().unwrap(), upstream);
    check_rules(leader, central);
    publish_readings(leader, NEW);
    wait_until_nothing_waits(leader);
    let numbers = |values: Vec<String>| -> Vec<String> {
        let whole = readings(0..NEW.end);
        assert!(values.iter().all(|value| whole.contains(value)));
        values.iter().map(|value| value[..5].to_owned()).collect()
    };
    let at_central = numbers(arrived(central, "readings", NEW.end as usize));
    assert_eq!(at_central, numbers(readings(0..NEW.end)));
    let at_the_broker = numbers(arrived(
        &upstream.cloud,
        "mqtt",
        (FORWARDED.end..NEW.end).len(),
    ));
    assert_eq!(at_the_broker, numbers(readings(FORWARDED.end..NEW.end)));
    let status = leader.status();
    assert_eq!(status["forward"]["perhaps_twice"], 0, "{status:#}");
    assert_eq!(status["ledger"]["entries"], json!([]), "{status:#}");
}

/// The device gets each command that it lacks, and central has one receipt for each.
fn check_commands(gateway: &Gateway, upstream: &Upstream) {
    let all = ["done", "stored", "unfetched", "new"];
    upstream.send("new", 0);
    let mut press = gateway.connect(&hello_of_press());
    for expected in &all[1..] {
        let got = press.try_wait(AGREED, Packet::is_publish);
        let is_it = |payload: &[u8]| payload == expected.as_bytes();
        let is_right = matches!(&got, Ok(Packet::Publish { payload, .. }) if is_it(payload));
        assert!(is_right, "{expected}: {got:?}");
    }
    assert_eq!(gateway.values("commands"), all);
    arrived(&upstream.central, "replies", all.len());
    let receipts = upstream.central.log("replies").into_iter();
    let receipts = receipts.map(|it| format!("{} {}", it.key, status_of(&it.value)));
    assert_eq!(
        Vec::from_iter(receipts),
        all.map(|it| format!("{it} stored"))
    );
}

/// The window counts the messages that it had read, and the deadband knows its last value.
fn check_rules(gateway: &Gateway, central: &Gateway) {
    wait_until("the window closes", AGREED, || {
        let rows = central.log_now("days").unwrap_or_default().into_iter();
        let counts = rows.map(|row| row.value.parse::<Value>().unwrap()["n"].as_u64());
        counts.sum::<Option<u64>>() == Some(3)
    });
    publish_temperatures(gateway, &[20.9, 19.5]);
    let changes = [20.0, 20.6, 19.5].map(temperature);
    assert_eq!(arrived(central, "changes", changes.len()), changes);
}

fn hello_of_press() -> Hello {
    Hello::v3("press").persistent()
}

fn readings(numbers: Range<u32>) -> Vec<String> {
    let bytes = |number| match (UNANSWERED.start..WAITING.start).contains(&number) {
        true => 3 * BATCH_BYTES_MIN as usize,
        false => 20,
    };
    numbers.map(|it| value(0, it, bytes(it))).collect()
}

fn publish_readings(gateway: &Gateway, numbers: Range<u32>) {
    gateway.publish_each(&Hello::v3("meter"), "meter/1", readings(numbers));
}

fn temperature(degrees: f64) -> String {
    format!(r#"{{"temp":{degrees}}}"#)
}

fn publish_temperatures(gateway: &Gateway, all: &[f64]) {
    let temperatures = all.iter().copied().map(temperature);
    gateway.publish_each(&Hello::v3("oven"), "oven/1", temperatures);
}

/// The values of a topic, once it has at least so many.
fn arrived(server: &Gateway, topic: &str, count: usize) -> Vec<String> {
    let log = eventually(&format!("{count} messages in {topic}"), AGREED, || {
        server.log_now(topic).filter(|log| log.len() >= count)
    });
    log.into_iter().map(|record| record.value).collect()
}

fn wait_until_nothing_waits(leader: &Gateway) {
    wait_until("both uplinks have everything", AGREED, || {
        let uplinks = leader.json("uplink list");
        uplinks[0]["waiting"] == 0 && uplinks[1]["waiting"] == 0
    });
}
