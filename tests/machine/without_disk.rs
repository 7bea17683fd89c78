//! What MQTT clients get while the card takes nothing, by default and with
//! `mqtt.when_disk_fails = "deliver"`, and what is left of it when the card works again.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{Network, both_vote, sees_lead};
use test_support::mqtt::{Client, End, Hello, Packet, SOON, frame, string, subscribe};
use test_support::shim::{Shim, SyncFaults};
use test_support::small_disk::SmallDisk;
use test_support::{assert_contains, assert_contains_all, scratch, wait_until};

const STORAGE: &str = "[storage]\nslice_bytes = \"1MiB\"\nbytes_max = \"1GiB\"\n\
                       free_bytes_min = \"2MiB\"\nwear_gb_per_day = 0\n";
const DELIVER: &str = "[mqtt]\nwhen_disk_fails = 'deliver'\n\
                       [[route]]\nfilter = 'bills/#'\ntopic = 'bills'\nwhen_full = 'refuse'\n\
                       [[route]]\nfilter = 'safe/#'\ntopic = 'safe'\nack = 'site'\n\
                       [[route]]\nfilter = 'new/+'\ntopic = 'new-{1}'\n";
const QUOTA_EXCEEDED: u8 = 0x97;
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Full,
    ReadOnly,
}

struct Card {
    disk: SmallDisk,
    fault: Fault,
    config: String,
    filler: Option<PathBuf>,
}

impl Card {
    fn new(fault: Fault, config: &str) -> Card {
        let disk = SmallDisk::mount(128);
        // Without room for its ballast, the gateway cannot make space for itself at a restart.
        let filler = (fault == Fault::Full).then(|| disk.fill_up_to(16 << 20));
        Card {
            disk,
            fault,
            config: format!("{STORAGE}{config}"),
            filler,
        }
    }

    fn start(&self) -> Gateway {
        let setup = Setup::on(&self.disk.at.join("data")).local_anonymous();
        setup.config(&self.config).start()
    }

    /// A filesystem can be remounted only while nobody writes there, so that takes a restart.
    fn fail(&mut self, mut gateway: Gateway) -> Gateway {
        if let Some(filler) = &self.filler {
            let mut file = fs::File::options().append(true).open(filler).unwrap();
            while file.write_all(&[1; 1024]).is_ok() {}
        } else {
            gateway.stop();
            self.disk.remount("ro");
            gateway = self.start();
        }
        let code = match self.fault {
            Fault::Full => "storage.full",
            Fault::ReadOnly => "storage.readonly",
        };
        wait_until(code, TIMEOUT, || gateway.alarm(code).is_some());
        gateway
    }

    fn mend(&mut self) {
        match self.filler.take() {
            Some(filler) => fs::remove_file(filler).unwrap(),
            None => self.disk.remount("rw"),
        }
    }
}

/// The retained messages that a new subscriber gets, as `topic=payload`.
fn retained(gateway: &Gateway, filter: &str) -> Vec<String> {
    let mut client = gateway.subscriber(&Hello::v5("reader"), filter, 1);
    let mut all = Vec::new();
    while let Ok(packet) = client.next(Duration::from_millis(700)) {
        if let Packet::Publish { topic, payload, .. } = packet {
            all.push(format!("{topic}={}", String::from_utf8_lossy(&payload)));
        }
    }
    all.sort();
    all
}

fn expect_retained(gateway: &Gateway, expected: &[&str]) {
    wait_until(&format!("{expected:?} are retained"), SOON, || {
        retained(gateway, "state/#") == expected
    });
}

fn answer(client: &mut Client, topic: &str, payload: &[u8]) -> u8 {
    let id = client.publish(topic, payload, 1, false);
    client.reason_of(id, TIMEOUT).unwrap()
}

/// Publishes at QoS 1 from an MQTT 5 client, and returns the level that the PUBACK names.
fn level(client: &mut Client, topic: &str, payload: &str, retain: bool) -> String {
    let properties = match retain {
        true => client.retain_acked(topic, payload.as_bytes()),
        false => client.publish_acked(topic, payload.as_bytes()),
    };
    properties.user("edge-ack").unwrap().to_owned()
}

fn reporter(gateway: &Gateway) -> Client {
    gateway.connect(&Hello::v5("device"))
}

/// Waits until the log has this value of a topic, so that it survives `kill -9`.
fn await_written(gateway: &Gateway, topic: &str, payload: &str) {
    wait_until("the late write", TIMEOUT, || {
        let log = gateway.log_now("_retained").unwrap_or_default();
        log.iter().any(|it| it.key == topic && it.value == payload)
    });
}

