//! The remedies of the alarms and errors of a site work as they are printed.

use test_support::gateway::get;
use test_support::gateways::{
    AGREED, Network, all_may_fail, both_vote, follow_advice, has, invite, join, publish, raises,
    sees_lead, site_status,
};
use test_support::{assert_contains, eventually};

#[test]
fn a_gateway_with_a_referee_is_promoted_as_its_alarm_advises() {
    let network = Network::new();
    let referee = network.referee();
    let settings = format!("referee = \"{}\"\n", referee.address);
    let (first, second) = network.pair(&settings);
    all_may_fail(&second, 2);
    second.kill9();
    raises(&first, "site.single_copy");
    publish(&first, "only at gw1");
    has(&first, &["only at gw1"]);
    first.kill9();

    let second = network.start(2, &settings);
    follow_advice(&second, &raises(&second, "site.referee"));
    sees_lead(&second, "gw2");
    publish(&second, "promoted");
    has(&second, &["promoted"]);

    let first = network.start(1, &settings);
    has(&first, &["only at gw1", "promoted"]);
    both_vote(&second);
    first.kill9();
    let alarm = eventually("a removal is advised", AGREED, || {
        Some(raises(&second, "site.single_copy")).filter(|it| it.to_string().contains("remove"))
    });
    follow_advice(&second, &alarm);
    assert_eq!(site_status(&second)["members"].as_array().unwrap().len(), 1);
}

#[test]
fn a_removed_gateway_is_told_and_cannot_be_promoted() {
    let network = Network::new();
    let [first, second, third] = network.singles("");
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    join(&third, &invite(&first, "gw1"), "gw3", &[]);
    publish(&third, "inside");
    first.ask(&["site", "remove", "gw3"]);
    raises(&third, "site.removed");
    // The restart of the join has given it another port.
    let http = third.status()["doors"]["http"][0].as_str().unwrap().parse();
    assert_eq!(get(http.unwrap(), "/ready").unwrap().0, 503);
    assert_eq!(first.get("/ready").0, 200);
    publish(&third, "outside");

    // It remembers, and needs no member to say it again.
    third.stop();
    let third = network.start(3, "");
    assert_eq!(third.status()["verdict"]["degree"], "degraded");
    let (code, reason) = third.get("/ready");
    assert_eq!(code, 503);
    assert_contains(&reason, "was removed");
    assert_eq!(third.get("/health").0, 200);
    let shown = third.ask(&["site", "status"]);
    assert!(
        shown.contains("was removed") && !shown.contains("promote"),
        "{shown}"
    );
    for args in [
        &["site", "promote", "--the-other-is-off"][..],
        &["site", "invite"],
    ] {
        let refused = third.refusal(args);
        assert_contains(&refused, "was removed");
    }

    let token = invite(&first, "gw1");
    let refused = first.refusal(&["site", "join", &token]);
    assert_contains(&refused, "made the token");
    join(&third, &token, "gw3", &[]);
    has(&first, &["inside", "outside"]);
    assert!(!third.status().to_string().contains("site.removed"));
}
