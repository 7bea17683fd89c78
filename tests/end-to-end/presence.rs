//! Presence: the last message about a client is true, whatever happens to it or to its gateway.

use std::time::{Duration, Instant};

use firmware_client::wire::down::Refusal;
use firmware_client::{Event, Level};
use kafka_wire::protocol::ErrorCode;
use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::clock::{Clocks, DAY, HOUR};
use test_support::commands::command;
use test_support::gateway::{Gateway, Setup, ask_on, program};
use test_support::mqtt::{Client, Hello, SOON};
use test_support::presence::{PRESENCE, await_state, equals_clients, history, retained};
use test_support::sensor::{KEY_HEX, Sensor};
use test_support::{assert_contains, assert_contains_all, needs_uptime, scratch, wait_until};

fn settings(more: &str) -> String {
    format!("[mqtt]\n{PRESENCE}{more}\n")
}

fn without_delay() -> Setup {
    Setup::fresh()
        .local_anonymous()
        .config(&settings("presence_delay_s = 0"))
}

/// A client that is not closed when time jumps.
fn patient(id: &str) -> Hello {
    let mut hello = Hello::v5(id);
    hello.keep_alive_s = 0;
    hello
}

/// Connects clients so that the gateway finds all of them at its door at once.
fn connect_together(gateway: &Gateway, ids: impl IntoIterator<Item: AsRef<str>>) -> Vec<Client> {
    gateway.signal(Signal::STOP);
    let clients = Vec::from_iter(ids.into_iter().map(|id| {
        let mut client = Client::raw(gateway.mqtt());
        client.send(&patient(id.as_ref()).packet());
        client
    }));
    gateway.signal(Signal::CONT);
    clients
}

#[test]
fn each_end_of_a_connection_has_its_reason() {
    let gateway = without_delay().start();
    let password = gateway.add_user("anna", "--publish a");
    let mut silent = Hello::v3("silent");
    silent.keep_alive_s = 1;
    let _silent = gateway.connect(&silent);
    let [polite, abrupt, _kicked, mut rude] = ["polite", "abrupt", "kicked", "rude"]
        .map(|id| gateway.connect(&Hello::v5(id).login("anna", &password)));
    let mut online = await_state(&gateway, "polite", "online");
    assert!(online["time_ms"].take().is_i64());
    let node = &gateway.status()["node"];
    let expected = json!({
        "online": true, "client": "polite", "user": "anna", "gateway": node, "time_ms": null,
    });
    assert_eq!(online, expected);

    polite.disconnect();
    drop(abrupt);
    gateway.command("kick kicked");
    rude.send(&[0, 0]);
    for (client, reason) in [
        ("polite", "disconnect"),
        ("abrupt", "closed"),
        ("kicked", "kicked"),
        ("rude", "error"),
        ("silent", "keep_alive"),
    ] {
        await_state(&gateway, client, reason);
        assert_eq!(history(&gateway, client), ["online", reason]);
    }
    assert_eq!(retained(&gateway)["silent"]["user"], Value::Null);
    assert_contains(
        &gateway.get("/metrics").1,
        "edge_mqtt_presence_messages_total 10\n",
    );
}

#[test]
fn reconnects_and_takeovers_cause_no_offline() {
    for (delay_s, reconnects) in [(0, false), (60, true)] {
        let setup = Setup::fresh().config(&settings(&format!("presence_delay_s = {delay_s}")));
        let gateway = setup.start();
        let mut client = gateway.connect(&Hello::v3("press-7").persistent());
        for round in 0..50 {
            if reconnects && round % 2 == 0 {
                client.disconnect();
            }
            client = gateway.connect(&Hello::v3("press-7").persistent());
        }
        let _witness = gateway.connect(&Hello::v3("witness"));
        await_state(&gateway, "witness", "online");
        assert_eq!(history(&gateway, "press-7"), ["online"]);
    }
}

