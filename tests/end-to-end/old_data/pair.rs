//! The fixture of a pair: the leader was killed, and the other gateway spooled until it was, too.

use std::path::Path;

use serde_json::json;

use super::archive::{after_a_boot, notes, save_notes};
use super::mqtt::{connect_with_will, expect_will};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{AGREED, found, leads, members, publish, raises};
use test_support::mqtt::Hello;
use test_support::{assert_contains, eventually};

pub const NAMES: [&str; 2] = ["gw1", "gw2"];

/// Messages in the log of both gateways, and as many in the spool of the second one.
const SHARED: usize = 20;

/// The tests of one fixture take turns, because its gateways have fixed addresses.
pub fn reserve_addresses(folder: &Path) -> std::fs::File {
    let network = notes(folder)["network"].as_str().unwrap().to_owned();
    let file = std::fs::File::create(test_support::scratch_root().join(network)).unwrap();
    file.lock().unwrap();
    file
}

/// Starts both gateways at the addresses by which they know each other.
pub fn start(folder: &Path) -> [Gateway; 2] {
    [1, 2].map(|number| setup(folder, number).start())
}

/// Gateway 1 or 2 of the pair in `folder`, whose notes name its network.
pub fn setup(folder: &Path, number: usize) -> Setup {
    let network = notes(folder)["network"].as_str().unwrap().to_owned();
    let config = format!(
        "[site]\nname = \"plant-north\"\nlisten = \"{network}.{number}:4883\"\n\
         referee = \"none\"\nspool_after_ms = 200\n[topics]\n\"retention.ms\" = -1\n\
         [mqtt]\nwill_after_s = 3\nsession_expiry_s_max = 4_294_967_295"
    );
    after_a_boot(&folder.join(NAMES[number - 1])).config(&config)
}

/// One gateway is updated, and its partner announces format level 9.
pub fn check_old_partner(folder: &Path) {
    let _addresses = reserve_addresses(folder);
    let updated = setup(folder, 1).start();
    let old = setup(folder, 2).at_level(9).start();
    let alarm = raises(&updated, "site.version").to_string();
    assert_contains(&alarm, "stop all gateways, and update them together");
    publish(&updated, "meanwhile");
    assert!(!leads(&old));
    old.stop();
    let partner = setup(folder, 2).start();
    has_messages(&partner, 2 * SHARED);
    eventually(
        "the alarm ends, and the spool is in the log",
        AGREED,
        || {
            let is_stored = partner.values("mqtt").iter().any(|it| it == "meanwhile");
            (is_stored && updated.alarm("site.version").is_none()).then_some(())
        },
    );
}

/// One gateway starts alone, and spools a message and a session while its log has its old level.
pub fn check_alone_first(folder: &Path, number: usize) {
    let _addresses = reserve_addresses(folder);
    let alone = setup(folder, number).start();
    let hello = Hello::v3("panel").persistent();
    alone.subscriber(&hello, "panel/#", 1).disconnect();
    let mut device = alone.connect(&Hello::v3("switch"));
    device.retain_acked("panel/state", b"alone");
    let other = setup(folder, 3 - number).start();
    for gateway in [&alone, &other] {
        has_messages(gateway, 2 * SHARED);
        eventually("the spool is in the log", AGREED, || {
            let mut stored = gateway.log_now("mqtt")?.into_iter();
            stored.find(|record| record.value == "alone")
        });
        assert_eq!(gateway.status()["ledger"]["lost"], 0);
    }
    leader_of_both(&other);
    await_missed(&other, &alone);
    assert_eq!(other.connect(&hello).receive().1, b"alone");
}

pub fn write(folder: &Path) {
    let network = format!("127.{}.{}", fastrand::u8(1..), fastrand::u8(..));
    save_notes(folder, &json!({ "network": network }));
    let [first, second] = start(folder);
    found([&first, &second]);
    assert_eq!(leader_of_both(&first), 0);
    // The second gateway has started again to join, and has other ports now.
    second.stop();
    first.stop();
    let mut both = Vec::from(start(folder));
    let at = leader_of_both(&both[0]);
    let _connected = [0, 1].map(|at| connect_with_will(&both[at], NAMES[at]));
    let (leader, follower) = (both.remove(at), both.remove(0));

    let reader = follower.subscriber(&Hello::v3("reader").persistent(), "plant/#", 1);
    reader.disconnect();
    let mut device = follower.connect(&Hello::v3("press"));
    for number in 0..SHARED {
        device.publish_acked("plant/count", number.to_string().as_bytes());
    }
    has_messages(&leader, SHARED);
    leader.kill9();
    for number in SHARED..2 * SHARED {
        device.publish_acked("plant/count", number.to_string().as_bytes());
    }
    let spool = folder.join(NAMES[1 - at]).join("spool");
    test_support::journal::fill(&follower, &spool, "filler");
    device.retain_acked("state/press", b"spooled");
    has_messages(&follower, SHARED);
    follower.kill9();
}

pub fn check(folder: &Path) {
    let _addresses = reserve_addresses(folder);
    let mut both = Vec::from(start(folder));
    for gateway in &both {
        has_messages(gateway, 2 * SHARED);
        assert_eq!(gateway.status()["ledger"]["lost"], 0);
    }
    let at = leader_of_both(&both[0]);
    let (leader, follower) = (both.remove(at), both.remove(0));

    await_missed(&leader, &follower);
    let mut reader = leader.connect(&Hello::v3("reader").persistent());
    let got = (0..2 * SHARED).map(|_| String::from_utf8(reader.receive().1).unwrap());
    assert_eq!(got.collect::<Vec<_>>(), numbers(2 * SHARED));
    reader.subscribe(&[("state/press", 1)]);
    reader.expect_message("state/press", b"spooled", true);

    follower.kill9();
    expect_will(&leader, NAMES[1 - at], AGREED);
}

/// Waits until a gateway delivers what it has missed, as a message from the other one shows. Before
/// that, its spool may overtake the last messages from before a blackout.
pub fn await_missed(gateway: &Gateway, other: &Gateway) {
    let mut watcher = gateway.subscriber(&Hello::v3("watcher"), "marker", 1);
    let mut sender = other.connect(&Hello::v3("sender"));
    sender.publish_acked("marker", b"1");
    watcher.expect_message("marker", b"1", false);
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

/// Waits until the log of this gateway has so many messages, each once and in order.
fn has_messages(gateway: &Gateway, count: usize) {
    let stored = eventually("all messages are in the log", AGREED, || {
        let stored = gateway.log_now("mqtt")?.into_iter();
        let stored = stored.filter(|record| record.key == "plant/count");
        let stored: Vec<String> = stored.map(|record| record.value).collect();
        (stored.len() >= count).then_some(stored)
    });
    assert_eq!(stored, numbers(count));
}

/// Waits until both gateways vote, and gives the place of the leader in [`NAMES`].
pub fn leader_of_both(gateway: &Gateway) -> usize {
    eventually("both vote and one leads", AGREED, || {
        let members = members(gateway);
        let voters = members.iter().filter(|member| member["votes"] == true);
        let leader = members.iter().find(|member| member["leads"] == true)?;
        let at = NAMES.iter().position(|name| leader["name"] == *name);
        at.filter(|_| voters.count() == 2)
    })
}
