//! Changes of the file that keep a backlog from its uplink.

use tempfile::TempDir;
use test_support::bridged::{Upstream, publish_numbers};
use test_support::raw_kafka::topics::batch;
use test_support::relay::Relay;

use super::*;

const ALARM: &str = "uplink.abandoned";

/// A configuration file and a data folder.
struct Plant(TempDir);

impl Plant {
    fn write(&self, text: &str) -> Setup {
        let file = self.0.path().join("gateway.toml");
        let doors = "[admin]\nhttp = '127.0.0.1:0'\n[[kafka.listener]]\naddress = '127.0.0.1:0'\n\
                     [[mqtt.listener]]\naddress = '127.0.0.1:0'\n";
        std::fs::write(&file, format!("{doors}{text}")).unwrap();
        Setup::on(&self.0.path().join("data")).file(&file)
    }

    fn reload(&self, gateway: &Gateway, text: &str) {
        self.write(text);
        gateway.command("reload");
    }
}

fn alarm_ends(gateway: &Gateway) {
    wait_until("the alarm ends", TIME, || gateway.alarm(ALARM).is_none());
}

/// Runs the first command of an alarm's remedy as it is printed.
fn take_remedy(gateway: &Gateway, alarm: &Value) {
    let mut commands = alarm["fix"].as_str().unwrap().split("edge-broker ");
    gateway.command(commands.nth(1).unwrap().split(';').next().unwrap());
}

#[test]
fn the_backlog_of_central_is_counted_when_a_named_uplink_takes_its_place() {
    for by_restart in [false, true] {
        let plant = Plant(scratch());
        let server = Gateway::fresh();
        let before = format!("[central]\nbootstrap = ['{}']\n", reserved_address());
        let mut gateway = plant.write(&before).start();
        publish(&gateway, &["1", "2", "3"]);
        let address = server.kafka_address();
        let after = format!("[[uplink]]\nname = 'hq'\nkafka = ['{address}']\n{QUICK}");
        if by_restart {
            gateway.kill9();
            gateway = plant.write(&after).start();
        } else {
            plant.reload(&gateway, &after);
        }
        let alarm = raises(&gateway, ALARM);
        assert_contains(&alarm.to_string(), "3 messages waited for central");
        gateway.expect_counted("unsubscribed", 3);
        publish(&gateway, &["4"]);
        gets(&server, &["4"]);
        match by_restart {
            true => take_remedy(&gateway, &alarm),
            false => drop(gateway.command("uplink resend hq --since 1h")),
        }
        assert_eq!(server.values("mqtt")[..4], ["4", "1", "2", "3"]);
        alarm_ends(&gateway);
    }
}

#[test]
fn a_topic_that_is_no_longer_taken_is_an_alarm_until_that_is_undone_or_accepted() {
    let plant = Plant(scratch());
    let before = format!(
        "[central]\ninclude = ['orders']\n[[route]]\nfilter = 'plant/#'\ntopic = 'plant'\n\
         forward = true\n[[uplink]]\nname = 'hq'\nkafka = ['{}']\ntopics = ['*']\n",
        reserved_address()
    );
    let gateway = plant.write(&before).start();
    publish(&gateway, &["1", "2"]);
    gateway.kafka().create("orders", 1, &[]);
    let orders = batch(&["1", "2"]);
    gateway.kafka().produce("orders", &orders).unwrap();
    let changes = [
        ("['*']", "['orders']", "no longer include plant"),
        ("true", "false", "plant is no longer forwarded"),
        ("include", "exclude", "orders is no longer forwarded"),
    ];
    for (round, (old, new, words)) in (1..).zip(changes) {
        plant.reload(&gateway, &before);
        alarm_ends(&gateway);
        lacks(&gateway, "hq", 4);
        plant.reload(&gateway, &before.replace(old, new));
        assert_contains_all(&raises(&gateway, ALARM).to_string(), &["2 messages", words]);
        gateway.expect_counted("unsubscribed", 2 * round);
    }
    take_remedy(&gateway, &raises(&gateway, ALARM));
    alarm_ends(&gateway);
}

/// A gateway that has five messages waiting for each of two `out` lines, and five for none.
struct Backlog {
    gateway: Gateway,
    server: Gateway,
    relay: Relay,
    plant: Plant,
    config: String,
}

impl Backlog {
    fn new() -> Backlog {
        let server = Gateway::fresh();
        let (relay, mut config) = Upstream::at(server.mqtt(), "5").relay();
        relay.take_down();
        config += "[[uplink.out]]\nfilter = 'plant/#'\n[[uplink.out]]\nfilter = 'yard/#'\n";
        let plant = Plant(scratch());
        let gateway = plant.write(&config).start();
        for topic in ["plant/a", "yard/a", "office/a"] {
            publish_numbers(gateway.mqtt(), topic, 0..5, 0);
        }
        Backlog {
            gateway,
            server,
            relay,
            plant,
            config,
        }
    }

    /// Applies a file with a typo, and lets the uplink pass the backlog and two more messages.
    fn mistype(&self, command: &str) -> Setup {
        let setup = self.plant.write(&self.config.replace("plant/", "plnat/"));
        self.gateway.command(command);
        assert_contains(&raises(&self.gateway, ALARM).to_string(), "5 messages");
        publish_numbers(self.gateway.mqtt(), "plant/a", 5..7, 0);
        self.relay.bring_up();
        lacks(&self.gateway, "up", 0);
        setup
    }

    /// The server gets so many messages of `plant/a` in order, and nothing twice.
    fn expect_sent(&self, count: usize) {
        wait_until("the messages arrive", TIME, || {
            self.server.log("mqtt").len() >= 5 + count
        });
        assert_eq!(self.gateway.json("uplink resend up --wait")["sent"], count);
        let mut log = self.server.log("mqtt");
        assert_eq!(log.len(), 5 + count);
        log.retain(|it| it.key == "plant/a");
        let numbers = log.iter().map(|it| it.value.parse::<usize>().unwrap());
        assert!(numbers.eq(0..count));
        alarm_ends(&self.gateway);
    }
}

#[test]
fn the_messages_that_a_trial_skipped_are_sent_when_it_goes_back() {
    for by_kill in [false, true] {
        let mut backlog = Backlog::new();
        let setup = backlog.mistype("reload --try 1h");
        if by_kill {
            stores_marks(&backlog.gateway);
            backlog.gateway.kill9();
            backlog.gateway = setup.start();
        } else {
            backlog.gateway.command("reload --try 1s");
        }
        backlog.expect_sent(7);
        assert!(!backlog.gateway.command("ledger").contains("unsubscribed"));
    }
}

#[test]
fn the_backlog_that_out_lines_abandon_is_counted_and_can_be_sent() {
    for is_kept_trial in [false, true] {
        let backlog = Backlog::new();
        let gateway = &backlog.gateway;
        if is_kept_trial {
            backlog.mistype("reload --try 1h");
            gateway.command("reload --keep");
        } else {
            backlog.mistype("reload");
        }
        gateway.expect_counted("unsubscribed", 5);
        let too_early = gateway.json("uplink resend up --abandoned");
        assert_eq!([&too_early["sent"], &too_early["skipped"]], [0, 5]);
        backlog.plant.reload(gateway, &backlog.config);
        take_remedy(gateway, &raises(gateway, ALARM));
        backlog.expect_sent(5);
        gateway.expect_counted("unsubscribed", 5);
    }
}