fn keeps_the_newest_retained_value(fault: Fault) {
    let mut card = Card::new(fault, "");
    let gateway = card.start();
    let mut device = reporter(&gateway);
    device.retain_acked("state/door", b"closed");
    device.retain_acked("state/lamp", b"ON");
    device.retain_acked("state/valve", b"1");
    device.publish_acked("last", b"");
    let old = ["state/door=closed", "state/lamp=ON", "state/valve=1"];
    let gateway = card.fail(gateway);
    let change = |gateway: &Gateway| {
        let mut device = reporter(gateway);
        assert_eq!(answer(&mut device, "state/door", b"x"), QUOTA_EXCEEDED);
        device.publish("state/door", b"open", 0, true);
        device.publish("state/lamp", b"", 0, true);
        device.publish("state/valve", b"2", 0, true);
        device.disconnect();
        expect_retained(gateway, &["state/door=open", "state/valve=2"]);
    };
    change(&gateway);
    gateway.kill9();
    let gateway = card.start();
    expect_retained(&gateway, &old);
    change(&gateway);

    let mut live = gateway.subscriber(&Hello::v3("live"), "state/door", 1);
    live.expect_message("state/door", b"open", true);
    card.mend();
    let mut device = reporter(&gateway);
    wait_until("it stores again", TIMEOUT, || {
        let id = device.publish("state/valve", b"3", 1, true);
        device.reason_of(id, TIMEOUT) == Ok(0)
    });
    await_written(&gateway, "state/door", "open");
    let new = ["state/door=open", "state/valve=3"];
    assert_eq!(retained(&gateway, "state/#"), new);
    device.publish_acked("state/door", b"next");
    live.expect_message("state/door", b"next", false);
    gateway.kill9();
    expect_retained(&card.start(), &new);
}

#[test]
fn a_full_card_leaves_the_last_values_that_subscribers_have_had() {
    let mut card = Card::new(Fault::Full, "");
    let gateway = card.start();
    reporter(&gateway).publish_acked("gate", b"OPEN");
    let gateway = card.fail(gateway);
    let mut panel = gateway.subscriber(&Hello::v3("panel"), "$last/gate", 0);
    panel.expect_message("$last/gate", b"OPEN", false);
    let mut device = reporter(&gateway);
    assert_eq!(answer(&mut device, "other", b"x"), QUOTA_EXCEEDED);
    device.publish("gate", b"CLOSED", 0, false);
    panel.expect_message("$last/gate", b"CLOSED", false);
    assert_contains(&gateway.command("last gate"), "gate CLOSED");
    // By then, it has left the journal of the last seconds.
    std::thread::sleep(Duration::from_secs(11));
    card.mend();
    wait_until("it stores again", TIMEOUT, || {
        answer(&mut device, "other", b"x") == 0
    });
    assert_eq!(gateway.values("mqtt"), ["OPEN", "x"]);
    assert_contains(&gateway.command("last gate"), "gate CLOSED");
    device.publish_acked("gate", b"STOP");
    panel.expect_message("$last/gate", b"STOP", false);
    assert_contains(&gateway.command("last gate"), "gate STOP");
}

#[test]
fn a_full_card_keeps_the_newest_retained_value() {
    keeps_the_newest_retained_value(Fault::Full);
}

#[test]
fn a_read_only_card_keeps_the_newest_retained_value() {
    keeps_the_newest_retained_value(Fault::ReadOnly);
}

fn has_a_refused_session_subscribe_again(fault: Fault) {
    let mut card = Card::new(fault, "");
    let gateway = card.start();
    let (old, new) = (Hello::v3("old").persistent(), Hello::v3("new").persistent());
    gateway.subscriber(&old, "lamp", 1).disconnect();
    reporter(&gateway).publish_acked("last", b"");
    let gateway = card.fail(gateway);
    assert_eq!(gateway.connect(&new).subscribe(&[("lamp", 1)]), [0x80]);
    gateway.kill9();

    let gateway = card.start();
    let (mut client, is_present) = Client::resume(gateway.mqtt(), &new);
    assert!(!is_present);
    assert_eq!(client.subscribe(&[("lamp", 1)]), [0x80]);
    let (mut known, is_present) = Client::resume(gateway.mqtt(), &old);
    assert!(is_present);
    assert_eq!(known.subscribe(&[("lamp", 1)]), [1], "the disk has it");
    reporter(&gateway).publish("lamp", b"early", 0, false);
    known.expect_message("lamp", b"early", false);

    card.mend();
    assert_eq!(client.until_closed(TIMEOUT), Ok(Vec::new()));
    let (mut client, is_present) = Client::resume(gateway.mqtt(), &new);
    assert!(!is_present);
    assert_eq!(client.subscribe(&[("lamp", 1)]), [1]);
    reporter(&gateway).publish_acked("lamp", b"ON");
    client.expect_message("lamp", b"ON", false);
    known.expect_message("lamp", b"ON", false);
    gateway.kill9();
    assert!(Client::resume(card.start().mqtt(), &new).1);
}

