//! `central check` and `status` at brokers that grant less than the uplink asks for.

use test_support::bridged::{IN, OUT, publisher};
use test_support::gateways::raises;
use test_support::process::TIMEOUT;
use test_support::{assert_contains, assert_contains_all, wait_until};

use super::{CERTIFICATE, Cloud, EVENT_GRID, LENIENT, Service};

const ONE_HOUR: Service = Service {
    session_expiry_s: Some(3600),
    ..LENIENT
};

#[test]
fn the_check_passes_beside_a_gateway_at_event_grid() {
    let keys = "profile = \"azure-event-grid\"";
    let cloud = Cloud::start(EVENT_GRID, keys, &format!("{CERTIFICATE}{OUT}{IN}"));
    cloud.check_message_in("north/plant/goal", "plant/goal");
    let checked = cloud.gateway.command("central check");
    assert_contains_all(&checked, &["not tried", "at-least-once", "3600 s"]);
    assert_eq!(cloud.stand_in.record().logins.len(), 1);
}

#[test]
fn the_check_names_a_shorter_session_where_that_matters() {
    let check = |keys, lines| {
        Cloud::start(ONE_HOUR, keys, lines)
            .gateway
            .command("central check")
    };
    let remedy = "session_expiry_s = 3600";
    assert_contains_all(&check("", IN), &["3600 s instead of 604800 s", remedy]);
    assert!(!check(remedy, IN).contains("3600 s"));
    assert!(!check("", OUT).contains("3600 s"));
}

#[test]
fn the_status_names_a_shorter_session() {
    let cloud = Cloud::start(ONE_HOUR, "", IN);
    wait_until("the status names it", TIMEOUT, || {
        let shown = cloud.gateway.run(&["status"]).stdout;
        String::from_utf8_lossy(&shown).contains("session_expiry_s")
    });
}

#[test]
fn a_broker_without_shared_subscriptions_serves_the_other_lines() {
    let service = Service {
        has_shared: false,
        ..LENIENT
    };
    let lines = format!("{OUT}[[uplink.in]]\nfilter = \"$share/all/jobs\"\n{IN}");
    let cloud = Cloud::start(service, "", &lines);
    publisher(cloud.gateway.mqtt()).publish_acked("plant/temp", b"71");
    cloud
        .stand_in
        .wait_for("the message", |it| it.payloads("temp") == ["71"]);
    cloud.check_message_in("north/plant/goal", "plant/goal");
    raises(&cloud.gateway, "uplink.subscription");
    let checked = cloud.gateway.run(&["central", "check"]);
    assert!(!checked.status.success());
    assert_contains(
        &String::from_utf8_lossy(&checked.stdout),
        "no shared subscriptions",
    );
}
