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

/// A subscriber that has had the retained message of a topic.
fn panel(gateway: &Gateway, topic: &str) -> Client {
    let mut panel = gateway.subscriber(&patient(Hello::v5("")), topic, 1);
    assert!(panel.receive().2);
    panel
}

#[track_caller]
fn expect_all(panel: &mut Client, topic: &str, payloads: &[&str]) {
    for payload in payloads {
        panel.expect_message(topic, payload.as_bytes(), false);
    }
}

/// Lets the next event have a later time than the last one.
fn pause() {
    std::thread::sleep(Duration::from_millis(5));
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
    assert_eq!(cancelled(&gateway), Some(2));
    assert!(
        gateway
            .get("/metrics")
            .1
            .contains("edge_mqtt_wills_cancelled_total 2\n")
    );
    drop(flows);
    let will = reader.wait(Packet::is_publish);
    assert!(matches!(will, Packet::Publish { payload, .. } if payload == b"down"));
}

/// A node that has lost its power counts its sessions from 0 again, so its will is the same.
#[test]
fn the_death_of_a_sparkplug_node_is_sent_although_it_is_back_with_the_same_will() {
    needs_uptime!();
    let (death, birth) = ("spBv1.0/hall/NDEATH/press", "spBv1.0/hall/NBIRTH/press");
    let node = |gateway: &Gateway, id| {
        let mut node = gateway.connect(&patient(Hello::v3(id)).will(death, "bdSeq 0", 1, false));
        node.publish_acked(birth, b"bdSeq 0");
        node
    };
    let machine = Machine::new();
    let gateway = machine.setup.start();
    let _before = node(&gateway, "node-1");
    let gateway = machine.cut_power(gateway);
    let _back = node(&gateway, "node-2");
    let mut host = gateway.subscriber(&patient(Hello::v3("host")), death, 1);
    machine.clocks.pass(GRACE);
    host.expect_message(death, b"bdSeq 0", false);
    assert_eq!(cancelled(&gateway), Some(0));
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
fn clients_that_have_moved_under_new_ids_stay_up_when_their_old_gateway_fails() {
    let network = Network::new();
    let [first, second, third] = [1, 2, 3].map(|at| network.start(at, "[mqtt]\nwill_after_s = 10"));
    found([&first, &second, &third]);
    all_may_fail(&first, 3);
    let twin = |id: &str| patient(Hello::v3(id)).will("status/twins", "down", 1, true);
    let _before = [
        announce(&second, &twin("twin-2")),
        announce(&third, &node_red("red-1")),
        announce(&third, &started("monday", "status/script", 1)),
    ];
    // The gateways agree on the time only to within a commit.
    std::thread::sleep(Duration::from_secs(1));
    // The old connections are still open when their gateway fails.
    let _back = [
        announce(&third, &twin("twin-1")),
        announce(&second, &node_red("red-2")),
        announce(&second, &started("tuesday", "status/script", 1)),
    ];
    let mut panel = panel(&second, "status/script");
    std::thread::sleep(Duration::from_secs(1));
    third.kill9();
    await_will(&first, "status/twins");
    expect_all(&mut panel, "status/script", &["down since monday", "up"]);
    assert_up(&second, "status/flows");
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
fn a_will_with_a_start_time_is_followed_by_the_birth_after_a_power_cut() {
    needs_uptime!();
    let machine = Machine::new();
    let gateway = machine.setup.start();
    let _before = announce(&gateway, &started("monday", "status/flows", 1));
    let gateway = machine.cut_power(gateway);
    let _flows = announce(&gateway, &started("tuesday", "status/flows", 1));
    let mut panel = panel(&gateway, "status/flows");
    machine.clocks.pass(GRACE);
    expect_all(&mut panel, "status/flows", &["down since monday", "up"]);
    assert_up(&gateway, "status/flows");
    assert_eq!(cancelled(&gateway), Some(0));
}

#[test]
fn a_will_with_a_start_time_flickers_and_the_next_will_has_the_last_word() {
    let gateway = Gateway::fresh();
    for (topic, qos) in [("status/0", 0), ("status/1", 1)] {
        let old = announce(&gateway, &started("monday", topic, qos));
        let new = announce(&gateway, &started("tuesday", topic, qos));
        let mut panel = panel(&gateway, topic);
        drop(old);
        expect_all(&mut panel, topic, &["down since monday", "up"]);
        assert_up(&gateway, topic);
        drop(new);
        expect_all(&mut panel, topic, &["down since tuesday"]);
        let mut reader = gateway.subscriber(&Hello::v5("reader"), topic, 1);
        reader.expect_message(topic, b"down since tuesday", true);
    }
}

/// The birth is owed at about the time at which its own client dies.
#[test]
fn a_machine_that_dies_with_two_connections_ends_down() {
    let gateway = Gateway::fresh();
    let topics = Vec::from_iter((0..40).map(|number| format!("status/{number}")));
    for (number, topic) in topics.iter().enumerate() {
        let qos = (number % 2) as u8;
        let old = announce(&gateway, &started(&format!("old-{number}"), topic, qos));
        let new = announce(&gateway, &started(&format!("new-{number}"), topic, qos));
        drop(old);
        std::thread::sleep(Duration::from_micros(50 * number as u64));
        drop(new);
    }
    wait_until("all wills", AGREED, || {
        let log = gateway.log("mqtt").into_iter();
        log.filter(|one| one.value.starts_with("down")).count() == 2 * topics.len()
    });
    drop(witness(&gateway));
    await_will(&gateway, "status/witness");
    for topic in &topics {
        let mut reader = gateway.subscriber(&Hello::v3("reader"), topic, 1);
        assert!(reader.receive().1.starts_with(b"down"), "{topic}");
    }
}

#[test]
fn machines_that_share_a_topic_each_get_their_will() {
    let (gateway, topic) = (Gateway::fresh(), "hall/status");
    let press = |id: &str| {
        let hello = patient(Hello::v3(id)).will(topic, &format!("{id}:offline"), 1, true);
        let mut press = gateway.connect(&hello);
        press.retain_acked(topic, format!("{id}:online").as_bytes());
        press
    };
    let [first, second, mut third] = ["press1", "press2", "press3"].map(press);
    second.leave();
    let _second = press("press2");
    let mut panel = panel(&gateway, topic);
    drop(first);
    expect_all(&mut panel, topic, &["press1:offline", "press2:online"]);

    // This one is heard after the other has connected, so they are two machines.
    pause();
    assert!(third.is_alive());
    drop(third);
    expect_all(&mut panel, topic, &["press3:offline"]);
    let _first = press("press1");
    expect_all(&mut panel, topic, &["press1:online"]);
    assert_eq!(cancelled(&gateway), Some(0));
}

/// When the network returns, the kernel retransmits a packet of the socket that was given up.
#[test]
fn an_old_connection_that_is_heard_once_more_does_not_overwrite_the_new_one() {
    let gateway = Gateway::fresh();
    let last_packets: [fn(&mut Client); 2] = [
        |old| assert!(old.is_alive()),
        |old| _ = old.retain_acked("status/flows", b"up"),
    ];
    for (round, last_packet) in last_packets.into_iter().enumerate() {
        let mut old = announce(&gateway, &node_red(""));
        pause();
        let new = announce(&gateway, &node_red(""));
        pause();
        last_packet(&mut old);
        let mut panel = panel(&gateway, "status/flows");
        drop(old);
        wait_until("the will is judged", AGREED, || {
            cancelled(&gateway) > Some(round as u64) || wills(&gateway, "status/flows") > round
        });
        assert_up(&gateway, "status/flows");
        assert_eq!(wills(&gateway, "status/flows"), round);
        drop(new);
        expect_all(&mut panel, "status/flows", &["down"]);
    }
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
    let mut got = Vec::from_iter((0..3).map(|_| panel.receive()));
    got.sort_by(|one, other| one.0.cmp(&other.0));
    let got = got.iter().map(|one| String::from_utf8_lossy(&one.1));
    let expected = ["down since red-1", "up", "down"];
    assert_eq!(Vec::from_iter(got), expected);
    wait_until("the cancellations", AGREED, || {
        cancelled(&gateway) == Some(2)
    });
    for topic in ["status/pump", "status/flows", "status/script"] {
        assert_up(&gateway, topic);
    }
}

#[test]
fn a_will_is_sent_unless_all_signs_say_that_its_client_is_back() {
    let dir = scratch();
    let gateway = Setup::on(dir.path()).local_anonymous().start();
    let password = gateway.add_user("anna", "--publish #");
    let device = |topic: &str| patient(Hello::v3("")).will(topic, "down", 1, true);
    let mut others = Vec::new();
    let mut dying = Vec::new();

    let mut earlier = gateway.connect(&device("started-later"));
    pause();
    dying.push(announce(&gateway, &device("started-later")));
    earlier.retain_acked("started-later", b"running");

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
    for topic in "started-later other-user has-left no-birth no-will unretained".split(' ') {
        wait_until(topic, AGREED, || wills(&gateway, topic) == 1);
    }
    assert_eq!(cancelled(&gateway), Some(0));
}

#[test]
fn a_birth_at_another_gateway_outlasts_the_wills_of_dead_connections() {
    let network = Network::new();
    let [first, second] = [1, 2].map(|at| network.start(at, ""));
    found([&first, &second]);
    both_vote(&first);
    let mut equal = announce(&second, &node_red(""));
    let other = announce(&second, &started("monday", "status/script", 0));
    // The gateways agree on the time only to within a commit.
    std::thread::sleep(Duration::from_secs(1));
    let mut panel = panel(&second, "status/script");
    let _back = [
        announce(&first, &node_red("")),
        announce(&first, &started("tuesday", "status/script", 0)),
    ];
    expect_all(&mut panel, "status/script", &["up"]);
    assert!(equal.is_alive());
    drop((equal, other));
    expect_all(&mut panel, "status/script", &["down since monday", "up"]);
    wait_until("the cancellation", AGREED, || cancelled(&second) == Some(1));
    assert_up(&second, "status/script");
    assert_up(&first, "status/flows");
}