#[test]
fn a_full_card_has_a_refused_session_subscribe_again() {
    has_a_refused_session_subscribe_again(Fault::Full);
}

#[test]
fn a_read_only_card_has_a_refused_session_subscribe_again() {
    has_a_refused_session_subscribe_again(Fault::ReadOnly);
}

/// Connects a client whose session must be present.
fn resume(gateway: &Gateway, id: &str) -> Client {
    let (client, is_present) = Client::resume(gateway.mqtt(), &Hello::v3(id).persistent());
    assert!(is_present, "{id} has filters and a queue");
    client
}

fn await_storing(gateway: &Gateway) -> Client {
    let mut device = reporter(gateway);
    wait_until("it stores again", TIMEOUT, || {
        answer(&mut device, "probe", b"") == 0
    });
    device
}

fn keeps_a_session_with_a_refused_filter(fault: Fault) {
    let mut card = Card::new(fault, "");
    let gateway = card.start();
    for id in ["soon", "late", "changing", "leaving"] {
        let hello = Hello::v3(id).persistent();
        gateway.subscriber(&hello, &format!("{id}/old"), 1).leave();
    }
    reporter(&gateway).publish_acked("soon/old", b"queued");
    let gateway = card.fail(gateway);
    let [mut soon, mut late] = ["soon", "late"].map(|id| resume(&gateway, id));
    assert_eq!(soon.subscribe(&[("soon/new", 1)]), [0x80]);
    assert_eq!(late.subscribe(&[("late/new", 1)]), [0x80]);

    // Each of these costs one connection, and not every one.
    let mut changing = resume(&gateway, "changing");
    changing.send(&subscribe(4, 1, &[("changing/old", 2)]));
    assert_eq!(changing.until_closed(TIMEOUT), Ok(Vec::new()));
    let mut changing = resume(&gateway, "changing");
    assert_eq!(changing.subscribe(&[("changing/old", 2)]), [2]);
    let mut leaving = resume(&gateway, "leaving");
    leaving.send(&frame(
        0xa2,
        &[&[0, 1], &string("leaving/old")[..]].concat(),
    ));
    assert_eq!(leaving.until_closed(TIMEOUT), Ok(Vec::new()));
    let mut leaving = resume(&gateway, "leaving");
    assert_eq!(leaving.subscribe(&[("leaving/new", 1)]), [0x80]);

    card.mend();
    for client in [&mut soon, &mut late, &mut leaving] {
        client.until_closed(TIMEOUT).unwrap();
    }
    let mut device = await_storing(&gateway);
    let mut soon = resume(&gateway, "soon");
    device.publish_acked("soon/new", b"ON");
    soon.expect_message("soon/old", b"queued", false);
    soon.expect_message("soon/new", b"ON", false);
    let (mut leaving, is_present) =
        Client::resume(gateway.mqtt(), &Hello::v3("leaving").persistent());
    assert!(!is_present, "nothing is left of it");
    assert_eq!(leaving.subscribe(&[("leaving/new", 1)]), [1]);
    device.publish_acked("leaving/old", b"OFF");
    device.publish_acked("leaving/new", b"ON");
    leaving.expect_message("leaving/new", b"ON", false);
    gateway.kill9();

    let gateway = card.start();
    let mut late = resume(&gateway, "late");
    reporter(&gateway).publish_acked("late/new", b"ON");
    late.expect_message("late/new", b"ON", false);
}

#[test]
fn a_full_card_keeps_a_session_with_a_refused_filter() {
    keeps_a_session_with_a_refused_filter(Fault::Full);
}

#[test]
fn a_read_only_card_keeps_a_session_with_a_refused_filter() {
    keeps_a_session_with_a_refused_filter(Fault::ReadOnly);
}

