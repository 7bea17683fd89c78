//! Every row of the settings table, changed in a gateway that runs.

use std::os::unix::fs::PermissionsExt;

use serde_json::json;
use test_support::gateway::{ask_on, make_certificates};
use test_support::tools::stdout_of;

use super::*;

/// The rows that need a restart, as the manual has them.
fn needs_restart(key: &str) -> bool {
    let follows = [
        "site.time_zone",
        "storage.bytes_max",
        "storage.when_full",
        "storage.wear_gb_per_day",
        "storage.allow_volatile",
    ];
    let sections = ["site.", "storage.", "memory.", "admin.socket"];
    sections.iter().any(|it| key.starts_with(it)) && !follows.contains(&key)
}

/// A file that has a table of each kind, and a value for each key that may be left out.
fn whole_file(plant: &Plant) -> String {
    let (tls, server) = (plant.path("data/tls"), reserved_address());
    let own = format!(
        "cert_file = {:?}\nkey_file = {:?}\n",
        tls.join("server.crt"),
        tls.join("server.key")
    );
    let door = format!(
        "{own}client_ca_file = {:?}\ntls_record_bytes_max = 1024\n",
        tls.join("ca.crt")
    );
    let client = format!("{own}ca_file = {:?}\n", tls.join("ca.crt"));
    let login = format!("user = 'u'\npassword_file = {:?}\n", plant.path("secret"));
    let kafka = |section| {
        format!("[{section}.tls]\nenabled = true\n{client}")
            + &format!("[{section}.sasl]\nmechanism = 'PLAIN'\n{login}")
    };
    [
        format!("[admin]\nhttp = '127.0.0.1:0'\n{own}"),
        format!("[[mqtt.listener]]\naddress = '127.0.0.1:0'\n{door}"),
        format!("[[kafka.listener]]\naddress = '127.0.0.1:0'\n{door}"),
        "[site]\nname = 'north'\n[[device.serial]]\n".to_owned(),
        route("a/+", "a") + "forward = true\npriority = 'normal'\nwhen_full = 'inherit'\n",
        "[[rule]]\nname = 'r'\nfrom = 'a'\nto = 'b'\nwhere = 'TRUE'\nexpiry_s = 60\n".to_owned(),
        format!("[central]\nbootstrap = ['{server}']\n{}", kafka("central")),
        format!(
            "[[uplink]]\nname = 'k'\nkafka = '{server}'\n{}",
            kafka("uplink")
        ),
        format!("[[uplink]]\nname = 'm'\nmqtt = 'mqtts://{server}'\n{login}{MQTT_UPLINK}"),
        format!(
            "[uplink.tls]\n{client}[[uplink.out]]\nfilter = 'o/+'\n[[uplink.in]]\nfilter = 'i/+'\n"
        ),
    ]
    .concat()
}

const MQTT_UPLINK: &str = "keep_alive_s = 60\nsession_expiry_s = 60\ntry_private = true\n\
                           in_flight_max = 9\nmessages_per_s_max = 0\ntopic_levels_max = 0\n\
                           topic_bytes_max = 0\nretain = true\nstate_local_only = false\n\
                           version = 'auto'\nstate_topic = 'state'\n";