#[test]
fn only_chosen_clients_have_it_and_each_id_is_one_level() {
    let chosen = settings("presence_clients = ['press*', 'edge-*']");
    let gateway = Setup::fresh().config(&chosen).start();
    let _others = ["", "mqttjs_1f"].map(|id| gateway.connect(&Hello::v5(id)));
    let mut reader = gateway.subscriber(&Hello::v5("reader"), "presence/+", 1);
    let _press = gateway.connect(&Hello::v5("press/7+#%\"\u{1}"));
    let (topic, payload, _) = reader.receive();
    assert_eq!(topic, "presence/press%2F7%2B%23%25\"%01");
    let message: Value = serde_json::from_slice(&payload).unwrap();
    assert_eq!(message["client"], "press/7+#%\"\u{1}");
    assert_eq!(retained(&gateway).len(), 1);
}

#[test]
fn a_client_that_died_in_the_power_cut_is_offline_two_minutes_after_the_start() {
    needs_uptime!();
    let folder = scratch();
    let clocks = Clocks::up_for(&folder.path().join("clocks"), DAY);
    let setup = Setup::on(&folder.path().join("data"))
        .local_anonymous()
        .clock(&clocks);
    let setup = setup.config(&settings(""));
    let gateway = setup.start();
    let password = gateway.add_user("anna", "--publish a");
    let _before = ["dead", "back"].map(|id| gateway.connect(&patient(id).login("anna", &password)));
    wait_until("both are online", SOON, || retained(&gateway).len() == 2);
    gateway.kill9();
    clocks.reboot_after(HOUR);
    let gateway = setup.start();
    clocks.pass(Duration::from_secs(60));
    let _back = gateway.connect(&patient("back"));
    wait_until("it is back", SOON, || history(&gateway, "back").len() == 2);
    assert_eq!(history(&gateway, "dead"), ["online"]);
    clocks.pass(Duration::from_secs(60));
    assert_eq!(
        await_state(&gateway, "dead", "gateway_lost")["user"],
        "anna"
    );
    assert_eq!(history(&gateway, "back"), ["online", "online"]);

    // Its week goes on after a restart, and a wrong date does not shorten it.
    clocks.pass(6 * DAY);
    gateway.command("publish clock/tick 1");
    gateway.stop();
    clocks.reboot_after(30 * DAY);
    let gateway = setup.start();
    assert_eq!(retained(&gateway)["back"]["reason"], "gateway_lost");
    let _witness = gateway.connect(&patient("witness"));
    await_state(&gateway, "witness", "online");
    assert_eq!(retained(&gateway).len(), 3);
    clocks.pass(DAY + HOUR);
    wait_until("the week is over", SOON, || {
        Vec::from_iter(retained(&gateway).into_keys()) == ["back", "witness"]
    });
}

#[test]
fn a_restored_gateway_ends_the_onlines_of_its_backup() {
    needs_uptime!();
    let folder = scratch();
    let gateway = without_delay().start();
    let _press = gateway.connect(&Hello::v5("press-7"));
    await_state(&gateway, "press-7", "online");
    let backup = folder.path().join("state.ebk").display().to_string();
    gateway.ask(&["backup", &backup, "--state"]);
    let data = folder.path().join("data");
    ask_on(&data, &["restore", &backup, "--as-new"]);
    let clocks = Clocks::up_for(&folder.path().join("clocks"), DAY);
    let restored = Setup::on(&data)
        .clock(&clocks)
        .config(&settings(""))
        .start();
    clocks.pass(HOUR);
    await_state(&restored, "press-7", "gateway_lost");
}

