//! Messages of which their route can make no topic name.

use test_support::gateway::{Gateway, Setup};
use test_support::gateways::raises;
use test_support::mqtt::Hello;
use test_support::{assert_contains_all, scratch};

const CODE: &str = "route.fallback";
const BY_ROOM: &str = "[[route]]\nfilter = 'iot/+/#'\ntopic = 'iot.{1}'\n";
const REST_IS_LOCAL: &str = "[[route]]\nfilter = '#'\nforward = false\n";

#[test]
fn a_fallback_raises_an_alarm_only_if_it_changes_what_is_forwarded() {
    let central = Gateway::fresh();
    let folder = scratch();
    let file = folder.path().join("gateway.toml");
    std::fs::write(&file, BY_ROOM).unwrap();
    let setup = Setup::fresh().central(&central.kafka_address().to_string());
    let gateway = setup.args(&["--config", file.to_str().unwrap()]).start();
    let mut device = gateway.connect(&Hello::v3("device"));
    let mut publish_with = |routes: &[&str], mqtt_topic: &str| {
        std::fs::write(&file, routes.concat()).unwrap();
        gateway.command("reload");
        device.publish_acked(mqtt_topic, b"21");
    };
    let expect = |words: &[&str]| assert_contains_all(&raises(&gateway, CODE).to_string(), words);

    publish_with(&[BY_ROOM], "iot/Küche 2/temp");
    assert_eq!(gateway.alarm(CODE), None);
    publish_with(&[BY_ROOM, "forward = false\n"], "iot/Küche 2/temp");
    expect(&["despite forward = false"]);
    publish_with(&[BY_ROOM, REST_IS_LOCAL], "iot/Küche 2/temp");
    expect(&["iot/Küche 2/temp", "does not reach central"]);

    let fixed = "[[route]]\nfilter = 'iot/Küche 2/#'\ntopic = 'iot_kitchen'\n";
    publish_with(&[fixed, BY_ROOM, REST_IS_LOCAL], "iot/Küche 2/temp");
    assert_eq!(gateway.alarm(CODE), None);
    // For Kafka, `iot.kitchen` collides with `iot_kitchen`.
    publish_with(&[fixed, BY_ROOM, REST_IS_LOCAL], "iot/kitchen/temp");
    expect(&["iot/kitchen/temp", "does not reach central"]);
}
