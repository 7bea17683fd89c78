//! Bad messages hold up no good ones, and what an uplink will never send is said.

use test_support::bridged::{Bridged, IN, OUT, Upstream};
use test_support::mqtt::Hello;
use test_support::presence::PRESENCE;

use super::*;

fn to(central: SocketAddr) -> String {
    format!("[central]\nbootstrap = ['{central}']\n{QUICK}")
}

#[test]
fn a_central_with_the_same_presence_topic_refuses_only_those_records() {
    let setup = || Setup::fresh().config(&format!("[mqtt]\n{PRESENCE}"));
    let central = setup().start();
    let gateway = setup().config(&to(central.kafka_address())).start();
    let _devices = ["a", "b", "c"].map(|id| gateway.connect(&Hello::v3(id)));
    wait_until("three are online", TIME, || gateway.log("mqtt").len() == 3);
    publish(&gateway, &["1", "2"]);
    gets(&central, &["1", "2"]);
    assert_eq!(gateway.log("_dead_letter").len(), 3);
    assert_contains(&gateway.command("central letters"), "mqtt.presence_topic");
    for line in ["letters", "retry mqtt"] {
        let [new, old] = ["uplink", "central"].map(|command| {
            let mut answer = gateway.json(&format!("{command} {line}"));
            // Two answers may round this time differently.
            if let Some(since_ms) = answer.get_mut("since_ms") {
                *since_ms = since_ms.is_i64().into();
            }
            answer
        });
        assert_eq!(new, old);
    }
    assert_eq!(gateway.json("uplink check central")["ok"], true);
}

#[test]
fn a_filter_in_topics_is_refused_and_a_name_without_a_topic_is_pointed_out() {
    let (broker, folder) = (Gateway::fresh(), scratch());
    let section = mqtt_uplink("cloud", broker.mqtt());
    let file = folder.path().join("filter.toml");
    std::fs::write(&file, format!("{section}topics = ['plant/#']")).unwrap();
    let refusal = broker.refusal(&["check-config", file.to_str().unwrap()]);
    assert_contains_all(&refusal, &["uplink[0].topics", "plant/#", "[[route]]"]);

    let gateway = Setup::fresh()
        .config(&(section + "topics = ['orders']"))
        .start();
    let warning = "matches no forwarded topic";
    assert_contains(&gateway.command("central check cloud"), warning);
    assert_contains(&uplink(&gateway, "cloud").to_string(), warning);
    gateway.command("topic create orders");
    assert!(!uplink(&gateway, "cloud").to_string().contains(warning));
}

const SMALL_LOG: &str =
    "[storage]\nbytes_max = '8MiB'\nslice_bytes = '1MiB'\ncompression = 'none'\n";

/// Publishes twice as much as `SMALL_LOG` holds.
fn overflow(gateway: &Gateway) {
    let mut camera = gateway.connect(&Hello::v5("camera"));
    for _ in 0..80 {
        wait_until("there is space", TIME, || {
            let id = camera.publish("camera/1", &vec![b'x'; 200_000], 1, false);
            camera.reason_of(id, TIME).unwrap() < 0x80
        });
    }
    raises(gateway, "messages.dropped");
}

#[test]
fn verify_names_the_messages_that_a_full_log_has_dropped_unsent() {
    let (address, folder) = (reserved_address(), scratch());
    let archive = format!("[[uplink]]\nname = 'usb'\nfolder = {:?}\n", folder.path());
    let (config, file) = (
        to(address) + &archive + SMALL_LOG,
        folder.path().join("a.toml"),
    );
    let gateway = Setup::fresh().config(&config).start();
    overflow(&gateway);
    let listener = format!("[[kafka.listener]]\naddress = '{address}'\n");
    let _central = Setup::fresh().listeners(&listener).start();
    std::fs::write(&file, config).unwrap();
    gateway.ask(&["uplink", "init", "usb", "--config", file.to_str().unwrap()]);
    for name in ["central", "usb"] {
        gateway.ask(&["uplink", "flush", name]);
        let verify = format!("verify --uplink {name}");
        assert_contains(&gateway.command(&verify), "left the log unsent");
        let dropped = gateway.json(&verify)["uplinks"][0]["dropped"].as_u64();
        assert!((30..80).contains(&dropped.unwrap()), "{name}: {dropped:?}");
    }
}

#[test]
fn a_retained_value_that_a_full_log_has_dropped_from_the_backlog_still_wins() {
    for (version, restarts) in [("5", false), ("3.1.1", true)] {
        let broker = Gateway::fresh();
        let lines = format!("{OUT}{IN}{SMALL_LOG}");
        let mut bridged = Bridged::start(Upstream::at(broker.mqtt(), version), &lines);
        broker.command("publish north/plant/valve open --retain");
        bridged.begin_outage();
        bridged
            .gateway
            .command("publish plant/valve closed --retain");
        overflow(&bridged.gateway);
        if restarts {
            bridged = bridged.restart_with("");
        }
        bridged.relay.bring_up();
        wait_until("the broker has the new value", TIME, || {
            broker.command("retained north/#").contains("closed")
        });
        let here = bridged.settle().here.concat();
        assert!(here.contains("closed") && !here.contains("open"), "{here}");
    }
}

#[test]
fn skip_passes_the_records_that_park_a_partition_and_a_later_one_parks_it_again() {
    let central = Setup::fresh()
        .config(&format!("[mqtt]\n{PRESENCE}"))
        .start();
    central.command("topic set mqtt max.message.bytes=2000");
    let config = to(central.kafka_address()) + "on_rejected = 'park'\ncompression = 'none'";
    let (gateway, large) = (Setup::fresh().config(&config).start(), "x".repeat(5000));
    publish(&gateway, &["1", &large, "2"]);
    gateway.command("publish presence/a rejected");
    publish(&gateway, &["3"]);
    let alarm = raises(&gateway, "topic.parked").to_string();
    assert_contains(&alarm, "edge-broker uplink skip central");
    assert_contains(
        &gateway.command("uplink skip central --dry-run"),
        "would try",
    );
    assert_contains(&gateway.command("uplink skip central"), "moved 2 messages");
    gets(&central, &["1", "2", "3"]);
    wait_until("the alarm ends", TIME, || {
        gateway.alarm("topic.parked").is_none()
    });
    publish(&gateway, &[&large]);
    raises(&gateway, "topic.parked");
    assert_eq!(gateway.values("_dead_letter").len(), 2);
}