#[test]
fn random_client_ids_do_not_make_it_grow() {
    let limit = settings("presence_delay_s = 0\npresence_offline_max = 20");
    let gateway = Setup::fresh().config(&limit).start();
    let _press = gateway.connect(&Hello::v3("press-7"));
    for number in 0..300 {
        gateway
            .connect(&Hello::v3(&format!("app-{number}")))
            .leave();
    }
    wait_until("the oldest are cleared", SOON, || {
        let limits = &gateway.status()["devices"]["limits"];
        *limits == json!([{"key": "mqtt.presence_offline_max", "count": 280}])
            && retained(&gateway).len() == 21
    });
    equals_clients(&[&gateway]).unwrap();
    gateway.wait_for_line("mqtt.presence_clients", SOON);
}

#[test]
fn no_door_lets_a_client_publish_there() {
    let gateway = without_delay().args(&["--device", "127.0.0.1:0"]).start();
    let mut client = gateway.connect(&Hello::v5("liar"));
    await_state(&gateway, "liar", "online");
    for payload in ["{}", ""] {
        let id = client.publish("presence/liar", payload.as_bytes(), 1, true);
        assert_eq!(client.reason_of(id, SOON), Ok(0x87));
    }
    gateway.wait_for_line("mqtt.presence_topic", SOON);
    client.publish_acked("presence/liar/more", b"is an ordinary topic");
    let with_will = Hello::v5("other").will("presence/liar", "{}", 1, true);
    assert_eq!(Client::connack_code(gateway.mqtt(), &with_will), 0x87);

    let produced = gateway
        .kafka()
        .produce("mqtt", &command("presence/liar", "{}", 0, &[]));
    assert_eq!(produced, Err(ErrorCode::INVALID_RECORD));
    let ordinary = command("plant/valve", "{}", 0, &[]);
    gateway.kafka().produce("mqtt", &ordinary).unwrap();
    let refusal = gateway.refusal(&["publish", "presence/liar", "{}"]);
    assert_contains(&refusal, "mqtt.presence_topic");

    gateway.command(&format!("device add scale --key {KEY_HEX} --allow #"));
    let mut sensor = Sensor::new("scale");
    let topic = sensor.client.topic("presence/liar").unwrap();
    let number = sensor.client.publish(topic, b"", b"{}", Level::Disk, 0);
    sensor.drive_until(gateway.device(), |sensor| sensor.client.is_empty());
    let refused = Event::Refused(number.unwrap(), Refusal::NotPermitted);
    assert!(sensor.events.contains(&refused));
    assert_eq!(history(&gateway, "liar"), ["online"]);

    // An operator may clear it, and then the truth comes back.
    gateway.command("retained presence/liar --clear --yes");
    wait_until("the correction", SOON, || {
        history(&gateway, "liar") == ["online", "cleared", "online"]
    });
}

#[test]
fn devices_of_firmware_client_have_it_too() {
    let gateway = without_delay().args(&["--device", "127.0.0.1:0"]).start();
    let connect = |name| {
        gateway.command(&format!("device add {name} --key {KEY_HEX}"));
        let mut sensor = Sensor::new(name);
        sensor.drive_until(gateway.device(), |sensor| sensor.client.is_open());
        await_state(&gateway, name, "online");
        sensor
    };
    let [mut sleeper, mut unplugged, _revoked] = ["sleeper", "unplugged", "revoked"].map(connect);
    equals_clients(&[&gateway]).unwrap();
    sleeper.client.finish();
    sleeper.drive_until(gateway.device(), |sensor| sensor.client.is_idle());
    unplugged.cut();
    gateway.command("device revoke revoked");
    await_state(&gateway, "sleeper", "disconnect");
    await_state(&gateway, "unplugged", "closed");
    await_state(&gateway, "revoked", "kicked");
}

