//! Every gateway of a site shows the state of the site.

use serde_json::json;
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{AGREED, Network, raises};
use test_support::mqtt::Hello;
use test_support::{assert_contains, reserved_address, wait_until};

use super::{browser, link, operator};

/// A pair whose ports for HTTP stay the same when a gateway restarts to join.
fn pair(network: &Network, settings: &str) -> (Gateway, Gateway) {
    let start = |number| {
        let http = reserved_address().to_string();
        network
            .setup(number, settings)
            .args(&["--admin", &http])
            .start()
    };
    network.site(start).into()
}

fn says(gateway: &Gateway, degree: &str, words: &str) {
    wait_until(&format!("{degree}: {words}"), AGREED, || {
        let verdict = gateway.status()["verdict"].take();
        verdict["degree"] == degree && verdict["text"].to_string().contains(words)
    });
}

#[test]
fn a_follower_shows_the_uplink_and_the_alarms_of_its_leader() {
    let network = Network::new();
    let central = reserved_address().to_string();
    let settings =
        format!("referee = 'none'\n[central]\nbootstrap = ['{central}']\nretry_ms_max = 1000\n");
    let (first, second) = pair(&network, &settings);
    let mut press = first.connect(&Hello::v3("press"));
    press.publish_acked("a", b"1");
    says(&second, "degraded", "1 message queued on disk");
    assert_eq!(raises(&second, "central.unreachable")["gateway"], "gw1");
    assert_contains(
        &second.get("/metrics").1,
        "edge_alarm{code=\"central.unreachable\"} 0",
    );
    browser::run("site.js", &json!(link(&second)));
    assert_eq!(
        operator(&second).ok("view/clients", &json!({}))["gateway"],
        "gw2"
    );
    let note = second.run(&["clients"]).stderr;
    assert_contains(&String::from_utf8_lossy(&note), "the clients of gw2");
    let _central = Setup::fresh().args(&["--kafka", &central]).start();
    says(&second, "ok", "All messages are stored");
}

#[test]
fn a_gateway_names_the_alarms_of_another_one() {
    let network = Network::new();
    let folder = test_support::scratch();
    let acl = |number: u8| folder.path().join(format!("acl-{number}"));
    let start = |number| {
        std::fs::write(acl(number), "topic readwrite #\n").unwrap();
        network.start(number, &format!("[mqtt]\nacl_file = {:?}\n", acl(number)))
    };
    let [_first, second] = network.site(start);
    std::fs::remove_file(acl(1)).unwrap();
    says(&second, "degraded", "gw1 has raised accounts.file");
}

#[test]
fn a_gateway_has_a_rate_while_it_spools() {
    let network = Network::new();
    let (first, second) = pair(&network, "");
    first.kill9();
    let tab = operator(&second);
    let mut press = second.connect(&Hello::v3("press"));
    wait_until("a rate", AGREED, || {
        press.publish_acked("a", b"1");
        tab.ok("status", &json!({}))["status"]["totals"]["in_per_s"].as_f64() > Some(0.0)
    });
}