/// Other values of a key, of which one has to be valid.
fn candidates(name: &str, value: &Value, plant: &Plant) -> Vec<Value> {
    let path = |name: &str| json!(plant.path(name));
    let texts = |texts: &[&str]| texts.iter().map(|it| json!(it)).collect();
    let server = reserved_address;
    match (name, value) {
        (_, Value::Bool(is)) => vec![json!(!is)],
        (_, Value::Number(it)) => [1, -1]
            .map(|step| json!(it.as_f64().unwrap() as i64 + step))
            .into(),
        ("bootstrap" | "kafka", _) => vec![json!([server()])],
        ("mqtt", _) => vec![json!([format!("mqtts://{}", server())])],
        ("read_origins", _) => vec![json!(["https://panel.example.com"])],
        ("addresses", _) => vec![json!([1]), json!([server()])],
        ("deadband", _) => vec![json!({ "payload": 1 })],
        ("extensions" | "token_parameters", _) => vec![json!(["a=b"])],
        (_, Value::Array(_)) => vec![json!(["other"])],
        ("modules", _) => vec![json!({ "door": "warn" })],
        ("address" | "advertised" | "listener" | "listen" | "http", _) => vec![json!(server())],
        ("socket" | "path" | "dir", _) => vec![path("other")],
        ("key_file", _) => vec![path("data/tls/../tls/server.key")],
        ("password_file" | "acl_file" | "sas_key_file", _) => vec![path("empty"), path("key")],
        ("proxy_password_file" | "secret_file" | "token_file" | "aws_credentials_file", _) => {
            vec![path("key")]
        }
        ("proxy" | "token_url", _) => vec![
            json!(format!("http://u@{}", server())),
            json!(format!("http://{}", server())),
        ],
        ("cert_file" | "pinned_cert_file", _) => vec![path("data/tls/../tls/server.crt")],
        _ if name.ends_with("_file") => vec![path("data/tls/../tls/ca.crt")],
        _ if name.contains("bytes") => texts(&["9MiB", "200MiB", "100KiB"]),
        ("wear_gb_per_day", _) => vec![json!(5)],
        ("ack", _) => texts(&["memory"]),
        ("allow_anonymous" | "list_gateways", _) => texts(&["no"]),
        ("cleanup.policy", _) => texts(&["compact"]),
        ("client_certificate", _) => texts(&["optional"]),
        ("client_identity", _) => texts(&["san"]),
        ("compression" | "referee" | "seal", _) => texts(&["none"]),
        ("content_encoding", _) => texts(&["utf-8"]),
        ("decode", _) => texts(&["sparkplug"]),
        ("filter", _) => texts(&["other/+"]),
        ("format", _) => texts(&["text"]),
        ("guarantee", _) => texts(&["at-least-once"]),
        ("level", _) => texts(&["warn"]),
        ("mechanism", _) => texts(&["SCRAM-SHA-256"]),
        ("not_permitted", _) => texts(&["ignore"]),
        ("when_disk_fails", _) => texts(&["deliver"]),
        ("on_rejected", _) => texts(&["park"]),
        ("presence_topic", _) => texts(&["presence/{client}"]),
        ("priority", _) => texts(&["high"]),
        ("profile", _) => texts(&["aws-iot", "azure-event-hubs"]),
        ("select" | "where" | "each" | "key" | "mqtt_topic", _) => texts(&["payload.a"]),
        ("alarm" | "clear" | "timestamp", _) => texts(&["payload.a"]),
        ("publish" | "payload", _) => texts(&["key", "topic"]),
        ("socket_mode", _) => texts(&["0600"]),
        ("start", _) => texts(&["oldest"]),
        ("time_zone", _) => texts(&["Asia/Tokyo"]),
        ("tls_version_min" | "version_min", _) => texts(&["1.3"]),
        ("version", _) => texts(&["5"]),
        ("when_full", _) => texts(&["refuse"]),
        ("window_from", _) => texts(&["06:00"]),
        _ => texts(&["other", "other/", "{topic}.other"]),
    }
}

