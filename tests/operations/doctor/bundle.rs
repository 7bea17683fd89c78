//! `doctor --bundle`: secrets and names are planted, and searched for in the unpacked archive.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::process::Signal;
use serde_json::Value;
use test_support::gateway::{Gateway, Setup, certificate_lines, command_on, program};
use test_support::gateways::raises;
use test_support::mqtt::Hello;
use test_support::{assert_contains, assert_contains_all, reserved_address, scratch, tools};

/// Makes a bundle, and gives what the command printed and the files that `tar` unpacks.
fn bundle(dir: &Path, flags: &[&str]) -> (String, BTreeMap<String, String>) {
    let out = scratch();
    let file = out.path().join("bundle.tar.gz");
    let said = command_on(
        dir,
        &[&["doctor", "--bundle", file.to_str().unwrap()], flags].concat(),
    );
    assert!(matches!(said.status.code(), Some(0..=2)), "{said:?}");
    (String::from_utf8(said.stdout).unwrap(), unpack(&file))
}

fn unpack(file: &Path) -> BTreeMap<String, String> {
    let (found, folder) = (fs::metadata(file).unwrap(), file.parent().unwrap());
    assert_eq!(found.permissions().mode() & 0o777, 0o600);
    assert!(found.len() < 2_000_000);
    tools::output_of(
        "tar",
        &[
            "-xf",
            file.to_str().unwrap(),
            "-C",
            folder.to_str().unwrap(),
        ],
    );
    let files = fs::read_dir(folder.join("edge-broker-doctor"))
        .unwrap()
        .flatten();
    let read = |it: fs::DirEntry| {
        let text = fs::read_to_string(it.path()).unwrap();
        (it.file_name().into_string().unwrap(), text)
    };
    files.map(read).collect()
}

#[track_caller]
fn lacks(files: &BTreeMap<String, String>, words: &[&str]) {
    for (name, text) in files {
        for line in text.lines() {
            let found = words.iter().find(|word| line.contains(**word));
            assert!(found.is_none(), "{name} has {found:?}: {line}");
        }
    }
}

fn private(file: &Path, text: &str) {
    fs::write(file, text).unwrap();
    fs::set_permissions(file, Permissions::from_mode(0o600)).unwrap();
}

#[test]
fn no_planted_secret_is_in_the_bundle() {
    let top = scratch();
    let [dir, file, password, users, rules] =
        ["data", "gateway.toml", "password", "users", "acl"].map(|it| top.path().join(it));
    test_support::gateway::make_certificates(&dir, &[]);
    private(&password, "SECRET of central\n");
    private(
        &users,
        "anna:$7$101$SECRETsalt123456$SECREThash==\nSECRET-without-a-user\n",
    );
    private(&rules, "SECRET-in-the-wrong-file\n");
    let text = format!(
        "[log]\nmodules = {{ mqtt = \"trace\" }}\n[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n\
         [[mqtt.listener]]\naddress = \"127.0.0.1:0\"\npassword_file = {users:?}\n\
         acl_file = {rules:?}\n{}[[kafka.listener]]\naddress = \"\"\n\
         [central]\nbootstrap = [\"{server}\"]\n[central.sasl]\nmechanism = \"PLAIN\"\n\
         user = \"edge\"\npassword_file = {password:?}\n\
         [[uplink]]\nname = \"cloud\"\nmqtt = \"mqtt://{server}\"\n\
         user = \"SECRETtoken0123456789\"\npassword_file = \"SECRET-for-a-path\"\n",
        certificate_lines(&dir),
        server = reserved_address(),
    );
    fs::write(&file, &text).unwrap();
    let flags = ["--config", file.to_str().unwrap()];
    let gateway = Setup::on(&dir)
        .local_anonymous()
        .usual_ports()
        .args(&flags)
        .start();
    let of_user = gateway.add_user("press", "");
    let device = gateway.json("device add oven");
    let mut client = gateway.connect(&Hello::v5("press"));
    client.publish("plant/state", b"SECRET retained", 0, true);
    client.publish_acked("plant/recipe", b"SECRET payload");
    // The first mistake stays only in the log.
    fs::write(&file, format!("{text}[site]\nname = \"SECRET name\"\n")).unwrap();
    gateway.signal(Signal::HUP);
    gateway.wait_for_line("SECRET name", test_support::mqtt::SOON);
    let url = "[site]\naddresses = [\"mqtts://anna:SECRET@broker.example.com:8883\"]\n";
    fs::write(&file, format!("{text}{url}")).unwrap();
    gateway.signal(Signal::HUP);
    raises(&gateway, "config.rejected");

    let key = fs::read_to_string(dir.join("tls/server.key")).unwrap();
    let mut secrets = vec!["SECRET", &of_user, device["key"].as_str().unwrap()];
    secrets.extend(key.lines().filter(|line| line.len() > 20));
    let (said, files) = bundle(&dir, &[]);
    assert_contains(&said, "site.addresses cannot be used");
    assert_contains(&gateway.refusal(&["reload"]), "anna:SECRET");
    lacks(&files, &secrets);
    let names = "doctor.json doctor.txt files.txt history.json ledger.json log.txt metrics.txt \
                 settings.json status.json";
    assert_eq!(Vec::from_iter(files.keys().cloned()).join(" "), names);
    assert_contains_all(&said, &Vec::from_iter(names.split(' ')));
    for (name, text) in files.iter().filter(|(name, _)| name.ends_with(".json")) {
        serde_json::from_str::<Value>(text).expect(name);
    }
    assert_contains(&files["doctor.txt"], "site.addresses [left out]");
    assert_contains(&files["log.txt"], "site.name [left out]");
    assert_contains(&files["files.txt"], " tls/server.key\n");
    assert_contains(&files["metrics.txt"], "edge_records_total ");
    assert_contains(&files["settings.json"], "\"flag\": \"--data\"");

    gateway.stop();
    let (said, files) = bundle(&dir, &flags);
    assert_contains(&said, "not to be had now: status.json");
    lacks(&files, &secrets);
}

