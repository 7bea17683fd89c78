//! A disk is replaced, at central or at the gateway.

use std::path::Path;
use std::time::Duration;

use super::{TIMEOUT, forward, forwarding};
use test_support::gateway::{Gateway, Setup};
use test_support::raw_kafka::topics::{batches, deleting, fetching};
use test_support::{assert_contains_all, eventually, reserved_address, scratch, tools, wait_until};

const LOST: &str = "central.lost";

/// Starts gateways on any folder, all with the same Kafka address.
fn at_one_address() -> impl Fn(&Path) -> Gateway {
    let listener = format!("[[kafka.listener]]\naddress = '{}'", reserved_address());
    move |dir| Setup::on(dir).config(&listener).start()
}

fn expect_loss(gateway: &Gateway, cause: &str) {
    let alarm = eventually("the alarm", TIMEOUT, || gateway.alarm(LOST));
    assert_contains_all(
        &alarm.to_string(),
        &[cause, "edge-broker uplink resend central --missing"],
    );
}

#[test]
fn an_older_disk_at_central_raises_an_alarm_that_outlives_restarts() {
    let scratch = scratch();
    let [disk, image] = ["disk", "image"].map(|name| scratch.path().join(name));
    let start = at_one_address();
    let central = start(&disk);
    let setup = forwarding(Setup::fresh(), &central, "");
    let gateway = setup.start();
    forward(&gateway, &["kept"]);
    central.stop();
    tools::copy_folder(&disk, &image);
    let central = start(&disk);
    forward(&gateway, &["lost"]);
    assert_eq!(gateway.alarm(LOST), None);
    gateway.stop();
    central.stop();

    let central = start(&image);
    let gateway = setup.start();
    forward(&gateway, &["new"]);
    assert_eq!(central.values("mqtt"), ["kept", "new"]);
    expect_loss(&gateway, "truncated");
    gateway.kill9();
    let gateway = setup.start();
    expect_loss(&gateway, "truncated");
    gateway.command("central retry mqtt");
    wait_until("the alarm ends", TIMEOUT, || gateway.alarm(LOST).is_none());
    gateway.stop();
    let gateway = setup.start();
    forward(&gateway, &["last"]);
    assert_eq!(gateway.alarm(LOST), None);
}

#[test]
fn another_cluster_is_noticed_without_plans_too() {
    let scratch = scratch();
    let start = at_one_address();
    let central = start(&scratch.path().join("first"));
    let gateway = forwarding(Setup::fresh(), &central, "guarantee = 'at-least-once'").start();
    forward(&gateway, &["lost"]);
    central.stop();
    let central = start(&scratch.path().join("second"));
    forward(&gateway, &["new"]);
    assert_eq!(central.values("mqtt"), ["new"]);
    expect_loss(&gateway, "another cluster");
}

#[test]
fn a_topic_that_is_created_anew_is_noticed_on_the_same_connection_and_after_its_lease() {
    for (idle_s, cause) in [(0, "of mqtt"), (1, "created anew")] {
        let central = Gateway::fresh();
        let gateway =
            forwarding(Setup::fresh(), &central, &format!("idle_s_max = {idle_s}")).start();
        forward(&gateway, &["lost"]);
        central.kafka().ask(4, &deleting("mqtt"));
        central.kafka().create("mqtt", 1, &[]);
        std::thread::sleep(Duration::from_secs(idle_s));
        forward(&gateway, &["new"]);
        assert_eq!(central.values("mqtt"), ["new"]);
        expect_loss(&gateway, cause);
        assert_eq!(gateway.status()["forward"]["perhaps_twice"], 0);
    }
}

/// For each record at central, the place of the first one that has the same value in this header.
fn first_with_same(central: &Gateway, header: &str) -> Vec<usize> {
    let mut values = Vec::new();
    for batch in batches(&central.kafka().fetched(&fetching("mqtt", 0))) {
        for item in batch.records(1 << 20).unwrap() {
            let mut headers = item.unwrap().1.headers.into_iter();
            values.push(headers.find(|it| it.key == header).expect(header).value);
        }
    }
    let first = |value| values.iter().position(|it| it == value).unwrap();
    values.iter().map(first).collect()
}

#[test]
fn edge_id_is_equal_only_for_the_same_record_after_an_older_image_or_a_new_card() {
    let scratch = scratch();
    let [card, image, new] = ["card", "image", "new"].map(|name| scratch.path().join(name));
    let offline = Gateway::start(&card);
    offline.ask(&["publish", "plant/temp", "on"]);
    offline.stop();
    tools::copy_folder(&card, &image);
    let central = Gateway::fresh();
    let keys = "source_headers = true\n[site]\nname = 'north'";
    for dir in [card, image, new] {
        let gateway = forwarding(Setup::on(&dir), &central, keys).start();
        forward(&gateway, &["on"]);
    }
    assert_eq!(first_with_same(&central, "edge-src"), [0, 1, 0, 1, 0]);
    assert_eq!(first_with_same(&central, "edge-id"), [0, 1, 0, 3, 4]);
}
