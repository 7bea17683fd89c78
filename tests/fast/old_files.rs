//! A configuration that an earlier release ran with starts this one.

use std::fs;
use std::time::Duration;

use test_support::bridged::{Bridged, OUT, Upstream};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::raises;
use test_support::{assert_contains, assert_contains_all, scratch, wait_until};

const TIME: Duration = Duration::from_secs(60);
const OLD_SQL: &str = "CAST(payload AS REAL FORMAT '9') > 1";

fn forwards_with_a_warning(lines: &str, warning: &str) {
    let broker = Gateway::fresh();
    let mut bridged = Bridged::start(Upstream::at(broker.mqtt(), "5"), lines);
    bridged.gateway.wait_for_line(warning, TIME);
    bridged.reload_with("[log]\nrepeat_s = 7");
    bridged.gateway.command("publish plant/a 1");
    assert_eq!(bridged.settle().there, ["north/plant/a 1"]);
}

#[test]
fn a_filter_in_topics_gets_a_warning() {
    let lines = format!("topics = ['mqtt', 'plant/#']\n{OUT}");
    forwards_with_a_warning(&lines, "is an MQTT filter");
}

#[test]
fn an_in_line_that_would_loop_as_a_shared_one_is_left_out() {
    let line = "[[uplink.in]]\nfilter = '$share/all/plant/#'\nremote_prefix = 'north/'";
    forwards_with_a_warning(&format!("{OUT}{line}"), "would loop");
}

fn rules(first: &str, second: &str) -> String {
    let rule = |name, sql| {
        format!("[[rule]]\nname = '{name}'\nfrom = 'mqtt'\nto = '{name}'\nwhere = {sql:?}\n")
    };
    rule("first", first) + &rule("second", second)
}

#[test]
fn a_rule_whose_sql_is_no_longer_read_stops_alone_and_loses_nothing() {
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