#[test]
fn a_reload_turns_it_on_moves_it_and_turns_it_off() {
    let folder = scratch();
    let file = folder.path().join("edge-broker.toml");
    std::fs::write(&file, "").unwrap();
    let gateway = Setup::fresh().file(&file).start();
    let _press = gateway.connect(&Hello::v5("press-7"));
    let topics = |gateway: &Gateway| {
        let listed = gateway.json("retained");
        let items = listed["items"].as_array().unwrap().iter();
        Vec::from_iter(items.map(|it| it["topic"].as_str().unwrap().to_owned())).join(" ")
    };
    for (template, topic) in [
        ("a/{client}", "a/press-7"),
        ("{client}/b", "press-7/b"),
        ("", ""),
    ] {
        std::fs::write(&file, format!("[mqtt]\npresence_topic = '{template}'")).unwrap();
        gateway.command("reload");
        wait_until(template, SOON, || topics(&gateway) == topic);
    }
    gateway
        .connect(&Hello::v5("free"))
        .publish_acked("press-7/b", b"1");

    std::fs::write(&file, "[mqtt]\npresence_topic = 'up/dev-{client}'").unwrap();
    let words = ["mqtt.presence_topic", "up/dev-{client}", "one whole level"];
    let checked = program()
        .args(["check-config", "--config"])
        .arg(&file)
        .output()
        .unwrap();
    assert!(!checked.status.success());
    assert_contains_all(&String::from_utf8_lossy(&checked.stderr), &words);
    assert_contains_all(&gateway.refusal(&["reload"]), &words);
    assert_eq!(topics(&gateway), "");
}

#[test]
fn a_message_that_its_topic_refuses_keeps_no_other_one_out() {
    let gateway = without_delay().start();
    gateway.command("topic set mqtt max.message.bytes=1024");
    let _clients = connect_together(&gateway, ["first", &"long".repeat(200), "last"]);
    await_state(&gateway, "first", "online");
    await_state(&gateway, "last", "online");
    assert_eq!(gateway.status()["devices"]["presence_messages"], 2);
    assert_contains(&gateway.said().join("\n"), "is published later");
}

#[test]
fn a_full_index_refuses_each_message_once_and_takes_it_when_there_is_room() {
    const CLIENTS: u64 = 20;
    let small = settings("retained_index_bytes_max = '64KiB'");
    let gateway = Setup::fresh().config(&small).start();
    let mut filler = gateway.connect(&patient(""));
    let is_full = (0..10_000).any(|number| {
        let id = filler.publish(&format!("filler/{number}"), b"1", 1, true);
        filler.reason_of(id, SOON) == Ok(0x97)
    });
    assert!(is_full);
    let refusals = || {
        let limits = &gateway.status()["devices"]["limits"];
        limits[0]["count"].as_u64().unwrap()
    };
    let (before, began) = (refusals(), Instant::now());
    let _clients = connect_together(&gateway, (0..CLIENTS).map(|at| format!("press-{at}")));
    wait_until("all are refused", SOON, || refusals() >= before + CLIENTS);
    let refused = refusals() - before;
    // Each is tried again every five seconds.
    let tries = 1 + began.elapsed().as_secs() / 4;
    assert!(refused <= tries * CLIENTS, "{refused} in {tries} tries");

    gateway.command("retained filler/# --clear --yes");
    wait_until("all are online", 2 * SOON, || {
        retained(&gateway).len() as u64 == CLIENTS
    });
}

#[test]
fn clients_that_return_together_share_their_syncs() {
    const CLIENTS: usize = 5000;
    test_support::raise_file_limit();
    let gateway = Setup::fresh().config(&settings("")).start();
    let commits = || gateway.status()["log"]["commits"].as_u64().unwrap();
    let before = commits();
    let mut clients = Vec::new();
    for first in (0..CLIENTS).step_by(100) {
        let ids = (first..first + 100).map(|number| format!("sensor-{number}"));
        clients.extend(connect_together(&gateway, ids));
        clients.last_mut().unwrap().next(SOON).unwrap();
    }
    wait_until("all are online", SOON, || {
        gateway.status()["devices"]["presence_messages"] == CLIENTS
    });
    let commits = commits() - before;
    assert!(commits < CLIENTS as u64 / 10, "{commits} commits");
    test_support::proved!("{CLIENTS} clients come online in {commits} commits");
}
