//! Wills that are published late, and clients that have returned under new ids by then.

use std::time::Duration;

use test_support::clock::{Clocks, DAY, HOUR};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{AGREED, Network, all_may_fail, both_vote, found};
use test_support::mqtt::{Client, Hello, Packet};
use test_support::{needs_uptime, scratch, wait_until};

/// Longer than clients have to come back after a start.
const GRACE: Duration = Duration::from_secs(130);

/// A client that is not closed when time jumps.
fn patient(mut hello: Hello) -> Hello {
    hello.keep_alive_s = 0;
    hello
}

fn node_red(id: &str) -> Hello {
    patient(Hello::v3(id)).will("status/flows", "down", 1, true)
}

/// Its will differs from that of each other start.
fn started(id: &str, topic: &str, qos: u8) -> Hello {
    patient(Hello::v3(id)).will(topic, &format!("down since {id}"), qos, true)
}

/// Its session lasts for a day, and its will waits for an hour.
fn delayed(id: &str, topic: &str) -> Hello {
    let mut hello = patient(Hello::v5(id)).will(topic, "down", 1, true);
    hello.properties = [&[0x11][..], &86_400_u32.to_be_bytes()].concat();
    hello.will_properties = [&[0x18][..], &3600_u32.to_be_bytes()].concat();
    hello
}

/// Connects, and says that it is up. Its will is on disk by then.
fn announce(gateway: &Gateway, hello: &Hello) -> Client {
    let mut client = gateway.connect(hello);
    client.retain_acked(&hello.will.as_ref().unwrap().0, b"up");
    client
}

/// A client that never returns: its will shows that the others were due, too.
fn witness(gateway: &Gateway) -> Client {
    let hello = patient(Hello::v3("witness")).will("status/witness", "down", 1, true);
    announce(gateway, &hello)
}

/// The wills that were published on a topic.
fn wills(gateway: &Gateway, topic: &str) -> usize {
    let log = gateway.log("mqtt").into_iter();
    log.filter(|one| one.key == topic && one.value == "down")
        .count()
}

/// Waits for a will on this topic, and gives those that were due with it time to follow.
fn await_will(gateway: &Gateway, topic: &str) {
    wait_until(topic, AGREED, || wills(gateway, topic) > 0);
    std::thread::sleep(Duration::from_millis(500));
}

#[track_caller]
fn assert_up(gateway: &Gateway, topic: &str) {
    let mut reader = gateway.subscriber(&Hello::v3("reader"), topic, 1);
    reader.expect_message(topic, b"up", true);
}

fn cancelled(gateway: &Gateway) -> Option<u64> {
    gateway.status()["devices"]["wills_cancelled"].as_u64()
}

/// One gateway on a machine of its own.
struct Machine {
    clocks: Clocks,
    setup: Setup,
    _dir: tempfile::TempDir,
}

impl Machine {
    fn new() -> Machine {
        let dir = scratch();
        let clocks = Clocks::up_for(&dir.path().join("clocks"), DAY);
        Machine {
            setup: Setup::on(&dir.path().join("data")).clock(&clocks),
            clocks,
            _dir: dir,
        }
    }

    fn cut_power(&self, gateway: Gateway) -> Gateway {
        gateway.kill9();
        self.clocks.reboot_after(Duration::from_secs(60));
        self.setup.start()
    }
}

#[test]
fn a_client_with_a_new_id_stays_up_after_two_power_cuts() {
    needs_uptime!();
    let machine = Machine::new();
    let gateway = machine.setup.start();
    let _before = (witness(&gateway), announce(&gateway, &node_red("red-1")));
    let gateway = machine.cut_power(gateway);
    let _between = announce(&gateway, &node_red("red-2"));
    let gateway = machine.cut_power(gateway);
    let flows = announce(&gateway, &node_red("red-3"));
    machine.clocks.pass(GRACE);
    await_will(&gateway, "status/witness");
    let mut reader = gateway.subscriber(&Hello::v3("reader"), "status/flows", 1);
    reader.expect_message("status/flows", b"up", true);
    assert_eq!(cancelled(&gateway), Some(1));
    assert!(
        gateway
            .get("/metrics")
            .1
            .contains("edge_mqtt_wills_cancelled_total 1\n")
    );
    drop(flows);
    let will = reader.wait(Packet::is_publish);
    assert!(matches!(will, Packet::Publish { payload, .. } if payload == b"down"));
}

