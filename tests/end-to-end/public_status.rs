//! What the HTTP port shows without a login has no text from a server, a command or a payload.

use std::net::SocketAddr;

use serde_json::json;
use test_support::gateway::{Gateway, Setup, get};
use test_support::gateways::raises;
use test_support::http_server::{self, Response};
use test_support::mqtt::SOON;
use test_support::page::Tab;
use test_support::{assert_contains, eventually, scratch, wait_until};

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

#[test]
fn other_machines_see_no_path_without_a_login() {
    let mut own = host::machine::own_addresses().into_iter();
    let Some(address) = own.find(|it| it.is_ipv4() && !it.is_loopback()) else {
        return test_support::leave_out("a network address");
    };
    let dir = scratch();
    let folder = dir.path().join(SECRET);
    std::fs::create_dir(&folder).unwrap();
    let file = folder.join("gateway.toml");
    let config = "[admin]\nhttp = '0.0.0.0:0'\n[[mqtt.listener]]\naddress = '127.0.0.1:0'\n\
                  [[kafka.listener]]\naddress = '127.0.0.1:0'\n";
    std::fs::write(&file, config).unwrap();
    let gateway = Setup::on(&folder.join("data")).file(&file).start();
    std::fs::write(&file, "mistake").unwrap();
    gateway.refusal(&["reload"]);
    let answers = |address| {
        let host = SocketAddr::new(address, gateway.http().port());
        let overview = eventually("the overview has the alarm", SOON, || {
            let text = Tab::at(host).ok("status", &json!({})).to_string();
            text.contains("config.rejected").then_some(text)
        });
        [get(host, "/status").unwrap().1, overview]
    };
    for answer in answers([127, 0, 0, 1].into()) {
        assert_contains(&answer, file.to_str().unwrap());
    }
    for answer in answers(address) {
        assert!(!answer.contains(SECRET), "{answer}");
    }
}
