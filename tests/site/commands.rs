//! The commands about sites, as far as one gateway goes.

use test_support::assert_contains;
use test_support::gateways::{Network, invite, site_status};

#[test]
fn a_gateway_without_a_site_says_how_to_get_one() {
    let network = Network::new();
    let gateway = network.start(1, "");
    let text = gateway.ask(&["site", "status"]);
    assert_contains(&text, "edge-broker site invite");
    assert_eq!(site_status(&gateway)["members"], serde_json::json!([]));
    assert!(gateway.status().get("members").is_none());
}

#[test]
fn the_first_invitation_makes_a_site_of_one() {
    let network = Network::new();
    let gateway = network.start(1, "");
    let token = invite(&gateway, "gw1");
    assert!(token.len() < 60, "{token}");
    let status = site_status(&gateway);
    assert_eq!(status["site"], "plant-north");
    let own = &status["members"][0];
    assert_eq!(
        (&own["name"], &own["leads"], &own["votes"]),
        (&"gw1".into(), &true.into(), &true.into())
    );
    assert_eq!(status["acknowledged"], "on the disk of this gateway");
    gateway.kill9();
    let gateway = network.start(1, "");
    assert_eq!(site_status(&gateway)["members"][0]["name"], "gw1");
    assert_eq!(gateway.status()["verdict"]["degree"], "ok");
}

#[test]
fn a_wrong_token_is_refused_with_a_remedy() {
    let network = Network::new();
    let (first, second) = (network.start(1, ""), network.start(2, ""));
    let refusal = |token: &str| second.refusal(&["site", "join", token]);
    let token = invite(&first, "gw1");
    assert_contains(&refusal(&token[..token.len() - 3]), "no whole token");
    first.kill9();
    assert_contains(&refusal(&token), "nobody answers");
    // A restart ends the invitations.
    let _first = network.start(1, "");
    assert_contains(&refusal(&token), "edge-broker site invite");
    second.ask(&["publish", "plant/press1/temp", "1"]);
}
