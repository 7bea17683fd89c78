//! Every key has a variable, and each mistake in one names it.

use std::os::unix::ffi::OsStringExt;

use host::failure::{Exit, Failure};
use serde_json::json;

use super::*;
use crate::config::{Config, Refused, Source, check};

fn flags(variables: &[(&str, &str)]) -> ServeArgs {
    let named = |(name, value): &(&str, &str)| (format!("EDGE_BROKER_{name}"), value.into());
    ServeArgs {
        variables: variables.iter().map(named).collect(),
        ..ServeArgs::default()
    }
}

fn read_with(text: &str, args: &ServeArgs) -> Result<Config, Refused> {
    Config::from_text(text, &Source::File("gateway.toml".into()), args)
}

fn read(text: &str, variables: &[(&str, &str)]) -> Config {
    read_with(text, &flags(variables)).unwrap()
}

/// The message for the operator.
fn refusal(text: &str, variables: &[(&str, &str)]) -> String {
    let failure = Failure::from(read_with(text, &flags(variables)).unwrap_err());
    assert_eq!(failure.code, Exit::CONFIG);
    failure.message
}

fn setting(config: &Config, key: &str) -> (serde_json::Value, String) {
    let found = config.settings().into_iter().find(|it| it.key == key);
    let found = found.unwrap_or_else(|| panic!("no key {key}"));
    (found.value, found.source.to_string())
}

/// Values of a kind, as a variable has them and as the file does.
fn examples(kind: Kind) -> Vec<(String, Value)> {
    let text = |text: &str| (text.to_owned(), Value::from(text));
    let whole = |number: i64| (number.to_string(), Value::from(number));
    let list = |items: [&str; 2]| (items.join(","), Value::from(items.to_vec()));
    match kind {
        Kind::Bool => Vec::from([true, false].map(|it| (it.to_string(), it.into()))),
        Kind::Text => vec![text("{topic}"), text("17"), text("true"), text("")],
        Kind::Name => vec![text("7")],
        Kind::Choice(names) => names.iter().map(|name| text(name)).collect(),
        Kind::Int(least, most) | Kind::Bytes(least, most) => vec![whole(least), whole(most)],
        Kind::BytesAuto(least, _) => vec![whole(least), text("auto")],
        Kind::Number(_, most) | Kind::NumberAuto(_, most) => {
            vec![(format!("{most:?}"), most.into())]
        }
        Kind::Address => vec![text(":1"), text("[::1]:1")],
        Kind::AddressOrOff => vec![text(":1"), text("")],
        Kind::Addresses => vec![list(["[::1]:1", "b:2"])],
        Kind::Texts => vec![list(["a*", "7"])],
        Kind::Numbers(least, most) => vec![(format!("{least},{most}"), vec![least, most].into())],
        Kind::Levels => {
            let table = Table::from_iter([("bridge".to_owned(), "warn".into())]);
            vec![("bridge=warn".into(), table.into())]
        }
    }
}

#[test]
fn the_variable_of_every_row_sets_what_the_file_would() {
    let uplinks = UPLINKS.map(|(server, schema)| (schema, Some(server)));
    let mut rows = 0;
    for (schema, server) in [(SECTIONS, None)].into_iter().chain(uplinks) {
        for section in schema {
            for key in section.keys() {
                rows += 1;
                for (text, value) in examples(key.kind) {
                    try_row(schema, server, (section.name, key.name), &text, &value);
                }
            }
        }
    }
    assert!(rows > 200, "{rows}");
}

fn try_row(schema: Schema, server: Option<&str>, row: (&str, &str), text: &str, value: &Value) {
    let name = name_of(row.0, row.1);
    let args = ServeArgs {
        variables: vec![(name.clone(), text.into())],
        ..ServeArgs::default()
    };
    let file = server.map_or(String::new(), |key| match key {
        "mqtt" | "kafka" => format!("[[uplink]]\n{key} = []\n"),
        _ => format!("[[uplink]]\n{key} = ''\n"),
    });
    let (mut checked, mut overrides) = (check::check(&file, "file"), Overrides::new());
    let mut expected = checked.values.clone();
    Variables::of(&args).overlay(&mut checked, &mut overrides);
    assert_eq!(checked.problems, [], "{name}={text}");
    let (table, path) = first_table(&mut expected, schema, row.0).unwrap();
    table.insert(row.1.to_owned(), value.clone());
    let top = row.0.split('.').next().unwrap();
    expected.retain(|name, _| name == top);
    let expected = check::check(&expected.to_string(), "file");
    assert_eq!(checked.values, expected.values, "{name}={text}");
    let path = format!("{path}.{}", row.1);
    assert!(expected.lines.contains_key(&path), "{path}");
    assert_eq!(overrides[&path].to_string(), name);
}

