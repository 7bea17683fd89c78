//! A gateway that runs with an imported configuration lets in nobody whom Mosquitto kept out.

mod listeners;

use std::fs;
use std::path::Path;

use test_support::gateway::{Gateway, Setup, import_mosquitto, program};
use test_support::mqtt::{Client, Hello};
use test_support::{assert_contains_all, scratch, tools};

/// The output of `import mosquitto` for this text, in which `HERE` stands for the folder.
fn import(dir: &Path, text: &str) -> String {
    let file = dir.join("mosquitto.conf");
    fs::write(&file, text.replace("HERE", dir.to_str().unwrap())).unwrap();
    import_mosquitto(&file)
}

/// The settings that a gateway would run with.
fn settings(text: &str) -> serde_json::Value {
    let dir = scratch();
    let file = dir.path().join("edge-broker.toml");
    fs::write(&file, import(dir.path(), text)).unwrap();
    let mut command = program();
    command.args(["check-config", "--effective", "--json"]);
    let checked = command.arg(file).output().unwrap();
    serde_json::from_slice(&checked.stdout).unwrap()
}

/// A gateway with the first listener of the imported configuration, on a port of its own.
fn serve(dir: &Path, text: &str) -> Gateway {
    let made = import(dir, text);
    Setup::on(&dir.join("data")).config(&made).start()
}

fn takes_anonymous_clients(text: &str) -> bool {
    let dir = scratch();
    let gateway = serve(dir.path(), text);
    Client::try_resume(gateway.mqtt(), &Hello::v3("stranger")).is_ok()
}

#[test]
fn a_comment_behind_a_value_does_not_drop_the_need_for_a_certificate() {
    let settings = settings(
        "listener 8883\ncafile /c/ca.crt\ncertfile /c/s.crt\nkeyfile /c/s.key\n\
         require_certificate true # devices only\nuse_identity_as_username true\n",
    );
    let listener = &settings["mqtt"]["listener"][0];
    assert_eq!(listener["client_ca_file"], "/c/ca.crt", "{listener}");
    assert_eq!(listener["client_certificate"], "required");
}

#[test]
fn a_listener_that_refused_anonymous_clients_still_does() {
    let open = "allow_anonymous true\nlistener 1883\n";
    assert!(takes_anonymous_clients(open));
    let closed = format!("{open}listener_allow_anonymous false\n");
    assert!(!takes_anonymous_clients(&closed));
}

#[test]
fn a_listener_for_http_takes_no_mqtt_client() {
    let text = "allow_anonymous true\nlistener 8080\nprotocol http_api\n";
    assert!(!takes_anonymous_clients(text));
    let made = import(scratch().path(), text);
    let (_, needs_you) = made.split_once("need you").unwrap();
    assert!(needs_you.contains("mosquitto.conf:3: protocol http_api"));
}

#[test]
fn a_plugin_that_may_have_kept_clients_out_closes_the_door() {
    let text = "allow_anonymous true\nlistener 1883\nplugin /lib/mosquitto_dynamic_security.so\n";
    assert!(!takes_anonymous_clients(text));
}

#[test]
fn local_users_get_no_kafka_door_where_they_needed_a_password() {
    let settings = settings("listener 1883\nallow_anonymous false\npassword_file HERE/passwd\n");
    let listener = &settings["kafka"]["listener"][0];
    assert_eq!(listener["address"], "", "{listener}");
    assert_eq!(listener["allow_anonymous"], "no");
    assert_eq!(settings["mqtt"]["refuse_control_characters"], true);
}

#[test]
fn a_topic_line_grants_the_letters_that_stand_in_it() {
    let dir = scratch();
    let rights = "topic write #\ntopic read dev/%c/#\ntopic read\ttabbed\ntopic read hard\u{a0}\n";
    fs::write(dir.path().join("acl"), rights).unwrap();
    let text = "listener 1883\nallow_anonymous true\nacl_file HERE/acl\n";
    let gateway = serve(dir.path(), text);
    let mut reader = gateway.subscriber(&Hello::v3("a"), "#", 1);
    let mut writer = gateway.connect(&Hello::v3("b"));
    for topic in ["dev/a/x", "tabbed", "hard", "dev/%c/x"] {
        writer.publish_acked(topic, b"1");
    }
    assert_eq!(reader.receive().0, "dev/%c/x");
}

