//! Lists whose outputs take several writes to the log.

use serde_json::json;
use test_support::bridged::retained;
use test_support::gateway::Setup;

use super::{feed, rule, send};

/// A message of Kepware in which every tag has this value.
fn tags(count: usize, value: usize) -> String {
    let id = |at: usize| format!("Channel1.Device1.Line{}.Pump{at}.Flow", at % 7);
    let tag = |at| json!({ "id": id(at), "v": value, "q": true, "t": 1_772_445_599_100_u64 });
    format!(
        "iotgateway {}",
        json!({ "values": Vec::from_iter((0..count).map(tag)) })
    )
}

#[test]
fn every_tag_of_a_long_list_is_retained() {
    let keys = "each = 'payload.values'\nkey = 'item.id'\npayload = 'item.v'\nretain = true";
    let gateway = Setup::fresh()
        .config(&rule("tags", "'tags/' || key", keys))
        .start();
    feed(&gateway, &[&tags(2500, 1), &tags(2500, 2)]);
    let values = retained(gateway.mqtt(), "tags/#");
    assert_eq!(
        values
            .iter()
            .filter(|it| it.ends_with(" 2 (retained)"))
            .count(),
        2500
    );
    assert_eq!(gateway.json("rule list")[0]["skipped"], 0);
}

#[test]
fn each_element_is_written_once_however_often_the_gateway_is_killed() {
    let config = "[[rule]]\nname = 'tags'\nto = 'tags'\neach = 'payload.values'\nkey = 'item.id'\n\
                  select = 'item.v, payload.note'";
    let setup = Setup::fresh().config(config);
    let note = format!(r#"{{"note":"{}","values""#, "x".repeat(20_000));
    for round in 0..4 {
        let gateway = setup.start();
        send(
            &gateway,
            &[&tags(400, round).replace(r#"{"values""#, &note)],
        );
        // The outputs of one list are nine steps.
        std::thread::sleep(std::time::Duration::from_millis(15 * round as u64));
        gateway.kill9();
    }
    let gateway = setup.start();
    feed(&gateway, &[]);
    let keys = gateway.ask(&["tail", "tags", "-e", "--format", r"%k\n"]);
    let numbers = keys.lines().map(|key| key.split("Pump").nth(1).unwrap());
    let expected = (0..1600).map(|at| format!("{}.Flow", at % 400));
    assert!(numbers.eq(expected), "{} outputs", keys.lines().count());
}
