//! Rules that decode Sparkplug B.

use test_support::bridged::{publisher, retained};
use test_support::gateway::{Gateway, Setup};
use test_support::raw_kafka::topics::deleting_records;
use test_support::scratch;
use test_support::sparkplug::{Metric, born, data, payload};

use super::{await_note, feed};

const VALUES: &str = "[[rule]]\nname = 'values'\nto = 'values'\ndecode = 'sparkplug'\n\
                      each = 'payload.metrics'\nwhere = \"topic_level(3) NOT LIKE '%BIRTH'\"\n\
                      key = 'item.name'\nselect = 'item.value AS v'\n";

fn send(gateway: &Gateway, messages: &[(&str, &[Metric<'_>])]) {
    let mut node = publisher(gateway.mqtt());
    for (topic, metrics) in messages {
        node.publish_acked(&format!("spBv1.0/plant/{topic}"), &payload(metrics));
    }
}

fn values(gateway: &Gateway) -> Vec<String> {
    feed(gateway, &[]);
    let all = gateway.log("values").into_iter();
    all.map(|it| format!("{} {}", it.key, it.value)).collect()
}

#[test]
fn names_come_from_the_last_births_which_outlast_a_kill_and_retention() {
    let setup = Setup::fresh().config(VALUES);
    let gateway = setup.start();
    send(
        &gateway,
        &[
            ("NBIRTH/a", &[born("Volts", 1)]),
            ("DBIRTH/a/pump", &[born("Flow", 1)]),
            ("NBIRTH/ab", &[born("Other", 1)]),
            ("DBIRTH/ab/pump", &[born("Speed", 1)]),
        ],
    );
    feed(&gateway, &["spBv1.0/STATE/scada {\"online\":true}"]);
    gateway.kafka().ask(2, &deleting_records("mqtt", 5));
    gateway.kill9();
    let gateway = setup.start();
    send(
        &gateway,
        &[
            ("NDATA/a", &[data(1, -230), data(2, 1)]),
            ("DDATA/a/pump", &[data(1, 12)]),
            ("DCMD/a/pump", &[data(1, 99)]),
            ("NBIRTH/a", &[born("Amps", 1)]),
            ("DDATA/a/pump", &[data(1, 13)]),
            ("NDATA/a", &[data(1, 4)]),
            ("DDATA/ab/pump", &[data(1, 5)]),
        ],
    );
    let expected = [
        r#"Volts {"v":-230}"#,
        r#"Flow {"v":12}"#,
        r#"Amps {"v":4}"#,
        r#"Speed {"v":5}"#,
    ];
    assert_eq!(values(&gateway), expected);
    await_note(&gateway, "2 in all, because no birth has given their name");
}

#[test]
fn a_new_rule_reads_the_births_from_before_its_start() {
    let folder = scratch();
    let gateway = Setup::on(folder.path()).start();
    send(
        &gateway,
        &[
            ("NBIRTH/a", &[born("Old", 1)]),
            ("DBIRTH/a/gone", &[born("Gone", 1)]),
            ("NBIRTH/a", &[born("Volts", 1)]),
            ("DBIRTH/a/pump", &[born("Flow", 1)]),
        ],
    );
    gateway.kill9();
    let gateway = Setup::on(folder.path()).config(VALUES).start();
    feed(&gateway, &[]);
    send(
        &gateway,
        &[
            ("NDATA/a", &[data(1, 1)]),
            ("DDATA/a/gone", &[data(1, 2)]),
            ("DDATA/a/pump", &[data(1, 3)]),
        ],
    );
    assert_eq!(values(&gateway), [r#"Volts {"v":1}"#, r#"Flow {"v":3}"#]);
}

#[test]
fn a_historical_value_is_stored_and_changes_no_alarm() {
    let alarm = "[[rule]]\nname = 'high'\ndecode = 'sparkplug'\neach = 'payload.metrics'\n\
                 key = 'item.name'\nalarm = 'item.value > 100'\n\
                 [[route]]\nfilter = 'alarm/#'\ntopic = 'alarms'\n";
    let gateway = Setup::fresh().config(VALUES).config(alarm).start();
    let historical = Metric {
        is_historical: true,
        ..data(1, 200)
    };
    send(
        &gateway,
        &[
            ("NBIRTH/a", &[born("Volts", 1)]),
            ("NDATA/a", &[data(1, 7), historical]),
        ],
    );
    assert_eq!(values(&gateway), [r#"Volts {"v":7}"#, r#"Volts {"v":200}"#]);
    assert_eq!(gateway.values("alarms"), ["false"]);
}

const HIGH: &str = "[[rule]]\nname = 'high'\ndecode = 'sparkplug'\neach = 'payload.metrics'\n\
                    alarm = 'item.value > 100'\n";

fn born_high(name: &str, alias: u64) -> Metric<'_> {
    Metric {
        value: 200,
        ..born(name, alias)
    }
}

/// The retained messages below `alarm`, once the rules have read all input.
fn alarms(gateway: &Gateway) -> Vec<String> {
    feed(gateway, &[]);
    let mut all = retained(gateway.mqtt(), "alarm/#");
    all.sort();
    Vec::from_iter(all.iter().map(|it| it.replace(" (retained)", "")))
}

#[test]
fn data_ends_the_alarm_that_a_birth_has_raised_unless_its_quality_is_bad() {
    let gateway = Setup::fresh().config(HIGH).start();
    let bad = Metric {
        quality: Some(0),
        ..data(2, 0)
    };
    send(
        &gateway,
        &[
            ("NBIRTH/a", &[born_high("Volts", 1)]),
            (
                "DBIRTH/a/pump",
                &[born_high("Flow", 1), born_high("Heat", 2)],
            ),
            ("DDATA/a/pump", &[data(1, 5), bad]),
        ],
    );
    let expected = [
        "alarm/high/plant/a/Volts true",
        "alarm/high/plant/a/pump/Flow false",
        "alarm/high/plant/a/pump/Heat true",
    ];
    assert_eq!(alarms(&gateway), expected);
}

#[test]
fn a_bad_metric_switches_no_heater_on() {
    let heater = "[[rule]]\nname = 'heater'\ndecode = 'sparkplug'\neach = 'payload.metrics'\n\
                  publish = \"'heater/set'\"\nexpiry_s = 0\n\
                  payload = \"CASE WHEN item.value > 20 THEN 'OFF' ELSE 'ON' END\"\n\
                  [[route]]\nfilter = 'heater/#'\ntopic = 'commands'\n";
    let gateway = Setup::fresh().config(heater).start();
    let bad = Metric {
        quality: Some(0),
        ..data(1, 30)
    };
    send(
        &gateway,
        &[
            ("NBIRTH/a", &[born_high("Temp", 1)]),
            ("NDATA/a", &[bad, data(1, 25), data(1, 15)]),
        ],
    );
    feed(&gateway, &[]);
    assert_eq!(gateway.values("commands"), ["OFF", "OFF", "ON"]);
}

#[test]
fn a_rule_that_gets_other_keys_clears_its_old_alarms_and_keeps_its_births() {
    let folder = scratch();
    let start = |keys: &str| {
        Setup::on(folder.path())
            .config(&(HIGH.to_owned() + keys))
            .start()
    };
    let gateway = start("key = 'topic'");
    send(&gateway, &[("NBIRTH/a", &[born_high("Volts", 1)])]);
    assert_eq!(alarms(&gateway), ["alarm/high/spBv1.0/plant/NBIRTH/a true"]);
    // Only the retained copy of the alarm is left.
    gateway.kafka().ask(2, &deleting_records("mqtt", 2));
    publisher(gateway.mqtt()).retain_acked("alarm/high/foreign", b"true");
    gateway.kill9();
    let expected = ["alarm/high/foreign true", "alarm/high/plant/a/Volts true"];
    let gateway = start("");
    send(&gateway, &[("NDATA/a", &[data(1, 300)])]);
    assert_eq!(alarms(&gateway), expected);
    gateway.kill9();
    let gateway = start("");
    send(&gateway, &[("NDATA/a", &[])]);
    assert_eq!(alarms(&gateway), expected);
}

#[test]
fn the_names_of_a_birth_near_the_size_limit_outlast_a_kill() {
    let setup = Setup::fresh().config(VALUES);
    let gateway = setup.start();
    let names = Vec::from_iter((0..1000).map(|number| format!("{number:x>880}")));
    let metrics = Vec::from_iter(names.iter().zip(0..).map(|(name, alias)| born(name, alias)));
    send(&gateway, &[("NBIRTH/a", &metrics)]);
    feed(&gateway, &[]);
    gateway.kill9();
    let gateway = setup.start();
    send(&gateway, &[("NDATA/a", &[data(0, 1), data(999, 1)])]);
    let expected = [0, 999].map(|at| format!(r#"{} {{"v":1}}"#, names[at]));
    assert_eq!(values(&gateway), expected);
}
