//! Rules that do not set `expiry_s`, and the count of expired input.

use test_support::bridged::Subscriber;
use test_support::gateway::{Setup, program};
use test_support::gateways::raises;
use test_support::mqtt::SOON;
use test_support::{assert_contains_all, needs_uptime, scratch, wait_until};

use super::{Machine, feed, rule};

const CHOICES: [&str; 2] = ["expiry_s = 0 for an alarm", "expiry_s = 60 for a command"];

#[test]
fn a_rule_without_retain_must_choose_its_expiry_but_still_starts() {
    let folder = scratch();
    let file = folder.path().join("rules.toml");
    let write = |rules: &[&str]| std::fs::write(&file, rules.concat()).unwrap();
    let [hot, cold] = ["hot", "cold"].map(|name| rule(name, &format!("'{name}'"), ""));
    write(&[&hot]);
    let checked = program().arg("check-config").arg(&file).output().unwrap();
    assert_eq!(checked.status.code(), Some(78));
    let told = String::from_utf8_lossy(&checked.stderr);
    assert_contains_all(
        &told,
        &["rules.toml:1: in the rule hot", CHOICES[0], CHOICES[1]],
    );

    let gateway = Setup::fresh()
        .args(&["--config", file.to_str().unwrap()])
        .start();
    let mut panel = Subscriber::new(gateway.mqtt(), &["hot"]);
    feed(&gateway, &["oven 81"]);
    assert_eq!(panel.receive(), "hot 81");
    assert_contains_all(&raises(&gateway, "rule.expiry").to_string(), &CHOICES);
    assert!(!gateway.run(&["status"]).status.success());

    write(&[&hot, &cold]);
    assert_contains_all(
        &gateway.refusal(&["reload"]),
        &["rule cold", CHOICES[0], CHOICES[1]],
    );
    write(&[&hot, &cold, "retain = true\n"]);
    gateway.command("reload");
    write(&[&hot, "expiry_s = 0\n", &cold, "retain = true\n"]);
    gateway.command("reload");
    wait_until("the status is OK", SOON, || {
        gateway.run(&["status"]).status.success()
    });
}

#[test]
fn a_retained_output_follows_any_outage_and_the_ledger_counts_expired_input() {
    needs_uptime!();
    let machine = Machine::new();
    let config =
        rule("state", "'state'", "retain = true") + &rule("press", "'press'", "expiry_s = 10");
    let gateway = machine.start(&config);
    feed(&gateway, &["oven 70"]);
    machine.leave_backlog(gateway, &["oven 85", "oven 90"]);
    let gateway = machine.start(&config);
    gateway.expect_counted("expired", 2);
    assert_eq!(
        gateway.status()["ledger"]["entries"][0]["uplink"],
        "rule:press"
    );
    feed(&gateway, &[]);
    assert_eq!(
        Subscriber::new(gateway.mqtt(), &["state"]).receive(),
        "state 90 (retained)"
    );
}
