//! Rules that decode Sparkplug B.

use test_support::bridged::publisher;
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
