//! Checks that a file has the same digests whether it states a default or leaves it out.

use std::collections::BTreeSet;

use admin::Digests;
use toml::{Table, Value};

use crate::cli::ServeArgs;
use crate::config::schema::{SECTIONS, UPLINKS};
use crate::config::{Config, Source};

/// Every section that is compared, with as few keys as possible.
const FILE: &str = r##"
[[route]]
filter = "a/#"
[[route]]
filter = "#"
[central]
bootstrap = ["k:1"]
[central.commands]
allow = ["a/#"]
[[rule]]
name = "copy"
to = "b"
[[rule]]
name = "alarm"
alarm = "payload.a > 1"
[[rule]]
name = "state"
publish = "'state/' || topic"
retain = true
[[uplink]]
name = "bridge"
mqtt = "mqtt://h"
[[uplink.out]]
filter = "a/#"
[[uplink.in]]
filter = "b/#"
[[uplink]]
name = "cluster"
kafka = "l:1"
[uplink.commands]
allow = ["b/#"]
[[uplink]]
name = "bucket"
s3 = "https://h/bucket"
aws_credentials_file = "/a"
[[uplink]]
name = "disk"
folder = "/a"
[[uplink]]
name = "hook"
http = "https://h"
"##;

/// The keys that the test cannot write at a default. A route's keys have none, because writing them
/// fixes a setting of its topic. The others are not compared.
const WITHOUT_DEFAULT: &str = "kafka.listener.tls_record_bytes_max log.modules \
    mqtt.listener.tls_record_bytes_max route.forward route.priority route.when_full \
    uplink.messages_per_s_max uplink.session_expiry_s uplink.state_local_only \
    uplink.topic_bytes_max uplink.topic_levels_max uplink.try_private uplink.version";

/// A step on the way to a key: a name in a table, or a position in a list of tables.
#[derive(Clone, Debug)]
enum Step {
    Name(String),
    Position(usize),
}

fn read(file: &Table) -> Config {
    let text = toml::to_string(file).expect("a table is a file");
    let config = Config::from_text(&text, &Source::BuiltIn, &ServeArgs::default());
    config.unwrap_or_else(|refused| panic!("{text}\n{:?}", refused.problems))
}

fn digests(file: &Table) -> Digests {
    read(file).digests(false)
}

/// The keys below `value`, each with the way to it and its value.
fn keys_in(value: &Value, path: &[Step]) -> Vec<(Vec<Step>, Value)> {
    let below = |step: Step, value: &Value| keys_in(value, &[path, &[step]].concat());
    match value {
        Value::Table(table) => {
            let keys = table.iter();
            keys.flat_map(|(name, it)| below(Step::Name(name.clone()), it))
                .collect()
        }
        Value::Array(items) if items.iter().any(Value::is_table) => {
            let items = items.iter().enumerate();
            items
                .flat_map(|(at, it)| below(Step::Position(at), it))
                .collect()
        }
        _ => vec![(path.to_vec(), value.clone())],
    }
}

/// Returns the file with one more key, and with the sections that lead to it.
fn with_key(file: &Table, path: &[Step], value: Value) -> Table {
    let mut root = Value::Table(file.clone());
    let mut place = &mut root;
    for (at, step) in path.iter().enumerate() {
        place = match step {
            Step::Position(position) => &mut place[*position],
            Step::Name(name) => {
                let empty = match path.get(at + 1) {
                    Some(Step::Position(_)) => Value::Array(vec![Table::new().into()]),
                    _ => Table::new().into(),
                };
                let table = place.as_table_mut().expect("a name is in a table");
                table.entry(name).or_insert(empty)
            }
        };
    }
    *place = value;
    root.as_table().expect("a file is a table").clone()
}

fn dotted(path: &[Step]) -> String {
    let names = path.iter().filter_map(|step| match step {
        Step::Name(name) => Some(name.as_str()),
        Step::Position(_) => None,
    });
    Vec::from_iter(names).join(".")
}

#[test]
fn a_key_that_is_written_at_its_default_changes_no_digest() {
    let file: Table = FILE.parse().expect("the file is TOML");
    let expected = digests(&file);
    let mut keys = keys_in(&Value::Table(read(&file).values), &[]);
    // These defaults depend on the other keys of their section.
    let mut add = |list: &str, at: usize, key: &str, value: Value| {
        let list = Step::Name(list.to_owned());
        let key = Step::Name(key.to_owned());
        keys.push((vec![list, Step::Position(at), key], value));
    };
    add("rule", 1, "retain", true.into());
    add("rule", 1, "expiry_s", 0.into());
    add("rule", 2, "expiry_s", 0.into());
    add("uplink", 0, "retain", true.into());

    let mut written = BTreeSet::new();
    for (path, value) in keys {
        let found = digests(&with_key(&file, &path, value.clone()));
        assert_eq!(found, expected, "{path:?} = {value}");
        written.insert(dotted(&path));
    }

    let schemas = UPLINKS.iter().map(|(_, schema)| *schema).chain([SECTIONS]);
    let sections = schemas.flatten().filter(|it| it.name != "device.serial");
    let names = sections.flat_map(|section| {
        let keys = section.keys();
        keys.map(|key| format!("{}.{}", section.name, key.name))
    });
    let untried = BTreeSet::from_iter(names.filter(|name| !written.contains(name)));
    assert_eq!(Vec::from_iter(untried).join(" "), WITHOUT_DEFAULT);
}
