//! Quotas of users: one bucket for all connections and doors, which delays and never drops.
//!
//! The tests say how long something takes at least, and move the clock where it has to go on.

use std::time::{Duration, Instant};

use kafka_wire::Compression;
use kafka_wire::protocol::{
    ErrorCode, ProduceRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use serde_json::{Value, json};
use test_support::clock::{Clocks, DAY, HOUR};
use test_support::gateway::{Gateway, Setup, ask_on};
use test_support::mqtt::{Client, End, Hello, Packet, SOON};
use test_support::raw_kafka::text;
use test_support::raw_kafka::topics::{batch, batch_of, batches, fetching, producing, record};
use test_support::{
    assert_contains, assert_contains_all, needs_uptime, scratch, secret_file, wait_until,
};

/// A gateway whose clock the test moves, with the user anna.
struct Plant {
    gateway: Gateway,
    clocks: Clocks,
    password: String,
    _folder: tempfile::TempDir,
}

impl Plant {
    fn new(quota: &str) -> Plant {
        let folder = scratch();
        let clocks = Clocks::up_for(&folder.path().join("clocks"), DAY);
        let gateway = Setup::on(&folder.path().join("data"))
            .local_anonymous()
            .clock(&clocks)
            .start();
        Plant {
            password: gateway.add_user("anna", quota),
            gateway,
            clocks,
            _folder: folder,
        }
    }

    fn hello(&self, id: &str) -> Hello {
        let mut hello = Hello::v5(id).login("anna", &self.password);
        hello.keep_alive_s = 0;
        hello
    }

    fn connect(&self, id: &str) -> Client {
        self.gateway.connect(&self.hello(id))
    }

    fn kafka(&self) -> test_support::raw_kafka::Client {
        self.gateway.kafka().log_in("anna", &self.password)
    }

    /// The ids of the clients that `clients --all` shows as throttled.
    fn throttled(&self) -> Vec<Value> {
        let listed = self.gateway.json("clients --all -n 100");
        let all = listed["items"].as_array().unwrap().iter();
        let throttled = all.filter(|it| it["is_throttled"] == true);
        throttled.map(|it| it["client"].clone()).collect()
    }
}

/// The time that so many messages take at a rate, of which one second's worth may come at once.
fn at_least(messages: u64, per_s: u64) -> Duration {
    Duration::from_millis((messages - per_s - per_s.div_ceil(50)) * 1000 / per_s)
}

#[test]
fn ten_connections_share_one_rate_and_are_served_in_turn() {
    needs_uptime!();
    let plant = Plant::new("--messages-per-s 100");
    let mut clients = Vec::from_iter((0..10).map(|it| plant.connect(&format!("c{it}"))));
    // The first second's worth would go to whoever comes first.
    for _ in 0..100 {
        clients[0].publish("first", b"x", 0, false);
    }
    let begun = Instant::now();
    plant.gateway.signal(rustix::process::Signal::STOP);
    for (number, client) in clients.iter_mut().enumerate() {
        for _ in 0..40 {
            client.publish(&format!("flood/{number}"), b"x", 1, false);
        }
    }
    plant.gateway.signal(rustix::process::Signal::CONT);
    for client in &mut clients {
        assert!((0..40).all(|_| client.puback().1 < 0x80));
    }
    assert!(
        begun.elapsed() >= at_least(400, 100),
        "{:?}",
        begun.elapsed()
    );
    let log = plant.gateway.log("mqtt");
    assert_eq!(log.len(), 500);
    let middle = std::collections::BTreeSet::from_iter(log[220..320].iter().map(|it| &it.key));
    assert!(middle.len() >= 7, "{middle:?}");
}

#[test]
fn a_client_that_reconnects_for_each_message_gains_nothing_and_loses_nothing() {
    needs_uptime!();
    for qos in [0, 1] {
        let plant = Plant::new("--messages-per-s 25");
        let begun = Instant::now();
        for number in 0..100 {
            let mut client = plant.connect("script");
            match qos {
                0 => drop(client.publish("a", number.to_string().as_bytes(), 0, false)),
                _ => drop(client.publish_acked("a", number.to_string().as_bytes())),
            }
            client.disconnect();
        }
        let all = Vec::from_iter((0..100).map(|number| number.to_string()));
        wait_until("each is stored", SOON, || {
            plant.gateway.values("mqtt").len() == 100
        });
        assert_eq!(plant.gateway.values("mqtt"), all);
        assert!(
            begun.elapsed() >= at_least(100, 25),
            "{:?}",
            begun.elapsed()
        );
    }
}

#[test]
fn a_debt_holds_at_both_doors_and_for_nobody_else() {
    needs_uptime!();
    let plant = Plant::new("--publish-bytes-per-s 1KiB");
    let gateway = &plant.gateway;
    let mut camera = plant.connect("camera");
    camera.publish_acked("a", &vec![b'x'; 600 << 10]);
    camera.disconnect();

    let mut sensor = plant.connect("sensor");
    let id = sensor.publish("a", b"by MQTT", 1, false);
    let mut kafka = plant.kafka();
    let mut request = producing("mqtt", batch(&["by Kafka"]).bytes().clone());
    let mut impatient = plant.kafka();
    impatient.send(7, &request);
    request.timeout_ms = 3_600_000;
    kafka.send(9, &request);
    let mut reader = plant.connect("reader");
    reader.subscribe(&[("b", 1)]);
    gateway
        .connect(&Hello::v5("other"))
        .publish_acked("b", b"free");
    reader.expect_message("b", b"free", false);
    wait_until("all three wait", SOON, || plant.throttled().len() == 3);
    assert!(sensor.is_alive() && plant.throttled().contains(&json!("sensor")));
    plant.clocks.pass(Duration::from_secs(300));
    // The seconds that have really passed may follow the minutes.
    for (command, begins) in [
        ("clients", "now, 5 min"),
        ("status", "anna: throttled now, 5 min"),
    ] {
        assert_contains_all(&gateway.command(command), &[begins, " in all"]);
    }
    let metrics = [
        "edge_quota_throttled_seconds{user=\"anna\"} 3",
        "edge_mqtt_throttled_total 1\n",
    ];
    assert_contains_all(&gateway.get("/metrics").1, &metrics);
    let answer = impatient.receive::<ProduceRequest>(7);
    let code = ErrorCode(answer.responses[0].partition_responses[0].error_code);
    assert!(code == ErrorCode::REQUEST_TIMED_OUT && answer.throttle_time_ms > 200_000);
    assert_eq!(gateway.log("mqtt").len(), 2);

    plant.clocks.pass(Duration::from_secs(300));
    assert!(sensor.reason_of(id, SOON).unwrap() < 0x80);
    let answer = kafka.receive::<ProduceRequest>(9);
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
}

#[test]
fn a_produce_is_answered_at_once_and_a_new_connection_finds_its_debt() {
    let gateway = Gateway::fresh();
    gateway.command("group set anonymous --messages-per-s 1");
    gateway.command("topic create orders");
    let mut request = producing("orders", batch(&["1"; 601]).bytes().clone());
    request.timeout_ms = 3_600_000;
    let throttle_time_ms = gateway.kafka().ask(9, &request).throttle_time_ms;
    assert!(
        (590_000..=600_000).contains(&throttle_time_ms),
        "{throttle_time_ms}"
    );
    let mut next = gateway.kafka();
    next.send(9, &request);
    wait_until("it waits", SOON, || {
        gateway.json("clients --all")["items"][0]["is_throttled"] == true
    });
    assert_eq!(gateway.log("orders").len(), 601);
    gateway.command("group set anonymous --messages-per-s inherit");
    let answer = next.receive::<ProduceRequest>(9);
    assert_eq!(
        (answer.throttle_time_ms, gateway.log("orders").len()),
        (0, 1202)
    );
}

#[test]
fn a_fetch_is_cut_to_the_quota_and_empty_while_in_debt() {
    needs_uptime!();
    let plant = Plant::new("--fetch-bytes-per-s 1KiB");
    plant.gateway.command("topic create pictures");
    let picture = batch_of(Compression::None, &[record(vec![b'x'; 100 << 10])]);
    for _ in 0..3 {
        plant.kafka().produce("pictures", &picture).unwrap();
    }
    let fetch = |client: &mut test_support::raw_kafka::Client, offset| {
        let answer = client.ask(11, &fetching("pictures", offset));
        let data = &answer.responses[0].partitions[0];
        assert_eq!((data.error_code, data.high_watermark), (0, 3));
        (batches(data).len(), answer.throttle_time_ms / 50_000)
    };
    let mut consumer = plant.kafka();
    assert_eq!(fetch(&mut consumer, 0), (1, 1));
    assert_eq!(fetch(&mut consumer, 1), (0, 1));
    assert_eq!(fetch(&mut plant.kafka(), 1), (0, 1));
    assert_eq!(fetch(&mut plant.gateway.kafka(), 0), (3, 0));
    plant.clocks.pass(Duration::from_secs(100));
    assert_eq!(fetch(&mut consumer, 1), (1, 1));
}

#[test]
fn messages_at_qos_0_keep_their_client_id_or_are_counted() {
    needs_uptime!();
    let plant = Plant::new("--publish-bytes-per-s 1");
    let wait_with = |id| {
        let mut client = plant.connect(id);
        for _ in 0..5 {
            client.publish("a", &[0; 100], 0, false);
        }
        wait_until("it waits", SOON, || plant.throttled().contains(&json!(id)));
        client
    };
    wait_with("gone").disconnect();
    assert_eq!(
        Client::connack_code(plant.gateway.mqtt(), &plant.hello("gone")),
        0x97
    );
    wait_until("all five are taken", SOON, || {
        plant.clocks.pass(HOUR);
        plant.gateway.log("mqtt").len() == 5
    });
    plant.clocks.pass(HOUR);
    let _kicked = wait_with("kicked");
    plant.gateway.command("kick kicked");
    plant.gateway.expect_counted("qos0_overload", 4);
}

#[test]
fn clients_that_hang_up_leave_no_will_and_do_not_pile_up() {
    needs_uptime!();
    let plant = Plant::new("--publish-bytes-per-s 1");
    plant.connect("first").publish_acked("a", &[0; 1000]);
    for number in 0..64 {
        let hello = plant.hello(&format!("script-{number}"));
        let mut client = plant.gateway.connect(&hello.will("will", "gone", 1, false));
        client.publish("a", b"1", 1, false);
        client.disconnect();
    }
    wait_until("all wait", SOON, || plant.throttled().len() == 64);
    assert_eq!(
        Client::connack_code(plant.gateway.mqtt(), &plant.hello("next")),
        0x97
    );
    plant.gateway.command("kick script-0");
    plant
        .gateway
        .command("user set anna --publish-bytes-per-s 0");
    wait_until("all have ended", SOON, || {
        plant.gateway.json("clients")["total"] == 0
    });
    // A connection ends before its last message is committed.
    wait_until("all are stored", SOON, || {
        plant.gateway.log("mqtt").len() >= 64
    });
    let log = plant.gateway.log("mqtt");
    assert!(log.len() == 64 && log.iter().all(|it| it.key == "a"));
}

#[test]
fn only_a_user_who_may_manage_the_cluster_learns_which_users_there_are() {
    needs_uptime!();
    let plant = Plant::new("--publish $kafka/cluster");
    let request = kafka_wire::protocol::DescribeUserScramCredentialsRequest::default();
    let told = plant.kafka().ask(0, &request).results;
    assert_eq!(
        (told[0].user.as_str(), told[0].credential_infos.len()),
        ("anna", 2)
    );
    assert_eq!(plant.gateway.kafka().ask(0, &request).results, []);
}

#[test]
fn one_connection_too_many_is_refused_at_each_door() {
    needs_uptime!();
    let plant = Plant::new("--connections 2");
    let (mut first, kafka) = (plant.connect("first"), plant.kafka());
    let code = |hello: &Hello| Client::connack_code(plant.gateway.mqtt(), hello);
    assert_eq!(code(&plant.hello("third")), 0x97);
    assert_eq!(code(&Hello::v3("third").login("anna", &plant.password)), 3);
    let mut third = plant.gateway.kafka();
    third.ask(
        1,
        &SaslHandshakeRequest::default().with_mechanism(text("PLAIN")),
    );
    let login = format!("\0anna\0{}", plant.password).into();
    let answer = third.ask(
        2,
        &SaslAuthenticateRequest::default().with_auth_bytes(login),
    );
    assert_eq!(answer.error_code, ErrorCode::SASL_AUTHENTICATION_FAILED.0);
    assert_contains(
        answer.error_message.unwrap().as_str(),
        "quota of connections is 2",
    );
    assert_contains(
        &plant.gateway.command("clients --gone"),
        "too many connections",
    );

    // A device whose link broke has to be able to replace its dead connection.
    let _again = plant.connect("first");
    assert!(first.until_closed(SOON) != Err(End::Silent));
    drop(kafka);
    wait_until("a place is free", SOON, || code(&plant.hello("third")) == 0);
}

#[test]
fn a_quota_is_inherited_changes_no_right_and_survives_a_restore() {
    let folder = scratch();
    let line = format!("filed:$7$101${}${}==", "A".repeat(16), "A".repeat(86));
    let passwords = secret_file(&folder.path().join("passwords"), &line);
    let settings = format!("[mqtt]\npassword_file = {passwords:?}");
    let gateway = Setup::fresh().local_anonymous().config(&settings).start();
    gateway.command("group set default --messages-per-s 1000 --connections 9");
    gateway.command("group set anonymous --publish-bytes-per-s 1MiB");
    assert_contains_all(
        &gateway.command("group list"),
        &["not set", "publish 1MiB/s"],
    );
    let password = gateway.add_user("anna", "--fetch-bytes-per-s 64KiB");
    for hello in [Hello::v5("a"), Hello::v5("b").login("anna", &password)] {
        gateway.connect(&hello).publish_acked("any/topic", b"1");
    }
    gateway.command("group set slow --messages-per-s 5");
    gateway.command("group set quick --messages-per-s 50");
    gateway.command("user set anna --group slow --group quick --group default --connections 0");
    gateway.command("user set filed --connections 1");
    let limits = |gateway: &Gateway| {
        let users = gateway.json("user list");
        [0, 1].map(|at| users[at]["limits"].clone())
    };
    let expected = [
        json!({"messages_per_s": 50, "fetch_bytes_per_s": 65_536}),
        json!({"messages_per_s": 1000, "connections": 1}),
    ];
    assert_eq!(limits(&gateway), expected);
    assert_contains(
        &gateway.command("user list"),
        "50 messages/s, fetch 64KiB/s",
    );

    for (flag, value, words) in [
        ("--messages-per-s", "fast", "a whole number"),
        ("--messages-per-s", "1.5", "a whole number"),
        ("--publish-bytes-per-s", "1 apple", "64KiB"),
        ("--connections", "1000001", "at most 1000000"),
    ] {
        let refusal = gateway.refusal(&["user", "set", "anna", "--lock", flag, value]);
        assert_contains_all(&refusal, &[flag, value, words]);
    }
    assert_eq!(gateway.json("user list")[0]["locked"], false);

    let backup = folder.path().join("state.ebk").display().to_string();
    gateway.ask(&["backup", &backup, "--state"]);
    let data = folder.path().join("data");
    ask_on(&data, &["restore", &backup]);
    let restored = Setup::on(&data).local_anonymous().config(&settings).start();
    assert_eq!(limits(&restored), expected);
    restored.command("user remove anna");
    restored.command("group remove default");
    restored.command("user add anna");
    assert_eq!(limits(&restored), [Value::Null, json!({"connections": 1})]);
    restored
        .connect(&Hello::v5("a"))
        .publish_acked("any/topic", b"1");
}

#[test]
fn a_throttled_client_gets_its_commands_through_a_window_of_one() {
    let gateway = Setup::fresh().local_anonymous().start();
    let password = gateway.add_user("anna", "");
    let mut sender = gateway.connect(&Hello::v5("sender"));
    for qos in [1, 2] {
        gateway.command("user set anna --publish-bytes-per-s 1");
        let hello = Hello::v5(&format!("valve-{qos}")).login("anna", &password);
        let mut hello = hello.persistent();
        // This is a Receive Maximum of 1.
        hello.properties.extend([0x21, 0, 1]);
        let mut valve = gateway.subscriber(&hello, "set", qos);
        valve.publish("reading", &[b'x'; 1000], 0, false);
        let waiting = valve.publish("reading", b"waits", 1, false);
        for command in [b"1", b"2", b"3"] {
            let id = sender.publish("set", command, 2, false);
            sender.complete(id);
            let Packet::Publish { id, payload, .. } = valve.wait(Packet::is_publish) else {
                unreachable!()
            };
            assert_eq!(payload, command);
            if qos == 2 {
                valve.ack(0x50, id);
                valve.wait(|it| *it == Packet::Pubrel { id });
            }
            valve.ack(if qos == 2 { 0x70 } else { 0x40 }, id);
        }
        gateway.command("user set anna --publish-bytes-per-s 0");
        // A PUBREC that was taken twice would get another PUBREL first.
        assert!(matches!(valve.next(SOON), Ok(Packet::Puback { id, .. }) if id == waiting));
    }
}

/// librdkafka closes the connection when a request times out, and sends all open ones again.
#[test]
fn a_throttled_produce_whose_client_has_given_up_is_not_stored() {
    let gateway = Gateway::fresh();
    gateway.command("group set anonymous --messages-per-s 1");
    gateway.command("topic create orders");
    gateway
        .kafka()
        .produce("orders", &batch(&["debt"; 600]))
        .unwrap();
    let connections = || gateway.json("clients --all")["total"].clone();
    wait_until("that client is gone", SOON, || connections() == 0);
    for (acks, value) in [(-1, "comes again"), (0, "never comes again")] {
        let mut request = producing("orders", batch(&[value]).into_bytes());
        (request.acks, request.timeout_ms) = (acks, 3_600_000);
        let mut producer = gateway.kafka();
        (0..2).for_each(|_| producer.send(9, &request));
    }
    wait_until("both wait", SOON, || connections() == 2);
    gateway.command("group set anonymous --messages-per-s inherit");
    wait_until("both have ended", SOON, || {
        connections() == 0 && gateway.log("orders").len() >= 602
    });
    assert_eq!(gateway.values("orders")[600..], ["never comes again"; 2]);
}
