//! Bad messages hold up no good ones, and what an uplink will never send is said.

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
