//! A pair whose gateways have different files.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use test_support::bridged::{Subscriber, publisher};
use test_support::clock::DAY;
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{
    AGREED, Network, Referee, all_may_fail, follow_advice, has, publish, raises, sees_lead,
};
use test_support::raw_kafka::topics::batch;
use test_support::{assert_contains, eventually, reserved_address, wait_until};

/// The surroundings of a pair whose files the test edits.
struct Plant {
    network: Network,
    referee: Referee,
    central: String,
}

impl Plant {
    fn new() -> Plant {
        let network = Network::new();
        Plant {
            referee: network.referee(),
            network,
            central: reserved_address().to_string(),
        }
    }

    fn file(&self, number: u8, extension: &str) -> PathBuf {
        self.network.data(number).with_extension(extension)
    }

    fn write(&self, number: u8, settings: &str) {
        let referee = &self.referee.address;
        let listen = referee.replace(".9:", &format!(".{number}:"));
        let site = format!("[site]\nlisten = '{listen}'\nreferee = '{referee}'\n");
        fs::write(self.file(number, "toml"), site + settings).unwrap();
    }

    fn start(&self, number: u8, settings: &str) -> Gateway {
        self.write(number, settings);
        let at = |port| {
            self.referee
                .address
                .replace(".9:4883", &format!(".{number}:{port}"))
        };
        let doors = [
            "--mqtt",
            &at(1883),
            "--kafka",
            &at(9092),
            "--admin",
            &at(9883),
        ];
        let setup = Setup::on(&self.network.data(number)).args(&doors);
        let setup = setup.clock(self.network.machines.clocks(number));
        setup.file(&self.file(number, "toml")).start()
    }

    /// The leader and the follower.
    fn pair(&self, settings: [&str; 2]) -> [Gateway; 2] {
        let start = |number| self.start(number, settings[number as usize - 1]);
        let pair = self.network.site(start);
        pair.iter().for_each(|it| all_may_fail(it, 2));
        pair
    }

    fn reload(&self, number: u8, gateway: &Gateway, settings: &str) {
        self.write(number, settings);
        gateway.command("reload");
    }

    fn restart(&self, number: u8, gateway: Gateway, settings: &str) -> Gateway {
        gateway.stop();
        let gateway = self.start(number, settings);
        all_may_fail(&gateway, 2);
        gateway
    }

    fn start_central(&self) -> Gateway {
        let setup = Setup::fresh().args(&["--kafka", &self.central]);
        setup.clock(self.network.machines.clocks(3)).start()
    }

    fn central_section(&self) -> String {
        let keys = "retry_ms_max = 500\ndrain_jitter_s = 0\nlinger_ms = 0";
        format!("[central]\nbootstrap = ['{}']\n{keys}\n", self.central)
    }
}

/// Waits until the alarm names exactly these sections, and both gateways.
fn differs_in(gateway: &Gateway, sections: &str) {
    let message = eventually(&format!("an alarm about {sections}"), AGREED, || {
        let message = gateway.alarm("site.config")?["message"]
            .as_str()?
            .to_owned();
        message
            .ends_with(&format!("differ in {sections}"))
            .then_some(message)
    });
    assert_contains(&message, "gw1");
    assert_contains(&message, "gw2");
}

fn ends(gateway: &Gateway, code: &str) {
    wait_until(&format!("{code} ends"), AGREED, || {
        gateway.alarm(code).is_none()
    });
}

#[test]
fn one_alarm_names_each_section_that_differs_and_nothing_else() {
    let plant = Plant::new();
    let central = plant.central_section();
    let pair = plant.pair([&central; 2]);
    for (section, more) in [
        ("[central]", "topic = 'north.{topic}'"),
        ("central.include", "include = ['orders']"),
        (
            "[central.commands]",
            "commands = { allow = ['set/#'], topic = 'set' }",
        ),
        ("[[route]]", "[[route]]\nfilter = 'a/#'\ntopic = 'a'"),
        (
            "[[rule]]",
            "[[rule]]\nname = 'r'\nfrom = 'a'\nto = 'b'\nwhere = 'payload.a > 1'",
        ),
        ("storage.when_full", "[storage]\nwhen_full = 'refuse'"),
        (
            "mqtt.presence_topic",
            "[mqtt]\npresence_topic = 'p/{client}'",
        ),
        ("mqtt.withhold_copies", "[mqtt]\nwithhold_copies = false"),
    ] {
        plant.reload(2, &pair[1], &format!("{central}{more}"));
        pair.iter().for_each(|it| differs_in(it, section));
    }
    let harmless = "[storage]\nbytes_max = '1GiB'\n[mqtt]\nwithhold_copies = true";
    plant.reload(2, &pair[1], &format!("{central}{harmless}"));
    pair.iter().for_each(|it| ends(it, "site.config"));
}

