//! Secrets are planted in the file, and searched for in all that the HTTP port tells.

use serde_json::json;
use test_support::page::Tab;
use test_support::wait_until;

use super::*;

fn without_login(gateway: &Gateway) -> String {
    let page = Tab::at(gateway.http()).ok("status", &json!({}));
    let paths = ["/status", "/metrics", "/ready"].map(|path| gateway.get(path).1);
    format!("{page}{}", paths.concat())
}

fn viewer(gateway: &Gateway) -> Tab {
    let password = gateway.add_user("anna", "--subscribe $admin/view");
    Tab::at(gateway.http()).log_in(&json!({ "user": "anna", "password": password }))
}

#[track_caller]
fn assert_no_secret(text: &str) {
    let found = text.split(',').find(|part| part.contains("SECRET"));
    assert_eq!(found, None);
}

#[test]
fn a_rejected_file_shows_only_key_and_line_without_a_login() {
    let plant = Plant::new();
    let gateway = plant.start("");
    let tab = viewer(&gateway);
    for (section, key, value) in [
        ("[central.sasl]", "token_command", "'get -p SECRET'"),
        ("[central.sasl]", "token_parameters", "'key=SECRET'"),
        ("[central.sasl]", "password_file", "['SECRET']"),
        ("[central.sasl]", "password", "'SECRET'"),
        ("[[uplink]]", "kafka", "'a:SECRET@localhost:1'\nname = 'a'"),
        ("[[uplink]]", "mqtt", "'mqtt://a:SECRET'\nname = 'a'"),
        ("[central]", "bootstrap", "['a:SECRET@localhost:1']"),
    ] {
        plant.write(&format!("{section}\n{key} = {value}"));
        assert_eq!(reload(&gateway, &[]).0, 78);
        assert_no_secret(&without_login(&gateway));
        assert_contains_all(&gateway.get("/status").1, &["gateway.toml:8: ", key]);
    }
    gateway.wait_for_line("central.bootstrap", SOON);
    for route in ["view/log", "view/doctor"] {
        let answer = tab.ok(route, &json!({})).to_string();
        assert_contains(&answer, "central.bootstrap");
        assert_no_secret(&answer);
    }
    assert_contains(&reload(&gateway, &["--dry-run"]).1, "a:SECRET@");

    plant.write("[log]\nlevel = 'SECRET'\nformat = 1");
    reload(&gateway, &[]);
    let open = without_login(&gateway);
    assert_no_secret(&open);
    assert_contains(
        &open,
        "gateway.toml:8: log.level cannot be used (and 1 more)",
    );
    assert_contains(&gateway.status().to_string(), "cannot be 'SECRET'");
}

#[test]
fn the_port_shows_no_secret_of_a_file_that_runs() {
    let plant = Plant::new();
    let (central, nobody) = (Gateway::fresh(), reserved_address());
    let swapped = plant.path("passwords");
    fs::write(&swapped, "anna:SECRET\n").unwrap();
    let gateway = plant.start(&format!(
        "acl_file = {swapped:?}\n[central]\nbootstrap = ['{}']\n\
         [central.sasl]\nmechanism = 'OAUTHBEARER'\nextensions = ['pool=SECRET']\n\
         token_command = ['cat', 'SECRET', 'SECRET-argument']\n\
         [[uplink]]\nname = 'a'\nmqtt = 'ws://{nobody}/mqtt?key=SECRET'\n\
         proxy = 'http://gateway@{nobody}'\nproxy_password_file = 'SECRET-for-a-path'\n\
         user = 'SECRET-token-0123456789'\npassword_file = 'SECRET-for-a-path'",
        central.kafka_address()
    ));
    wait_until("the errors of both uplinks", SOON, || {
        let status = gateway.status().to_string();
        status.contains("SECRET-argument") && status.contains("SECRET-for-a-path")
    });
    assert_contains(&gateway.get("/status").1, "reloaded automatically");
    let tab = viewer(&gateway);
    let settings = tab
        .ok("view/settings", &json!({ "sort": "changed" }))
        .to_string();
    assert_no_secret(&settings);
    assert_contains(&settings, r#"["cat","[left out]","[left out]"]"#);
    assert_no_secret(&without_login(&gateway));
    for route in ["view/log", "view/doctor"] {
        assert_no_secret(&tab.ok(route, &json!({})).to_string());
    }
}