/// Changes the other keys that a row cannot be changed without.
fn make_way(name: &str, table: &mut Value, is_enabled: bool, secret: Value) {
    let mut clear = |names: &[&str]| names.iter().for_each(|name| table[name] = json!(""));
    match name {
        "pinned_cert_file" => clear(&["ca_file"]),
        "read_origins" => table["http"] = json!(true),
        "enabled" => clear(&["ca_file", "cert_file", "key_file"]),
        "socket" if is_enabled => *table = json!({ "socket": table["socket"] }),
        "sas_key_file" => {
            clear(&["password_file"]);
            table["profile"] = json!("azure-iot-hub");
        }
        "topic" | "expiry_s" if table.get("allow").is_some() => table["allow"] = json!(["a"]),
        "publish" | "payload" | "retain" | "expiry_s" | "silence_s" | "hold_s"
            if table.get("publish").is_some() =>
        {
            table["to"] = json!("");
            table["deadband"] = json!(["payload = 1"]);
            fill(
                table,
                [("publish", json!("topic")), ("payload", json!("1"))],
            );
        }
        "alarm" | "clear" => {
            table["to"] = json!("");
            table["expiry_s"] = json!(0);
            fill(table, [("alarm", json!("payload.b"))]);
        }
        "window_from" => {
            table["window_s"] = json!(3600);
            table["select"] = json!("count(*) AS n");
        }
        "retain_in_memory" => table["store_qos0"] = json!(false),
        "window_s" => table["select"] = json!("count(*) AS n"),
        "proxy" | "proxy_password_file" => {
            let needed = [
                ("proxy", json!("http://u@127.0.0.1:1")),
                ("proxy_password_file", secret),
            ];
            fill(table, needed);
        }
        _ if table.get("token_url").is_some() => log_in_by_token(name, table, secret),
        _ => {}
    }
}

/// Chooses the source of tokens that a key of `sasl` belongs to, if it belongs to one.
fn log_in_by_token(name: &str, table: &mut Value, secret: Value) {
    match name {
        "token_url" | "token_ca_file" | "client_id" | "secret_file" | "scope"
        | "token_parameters" => {
            let url = json!("http://127.0.0.1:1");
            fill(
                table,
                [
                    ("token_url", url),
                    ("client_id", json!("c")),
                    ("secret_file", secret),
                ],
            );
        }
        "aws_credentials_file" | "aws_profile" | "aws_region" => {
            fill(
                table,
                [
                    ("aws_credentials_file", secret),
                    ("aws_region", json!("eu-west-1")),
                ],
            );
        }
        "extensions" => fill(table, [("token_file", secret)]),
        "token_file" | "token_command" => {}
        _ => return,
    }
    for (name, value) in [
        ("mechanism", "OAUTHBEARER"),
        ("user", ""),
        ("password_file", ""),
    ] {
        table[name] = json!(value);
    }
}

/// Gives these values to the keys that are empty.
fn fill<const N: usize>(table: &mut Value, values: [(&str, Value); N]) {
    for (name, value) in values {
        if table[name] == "" {
            table[name] = value;
        }
    }
}

/// The path of each key, with the JSON pointer of its table and its name.
fn rows(path: &str, pointer: &str, table: &Value, found: &mut Vec<(String, String, String)>) {
    for (name, value) in table.as_object().unwrap() {
        let (key, below) = (format!("{path}{name}"), format!("{pointer}/{name}"));
        match value {
            Value::Object(_) if name != "modules" => rows(&format!("{key}."), &below, value, found),
            Value::Array(items) if items.first().is_some_and(Value::is_object) => {
                for (at, item) in items.iter().enumerate() {
                    rows(
                        &format!("{key}[{at}]."),
                        &format!("{below}/{at}"),
                        item,
                        found,
                    );
                }
            }
            _ => found.push((key, pointer.to_owned(), name.clone())),
        }
    }
}

/// The keys of a table as TOML, with inline tables.
fn as_toml(table: &Value, separator: &str) -> String {
    fn inline(value: &Value) -> String {
        match value {
            Value::Object(_) => format!("{{ {} }}", as_toml(value, ", ")),
            Value::Array(items) => {
                format!("[{}]", Vec::from_iter(items.iter().map(inline)).join(", "))
            }
            plain => plain.to_string(),
        }
    }
    let keys = table.as_object().unwrap().iter();
    Vec::from_iter(keys.map(|(name, value)| format!("{name:?} = {}", inline(value))))
        .join(separator)
}