#[test]
fn forwarded_messages_reach_every_subscriber_whichever_file_states_withhold_copies() {
    let plant = Plant::new();
    let pair = plant.pair(["", "[mqtt]\nwithhold_copies = true"]);
    let mut subscribers = pair
        .each_ref()
        .map(|it| Subscriber::new(it.mqtt(), &["hall/#"]));
    let address = pair[0].kafka_address();
    let forward = format!("[central]\nbootstrap = ['{address}']\ntopic = 'north.{{topic}}'\n");
    let north = Setup::fresh().config(&forward).start();
    publisher(north.mqtt()).publish_acked("hall/celsius", b"21");
    assert_eq!(subscribers[0].receive(), "hall/celsius 21");
    publisher(pair[0].mqtt()).publish_acked("hall/end", b"1");
    assert_eq!(subscribers[1].until("hall/end 1"), ["hall/celsius 21"]);
}

#[test]
fn users_and_rights_in_files_are_compared_without_hashes_paths_and_order() {
    let plant = Plant::new();
    let write = |number, salt: &str, users: &[&str], rights: &str| {
        let hash = format!("$7$101${}${}==", salt.repeat(16), "A".repeat(86));
        let lines = Vec::from_iter(users.iter().map(|user| format!("{user}:{hash}\n")));
        let [passwords, acl] = ["passwd", "acl"].map(|it| plant.file(number, it));
        fs::write(&passwords, lines.concat()).unwrap();
        fs::write(&acl, rights).unwrap();
        format!("[mqtt]\npassword_file = {passwords:?}\nacl_file = {acl:?}\n")
    };
    let rights = "user ann\ntopic a\ntopic b\n";
    let first = write(1, "A", &["ann", "bob"], rights);
    let pair = plant.pair([&first, &write(2, "B", &["ann"], rights)]);
    differs_in(&pair[0], "the users of password_file");
    write(2, "B", &["bob", "ann"], "user ann\ntopic a\ntopic read b\n");
    differs_in(&pair[0], "the rules of acl_file");
    write(
        2,
        "B",
        &["bob", "ann"],
        "# new\nuser ann\ntopic b\ntopic readwrite a\n",
    );
    pair.iter().for_each(|it| ends(it, "site.config"));
}

#[test]
fn different_referees_raise_the_alarm_and_stop_nothing() {
    let (network, elsewhere) = (Network::new(), Network::new());
    let referees = [network.referee(), elsewhere.referee()];
    let naming = |at: usize| format!("referee = '{}'\n", referees[at].address);
    let (first, second) = network.pair(&naming(0));
    second.stop();
    let second = network.start(2, &naming(1));
    differs_in(&first, "site.referee");
    differs_in(&second, "site.referee");
    publish(&second, "1");
    has(&first, &["1"]);
}

/// Gives the periodic work of the gateways the time to do harm.
fn let_ticks_pass() {
    std::thread::sleep(Duration::from_secs(3));
}

#[test]
fn the_forwarded_topics_change_only_by_a_reload_or_once_the_files_agree() {
    let plant = Plant::new();
    let file = |include: &str, forward: bool| {
        let route = format!("[[route]]\nfilter = 'raw'\ntopic = 'raw'\nforward = {forward}");
        format!(
            "{}include = ['{include}']\n{route}",
            plant.central_section()
        )
    };
    let (old, new) = (file("orders", false), file("wages", true));
    let (central, [first, second]) = (plant.start_central(), plant.pair([&old; 2]));
    let count = |topic| central.log_now(topic).map_or(0, |it| it.len());
    let arrive = |topic, all| wait_until(topic, AGREED, || count(topic) == all);
    let produce = |gateway: &Gateway| {
        let_ticks_pass();
        for topic in ["wages", "raw", "orders"] {
            gateway.kafka().produce(topic, &batch(&["1"])).unwrap();
        }
    };
    first.kafka().create("orders", 1, &[]);
    first.kafka().create("wages", 1, &[]);

    let second = plant.restart(2, second, &new);
    produce(&first);
    arrive("orders", 1);
    first.stop();
    sees_lead(&second, "gw2");
    raises(&second, "config.unapplied");
    produce(&second);
    arrive("orders", 2);
    assert_eq!((count("wages"), count("raw")), (0, 0));

    let first = plant.start(1, &new);
    arrive("wages", 2);
    arrive("raw", 2);
    ends(&first, "config.unapplied");
    ends(&second, "config.unapplied");
    produce(&second);
    arrive("wages", 3);
    assert_eq!(count("orders"), 2);
    first.stop();
    plant.reload(2, &second, &old);
    arrive("orders", 3);
}