#[test]
fn only_a_new_id_of_the_same_user_cancels_a_will_and_only_one() {
    needs_uptime!();
    let machine = Machine::new();
    let gateway = machine.setup.start();
    let passwords = ["anna", "bert"].map(|user| gateway.add_user(user, "--publish #"));
    let of_anna = |id: &str| node_red(id).login("anna", &passwords[0]);
    let _before = ["a", "b", "c", "d"].map(|id| announce(&gateway, &of_anna(id)));
    let gateway = machine.cut_power(gateway);
    announce(&gateway, &of_anna("new")).leave();
    let _after = [
        announce(&gateway, &of_anna("new")),
        announce(&gateway, &of_anna("a")),
        announce(&gateway, &node_red("other").login("bert", &passwords[1])),
    ];
    machine.clocks.pass(GRACE);
    await_will(&gateway, "status/flows");
    assert_eq!(wills(&gateway, "status/flows"), 2);
    assert_eq!(cancelled(&gateway), Some(1));
}

#[test]
fn a_will_keeps_its_delay_over_a_power_cut_and_can_be_cancelled_in_it() {
    needs_uptime!();
    let machine = Machine::new();
    let gateway = machine.setup.start();
    let _before = [
        witness(&gateway),
        announce(&gateway, &delayed("pump", "status/pump")),
        announce(&gateway, &delayed("red-1", "status/flows")),
    ];
    let gateway = machine.cut_power(gateway);
    machine.clocks.pass(GRACE);
    await_will(&gateway, "status/witness");
    assert_eq!(wills(&gateway, "status/pump"), 0);
    let _flows = announce(&gateway, &delayed("red-2", "status/flows"));
    machine.clocks.pass(HOUR);
    await_will(&gateway, "status/pump");
    assert_eq!(wills(&gateway, "status/flows"), 0);
}

#[test]
fn the_leader_leaves_out_the_will_of_a_client_that_has_moved_under_a_new_id() {
    let network = Network::new();
    let [first, second, third] = [1, 2, 3].map(|at| network.start(at, "[mqtt]\nwill_after_s = 10"));
    found([&first, &second, &third]);
    all_may_fail(&first, 3);
    let twin = |id: &str| patient(Hello::v3(id)).will("status/twins", "down", 1, true);
    let _before = [
        announce(&third, &node_red("red-1")),
        announce(&third, &twin("twin-1")),
        announce(&second, &twin("twin-2")),
    ];
    std::thread::sleep(Duration::from_secs(2));
    third.kill9();
    let _flows = announce(&second, &node_red("red-2"));
    await_will(&first, "status/twins");
    assert_eq!(wills(&first, "status/flows"), 0);
}

#[test]
fn after_a_power_cut_of_the_site_the_new_id_may_come_to_another_gateway() {
    needs_uptime!();
    let (network, dir) = (Network::new(), scratch());
    let clocks = Clocks::up_for(&dir.path().join("clocks"), DAY);
    let start = |at| network.setup(at, "").clock(&clocks).start();
    let [first, second] = [1, 2].map(start);
    found([&first, &second]);
    both_vote(&first);
    let _before = (witness(&second), announce(&second, &node_red("red-1")));
    drop((first, second));
    clocks.reboot_after(Duration::from_secs(60));
    let [first, second] = [1, 2].map(start);
    let _flows = announce(&first, &node_red("red-2"));
    wait_until("both have the new status", AGREED, || {
        second.values("mqtt").len() == 3
    });
    // In steps, so that neither gateway finds the other one silent for long.
    for _ in 0..10 {
        clocks.pass(GRACE / 10);
        std::thread::sleep(Duration::from_millis(500));
    }
    await_will(&second, "status/witness");
    assert_eq!(wills(&second, "status/flows"), 0);
}

#[test]
fn a_will_with_a_start_time_does_not_overwrite_the_next_start_after_a_power_cut() {
    needs_uptime!();
    let machine = Machine::new();
    let gateway = machine.setup.start();
    let _before = (
        witness(&gateway),
        announce(&gateway, &started("monday", "status/flows", 1)),
    );
    let gateway = machine.cut_power(gateway);
    let _flows = announce(&gateway, &started("tuesday", "status/flows", 1));
    machine.clocks.pass(GRACE);
    await_will(&gateway, "status/witness");
    assert_up(&gateway, "status/flows");
    assert_eq!(cancelled(&gateway), Some(1));
}

