//! The remedy of `central.lost`, as it is printed, at gateways in various states.

use test_support::clock::{Clocks, DAY};
use test_support::{load, needs_uptime, tools};

use super::*;

const LOST: &str = "central.lost";

/// Runs the command that the alarm names, sees the alarm end, and returns the output.
fn follow_remedy(gateway: &Gateway) -> String {
    let alarm = raises(gateway, LOST);
    let command = alarm["fix"].as_str().unwrap().split('`').nth(1).unwrap();
    let said = gateway.command(command.strip_prefix("edge-broker ").unwrap());
    assert_repaired(gateway);
    said
}

fn assert_repaired(gateway: &Gateway) {
    wait_until("the alarm ends", TIME, || gateway.alarm(LOST).is_none());
    assert_contains(
        &gateway.command("verify --since 100d"),
        "missing 0, twice 0",
    );
}

fn forward(gateway: &Gateway, topic: &str, value: &str) {
    gateway.ask(&["publish", topic, value]);
    lacks(gateway, "central", 0);
}

fn lose_topic(central: &Gateway) {
    central.kafka().ask(5, &deleting("t"));
    central.kafka().create("t", 1, &[]);
}

/// An uplink that is down keeps the log full, and central has had all of it.
fn with_full_log(when_full: &str) -> (Gateway, Gateway) {
    let central = Gateway::fresh();
    let config = format!(
        "{}compression = 'none'\n{}[storage]\nbytes_max = '16MiB'\nslice_bytes = '1MiB'\n\
         compression = 'none'\nwhen_full = '{when_full}'\n",
        to(central.kafka_address()),
        mqtt_uplink("dead", reserved_address())
    );
    let gateway = Setup::fresh().config(&config).start();
    gateway.command("topic create t --partitions 1");
    (central, gateway)
}

fn takes_picture(gateway: &Gateway, topic: &str, number: u32) -> bool {
    let batch = batch_of(
        Compression::None,
        &[record(format!("{number:04}").repeat(50_000))],
    );
    gateway.kafka().produce(topic, &batch).is_ok()
}

#[test]
fn a_full_log_that_refuses_messages_still_sends_again() {
    let (central, gateway) = with_full_log("refuse");
    write(&gateway, &keyed(0..50, 0));
    lacks(&gateway, "central", 0);
    lose_topic(&central);
    forward(&gateway, "t", "new");
    gateway.command("topic create pictures --partitions 1");
    assert!(!(0..200).all(|number| takes_picture(&gateway, "pictures", number)));
    raises(&gateway, "storage.full");
    let said = follow_remedy(&gateway);
    assert_eq!(said.lines().count(), 1, "{said}");
    assert_eq!(central.log("t").len(), 51);
}

#[test]
fn a_full_log_that_has_dropped_messages_says_that_central_may_lack_them() {
    let (central, gateway) = with_full_log("drop-oldest");
    for number in 0..100 {
        wait_until("room", TIME, || takes_picture(&gateway, "t", number));
    }
    lacks(&gateway, "central", 0);
    let said = gateway.command("uplink resend central --missing");
    assert_eq!(said.lines().count(), 1, "{said}");
    lose_topic(&central);
    forward(&gateway, "t", "new");
    // The log may still be dropping messages, and the command ends with 1 if that happens under it.
    raises(&gateway, LOST);
    let out = gateway.run(&["uplink", "resend", "central", "--missing"]);
    let said = String::from_utf8_lossy(&out.stdout);
    assert_contains(&said, "may also lack earlier messages");
    let code = i32::from(said.contains("no longer in the log"));
    assert_eq!(out.status.code(), Some(code), "{said}");
    assert_repaired(&gateway);
}

