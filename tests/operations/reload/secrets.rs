//! Secrets are planted in the file, and searched for in all that others can read.

use serde_json::json;
use test_support::gateway::{command_on, make_certificates};
use test_support::http_server::{Response, serve};
use test_support::page::Tab;
use test_support::{secret_file, tools, wait_until};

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

/// The file with a marker in each secret, and its server, which quotes the URL that it refuses.
fn marked_file(plant: &Plant, central: &Gateway) -> (String, SocketAddr) {
    let echo = serve(|request| {
        let (path, escaped) = (&request.path, request.path.replace('/', "&#x2F;"));
        let escaped = escaped.replace("==", "%3D%3D");
        let token = request.header("authorization").unwrap_or_default();
        Response(
            404,
            "",
            format!("no webhook {path} or {escaped} for {token}").into(),
        )
    });
    let mut text = include_str!("secrets.toml")
        .replace("{central}", &central.kafka_address().to_string())
        .replace("{nobody}", &reserved_address().to_string())
        .replace("{echo}", &echo.to_string());
    make_certificates(&plant.path("data"), &[]);
    let read = |name| fs::read_to_string(plant.path("data/tls").join(name)).unwrap();
    let pem = format!("SECRET-key\n{}{}", read("server.crt"), read("server.key"));
    for (name, content) in [
        ("pem", pem.as_str()),
        ("secret", "SECRETinAFile000"),
        ("headers", "Authorization: Token SECRET-header"),
        (
            "aws",
            "[default]\naws_access_key_id = a\naws_secret_access_key = SECRET-key",
        ),
    ] {
        let file = secret_file(&plant.path(name), content);
        text = text.replace(&format!("{{{name}}}"), file.to_str().unwrap());
    }
    (text, echo)
}

fn bundle(plant: &Plant, name: &str) -> String {
    let [bundle, file] = [plant.path(name), plant.file()].map(|it| it.display().to_string());
    let args = ["doctor", "--config", &file, "--bundle", &bundle];
    command_on(&plant.path("data"), &args);
    tools::output_of("tar", &["-xOf", &bundle])
}

#[test]
fn no_secret_of_any_setting_reaches_the_port_an_alarm_the_log_the_fleet_or_a_bundle() {
    let (plant, central) = (Plant::new(), Gateway::fresh());
    let (text, echo) = marked_file(&plant, &central);
    let gateway = plant.start(&text);
    topic_of(&gateway, "plant/temp");
    gateway.wait_for_line("no webhook", SOON);
    let tab = viewer(&gateway);
    // The gateway's owner sees the address of an MQTT broker as it is written.
    let for_owner = |text: String| text.replace("/mqtt?key=SECRET-query", "");
    let mut texts = vec![
        without_login(&gateway),
        for_owner(gateway.status().to_string()),
    ];
    let shown = ["[left out]", "api/v2/write"].map(|path| format!("\"http://{echo}/{path}\""));
    assert_no_secret(&texts[0]);
    assert_contains_all(&texts[0], &[&shown[0], &shown[1], "/bucket/edge"]);

    // Under systemd, the output of a reload goes to the log as well.
    let changed = text
        .replace("SECRET-path", "SECRET-new")
        .replace("'bot'", "'chat'");
    texts.push(plant.reload(&gateway, &changed));
    for route in ["view/log", "view/doctor", "view/settings"] {
        texts.push(tab.ok(route, &json!({ "sort": "changed" })).to_string());
    }
    wait_until("a record for the fleet", SOON, || {
        central
            .log_now("edge-status")
            .is_some_and(|it| !it.is_empty())
    });
    texts.extend(central.values("edge-status"));
    texts.push(bundle(&plant, "running.tar.gz"));
    texts.extend(gateway.said().into_iter().map(for_owner));
    gateway.stop();
    texts.push(bundle(&plant, "stopped.tar.gz"));
    let parts = texts.iter().flat_map(|text| text.split([',', '\n']));
    assert_eq!(
        Vec::from_iter(parts.filter(|it| it.contains("SECRET"))),
        [""; 0]
    );
}