#[test]
fn the_password_of_a_bridge_never_replaces_another_file() {
    let dir = scratch();
    let (config, saved) = (dir.path().join("m.conf"), dir.path().join("up.password"));
    let import = |password: &str| {
        let bridge = "connection up\naddress a\ntopic a\nremote_username me\nremote_password";
        fs::write(&config, format!("{bridge} {password}\n")).unwrap();
        let mut command = program();
        command.args(["import", "mosquitto"]).arg(&config);
        command.arg("--secrets").arg(dir.path()).output().unwrap()
    };
    assert!(import("first").status.success());
    assert!(import("first").status.success());
    let refused = import("second");
    assert!(!refused.status.success() && refused.stdout.is_empty());
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(said.contains("up.password exists"), "{said}");
    assert_eq!(fs::read_to_string(saved).unwrap(), "first\n");
}

#[test]
fn json_has_the_configuration_and_its_remarks_and_no_password() {
    let dir = scratch();
    let (config, data) = (dir.path().join("m.conf"), dir.path().join("new data"));
    let text = "persistence true\npersistence_location /db\nlistener 1\nmount_point a/\n\
                connection up\naddress a\ntopic a\nusername me\npassword hunter2\n";
    fs::write(&config, text).unwrap();
    let mut command = program();
    command.args(["import", "mosquitto", "--json"]).arg(config);
    command.arg("--secrets").arg(dir.path());
    let printed = tools::stdout_of(command.arg("--data").arg(&data));
    assert!(!printed.contains("hunter2"), "{printed}");
    let answer: serde_json::Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(answer["listeners_closed"], 1);
    assert_eq!(
        answer["need_you"][0]["lines"][0],
        "m.conf:4: mount_point a/"
    );
    assert!(Path::new(answer["password_files"][0].as_str().unwrap()).exists());
    let data = data.display();
    let hint = format!("edge-broker import mosquitto-db /db/mosquitto.db --data '{data}'\n");
    let made = answer["configuration"].as_str().unwrap();
    assert_contains_all(made, &[&format!("dir = \"{data}\""), &hint]);
}

#[test]
fn check_config_warns_of_rights_that_no_client_gets() {
    let dir = scratch();
    let (config, acl) = (dir.path().join("e.toml"), dir.path().join("acl"));
    fs::write(&acl, "user anna # the boss\ntopic #\n").unwrap();
    fs::write(&config, format!("[mqtt]\nacl_file = {acl:?}\n")).unwrap();
    let checked = program().arg("check-config").arg(config).output().unwrap();
    assert!(checked.status.success());
    let said = String::from_utf8(checked.stderr).unwrap();
    assert_contains_all(
        &said,
        &["acl:1: Mosquitto takes no remark", "trust_user_names"],
    );
}

#[test]
fn a_bridge_with_an_underscore_in_its_name_stays_on() {
    let made = import(
        scratch().path(),
        "connection to_cloud\naddress localhost:1\ntopic # out 1\n",
    );
    assert_contains_all(&made, &["\n[[uplink]]\nname = \"to-cloud\""]);
}

#[test]
fn a_limit_on_payloads_holds_closely_and_is_explained() {
    let limit = "message_size_limit 2048\n";
    for (text, bytes) in [
        (limit.to_owned(), 3072),
        (format!("{limit}max_packet_size 90000\n"), 3072),
        (format!("max_packet_size 2000\n{limit}"), 2000),
    ] {
        let setting = format!("\npacket_bytes_max = {bytes} ");
        assert_contains_all(
            &import(scratch().path(), &text),
            &[&setting, "counted only the payload"],
        );
    }
}

#[test]
fn a_line_whose_messages_mosquitto_did_not_queue_gets_an_age_and_a_note_on_store_and_forward() {
    let dir = scratch();
    let file = dir.path().join("mosquitto.conf");
    let (all, qos0) = (Some("age_s_max"), Some("qos0_age_s_max"));
    for (options, key) in [
        ("topic W/# out 0", all),
        ("topic W/#", all),
        ("topic W/# both 1\ncleansession true", all),
        ("topic W/# out 1\nlocal_cleansession true", all),
        ("topic W/# out 1", qos0),
        ("topic W/# in 0", None),
        ("topic W/# out 0\nqueue_qos0_messages true", None),
        ("topic W/# out 1\nqueue_qos0_messages true", None),
        (
            "topic W/# out 1\ncleansession true\nlocal_cleansession false",
            qos0,
        ),
    ] {
        fs::write(&file, format!("connection up\naddress a\n{options}\n")).unwrap();
        let mut command = program();
        command.args(["import", "mosquitto"]).arg(&file);
        let output = command.output().unwrap();
        let [made, warnings] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        let limit = made.lines().find(|it| it.contains("age_s_max = 10"));
        assert_eq!(limit.and_then(|it| it.split(' ').next()), key, "{options}");
        let notes = [
            warnings.contains("age_s_max"),
            made.contains("For store and forward"),
        ];
        assert_eq!(notes, [key.is_some(); 2], "{options}");
    }
}
