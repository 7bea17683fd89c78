//! Rules that must fire again, keep their timers, or know their site.

use test_support::gateway::Setup;
use test_support::{assert_contains, needs_uptime};

use super::{Machine, OPEN_DOOR, WATCHDOG, feed, rule, stored};

const LEAK: &str = "deadband = { 'payload.leak' = 0 }\nheartbeat_s = 0\n\
                    payload = \"CASE WHEN payload.leak THEN 'OFF' END\"\n";
const WET: &str = r#"cellar {"leak":true}"#;
const DRY: &str = r#"cellar {"leak":false}"#;

#[test]
fn three_leaks_close_the_valve_three_times_also_across_restarts() {
    let setup = Setup::fresh().config(&rule("r", "'valve'", LEAK));
    let unknown = r#"cellar {"leak":"unavailable"}"#;
    for count in 1..=3 {
        let gateway = setup.start();
        feed(&gateway, &[WET, unknown, WET, DRY, DRY]);
        assert_eq!(stored(&gateway, "valve"), vec![" OFF"; count]);
        gateway.kill9();
    }
}

#[test]
fn three_lasting_leaks_close_the_valve_three_times_and_a_splash_does_not() {
    needs_uptime!();
    let machine = Machine::new();
    let gateway = machine.start(&rule("r", "'valve'", &format!("{LEAK}hold_s = 60")));
    for lines in [&[WET][..], &[DRY, WET], &[DRY, WET, DRY], &[WET]] {
        feed(&gateway, lines);
        machine.pass(61);
    }
    feed(&gateway, &[DRY]);
    assert_eq!(stored(&gateway, "valve"), [" OFF"; 3]);
}

#[test]
fn only_a_case_with_one_when_fires_again() {
    let on_80 = "deadband = { 'payload > 80' = 0 }\nheartbeat_s = 0\n";
    let gap = "payload = \"CASE WHEN payload > 80 THEN 'ON' WHEN payload < 75 THEN 'OFF' END\"";
    let drift = "deadband = { payload = 5 }\npayload = \"CASE WHEN payload > 80 THEN 'ON' END\"";
    let config = [
        rule("gap", "'gap'", &format!("{on_80}{gap}")),
        rule("topic", "CASE WHEN payload > 80 THEN 'hot' END", on_80),
        rule("drift", "'drift'", drift),
    ];
    let gateway = Setup::fresh().config(&config.concat()).start();
    feed(&gateway, &["t 81", "t 78", "t 82", "t 78", "t 74"]);
    assert_eq!(stored(&gateway, "gap"), [" ON", " OFF"]);
    assert_eq!(stored(&gateway, "hot"), [" 81", " 82"]);
    // A reading below the threshold does not become the value that the next one is compared with.
    feed(&gateway, &["t 79", "t 81"]);
    assert_eq!(stored(&gateway, "drift"), [" ON", " ON"]);
}

#[test]
fn timers_survive_an_edit_of_where_except_for_the_topics_that_it_excludes() {
    needs_uptime!();
    let machine = Machine::new();
    let file = machine.folder.path().join("rules.toml");
    let config = format!("{WATCHDOG}{OPEN_DOOR}");
    std::fs::write(&file, &config).unwrap();
    let setup = Setup::on(&machine.folder.path().join("data")).clock(&machine.clocks);
    let gateway = setup.args(&["--config", file.to_str().unwrap()]).start();
    let sensors = [
        "plant/dead 1",
        "plant/gone 1",
        "door/a open",
        "door/gone open",
    ];
    feed(&gateway, &sensors);

    let config = config.replace("/%'", "/%' AND topic_level(2) <> 'gone'");
    std::fs::write(&file, &config).unwrap();
    assert_contains(&gateway.command("reload"), "watchdog keeps its timers");
    feed(&gateway, &["other 1"]);
    machine.pass(301);
    feed(&gateway, &["plant/new 1"]);
    let expected = ["dead false", "gone false", "dead true", "new false"];
    assert_eq!(stored(&gateway, "silent/plant/"), expected);
    assert_eq!(stored(&gateway, "alarm/door/"), ["a true"]);

    std::fs::write(&file, config.replace("'silent/'", "'quiet/'")).unwrap();
    assert_contains(&gateway.command("reload"), "watchdog drops its timers");
}

#[test]
fn expressions_know_the_name_of_the_site() {
    let keys = "select = 'site, payload AS t'\nwhere = \"site = 'north'\"\n[site]\nname = 'north'";
    let config = rule("r", "site || '/alarm/' || topic", keys);
    let gateway = Setup::fresh().config(&config).start();
    feed(&gateway, &["oven 81"]);
    let expected = [r#"alarm/oven {"site":"north","t":81}"#];
    assert_eq!(stored(&gateway, "north/"), expected);
}
