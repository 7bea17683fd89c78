//! Input that a newcomer types without having read the manual.

use std::fs;

use test_support::gateway::{Gateway, Setup};
use test_support::{assert_contains, assert_contains_all, scratch};

#[test]
fn sizes_and_durations_take_a_unit_in_the_file_in_variables_and_in_commands() {
    let file = "[storage]\nbytes_max = '1G'\nwear_gb_per_day = '500mb'\n\
                [topics]\n'retention.ms' = '30d'";
    let setup = Setup::fresh().config(file);
    let gateway = setup
        .env("EDGE_BROKER_TOPICS__RETENTION__BYTES", "2M")
        .start();
    let status = gateway.status();
    assert_eq!(status["log"]["bytes_max"], 1 << 30);
    assert_eq!(status["disk"]["written_bytes_per_day_max"], 500_000_000);
    gateway.command("topic create a");
    let inherited = ["retention.ms=2592000000\n", "retention.bytes=2097152\n"];
    assert_contains_all(&gateway.command("topic describe a"), &inherited);
    let set = gateway.command("topic set a retention.ms=2h retention.bytes=1G");
    assert_contains_all(
        &set,
        &["retention.ms=7200000\n", "retention.bytes=1073741824\n"],
    );
    let user = gateway.json("user add esp --publish-bytes-per-s 64k");
    assert_eq!(user["quota"]["publish_bytes_per_s"], 65_536);

    let folder = scratch();
    let file = folder.path().join("file.toml");
    let path = file.to_str().unwrap();
    fs::write(&file, "mqtt.hold_s_max = '2min'").unwrap();
    let effective = gateway.json(&format!("check-config {path} --effective"));
    assert_eq!(effective["mqtt"]["hold_s_max"], 120);
    for (line, words) in [
        ("mqtt.hold_s_max = '1500ms'", "a whole number"),
        ("mqtt.messages_per_s_max = '5m'", "a whole number"),
        ("storage.bytes_max = '900Mb'", "a size"),
        ("storage.bytes_max = 1G", "in quotes: \"1G\""),
        ("storage.bytes_max = '50MB'", "at least 64MiB"),
    ] {
        fs::write(&file, line).unwrap();
        assert_contains(&gateway.refusal(&["check-config", path]), words);
    }
}

#[test]
fn every_command_that_reads_takes_an_mqtt_topic() {
    let routes = "[[route]]\nfilter = 'home/#'\ntopic = 'house'";
    let gateway = Setup::fresh().config(routes).start();
    for message in ["home/temp 1", "home/door 2", "yard/temp 3"] {
        gateway.command(&format!("publish {message}"));
    }
    assert_eq!(gateway.command("tail home/temp -e -f %s"), "1");
    assert_eq!(gateway.command("tail home/+ -e -f %s"), "12");
    assert_eq!(gateway.command("export #").lines().count(), 3);
    assert_eq!(gateway.json("export yard/temp")["value"], "3");
    assert_eq!(gateway.json("topic describe home/temp")["name"], "house");
    assert_contains(&gateway.command("ledger --topic home/temp"), "of house");
    assert_contains(&gateway.refusal(&["verify", "home/temp"]), "topic house");
    assert_contains(
        &gateway.refusal(&["topic", "describe", "+/temp"]),
        "several topics",
    );
    gateway.refusal(&["topic", "delete", "home/temp", "--yes"]);
    assert_eq!(gateway.values("house"), ["1", "2"]);
}

#[test]
fn tail_prints_csv_and_json_by_their_names() {
    let gateway = Gateway::fresh();
    gateway.command("publish home/temp 21,5");
    let table = gateway.command("tail mqtt -e --format csv");
    assert_contains(&table, ",home/temp,\"21,5\",");
    assert_eq!(table, gateway.command("export mqtt --format csv"));
    assert_eq!(
        gateway.command("tail mqtt -e --format json"),
        gateway.command("tail mqtt -e --json")
    );
}

#[test]
fn check_config_checks_the_file_of_the_running_gateway() {
    let folder = scratch();
    let file = folder.path().join("plant.toml");
    fs::write(&file, "mqtt.acl_file = 'acl'").unwrap();
    fs::write(folder.path().join("acl"), "topic read #\n").unwrap();
    let setup = Setup::fresh().under(&["env", "-C", folder.path().to_str().unwrap()]);
    let gateway = setup.args(&["--config", "plant.toml"]).start();
    assert_contains(&gateway.command("check-config"), "/plant.toml\n");
    fs::write(&file, "site.nmae = 'a'").unwrap();
    assert_contains(&gateway.refusal(&["check-config"]), "plant.toml:1: ");
    assert_eq!(gateway.command("check-config /dev/null"), "ok: /dev/null\n");
}

#[test]
fn the_list_of_groups_points_to_consumer_groups() {
    assert_contains(&Gateway::fresh().command("group list"), "consumer groups");
}

#[test]
fn a_table_of_timestamp_topic_and_payload_is_imported() {
    let (gateway, folder) = (Gateway::fresh(), scratch());
    let file = folder.path().join("log.csv");
    let import = ["import", "messages", file.to_str().unwrap(), "--again"];
    let table = "timestamp|topic|payload\n2026-11-21 09:12|home/temp|21.5\n\
                 2026-11-21 09:13|home/note|\" a, b\"\n";
    let separators = [(",", ","), (", ", ", "), (",", ", "), ("; ", ";   ")];
    for (in_heading, in_rows) in separators {
        fs::write(
            &file,
            table.replacen('|', in_heading, 2).replace('|', in_rows),
        )
        .unwrap();
        gateway.ask(&import);
    }
    let stored = "1795252320000:home/temp=21.5;1795252380000:home/note= a, b;";
    assert_eq!(
        gateway.command("tail mqtt -e -f %T:%m=%s;"),
        stored.repeat(separators.len())
    );
    let routed = Setup::fresh().config("[[route]]\ntopic = 'house'").start();
    assert_contains(&routed.refusal(&import), "--topic");
}
