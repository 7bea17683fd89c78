//! What the HTTP port shows without a login has no text from a server, a command or a payload.

use serde_json::json;
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::raises;
use test_support::http_server::{self, Response};
use test_support::mqtt::SOON;
use test_support::page::Tab;
use test_support::{assert_contains, eventually, wait_until};

/// No time, port or count looks like this.
const SECRET: &str = "pin-4711-x";

/// Waits until the owner sees the secret, and checks that others do not. Returns `/status`.
fn hides_the_secret(gateway: &Gateway) -> String {
    wait_until("status quotes it", SOON, || {
        gateway.status().to_string().contains(SECRET)
    });
    let log_in = |name, rights| {
        let proof = json!({ "user": name, "password": gateway.add_user(name, rights) });
        Tab::at(gateway.http()).log_in(&proof)
    };
    let overview = |tab: &Tab| tab.ok("status", &json!({})).to_string();
    let viewer = log_in("viewer", "--subscribe $admin/view");
    eventually("a viewer sees it", SOON, || overview(&viewer).find(SECRET));
    let paths = [
        "/status",
        "/metrics",
        "/health",
        "/ready",
        "/ready?caught_up",
    ];
    let tabs = [
        Tab::at(gateway.http()),
        log_in("reader", "--subscribe $admin/messages"),
    ];
    let answers = paths.map(|path| gateway.get(path).1);
    for answer in answers.iter().chain(&tabs.each_ref().map(overview)) {
        assert!(!answer.contains(SECRET), "{answer}");
    }
    answers[0].clone()
}

#[test]
fn a_payload_that_a_webhook_echoes_needs_a_login() {
    let hook = http_server::serve(|request| match request.text() {
        text if text.contains(SECRET) => Response(400, "", text.into()),
        _ => Response::of(200),
    });
    let config = format!("[[uplink]]\nname = 'hook'\nhttp = 'http://{hook}/'\nlinger_ms = 0");
    for code in ["central.degraded", "letters.unseen"] {
        let gateway = Setup::fresh().config(&config).start();
        gateway.ask(&["publish", "door/code", SECRET]);
        raises(&gateway, "central.degraded");
        if code == "letters.unseen" {
            gateway.command("publish door/state open");
            raises(&gateway, code);
        }
        assert_contains(&hides_the_secret(&gateway), "run: edge-broker status");
    }
}

#[test]
fn the_error_of_a_token_command_needs_a_login() {
    let central = Gateway::fresh();
    let config = format!(
        "[central]\nbootstrap = ['{}']\nsasl.mechanism = 'OAUTHBEARER'\n\
         sasl.token_command = ['sh', '-c', 'echo pin-$((4710 + 1))-x >&2; exit 3']",
        central.kafka_address()
    );
    let gateway = Setup::fresh().config(&config).start();
    gateway.command("publish door/state open");
    assert_contains(&hides_the_secret(&gateway), "central.auth");
}
