//! Gateways with a wrong date and no time service, beside a central that has the right one.

use std::net::SocketAddr;
use std::time::Duration;

use test_support::bridged::Subscriber;
use test_support::clock::{Clocks, DAY, wall_ms};
use test_support::commands::{command, status_of};
use test_support::gateway::{Gateway, Setup, ask_on};
use test_support::gateways::{Network, found, publish, raises};
use test_support::mqtt::{Hello, Packet, frame, string};
use test_support::{
    assert_contains, eventually, needs_uptime, reserved_address, scratch, wait_until,
};

const TIME: Duration = Duration::from_secs(60);
const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;
const SET: &str = "dev/press1/set";
const CENTRAL: &str = "[central]\ndrain_jitter_s = 0\nretry_ms_max = 500\n";
const COMMANDS: &str = "[central.commands]\ntopic = 'orders'\nallow = ['dev/+/set']\n";

/// Clocks that are ahead by so much, and the folder that holds them.
fn ahead(by_ms: i64) -> (Clocks, tempfile::TempDir) {
    let dir = scratch();
    let clock = Clocks::showing(&dir.path().join("clock"), wall_ms() + by_ms);
    (clock, dir)
}

fn forwarding(setup: Setup, central: SocketAddr, more: &str) -> Setup {
    let setup = setup.central(&central.to_string());
    setup.config(&format!("{CENTRAL}{more}"))
}

fn central_at(address: SocketAddr) -> Gateway {
    let setup = Setup::fresh().args(&["--kafka", &address.to_string()]);
    setup.start()
}

/// A central at which commands wait, each with its payload and its age.
fn central_with(commands: &[(&str, i64)]) -> Gateway {
    let central = Gateway::fresh();
    let mut client = central.kafka();
    client.create("orders", 1, &[]);
    for (payload, age_ms) in commands {
        let batch = command(SET, payload, *age_ms, &[]);
        client.produce("orders", &batch).unwrap();
    }
    central
}

fn receipts(central: &Gateway, count: usize) -> Vec<String> {
    let all = || central.log_now("replies").filter(|it| it.len() >= count);
    let all = eventually("the receipts", TIME, all).into_iter();
    all.map(|it| format!("{} {}", it.key, status_of(&it.value)))
        .collect()
}

/// Asserts that central gets so many messages, dated between `from_ms` and now.
#[track_caller]
fn has_dated(central: &Gateway, count: usize, from_ms: i64) {
    wait_until("the messages", TIME, || {
        central.log_now("mqtt").is_some_and(|it| it.len() >= count)
    });
    let fetched = central.ask(&[
        "tail",
        "mqtt",
        "--from-beginning",
        "-e",
        "--format",
        "%T\\n",
    ]);
    let stamps = fetched.lines().map(|it| it.parse::<i64>().unwrap());
    let right = from_ms - 10_000..wall_ms() + 10_000;
    let wrong: Vec<i64> = stamps.filter(|ms| !right.contains(ms)).collect();
    assert_eq!(wrong, [0; 0], "{} are not in {right:?}", wrong.len());
}

#[test]
fn commands_expire_by_the_time_of_central_whichever_way_the_clock_is_wrong() {
    for (by_ms, side) in [(-HOUR_MS, "behind"), (HOUR_MS / 2, "ahead of")] {
        let central = central_with(&[("late", 50 * MINUTE_MS), ("live", 0)]);
        let (clock, _dir) = ahead(by_ms);
        let setup = forwarding(Setup::fresh(), central.kafka_address(), COMMANDS);
        let gateway = setup.clock(&clock).start();
        assert_eq!(receipts(&central, 2), ["late expired", "live stored"]);
        let alarm = raises(&gateway, "clock.wrong").to_string();
        assert_contains(&alarm, &format!("{side} that of central"));
        clock.set_right();
        wait_until("the alarm ends", TIME, || {
            gateway.alarm("clock.wrong").is_none()
        });
    }
}

