//! What `fleet` lists while a single gateway grows into a pair.

use serde_json::Value;
use test_support::eventually;
use test_support::gateway::{Gateway, program};
use test_support::gateways::{AGREED, Network, found};

/// Waits until `fleet` lists exactly these names and states, and returns its exit code.
#[track_caller]
fn lists(central: &str, expected: &[&str]) -> Option<i32> {
    eventually(&format!("fleet lists {expected:?}"), AGREED, || {
        let words = ["fleet", "--json", "--central", central];
        let out = program().args(words).output().unwrap();
        let rows: Vec<Value> = serde_json::from_slice(&out.stdout).ok()?;
        let text = |row: &Value| format!("{} {}", row["name"], row["state"]).replace('"', "");
        let is_listed = rows.iter().map(text).eq(expected.iter().copied());
        is_listed.then(|| out.status.code())
    })
}

#[test]
fn the_name_from_before_a_join_leaves_the_list_and_a_silent_site_stays() {
    let network = Network::new();
    let central = Gateway::fresh();
    let address = central.kafka_address().to_string();
    let settings = format!("[central]\nbootstrap = ['{address}']\nstatus_interval_s = 2\n");
    let pair = [1, 2].map(|number| network.start(number, &settings));
    lists(&address, &["plant-north clone"]);
    found(&pair);
    let members = ["plant-north/gw1 ok", "plant-north/gw2 ok"];
    assert_eq!(lists(&address, &members), Some(0));
    pair[0].ask(&["fleet", "--central", &address, "--forget", "plant-north"]);

    let namesake = network.start(3, &settings);
    lists(&address, &["plant-north ok", members[0], members[1]]);
    namesake.kill9();
    pair.into_iter().for_each(Gateway::kill9);
    let silent = [
        "plant-north silent",
        "plant-north/gw1 silent",
        "plant-north/gw2 silent",
    ];
    assert_eq!(lists(&address, &silent), Some(1));
}
