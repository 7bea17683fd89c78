//! Which mistakes in a file prevent a start, and which only stop a rule.

use std::fs;
use std::time::Duration;

use test_support::gateway::{Setup, command_on};
use test_support::gateways::raises;
use test_support::{assert_contains, assert_contains_all, scratch, wait_until};

const TIME: Duration = Duration::from_secs(60);
const OLD_SQL: &str = "CAST(payload AS REAL FORMAT '9') > 1";

#[test]
fn a_filter_in_topics_and_an_in_line_that_would_loop_prevent_a_start() {
    let shared = "[[uplink.in]]\nfilter = '$share/all/plant/#'\nremote_prefix = 'north/'";
    let out = "[[uplink.out]]\nfilter = 'plant/#'\nremote_prefix = 'north/'\n";
    for (lines, reason) in [
        (
            "topics = ['mqtt', 'plant/#']".to_owned(),
            "is an MQTT filter",
        ),
        (format!("{out}{shared}"), "would loop"),
    ] {
        let folder = scratch();
        let file = folder.path().join("a.toml");
        let uplink = "[[uplink]]\nname = 'up'\nmqtt = 'mqtt://localhost:1'";
        fs::write(&file, format!("{uplink}\n{lines}")).unwrap();
        let out = command_on(
            folder.path(),
            &["serve", "--config", file.to_str().unwrap()],
        );
        assert_eq!(out.status.code(), Some(78));
        assert_contains(&String::from_utf8_lossy(&out.stderr), reason);
    }
}

fn rules(first: &str, second: &str) -> String {
    let rule = |name, sql| {
        format!("[[rule]]\nname = '{name}'\nfrom = 'mqtt'\nto = '{name}'\nwhere = {sql:?}\n")
    };
    rule("first", first) + &rule("second", second)
}

#[test]
fn a_rule_with_faulty_sql_stops_alone_and_loses_nothing() {
    let folder = scratch();
    let (file, data) = (folder.path().join("a.toml"), folder.path().join("data"));
    let setup = Setup::on(&data).args(&["--last-good", "--config", file.to_str().unwrap()]);
    fs::write(&file, rules(OLD_SQL, "TRUE")).unwrap();
    let gateway = setup.start();
    let alarm = raises(&gateway, "rule.stopped").to_string();
    assert_contains_all(&alarm, &["rule first", "where", "column"]);
    gateway.command("publish plant/a 2");
    let writes = |to| {
        wait_until(to, TIME, || {
            gateway.log_now(to).is_some_and(|it| it.len() == 1)
        })
    };
    writes("second");

    // A new mistake is still rejected, by a reload and in favour of the last good file.
    fs::write(&file, rules(OLD_SQL, "rpm > 1")).unwrap();
    assert_contains(&gateway.refusal(&["reload"]), "rule[1].where");
    fs::write(&file, rules("payload > 1", "TRUE")).unwrap();
    gateway.command("reload");
    writes("first");
    assert_eq!(gateway.alarm("rule.stopped"), None);
    gateway.stop();
    fs::write(data.join("last-good.toml"), rules(OLD_SQL, "TRUE")).unwrap();
    fs::write(&file, rules(OLD_SQL, "rpm > 1")).unwrap();
    raises(&setup.start(), "config.rejected");
}