#[test]
fn a_clock_that_is_set_back_while_the_gateway_runs_lets_no_expired_command_pass() {
    let (central, (clock, _dir)) = (central_with(&[("first", 0)]), ahead(0));
    let setup = forwarding(Setup::fresh(), central.kafka_address(), COMMANDS);
    let _gateway = setup.clock(&clock).start();
    receipts(&central, 1);
    clock.step(-HOUR_MS);
    let late = command(SET, "late", 58 * MINUTE_MS, &[]);
    central.kafka().produce("orders", &late).unwrap();
    assert_eq!(receipts(&central, 2)[1], "late expired");
}

/// Here an hour passes at central, and none at the gateway.
#[test]
fn a_virtual_machine_that_was_paused_lets_no_expired_command_pass() {
    let (clock, _dir) = ahead(0);
    let central = Setup::fresh().clock(&clock).start();
    let mut client = central.kafka();
    client.create("orders", 1, &[]);
    let _gateway = forwarding(Setup::fresh(), central.kafka_address(), COMMANDS).start();
    (client.produce("orders", &command(SET, "first", 0, &[]))).unwrap();
    receipts(&central, 1);
    clock.step(HOUR_MS);
    (client.produce("orders", &command(SET, "late", -10 * MINUTE_MS, &[]))).unwrap();
    assert_eq!(receipts(&central, 2)[1], "late expired");
}

#[test]
fn a_producer_whose_clock_is_ahead_holds_no_command_and_raises_no_alarm() {
    let central = central_with(&[("early", -HOUR_MS / 2), ("next", 0)]);
    let setup = forwarding(Setup::fresh(), central.kafka_address(), COMMANDS);
    let gateway = setup.env("EDGE_BROKER_IMAGE", "1").start();
    assert_eq!(receipts(&central, 2), ["early stored", "next stored"]);
    assert_eq!(gateway.alarm("clock.wrong"), None);
}

#[test]
fn without_a_time_from_central_only_the_command_from_the_future_is_refused() {
    let central = central_with(&[("doubtful", 50 * MINUTE_MS), ("next", HOUR_MS)]);
    let (clock, _dir) = ahead(-HOUR_MS);
    let config = format!("status_topic = ''\n{COMMANDS}");
    let setup = forwarding(Setup::fresh(), central.kafka_address(), &config);
    let gateway = setup.clock(&clock).start();
    assert_eq!(receipts(&central, 2), ["doubtful refused", "next stored"]);
    assert_contains(&raises(&gateway, "clock.wrong").to_string(), "command");
}

#[test]
fn messages_of_a_clock_that_stays_behind_reach_central_with_the_right_date() {
    for by_ms in [-10 * DAY_MS, 1_000_000 - wall_ms()] {
        let (address, (clock, _dir), begun_ms) = (reserved_address(), ahead(by_ms), wall_ms());
        let setup = forwarding(Setup::fresh(), address, "").clock(&clock);
        let gateway = setup.start();
        publish(&gateway, "before central");
        let central = central_at(address);
        has_dated(&central, 1, begun_ms);
        publish(&gateway, "with central");
        gateway.kill9();
        let gateway = setup.start();
        publish(&gateway, "after a restart");
        has_dated(&central, 3, begun_ms);
    }
}

#[test]
fn a_clock_that_was_set_forward_in_an_outage_is_corrected_once_central_confirms_it() {
    let (address, begun_ms) = (reserved_address(), wall_ms());
    let (clock, _dir) = ahead(-10 * DAY_MS);
    let setup = forwarding(Setup::fresh(), address, "");
    let gateway = setup.clock(&clock).start();
    publish(&gateway, "before");
    clock.set_right();
    publish(&gateway, "after");
    has_dated(&central_at(address), 2, begun_ms);
}

