//! The retained messages of a broker upstream, after its gateway was restored from a backup.

use test_support::bridged::{OUT, Subscriber};
use test_support::gateway::ask_on;

use super::*;

#[test]
fn the_broker_gets_the_restored_values_once_and_keeps_those_of_in_lines() {
    let (broker, folder) = (Gateway::fresh(), scratch());
    let both_ways = "[[uplink.in]]\nfilter = 'plant/target'\nremote_prefix = 'north/'";
    let config = mqtt_uplink("cloud", broker.mqtt()) + OUT + both_ways;
    let gateway = Setup::fresh().config(&config).start();
    let retains = |at: &Gateway, value: &str| {
        wait_until(value, TIME, || at.command("retained #").contains(value));
    };
    let set = |state: &str, target: &str| {
        gateway.command(&format!("publish plant/press {state} --retain"));
        broker.command(&format!("publish north/plant/target {target} --retain"));
        retains(&gateway, target);
        gateway.command("uplink flush cloud");
        retains(&broker, state);
    };
    set("offline", "cool");
    gateway.command("publish plant/target cold --retain");
    gateway.command("uplink flush cloud");
    let backup = folder.path().join("a.ebk").display().to_string();
    gateway.ask(&["backup", &backup]);
    set("online", "warm");
    gateway.kill9();

    let data = folder.path().join("data");
    ask_on(&data, &["restore", &backup]);
    let setup = Setup::on(&data).config(&config);
    let restored = setup.start();
    retains(&broker, "offline");
    retains(&restored, "warm");
    retains(&broker, "warm");

    let mut there = Subscriber::new(broker.mqtt(), &["north/plant/press", "north/plant/mark"]);
    let mut until_mark = |gateway: &Gateway| {
        gateway.command("publish plant/mark 1");
        gateway.command("uplink flush cloud");
        there.until("north/plant/mark 1").concat()
    };
    until_mark(&restored);
    restored.stop();
    let restarted = setup.start();
    for _ in 0..2 {
        assert!(!until_mark(&restarted).contains("offline"));
    }
}