#[test]
fn a_flag_wins_over_a_variable_and_that_over_the_file() {
    let text = "[storage]\ndir = \"/file\"\nbytes_max = \"1GiB\"\ncache_bytes = \"8MiB\"\n";
    let mut args = flags(&[
        ("STORAGE__DIR", "/variable"),
        ("STORAGE__BYTES_MAX", "2GiB"),
    ]);
    args.common.data = Some("/flag".into());
    args.uplink = vec!["mqtt://a".into()];
    args.mqtt = Some(":1".into());
    let config = read_with(text, &args).unwrap();
    assert_eq!(config.storage.bytes_max, Some(2 << 30));
    for (key, value, source) in [
        ("storage.dir", json!("/flag"), "--data"),
        (
            "storage.bytes_max",
            json!("2GiB"),
            "EDGE_BROKER_STORAGE__BYTES_MAX",
        ),
        ("storage.cache_bytes", json!("8MiB"), "gateway.toml:4"),
        ("storage.compression", json!("lz4"), "default"),
        ("mqtt.listener[0].address", json!(":1"), "--mqtt"),
        ("route[0].forward", json!(null), "default"),
        ("uplink[0].mqtt", json!(["mqtt://a"]), "--uplink"),
        ("uplink[0].tls.ca_file", json!(""), "default"),
    ] {
        assert_eq!(setting(&config, key), (value, source.to_owned()), "{key}");
    }
}

#[test]
fn a_list_of_tables_means_its_first() {
    let text = "[[mqtt.listener]]\nsocket = \"/a\"\n[[mqtt.listener]]\naddress = \":2\"\n";
    let config = read(text, &[("MQTT__LISTENER__ADDRESS", ":1")]);
    let listeners = config.mqtt.listener.iter();
    let places: Vec<_> = listeners.map(|it| (&*it.address, &*it.socket)).collect();
    assert_eq!(places, [(":1", ""), (":2", "")]);
    let socket = ("MQTT__LISTENER__SOCKET", "/a");
    let config = read("[[mqtt.listener]]\naddress = \":2\"\n", &[socket]);
    assert_eq!(config.mqtt.listener[0].socket, "/a");
    let both = refusal("", &[socket, ("MQTT__LISTENER__ADDRESS", ":1")]);
    assert!(both.contains("two places"), "{both}");
}

#[test]
fn variables_make_an_uplink_or_complete_the_first() {
    let (server, user) = (("UPLINK__MQTT", "mqtts://a"), ("UPLINK__USER", "anna"));
    let config = read("", &[server, user, ("UPLINK__OUT__FILTER", "a/#")]);
    assert_eq!(config.uplinks[0].name(), "upstream");
    assert_eq!(setting(&config, "uplink[0].out[0].qos").0, 1);
    let config = read("[[uplink]]\nname = \"hub\"\nretain = false\n", &[server]);
    assert_eq!(config.uplinks[0].name(), "hub");
    assert_eq!(config.uplinks[0].addresses(), ["mqtts://a"]);
    let mut args = flags(&[user]);
    args.uplink = vec!["mqtts://b".into()];
    let config = read_with("", &args).unwrap();
    assert_eq!(config.uplinks.len(), 1);
    assert_eq!(setting(&config, "uplink[0].user").0, "anna");
    assert!(refusal("", &[user]).contains("EDGE_BROKER_UPLINK__MQTT or"));
    let both = refusal("", &[server, ("UPLINK__KAFKA", "a:1")]);
    assert!(both.starts_with("EDGE_BROKER_UPLINK__KAFKA: "), "{both}");
}

#[test]
fn a_value_may_be_empty_quoted_or_written_as_in_the_file() {
    let text = "[central]\nbootstrap = [\"x:1\"]\n";
    for (value, servers) in [
        ("", &[][..]),
        ("a:1, b:2,", &["a:1", "b:2"]),
        ("\"a:1,b:2\"", &["a:1", "b:2"]),
        ("[\"a:1\", 'b:2']", &["a:1", "b:2"]),
    ] {
        let config = read(text, &[("CENTRAL__BOOTSTRAP", value)]);
        assert_eq!(config.central.bootstrap, servers, "{value}");
    }
    let config = read("", &[("LOG__MODULES", "{ bridge = \"debug\" }")]);
    assert_eq!(
        setting(&config, "log.modules").0,
        json!({"bridge": "debug"})
    );
    let empty = refusal("", &[("LOG__REPEAT_S", "")]);
    assert!(empty.ends_with("or unset the variable"), "{empty}");
}