/// The reserve of a full card still takes changes of sessions.
#[test]
fn a_refused_filter_outlasts_a_restart_on_a_card_that_is_still_full() {
    let disk = SmallDisk::mount(192);
    let config = "[storage]\nfree_bytes_min = '32MiB'\n";
    let setup = Setup::on(&disk.at.join("data")).config(config);
    let gateway = setup.start();
    (gateway.subscriber(&Hello::v3("gate").persistent(), "old", 1)).leave();
    disk.fill_up_to(10_000_000);
    let mut device = reporter(&gateway);
    wait_until("it is full", TIMEOUT, || {
        answer(&mut device, "probe", b"") == QUOTA_EXCEEDED
    });
    let mut gate = resume(&gateway, "gate");
    assert_eq!(gate.subscribe(&[("new", 1)]), [0x80]);
    gateway.stop();

    let gateway = setup.start();
    let mut gate = resume(&gateway, "gate");
    reporter(&gateway).publish("new", b"OPEN", 0, false);
    gate.expect_message("new", b"OPEN", false);
}

/// Checks all that goes on without the disk, and all that waits for it. Returns a new persistent
/// session that subscribes to `lamp`.
fn goes_on(gateway: &Gateway, session: &str) -> Client {
    let mut lamp = gateway.connect(&Hello::v3(session).persistent());
    assert_eq!(lamp.subscribe(&[("lamp", 1), ("new/+", 1)]), [1, 1]);
    let mut device = reporter(gateway);
    for topic in ["lamp", "new/topic"] {
        assert_eq!(level(&mut device, topic, "ON", false), "memory");
        lamp.expect_message(topic, b"ON", false);
    }
    assert_eq!(level(&mut device, "state/door", "open", true), "memory");
    let bridge = Hello::v3("bridge").will("state/bridge", "offline", 1, true);
    let mut bridge = gateway.connect(&bridge);
    bridge.retain_acked("state/bridge", b"online");
    drop(bridge);
    expect_retained(gateway, &["state/bridge=offline", "state/door=open"]);

    assert_eq!(answer(&mut device, "bills/1", b"x"), QUOTA_EXCEEDED);
    assert_eq!(answer(&mut device, "safe/1", b"x"), QUOTA_EXCEEDED);
    let (id, reason) = (device.publish("lamp", b"twice", 2, false), QUOTA_EXCEEDED);
    assert_eq!(device.next(SOON), Ok(Packet::Pubrec { id, reason }));
    let status = gateway.run(&["status"]);
    assert_eq!(status.status.code(), Some(2));
    let said = String::from_utf8_lossy(&status.stdout);
    assert_contains_all(&said, &["mqtt.when_disk_fails", "pause"]);
    lamp
}

fn not_stored(gateway: &Gateway) -> u64 {
    let ledger = gateway.json("ledger");
    let entries = ledger["entries"].as_array().unwrap().iter();
    let counts = entries.filter(|it| it["cause"] == "storage_full");
    counts.map(|it| it["count"].as_u64().unwrap()).sum()
}

fn goes_on_if_the_owner_chooses(fault: Fault) {
    let mut card = Card::new(fault, DELIVER);
    let gateway = card.start();
    let password = gateway.add_user("anna", "--subscribe #");
    let mut device = reporter(&gateway);
    assert_eq!(level(&mut device, "state/door", "closed", true), "disk");
    device.publish_acked("last", b"");
    let gateway = card.fail(gateway);
    goes_on(&gateway, "first");
    gateway.kill9();

    let gateway = card.start();
    let anna = |password| Hello::v3("anna").login("anna", password);
    assert_eq!(Client::connack_code(gateway.mqtt(), &anna(&password)), 0);
    assert_ne!(Client::connack_code(gateway.mqtt(), &anna("wrong")), 0);
    expect_retained(&gateway, &["state/door=closed"]);
    let before = not_stored(&gateway);
    let mut lamp = goes_on(&gateway, "second");
    card.mend();
    let (mut device, mut number) = (reporter(&gateway), 0);
    wait_until("it stores again", TIMEOUT, || {
        number += 1;
        level(&mut device, "lamp", &number.to_string(), false) == "disk"
    });
    for expected in 1..=number {
        lamp.expect_message("lamp", expected.to_string().as_bytes(), false);
    }
    wait_until("the ledger counts them", TIMEOUT, || {
        not_stored(&gateway) == before + 5 + number - 1
    });
    await_written(&gateway, "state/door", "open");
    lamp.disconnect();
    device.publish_acked("lamp", b"later");
    gateway.kill9();

    let gateway = card.start();
    expect_retained(&gateway, &["state/bridge=offline", "state/door=open"]);
    let (mut lamp, is_present) = Client::resume(gateway.mqtt(), &Hello::v3("second").persistent());
    assert!(is_present);
    while lamp.receive().1 != b"later" {}
}

#[test]
fn a_full_card_is_left_out_if_the_owner_chooses() {
    goes_on_if_the_owner_chooses(Fault::Full);
}