#[test]
fn an_edit_before_a_restart_waits_for_a_reload_that_applies_nothing_stale() {
    let plant = Plant::new();
    let file = |include: &str, forward: bool| {
        let route = format!("[[route]]\nfilter = 'raw'\ntopic = 'raw'\nforward = {forward}");
        format!("{}include = [{include}]\n{route}", plant.central_section())
    };
    let stale = file("'wages'", true);
    let central = plant.start_central();
    let [first, second] = plant.pair([&stale; 2]);
    first.kafka().create("orders", 1, &[]);
    first.kafka().create("wages", 1, &[]);
    plant.reload(1, &first, &file("", true));
    first.wait_for_line("topic wages is no longer forwarded", AGREED);
    all_may_fail(&second, 2);
    first.kill9();
    sees_lead(&second, "gw2");
    let restart = |gateway: Gateway, settings: &str| {
        gateway.stop();
        let gateway = plant.start(2, settings);
        sees_lead(&gateway, "gw2");
        gateway
    };

    let second = restart(second, &stale);
    assert_eq!(second.alarm("config.unapplied"), None);
    assert_contains(&second.command("reload"), "no key has changed");

    let edited = file("'wages', 'orders'", false);
    let second = restart(restart(second, &edited), &edited);
    assert_contains(&second.command("reload --dry-run"), "topics orders, raw\n");
    let alarm = raises(&second, "config.unapplied");
    follow_advice(&second, &alarm);
    second.wait_for_line("topic orders goes to central", AGREED);
    for topic in ["wages", "raw", "orders"] {
        second.kafka().produce(topic, &batch(&["1"])).unwrap();
    }
    let count = |topic| central.log_now(topic).map_or(0, |it| it.len());
    wait_until("the order arrives", AGREED, || count("orders") == 1);
    let_ticks_pass();
    assert_eq!([count("wages"), count("raw")], [0, 0]);
    assert_eq!(second.alarm("config.unapplied"), None);
    assert_eq!(restart(second, &edited).alarm("config.unapplied"), None);
}

#[test]
fn messages_wait_for_a_central_that_only_the_dead_gateway_has() {
    let plant = Plant::new();
    let [first, second] = plant.pair([&plant.central_section(), ""]);
    publish(&first, "1");
    has(&second, &["1"]);
    first.kill9();
    sees_lead(&second, "gw2");
    publish(&second, "2");
    second.stop();
    let second = plant.start(2, "");
    sees_lead(&second, "gw2");
    plant.network.machines.run_for(9 * DAY, [&second]);
    let_ticks_pass();
    assert_eq!(second.values("mqtt"), ["1", "2"]);
    let alarm = raises(&second, "uplink.missing");
    assert_contains(&alarm.to_string(), "lacks 2 messages");

    plant.reload(2, &second, &plant.central_section());
    has(&plant.start_central(), &["1", "2"]);
    assert_eq!(second.status()["ledger"]["entries"], serde_json::json!([]));
}

#[test]
fn the_backlog_of_central_is_abandoned_once_no_file_has_it() {
    let plant = Plant::new();
    let [first, second] = plant.pair(["", &plant.central_section()]);
    publish(&first, "1");
    raises(&first, "uplink.missing");
    assert_eq!(first.alarm("uplink.abandoned"), None);
    plant.reload(2, &second, "");
    raises(&first, "uplink.abandoned");
    first.expect_counted("unsubscribed", 1);
    ends(&first, "uplink.missing");
}
