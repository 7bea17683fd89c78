//! `uplink resend`, with a second gateway as the server.

mod lost;
mod newer;

use std::ops::Range;
use std::path::Path;

use kafka_wire::Record;
use test_support::bridged::{
    OUT, Subscriber, Upstream, dead_letters, numbered, publish_numbers, publisher,
};
use test_support::gateway::ask_on;
use test_support::process::Process;
use test_support::raw_kafka::topics::{deleting, deleting_records};
use test_support::relay::{Link, Relay};

use super::*;

/// Central, and a gateway that forwards the topic `t` to it.
fn with_central(settings_there: &[(&str, &str)]) -> (Gateway, Gateway) {
    let central = Gateway::fresh();
    central.kafka().create("t", 1, settings_there);
    let gateway = Setup::fresh().config(&to(central.kafka_address())).start();
    gateway.command("topic create t --partitions 1");
    (central, gateway)
}

fn to(central: SocketAddr) -> String {
    format!("[central]\nbootstrap = ['{central}']\n{QUICK}")
}

/// A Kafka listener that names the address of a relay as its own.
fn listener_behind(relay: SocketAddr, address: SocketAddr) -> String {
    format!("[[kafka.listener]]\naddress = '{address}'\nadvertised = '{relay}'\n")
}

/// Makes a backup, lets the gateway go on, stops it, and restores the backup into a new folder.
fn restore_after(gateway: Gateway, folder: &Path, goes_on: impl FnOnce(&Gateway)) -> Setup {
    let [backup, data] = ["gateway.ebk", "restored"].map(|name| folder.join(name));
    stores_marks(&gateway);
    gateway.ask(&["backup", backup.to_str().unwrap()]);
    goes_on(&gateway);
    gateway.stop();
    ask_on(&data, &["restore", backup.to_str().unwrap()]);
    Setup::on(&data)
}

/// The output of a command that ends with 1.
fn incomplete(gateway: &Gateway, line: &str) -> String {
    let out = gateway.run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(out.status.code(), Some(1), "{out:?}");
    String::from_utf8(out.stdout).unwrap()
}

fn write(gateway: &Gateway, records: &[Record]) {
    let batch = batch_of(Compression::None, records);
    gateway.kafka().produce("t", &batch).unwrap();
}

fn keyed(keys: Range<usize>, value: usize) -> Vec<Record> {
    let one = |key: usize| Record {
        key: Some(key.to_string().into()),
        ..record(value.to_string())
    };
    keys.map(one).collect()
}

fn in_background(data: &Path, line: &str) -> Process {
    let mut command = program();
    command.args(line.split(' ')).arg("--data").arg(data);
    Process::merged(&mut command)
}

#[test]
fn missing_messages_are_sent_once_and_a_period_is_sent_whole() {
    let (central, gateway) = with_central(&[]);
    let mut records = keyed(0..60, 0);
    for old in &mut records[..10] {
        old.timestamp_ms -= 7_200_000;
    }
    records.chunks(10).for_each(|some| write(&gateway, some));
    lacks(&gateway, "central", 0);
    central.kafka().ask(5, &deleting("t"));
    central.kafka().create("t", 1, &[]);
    let every_other: Vec<_> = records.iter().step_by(2).cloned().collect();
    write(&central, &every_other);

    let dry = gateway.command("uplink resend central --missing --dry-run");
    assert_contains(&dry, "central: would send 30 messages");
    assert_eq!(central.log("t").len(), 30);
    let done = gateway.json("uplink resend central --missing");
    assert_eq!([&done["sent"], &done["may_repeat"]], [30, 0]);
    let log = central.log("t");
    let mut keys: Vec<u32> = log.iter().map(|it| it.key.parse().unwrap()).collect();
    keys.sort_unstable();
    assert_eq!(keys, Vec::from_iter(0..60));
    assert_eq!(gateway.json("uplink resend central --missing")["sent"], 0);

    publish(&gateway, &["of another topic"]);
    lacks(&gateway, "central", 0);
    let said = gateway.command("uplink resend central --since 1h --topic t");
    assert_contains_all(&said, &["sent 50 messages", "50 may repeat"]);
    assert_eq!(central.log("t").len(), 110);
    assert_eq!(central.log("mqtt").len(), 1);
}

/// cloudyr/aws.sqs#17: each further try adds a dead letter. c-datculescu/amqp-base#39: the headers
/// of the letter go along.
#[test]
fn a_dead_letter_is_sent_once_even_if_its_original_is_gone() {
    let (central, gateway) = with_central(&[("max.message.bytes", "2000")]);
    let noise = || String::from_iter((0..9000).map(|_| fastrand::alphanumeric()));
    let values = [noise(), "small".into(), noise()];
    for value in &values {
        write(&gateway, &[record(value.clone())]);
    }
    dead_letters(&gateway, 2);
    lacks(&gateway, "central", 0);
    let out = gateway.run(&["uplink", "resend", "central", "--dead-letters"]);
    assert_contains(&String::from_utf8_lossy(&out.stdout), "2 refused");
    assert_eq!(out.status.code(), Some(1));
    assert_eq!(gateway.log("_dead_letter").len(), 2);

    central.command("topic set t max.message.bytes=100000");
    gateway.kafka().ask(1, &deleting_records("t", 1));
    gateway.command("topic create other");
    for (more, count) in [(" --topic other", 0), (" --dry-run", 2), ("", 2), ("", 0)] {
        let done = gateway.json(&format!("uplink resend central --dead-letters{more}"));
        assert_eq!(done["sent"], count, "{more}: {done}");
    }
    assert_eq!(central.values("t"), ["small", &values[0], &values[2]]);
    assert!(!central.command("tail t -e --json").contains("edge-error"));
}