/// Gives one row another value, and returns the answer of the reload that took it.
fn try_row(
    plant: &Plant,
    gateway: &Gateway,
    whole: &Value,
    row: &(String, String, String),
) -> Result<Value, String> {
    let (key, pointer, name) = row;
    let mut refusals = String::new();
    for value in candidates(name, &whole.pointer(pointer).unwrap()[name], plant) {
        let mut changed = whole.clone();
        let table = changed.pointer_mut(pointer).unwrap();
        table[name] = value;
        make_way(
            name,
            table,
            key.starts_with("mqtt."),
            json!(plant.path("secret")),
        );
        if name == "content_encoding" {
            changed["uplink"][1]["profile"] = json!("azure-iot-hub");
        }
        fs::write(plant.file(), as_toml(&changed, "\n")).unwrap();
        let (code, said) = reload(gateway, &["--json"]);
        if code != 78 {
            assert_eq!(
                code,
                i32::from(needs_restart(key) && key != "storage.dir"),
                "{key}: {said}"
            );
            return Ok(serde_json::from_str(&said).unwrap());
        }
        refusals += &said[said.find("refusal").unwrap()..];
    }
    Err(format!("{key}: {refusals}"))
}

#[test]
fn every_row_of_the_settings_applies_now_or_says_that_it_needs_a_restart() {
    // For a folder in memory a variable sets `storage.allow_volatile`, and wins over the file.
    let plant = Plant(test_support::scratch());
    make_certificates(&plant.path("data"), &[]);
    for (name, text) in [("secret", "s"), ("key", "a2V5"), ("empty", "")] {
        fs::write(plant.path(name), text).unwrap();
        fs::set_permissions(plant.path(name), fs::Permissions::from_mode(0o600)).unwrap();
    }
    fs::write(plant.file(), whole_file(&plant)).unwrap();
    let (file, gateway) = (plant.file(), plant.setup().start());
    let check = ["check-config", file.to_str().unwrap(), "--effective"];
    let text = stdout_of(test_support::gateway::program().args(check));
    let left_out = text
        .lines()
        .filter(|it| it.starts_with("# ") && it.contains(" = "));
    assert_eq!(Vec::from_iter(left_out), [""; 0]);
    let whole = ask_on(&plant.path("data"), &[&check[..], &["--json"]].concat());
    let (mut whole, mut all) = (serde_json::from_str::<Value>(&whole).unwrap(), Vec::new());
    whole.as_object_mut().unwrap().remove("sources");
    rows("", "", &whole, &mut all);
    let marked = all.iter().filter(|row| needs_restart(&row.0)).count();
    assert_eq!(text.matches("(restart)").count(), marked);

    let mut untried = Vec::new();
    for row @ (key, _, name) in &all {
        let Ok(answer) = try_row(&plant, &gateway, &whole, row).map_err(|it| untried.push(it))
        else {
            continue;
        };
        // An uplink with another name is another uplink.
        let told = key
            .strip_suffix(".name")
            .filter(|it| it.starts_with("uplink"))
            .unwrap_or(key);
        // The row of `retain_in_memory` has changed the next one, `store_qos0`, as well.
        if told != key || name == "retain_in_memory" {
            fs::write(plant.file(), as_toml(&whole, "\n")).unwrap();
            reload(&gateway, &[]);
        }
        let mut changes = answer["changes"].as_array().unwrap().iter();
        match changes.find(|change| change["key"] == told) {
            Some(change) => assert_eq!(change["needs_restart"], needs_restart(key), "{key}"),
            None if name == "dir" => assert_contains(&answer["notes"].to_string(), "--data wins"),
            None => untried.push(format!("{key} is not in {answer}")),
        }
    }
    assert!(untried.is_empty(), "{}", untried.join("\n"));
    gateway.assert_no_panic();
    test_support::proved!(
        "{} rows of the settings were changed by a reload",
        all.len()
    );
}