#[test]
fn a_follower_whose_clock_is_behind_dates_its_messages_right_and_delivers_nothing_late() {
    let (central, network, begun_ms) = (central_with(&[]), Network::new(), wall_ms());
    let (clock, _dir) = ahead(-10 * DAY_MS);
    let setup = |number| forwarding(network.setup(number, ""), central.kafka_address(), COMMANDS);
    let gateways = [setup(1).start(), setup(2).clock(&clock).start()];
    found(&gateways);
    let follower = &gateways[1];
    raises(follower, "clock.wrong");
    publish(follower, "at the follower");
    has_dated(&central, 1, begun_ms);

    let hello = Hello::v3("press1").persistent();
    follower.subscriber(&hello, SET, 1).disconnect();
    let mut watcher = Subscriber::new(follower.mqtt(), &[SET]);
    for (payload, life_s) in [("brief", "8"), ("patient", "300")] {
        let batch = command(SET, payload, 0, &[("mqtt.expiry_s", life_s)]);
        central.kafka().produce("orders", &batch).unwrap();
    }
    watcher.until(&format!("{SET} patient"));
    // Nothing expires in the ten seconds after a clock step.
    std::thread::sleep(Duration::from_secs(13));
    let first = follower.connect(&hello).try_wait(TIME, Packet::is_publish);
    assert!(matches!(first, Ok(Packet::Publish { payload, .. }) if payload == b"patient"[..]));
}

/// A gateway that boots in 1970, and has not reached central.
fn boot_in_1970(setup: &Setup, clock: &Clocks) -> Gateway {
    clock.reboot_after(Duration::ZERO);
    clock.step(20_000 - wall_ms());
    setup.start()
}

#[test]
fn after_a_hundred_boots_without_a_clock_no_message_is_dated_1970() {
    needs_uptime!();
    let (address, (clock, _dir), begun_ms) = (reserved_address(), ahead(0), wall_ms());
    let data = test_support::scratch_in_memory();
    let setup = forwarding(Setup::on(data.path()), address, "").clock(&clock);
    for boot in 0..100 {
        publish(&boot_in_1970(&setup, &clock), &boot.to_string());
    }
    clock.reboot_after(Duration::ZERO);
    clock.set_right();
    let _gateway = setup.start();
    // Each boot counts with its 20 s before the start, which the test has skipped.
    has_dated(&central_at(address), 100, begun_ms - HOUR_MS);
}

#[test]
fn a_backup_that_is_restored_on_a_machine_with_a_long_uptime_keeps_its_dates() {
    needs_uptime!();
    for has_clock in [true, false] {
        let (address, (clock, dir), begun_ms) = (reserved_address(), ahead(0), wall_ms());
        let setup = forwarding(Setup::fresh(), address, "").clock(&clock);
        let gateway = match has_clock {
            true => setup.start(),
            false => boot_in_1970(&setup, &clock),
        };
        publish(&gateway, "in the backup");
        let (file, card) = (dir.path().join("backup.ebk"), dir.path().join("card"));
        gateway.ask(&["backup", file.to_str().unwrap()]);
        gateway.kill9();
        ask_on(&card, &["restore", file.to_str().unwrap()]);
        let spare = Clocks::up_for(&dir.path().join("spare"), 30 * DAY);
        let setup = forwarding(Setup::on(&card), address, "").clock(&spare);
        let _gateway = setup.start();
        has_dated(&central_at(address), 1, begun_ms);
    }
}

#[test]
fn a_message_of_1970_keeps_its_life_after_central_has_it() {
    let central = Gateway::fresh();
    let (clock, dir) = ahead(20_000 - wall_ms());
    let setup = || Setup::on(&dir.path().join("data")).clock(&clock);
    let gateway = forwarding(setup(), reserved_address(), "").start();
    let laptop = Hello::v3("laptop").persistent();
    gateway.subscriber(&laptop, "notice", 1).leave();
    let mut sensor = gateway.connect(&Hello::v5("sensor"));
    // The packet id 1, and an expiry interval of 65,536 s.
    let body = [&string("notice")[..], &[0, 1, 5, 2, 0, 1, 0, 0], b"young"];
    sensor.send(&frame(0x32, &body.concat()));
    sensor.puback();
    sensor.publish_acked("notice", b"last");
    gateway.stop();

    clock.set_right();
    let gateway = forwarding(setup(), central.kafka_address(), "").start();
    wait_until("central has both", TIME, || {
        let status = gateway.status();
        let mut topics = status["topics"].as_array().unwrap().iter();
        topics.any(|it| it["name"] == "mqtt" && it["partitions"][0]["forwarded"] == 2)
    });
    assert_eq!(gateway.connect(&laptop).receive().1, b"young");
}
