//! The keys `alarm` and `clear`.

use test_support::bridged::{Subscriber, retained};
use test_support::gateway::Setup;
use test_support::raw_kafka::topics::deleting_records;
use test_support::{needs_uptime, scratch};

use super::{Machine, await_note, feed, rule, stored};

const HOT: &str = "[[rule]]\nname = 'hot'\nwhere = \"topic LIKE 'oven/%'\"\n\
                   alarm = 'payload.t > 80'\nclear = 'payload.t < 75'\n";

#[test]
fn an_alarm_lasts_until_it_is_cleared_also_across_a_kill() {
    let setup = Setup::fresh().config(HOT);
    let parts = [
        &["78", "81", "78", "null"][..],
        &["78", r#""off""#, "74", "78", "90"],
    ];
    let mut expected = Vec::new();
    for (readings, changes) in parts.into_iter().zip([["a false", "a true"]; 2]) {
        let gateway = setup.start();
        for reading in readings {
            feed(&gateway, &[&format!(r#"oven/a {{"t":{reading}}}"#)]);
        }
        expected.extend(changes);
        assert_eq!(stored(&gateway, "alarm/hot/oven/"), expected);
        gateway.kill9();
    }
    let gateway = setup.start();
    assert_eq!(
        retained(gateway.mqtt(), "alarm/#"),
        ["alarm/hot/oven/a true (retained)"]
    );
}

#[test]
fn alarm_wins_over_clear_and_each_element_has_its_own_topic() {
    let config = "[[rule]]\nname = 'hot'\nwhere = \"topic = 'tags'\"\neach = 'payload'\n\
                  key = 'item.id'\nalarm = 'item.t > 80'\nclear = 'item.ack'";
    let gateway = Setup::fresh().config(config).start();
    let lines = [
        r#"tags [{"id":"Freezer #2","t":90,"ack":true},{"id":"b","t":90}]"#,
        r#"tags [{"id":"Freezer #2","t":70,"ack":false},{"id":"b","ack":true}]"#,
    ];
    feed(&gateway, &lines);
    assert_eq!(
        stored(&gateway, "alarm/hot/"),
        ["Freezer %232 true", "b true", "b false"]
    );
}

#[test]
fn an_edit_of_the_key_clears_no_raised_alarm_whose_key_may_be_the_same() {
    let folder = scratch();
    let start = |key: &str| {
        let config = format!("{HOT}key = '{key}'");
        Setup::on(folder.path()).config(&config).start()
    };
    let gateway = start("payload.id");
    let readings = [
        ("gone", 90),
        ("cold", 20),
        ("same", 90),
        ("calm", 20),
        ("Other", 90),
    ];
    for (id, t) in readings {
        feed(&gateway, &[&format!(r#"oven/all {{"id":"{id}","t":{t}}}"#)]);
    }
    // The first two sensors have been silent for longer than retention.
    gateway.kafka().ask(2, &deleting_records("mqtt", 4));
    gateway.kill9();
    let gateway = start("lower(payload.id)");
    feed(&gateway, &[r#"oven/all {"id":"Other","t":90}"#]);
    let mut alarms = retained(gateway.mqtt(), "alarm/#");
    alarms.sort();
    let expected = ["calm false", "gone true", "other true", "same true"];
    assert_eq!(
        alarms,
        expected.map(|it| format!("alarm/hot/{it} (retained)"))
    );
}

#[test]
fn an_alarm_that_is_held_needs_its_condition_all_the_time() {
    needs_uptime!();
    let machine = Machine::new();
    let gateway = machine.start(&format!("{HOT}hold_s = 600"));
    for (reading, seconds) in [(70, 610), (85, 400), (78, 400), (85, 400)] {
        feed(&gateway, &[&format!(r#"oven/a {{"t":{reading}}}"#)]);
        machine.pass(seconds);
    }
    let mut panel = Subscriber::new(gateway.mqtt(), &["alarm/#"]);
    assert_eq!(panel.receive(), "alarm/hot/oven/a false (retained)");
    machine.pass(210);
    assert_eq!(panel.receive(), "alarm/hot/oven/a true (retained)");
}

#[test]
fn a_rule_that_waits_for_the_output_of_another_is_told_how_to_get_it() {
    let horn = |from: &str| {
        let keys = "where = \"topic LIKE 'alarm/%'\"\nexpiry_s = 0";
        rule("horn", "'horn'", keys).replace("'mqtt'", from)
    };
    let gateway = Setup::fresh().config(HOT).config(&horn("'mqtt'")).start();
    feed(&gateway, &[r#"oven/a {"t":90}"#]);
    await_note(&gateway, "horn: warning: another rule publishes");
    assert!(!gateway.command("rule list").contains("hot: warning"));

    let step = "[[rule]]\nname = 'step'\nwhere = \"topic LIKE 'oven/%'\"\nto = 'steps'\n\
                mqtt_topic = \"'alarm/' || topic\"\n";
    let gateway = Setup::fresh().config(step).config(&horn("'steps'")).start();
    let mut horn = Subscriber::new(gateway.mqtt(), &["horn"]);
    feed(&gateway, &["oven/a 90"]);
    assert_eq!(horn.receive(), "horn 90");
}
