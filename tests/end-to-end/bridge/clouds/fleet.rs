//! `fleet` at a broker that sends no retained message for a wildcard.

use serde_json::json;
use test_support::clock::wall_ms;
use test_support::gateway::program;
use test_support::{assert_contains, assert_contains_all};

use super::{AWS_IOT, Service, StandIn};

#[test]
fn a_fleet_at_aws_is_found_by_its_names() {
    let stand_in = StandIn::start(
        Service {
            accepts_login: |_| true,
            ..AWS_IOT
        },
        None,
    );
    // They are more than AWS allows subscriptions.
    let names = Vec::from_iter((0..120).map(|number| format!("site-{number}")));
    for name in &names {
        let time_ms = if name == "site-7" { 1 } else { wall_ms() };
        let record = json!({"name": name, "time_ms": time_ms, "interval_s": 300});
        let retained = &mut stand_in.record().retained;
        retained.insert(format!("edge-status/{name}"), record.to_string().into());
    }
    let url = format!("mqtt://{}", stand_in.address);
    let fleet = |flags: &[&str], code| {
        let out = program()
            .args(["fleet", "--uplink", &url])
            .args(flags)
            .output()
            .unwrap();
        assert_eq!(out.status.code(), Some(code), "{out:?}");
        String::from_utf8(out.stdout).unwrap()
    };
    assert_contains_all(&fleet(&[], 1), &["wildcard", "--expect"]);
    assert_eq!(fleet(&["--json"], 1).trim(), "[]");
    assert_contains(
        &fleet(&["--expect", "site-1, site-2"], 0),
        "2 gateways: 2 ok",
    );
    let all = fleet(&["--expect", &(names.join(",") + ",new,new")], 1);
    assert_contains_all(&all, &["121 gateways: 2 silent, 119 ok", "never"]);
    assert_eq!(stand_in.record().broken_rules, [""; 0]);
}