#[test]
fn a_mistake_names_its_variable() {
    let two_doors = "[admin]\nhttp = \":1\"\n";
    for (text, name, value, words) in [
        ("", "MQTT__CONNECTIONS_MAX", "many", "cannot be many"),
        (
            "",
            "MQTT__CONECTIONS_MAX",
            "5",
            "mean EDGE_BROKER_MQTT__CONNECTIONS_MAX?",
        ),
        (
            "",
            "TOPICS__RETENTION_MS",
            "5",
            "mean EDGE_BROKER_TOPICS__RETENTION__MS?",
        ),
        (
            "",
            "MQTT__LISTENER__0__ADDRESS",
            ":1",
            "MQTT__LISTENER__ADDRESS?",
        ),
        ("", "log__level", "info", "mean EDGE_BROKER_LOG__LEVEL?"),
        ("", "MQTT__PORT", "1883", "unknown variable"),
        ("", "STORAGE__DIR", "", "storage.dir is empty"),
        ("", "STORAGE__COMMIT_INTERVAL_MS_MAX", "2000", "is below"),
        ("", "ROUTE__FILTER", "a/#/b", "filter"),
        ("", "MQTT__LISTENER__CERT_FILE", "/a", "key_file"),
        ("", "UPLINK__MQTT", "http://a", "must begin with"),
        (
            "[site]\nreferee = \"none\"\n",
            "SITE__REFEREE",
            "x",
            "an address",
        ),
        (
            two_doors,
            "MQTT__LISTENER__ADDRESS",
            ":1",
            "gateway.toml:2: ",
        ),
    ] {
        let told = refusal(text, &[(name, value)]);
        let is_named = told.contains(&format!("EDGE_BROKER_{name}"));
        assert!(is_named && told.contains(words), "{name}: {told}");
    }
    let mut args = flags(&[("SITE__NAME", "")]);
    args.variables[0].1 = std::ffi::OsString::from_vec(vec![0xfc]);
    let told = read_with("", &args).unwrap_err().problems[0].to_string();
    assert!(told.starts_with("EDGE_BROKER_SITE__NAME: site.name is not in UTF-8"));
    let config = read("", &[("MQTT__ACL_FILE", "/nowhere/acl")]);
    let problems = config.check_files().problems;
    assert_eq!(problems[0].place, "EDGE_BROKER_MQTT__ACL_FILE");
}

#[test]
fn the_missing_password_file_of_central_is_a_mistake_like_any_other() {
    let text = "[central]\nbootstrap = ['k:1']\ntls.enabled = true\n\
                sasl = { mechanism = 'PLAIN', user = 'north' }";
    let config = read(text, &[("CENTRAL__SASL__PASSWORD_FILE", "/nowhere/a")]);
    let problems = config.check_files().problems;
    assert_eq!(problems.len(), 1);
    assert_eq!(problems[0].key, "central.sasl.password_file");
}

#[test]
fn a_secret_is_refused_and_not_repeated() {
    for (name, value, words) in [
        ("CENTRAL__SASL__PASSWORD", "hunter2", "SASL__PASSWORD_FILE?"),
        (
            "CENTRAL__TLS__KEY_FILE",
            "-----BEGIN hunter2",
            "stay in files",
        ),
        ("UPLINK__MQTT", "mqtts://anna:hunter2@a", "password_file"),
    ] {
        let told = refusal("", &[(name, value)]);
        assert!(told.contains(words) && !told.contains("hunter2"), "{told}");
    }
}

#[test]
fn the_variables_of_kubernetes_and_docker_links_are_no_settings() {
    let url = "tcp://10.0.0.7:1883";
    let config = read(
        "",
        &[
            ("CONFIG", "/etc/a.toml"),
            ("PORT", url),
            ("SERVICE_HOST", "10.0.0.7"),
            ("PORT_1883_TCP_PORT", "1883"),
            ("NAME", "/web/edge-broker"),
            ("ENV_EDGE_BROKER_LOG__LEVEL", "trace"),
            ("2_ENV_EDGE_BROKER_LOG__LEVEL", "trace"),
            ("_MQTT_PORT", url),
            ("_MQTT_PORT_1883_TCP_ADDR", "10.0.0.7"),
            ("_MQTT_SERVICE_HOST", "10.0.0.7"),
            ("_MQTT_SERVICE_PORT_TLS", "8883"),
            ("LOG_LEVEL", "trace"),
        ],
    );
    assert_eq!(config.values, read("", &[]).values);
    let warning = "EDGE_BROKER_LOG_LEVEL is ignored; did you mean EDGE_BROKER_LOG__LEVEL?";
    assert_eq!(
        config.check_files().warnings,
        [(String::new(), warning.into())]
    );
}

#[test]
fn the_data_folder_is_read_from_a_wrong_file() {
    let folder = |text, variables| crate::config::data_dir_in(text, &flags(variables));
    for text in [
        "[storage]\ndir = \"/a\"\nno_key = 1\n",
        "[mqtt]\nacl_file = \"open\n[storage]\ndir = \"/a\"\n",
        "[storage]\ndir = \"/a\"\n[mqtt\nlistener 1883\n",
        "[storage]\ndir = \"/a\"\n[storage]\nbytes_max = 1\n",
        "[central]\nbootstrap = [\"a:1\"\n[storage]\ndir = '/a' # SSD\n",
        "storage.dir = \"/a\"\n=\n",
        "storage = { dir = \"/a\" }\n[mqtt]\ndir = \"/b\"\n",
    ] {
        assert_eq!(folder(text, &[]).as_os_str(), "/a", "{text}");
    }
    let variables = [("STORAGE__DIR", "/b"), ("NO__KEY", "")];
    assert_eq!(
        folder("[storage]\ndir = \"/a\"\n", &variables).as_os_str(),
        "/b"
    );
    for text in [
        "[storage]\ndir = 1\n",
        "[storage]\ndir = \"auto\"\n",
        "[mqtt]\ndir = \"/b\"\n",
    ] {
        assert_eq!(folder(text, &[]), crate::config::data_dir_by_default());
    }
}