#[test]
fn anonymous_replaces_each_name_by_the_same_stand_in() {
    let top = scratch();
    let dir = top.path().join("acme-data");
    let settings = format!(
        "[site]\nname = \"acme-north\"\n[[route]]\nfilter = \"acme/+/temp\"\n\
         topic = \"acme.heat\"\n[[device.serial]]\npath = \"/dev/serial/by-id/usb-acme_A10K\"\n\
         [[uplink]]\nname = \"acme-cloud\"\nmqtt = \"mqtt://{}\"\nclient_id = \"acme-gw\"\n\
         [[rule]]\nname = \"r\"\nfrom = \"acme_in\"\nto = \"acme_out\"\n\
         where = \"payload.acme_1 = 'Mr acmeson' AND topic LIKE 'acmeville/%'\"\n\
         select = \"payload.acme_2 AS acme_3\"\ndeadband = {{ 'payload.acme_4' = 1 }}\n",
        reserved_address()
    );
    test_support::gateway::ask_on(&dir, &["certificate", "--name", "gw7.acme.example"]);
    test_support::gateway::ask_on(&dir, &["certificate", "client", "acme-oven"]);
    let door = format!(
        "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n\
         [[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n{}",
        certificate_lines(&dir)
    );
    let gateway = Setup::on(&dir)
        .local_anonymous()
        .config(&settings)
        .listeners(&door)
        .start();
    gateway.add_user("acme-anna", "--publish acme/#");
    gateway
        .connect(&Hello::v5("acme-press"))
        .publish_acked("acme/press/temp", b"71.3");
    let login = [
        "-i",
        "acme intruder",
        "-u",
        "acme-nobody",
        "-P",
        "wrong",
        "-t",
        "a",
        "-m",
        "b",
    ];
    let port = gateway.mqtt().port().to_string();
    tools::run(
        "mosquitto_pub",
        &[&["-h", "127.0.0.1", "-p", &port], &login[..]].concat(),
    );
    gateway.wait_for_line("acme intruder", test_support::mqtt::SOON);

    let (_, plain) = bundle(&dir, &[]);
    assert_contains_all(&plain["log.txt"], &["acme intruder", "acme-nobody"]);
    let (_, files) = bundle(&dir, &["--anonymous"]);
    let node = gateway.status()["node"].as_str().unwrap().to_owned();
    let machine = tools::output_of("hostname", &["-I"]);
    let mut names = vec!["acme", &node, top.path().to_str().unwrap()];
    names.extend(
        machine
            .split_whitespace()
            .filter(|it| !it.starts_with("fe80")),
    );
    lacks(&files, &names);
    let status: Value = serde_json::from_str(&files["status.json"]).unwrap();
    let uplink = status["uplinks"][0]["name"].as_str().unwrap();
    assert_ne!(status["site"], uplink);
    assert_contains(&files["metrics.txt"], &format!("uplink=\"{uplink}\""));
    assert_contains(&files["settings.json"], &format!("\"{uplink}\""));
    assert_contains(&files["doctor.txt"], &format!("{uplink}: "));
}

#[test]
fn a_stopped_service_brings_its_journal_and_no_other_file_is_overwritten() {
    let top = scratch();
    let [dir, file, journal] = ["data", "bundle", "journalctl"].map(|it| top.path().join(it));
    Gateway::start(&dir).stop();
    let said = "error: old.toml:3: site.addresses cannot be [\"SECRET\"]\n  needs a port: SECRET\n";
    fs::write(&journal, format!("#!/bin/sh\nprintf %s '{said}'\n")).unwrap();
    fs::set_permissions(&journal, Permissions::from_mode(0o755)).unwrap();
    let run = || {
        let mut doctor = program();
        doctor
            .env("EDGE_BROKER_STORAGE__DIR", &dir)
            .env("PATH", top.path());
        doctor
            .args(["doctor", "--bundle"])
            .arg(&file)
            .output()
            .unwrap()
    };
    fs::write(&file, "notes").unwrap();
    assert_eq!(run().status.code(), Some(74));
    assert_eq!(fs::read_to_string(&file).unwrap(), "notes");
    fs::remove_file(&file).unwrap();
    run();
    assert_ne!(
        run().status.code(),
        Some(74),
        "an earlier bundle is replaced"
    );
    let log = &unpack(&file)["log.txt"];
    assert_eq!(
        log,
        "error: old.toml:3: site.addresses cannot be [left out]\n"
    );
}