#[test]
fn a_read_only_card_is_left_out_if_the_owner_chooses() {
    goes_on_if_the_owner_chooses(Fault::ReadOnly);
}

/// The write that fails first is repeated, and must not bring its command back after newer ones.
#[test]
fn failing_syncs_keep_the_order_and_a_single_one_changes_nothing() {
    let scratch = scratch();
    let dir = scratch.path().join("data");
    fs::create_dir(&dir).unwrap();
    let faults = SyncFaults::new(&scratch.path().join("control"));
    let shim = Shim::watching(&dir).steered_by(&faults);
    let gateway = Setup::on(&dir).config(DELIVER).shim(&shim).start();
    let mut lamp = gateway.subscriber(&Hello::v3("lamp").persistent(), "state/lamp", 1);
    let mut device = reporter(&gateway);
    assert_eq!(level(&mut device, "state/lamp", "0", true), "disk");
    faults.fail_after(1);
    assert_eq!(level(&mut device, "state/lamp", "1", true), "disk");
    assert_eq!(faults.failed(), 1);

    let is_failing = AtomicBool::new(true);
    let mut number = 1_u64;
    let mut next_level = || {
        number += 1;
        level(&mut device, "state/lamp", &number.to_string(), true)
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let until = Instant::now() + TIMEOUT;
            while is_failing.load(Relaxed) && Instant::now() < until {
                faults.fail_after(1);
                std::thread::sleep(Duration::from_millis(1));
            }
            faults.fail_after(0);
        });
        wait_until("it goes on", TIMEOUT, || next_level() == "memory");
        assert_eq!(next_level(), "memory");
        is_failing.store(false, Relaxed);
    });
    wait_until("it stores again", TIMEOUT, || next_level() == "disk");
    for expected in 0..=number {
        lamp.expect_message("state/lamp", expected.to_string().as_bytes(), false);
    }
    assert_eq!(lamp.next(Duration::from_secs(1)), Err(End::Silent));
    let last = format!("state/lamp={number}");
    assert_eq!(retained(&gateway, "state/#"), [last]);
}

#[test]
fn a_retained_value_displaces_snapshots_and_hides_the_old_one_if_it_does_not_fit() {
    let config = "[memory]\nbytes_max = '128MiB'\n\
                  [[route]]\nfilter = 'cam/#'\nstore_qos0 = false\nretain_in_memory = true\n";
    let mut card = Card::new(Fault::Full, config);
    let gateway = card.start();
    let mut device = reporter(&gateway);
    device.retain_acked("state/last", b"old");
    let gateway = card.fail(gateway);
    let large = vec![b'x'; 500_000];
    let has = |topic: &str| !retained(&gateway, topic).is_empty();
    device.publish("cam/first", &large, 0, true);
    assert!(device.is_alive() && has("cam/first"));
    for number in 0..100 {
        device.publish(&format!("state/{number}"), &large, 0, true);
    }
    device.publish("state/last", &large, 0, true);
    assert_eq!(answer(&mut device, "end", b""), QUOTA_EXCEEDED);
    device.publish("cam/second", &large, 0, true);
    assert!(device.is_alive() && has("state/0"));
    for topic in ["state/last", "cam/#"] {
        assert!(!has(topic), "{topic}");
    }
    assert_contains(&gateway.said().join("\n"), "does not fit into memory");
}

#[test]
fn a_gateway_in_a_site_waits_and_its_late_write_replaces_no_newer_value() {
    let (disk, network) = (SmallDisk::mount(192), Network::new());
    // The filler would count as part of the store if it were in the data folder.
    let data = disk.at.join("data");
    fs::create_dir(&data).unwrap();
    std::os::unix::fs::symlink(data, network.data(1)).unwrap();
    let (first, second) = network.pair(
        "referee = 'none'\n[storage]\nfree_bytes_min = '32MiB'\n\
         [mqtt]\nwhen_disk_fails = 'deliver'\n",
    );
    both_vote(&first);
    let mut device = reporter(&first);
    device.retain_acked("state/door", b"closed");
    let filler = disk.fill_up_to(10_000_000);
    sees_lead(&second, "gw2");
    assert_eq!(answer(&mut device, "lamp", b"ON"), QUOTA_EXCEEDED);
    device.publish("state/door", b"open", 0, true);
    device.publish("state/valve", b"older", 0, true);
    expect_retained(&first, &["state/door=open", "state/valve=older"]);
    let mut other = second.connect(&Hello::v5("other"));
    other.publish("state/valve", b"newer", 1, true);
    fs::remove_file(filler).unwrap();
    for gateway in [&second, &first] {
        expect_retained(gateway, &["state/door=open", "state/valve=newer"]);
    }
}