#[test]
fn a_restored_gateway_sends_and_counts_across_the_jump_of_its_offsets() {
    let folder = scratch();
    let (central, gateway) = with_central(&[]);
    write(&gateway, &keyed(0..20, 0));
    lacks(&gateway, "central", 0);
    let setup = restore_after(gateway, folder.path(), |old| forward(old, "t", "later"));
    let gateway = setup.config(&to(central.kafka_address())).start();
    forward(&gateway, "t", "restored");
    assert_eq!(gateway.alarm(LOST), None);
    lose_topic(&central);
    forward(&gateway, "t", "new");
    assert_contains(&follow_remedy(&gateway), "sent 21 messages");

    central.stop();
    let _command = in_background(
        &folder.path().join("restored"),
        "uplink resend central --since 1h",
    );
    wait_until("the job waits", TIME, || {
        uplink(&gateway, "central").to_string().contains("it waits")
    });
    gateway.command("topic set t edge.forward=false");
    assert_eq!(gateway.json("uplink resend central --wait")["skipped"], 22);
}

#[test]
fn a_site_that_is_weeks_old_fills_a_new_cluster() {
    needs_uptime!();
    let folder = scratch();
    let address = reserved_address();
    let machine = Clocks::up_for(&folder.path().join("machine"), 60 * DAY);
    machine.begin_earlier(35 * DAY);
    let listener = listener_behind(address, address);
    let cluster = || Setup::fresh().config(&listener).clock(&machine).start();
    let central = cluster();
    let setup = Setup::fresh().config(&to(address)).clock(&machine);
    let gateway = setup.start();
    gateway.command("topic create t --partitions 3 retention.ms=-1");
    gateway.command("topic create expiring --partitions 1");
    forward(&gateway, "expiring", "gone by then");
    for week in 0..5 {
        forward(&gateway, "t", &format!("week {week}"));
        machine.pass(7 * DAY);
    }
    wait_until("retention", TIME, || gateway.log("expiring").is_empty());
    central.stop();
    let _central = cluster();
    forward(&gateway, "t", "new");
    let dry = gateway.json("uplink resend central --missing --since 17d --dry-run");
    assert_eq!(dry["sent"], 2);
    assert_contains(&follow_remedy(&gateway), "sent 5 messages");
    gateway.stop();
    let gateway = setup.start();
    forward(&gateway, "t", "last");
    forward(&gateway, "expiring", "last");
    assert_eq!(gateway.alarm(LOST), None);
}

/// The topic `t` is idle, and so has not noticed the loss. It takes 12 s on the link, and stays
/// shorter than it was at central.
#[test]
fn the_alarm_does_not_return_after_a_resend_over_a_slow_link() {
    let folder = scratch();
    let [disk, image] = ["disk", "image"].map(|name| folder.path().join(name));
    let [front, address] = [reserved_address(), reserved_address()];
    let start = |dir| {
        Setup::on(dir)
            .config(&listener_behind(front, address))
            .start()
    };
    let quick = Relay::start(front, address, Link::Far(Duration::ZERO));
    let central = start(&disk);
    let gateway = Setup::fresh()
        .config(&(to(front) + "compression = 'none'"))
        .start();
    for topic in ["busy", "t"] {
        gateway.command(&format!("topic create {topic} --partitions 1"));
        forward(&gateway, topic, "kept");
    }
    central.stop();
    tools::copy_folder(&disk, &image);
    let central = start(&disk);
    forward(&gateway, "busy", "lost");
    write(&central, &[record("of another site")]);
    write(
        &gateway,
        &Vec::from_iter((0..48).map(|at| record(load::value(0, at, 1000)))),
    );
    lacks(&gateway, "central", 0);
    central.stop();
    quick.stop();

    let _slow = Relay::start(front, address, Link::Modem(4000));
    let central = start(&image);
    forward(&gateway, "busy", "new");
    assert_contains(&follow_remedy(&gateway), "sent 49 messages");
    forward(&gateway, "t", "new");
    assert_eq!(central.log("t").len(), 50);
    assert_eq!(gateway.alarm(LOST), None);
}