#[test]
fn an_older_value_never_follows_a_newer_one_in_a_topic_that_central_compacts() {
    let (central, gateway) = with_central(&[("cleanup.policy", "compact")]);
    write(&gateway, &keyed(0..2000, 0));
    write(&gateway, &keyed(0..500, 1));
    lacks(&gateway, "central", 0);
    let done = gateway.json("uplink resend central --since 1h");
    assert_eq!([&done["sent"], &done["superseded"]], [2000, 500]);
    assert_values_never_fall(&central);
}

/// The job has to connect over a slow link after it has chosen its records. Live forwarding is
/// connected already, and would overtake it.
#[test]
fn a_new_value_waits_for_an_older_one_that_is_on_its_way() {
    let central = Gateway::fresh();
    central.kafka().create("t", 1, &[]);
    let link = Link::Far(Duration::from_millis(300));
    let relay = Relay::start(reserved_address(), central.kafka_address(), link);
    let config = format!("[central]\nbootstrap = ['{}']\n{QUICK}", relay.address);
    let gateway = Setup::fresh().config(&config).start();
    gateway.command("topic create t --partitions 1");
    gateway.command("topic set t cleanup.policy=compact");
    write(&gateway, &keyed(0..20, 0));
    lacks(&gateway, "central", 0);
    std::thread::scope(|scope| {
        scope.spawn(|| gateway.command("uplink resend central --since 1h"));
        for key in 0..20 {
            write(&gateway, &keyed(key..key + 1, 1));
            std::thread::sleep(Duration::from_millis(100));
        }
    });
    lacks(&gateway, "central", 0);
    assert_values_never_fall(&central);
}

fn assert_values_never_fall(central: &Gateway) {
    let mut newest = [0; 2000];
    for stored in central.log("t") {
        let known = &mut newest[stored.key.parse::<usize>().unwrap()];
        let value: usize = stored.value.parse().unwrap();
        assert!(
            value >= *known,
            "{value} follows {known} for {}",
            stored.key
        );
        *known = value;
    }
}

#[test]
fn an_older_retained_message_does_not_replace_a_newer_one() {
    let server = Gateway::fresh();
    let (_relay, config) = Upstream::at(server.mqtt(), "5").relay();
    let gateway = Setup::fresh().config(&(config + OUT)).start();
    let mut device = publisher(gateway.mqtt());
    device.retain_acked("plant/valve", b"off");
    device.publish_acked("office/door", b"open");
    device.retain_acked("plant/valve", b"ON");
    lacks(&gateway, "up", 0);
    let mut there = Subscriber::new(server.mqtt(), &["north/#"]);
    let newest = "north/plant/valve ON (retained)";
    assert_eq!(there.receive(), newest);
    assert_eq!(gateway.json("uplink resend up --since 1h")["sent"], 2);
    assert_eq!(there.take(2), ["north/plant/valve off", newest]);

    let mistakes = [
        ("up --missing", "uplink resend up --since"),
        ("pu --since 1h", "use one of: up"),
        ("up --since 1h --topic mqt", "mqtt"),
        ("up --since soon", "--since"),
        ("up --missing --dead-letters", "cannot be used with"),
        ("up", "--dead-letters"),
    ];
    for (flags, words) in mistakes {
        let line = format!("uplink resend {flags}");
        let out = gateway.run(&line.split(' ').collect::<Vec<_>>());
        assert!(!out.status.success());
        assert_contains(&String::from_utf8_lossy(&out.stderr), words);
    }
}

#[test]
fn a_resend_outlives_the_command_and_the_gateway() {
    const COUNT: usize = 4000;
    let server = Gateway::fresh();
    let relay = Relay::start(reserved_address(), server.mqtt(), Link::Far(Duration::ZERO));
    let folder = scratch();
    let data = folder.path().join("data");
    let setup = Setup::on(&data);
    let gateway = setup.start();
    publish_numbers(gateway.mqtt(), "plant/count", 0..COUNT, 200);
    gateway.stop();
    let setup = setup.config(&mqtt_uplink("up", relay.address));
    let gateway = setup.start();
    publish(&gateway, &["live"]);
    gets(&server, &["live"]);
    lacks(&gateway, "up", 0);

    relay.cut_silently_after(600_000);
    let command = in_background(&data, "uplink resend up --since 1h");
    wait_until("the link is cut", TIME, || relay.has_cut());
    relay.take_down();
    drop(command);
    let refusal = gateway.refusal(&["uplink", "resend", "up", "--dead-letters"]);
    assert_contains(&refusal, "uplink resend up --cancel");
    assert_contains(&uplink(&gateway, "up").to_string(), "sending again");
    gateway.kill9();
    assert!((1500..COUNT).contains(&server.log("mqtt").len()));

    relay.bring_up();
    let gateway = setup.start();
    assert_eq!(gateway.json("uplink resend up --wait")["sent"], COUNT + 1);
    let mut values = server.values("mqtt");
    assert!(values.len() <= COUNT + 1002, "it began anew");
    values.sort_unstable();
    values.dedup();
    assert_eq!(values.len(), COUNT + 1);

    relay.take_down();
    let mut command = in_background(&data, "uplink resend up --since 1h");
    let waits = |lines: &[String]| lines.iter().position(|it| it.contains("up: waiting"));
    command.until("it says why it waits", waits);
    assert_eq!(gateway.json("uplink resend up --cancel")["cancelled"], true);
    let mut there = Subscriber::new(server.mqtt(), &["plant/#"]);
    relay.bring_up();
    publish_numbers(gateway.mqtt(), "plant/after", 0..2, 0);
    assert_eq!(there.take(2), numbered("plant/after", 0..2));
}