#[test]
fn half_open_connections_and_delayed_wills_do_not_overwrite_a_later_birth() {
    needs_uptime!();
    let machine = Machine::new();
    let gateway = machine.setup.start();
    let half_open = |id, topic, qos| {
        let mut hello = started(id, topic, qos);
        hello.keep_alive_s = 60;
        announce(&gateway, &hello)
    };
    drop(announce(&gateway, &delayed("pump-1", "status/pump")));
    drop(announce(&gateway, &delayed("witness", "status/witness")));
    let _silent = [
        half_open("red-1", "status/flows", 1),
        half_open("", "status/script", 0),
    ];
    let _back = [
        announce(&gateway, &delayed("pump-2", "status/pump")),
        announce(&gateway, &started("red-2", "status/flows", 1)),
        announce(&gateway, &started("", "status/script", 0)),
    ];
    let mut panel = gateway.subscriber(&patient(Hello::v3("panel")), "status/+", 1);
    for _ in 0..4 {
        assert_eq!(panel.receive().1, b"up");
    }
    wait_until("the delays begin", AGREED, || {
        gateway.status()["devices"]["sessions_away"] == 2
    });
    machine.clocks.pass(HOUR + GRACE);
    panel.expect_message("status/witness", b"down", false);
    wait_until("the cancellations", AGREED, || {
        cancelled(&gateway) == Some(3)
    });
    for topic in ["status/pump", "status/flows", "status/script"] {
        assert_up(&gateway, topic);
    }
}

#[test]
fn a_will_is_sent_unless_all_signs_say_that_its_client_is_back() {
    let dir = scratch();
    let gateway = Gateway::start(dir.path());
    let password = gateway.add_user("anna", "--publish #");
    let device = |topic: &str| patient(Hello::v3("")).will(topic, "down", 1, true);
    let mut others = Vec::new();
    let mut dying = Vec::new();

    dying.push(announce(&gateway, &device("heard-later")));
    others.push(announce(&gateway, &device("heard-later")));
    std::thread::sleep(Duration::from_millis(5));
    assert!(dying[0].is_alive());

    dying.push(announce(&gateway, &device("other-user")));
    let of_anna = device("other-user").login("anna", &password);
    others.push(announce(&gateway, &of_anna));

    dying.push(announce(&gateway, &device("has-left")));
    announce(&gateway, &device("has-left")).leave();

    dying.push(announce(&gateway, &device("no-birth")));
    others.push(gateway.connect(&device("no-birth")));

    dying.push(announce(&gateway, &device("no-will")));
    let mut stranger = gateway.connect(&device("elsewhere"));
    stranger.retain_acked("no-will", b"up");

    let unretained = patient(Hello::v3("")).will("unretained", "down", 1, false);
    dying.push(announce(&gateway, &unretained));
    others.push(announce(&gateway, &unretained));

    drop(dying);
    for topic in "heard-later other-user has-left no-birth no-will unretained".split(' ') {
        wait_until(topic, AGREED, || wills(&gateway, topic) == 1);
    }
    assert_eq!(cancelled(&gateway), Some(0));
}

#[test]
fn a_birth_at_another_gateway_outdates_the_wills_of_a_dead_connection_and_a_failed_gateway() {
    let network = Network::new();
    let [first, second, third] = [1, 2, 3].map(|at| network.start(at, "[mqtt]\nwill_after_s = 5"));
    found([&first, &second, &third]);
    all_may_fail(&first, 3);
    let _before = (
        witness(&third),
        announce(&third, &started("monday", "status/flows", 1)),
    );
    let mut panel = third.subscriber(&Hello::v3("panel"), "status/script", 1);
    let dead = announce(&third, &started("", "status/script", 0));
    panel.expect_message("status/script", b"up", false);
    // The gateways agree on the time only to within a commit.
    std::thread::sleep(Duration::from_millis(500));
    let _script = announce(&second, &started("", "status/script", 0));
    panel.expect_message("status/script", b"up", false);
    drop(dead);
    wait_until("the cancellation", AGREED, || cancelled(&third) == Some(1));
    assert_up(&third, "status/script");

    third.kill9();
    std::thread::sleep(Duration::from_millis(500));
    let _flows = announce(&second, &started("tuesday", "status/flows", 1));
    await_will(&first, "status/witness");
    assert_up(&first, "status/flows");
}
