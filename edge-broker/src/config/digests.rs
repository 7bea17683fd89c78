//! Computes digests of the settings that all gateways of a site must agree on. This module does no
//! I/O.
//!
//! A setting belongs here if it decides where a message goes, what it looks like or who gets it.
//! Each is listed by name, so that no secret gets into a digest by default. A digest covers the
//! value in force, so it makes no difference whether a file states a default or leaves it out.
//! Only gateways of the same version compare their digests.

mod fleet;

use std::collections::BTreeSet;

use admin::uplinks::{Target, UplinkConfig};
use admin::{Digests, digest};
use edge_site::CENTRAL;
use rules::{RuleConfig, Zone};
use serde_json::{Value, json};

use super::Config;
use super::render::lookup;

const ROUTES: &str = "[[route]]";
const INCLUDE: &str = "central.include";
const EXCLUDE: &str = "central.exclude";

/// The sections that determine the settings of existing topics.
pub const TOPIC_SECTIONS: [&str; 3] = [ROUTES, INCLUDE, EXCLUDE];

/// The keys that are compared one by one, because the rest of their sections may differ.
const KEYS: [&str; 15] = [
    INCLUDE,
    EXCLUDE,
    "storage.when_full",
    "mqtt.presence_topic",
    "mqtt.presence_clients",
    "mqtt.presence_delay_s",
    "mqtt.presence_keep_s",
    "mqtt.session_expiry_s_max",
    "mqtt.will_after_s",
    "mqtt.acl_slashes_in_names",
    "mqtt.not_permitted",
    "mqtt.bind_sessions_to_users",
    "mqtt.refuse_control_characters",
    "mqtt.withhold_misrouted",
    "mqtt.withhold_copies",
];

/// The keys that are compared for each kind of uplink, in addition to its servers and its cursor.
const KAFKA_KEYS: &str = "topic guarantee create_topics on_rejected source_headers status_topic";
const MQTT_KEYS: &str = "out in retain relay clean_session state_topic status_topic";
const ARCHIVE_KEYS: &str = "serve_reads";
const HTTP_KEYS: &str = "format measurement tags";

impl Config {
    /// Returns the digests of the settings that must agree. The caller passes in whether central is
    /// the referee, because that changes only on a restart, even if a reload adds or removes
    /// `[central]`.
    pub fn digests(&self, has_central_referee: bool) -> Digests {
        let mut digests = Digests::new();
        let mut add = |name: &str, value: Value| {
            digests.insert(name.to_owned(), digest(&normal_form(value).to_string()));
        };
        for key in KEYS {
            add(key, json!(lookup(&self.values, key)));
        }
        let referee = match self.site.referee.as_str() {
            _ if has_central_referee => servers(&self.central.bootstrap),
            "auto" => json!("none"),
            named => json!(named.to_lowercase()),
        };
        add("site.referee", referee);
        // Left out unless a rule needs it, because the machines of a site may differ in it.
        if let Some(zone) = Zone::in_force(&self.site.time_zone, &self.rules) {
            add("site.time_zone", json!(zone.name));
        }
        add("[topics]", json!(self.topics));
        add(ROUTES, json!(self.routes));
        add(
            "[[rule]]",
            self.rules.iter().map(rule_digest_input).collect(),
        );
        for uplink in &self.uplinks {
            let (section, commands) = match uplink.name() {
                CENTRAL => ("[central]".into(), "[central.commands]".into()),
                name => (
                    format!("[[uplink]] {name}"),
                    format!("[uplink.commands] of {name}"),
                ),
            };
            add(&section, uplink_digest_input(uplink));
            if let Some(kafka) = uplink.kafka().filter(|it| it.commands.is_on()) {
                add(&commands, json!(kafka.commands));
            }
        }
        digests
    }
}

/// Sorts and deduplicates every list of strings. Lists of tables, such as routes, keep their order.
fn normal_form(value: Value) -> Value {
    match value {
        Value::Array(mut items) if items.iter().all(Value::is_string) => {
            items.sort_by(|one, other| one.as_str().cmp(&other.as_str()));
            items.dedup();
            items.into()
        }
        Value::Array(items) => items.into_iter().map(normal_form).collect(),
        Value::Object(table) => table
            .into_iter()
            .map(|(key, it)| (key, normal_form(it)))
            .collect(),
        other => other,
    }
}

/// Serialises a rule to a string, so that `normal_form` sorts the rules and their order does not
/// matter.
fn rule_digest_input(rule: &RuleConfig) -> String {
    let mut rule = rule.in_force();
    let expressions = [
        &mut rule.each,
        &mut rule.filter,
        &mut rule.select,
        &mut rule.key,
        &mut rule.mqtt_topic,
        &mut rule.publish,
        &mut rule.payload,
        &mut rule.alarm,
        &mut rule.clear,
        &mut rule.timestamp,
    ];
    expressions
        .into_iter()
        .chain(&mut rule.deadband)
        .for_each(strip_whitespace);
    normal_form(json!(rule)).to_string()
}

/// Removes the white space of an expression, except between quotes.
fn strip_whitespace(sql: &mut String) {
    let mut quote = None;
    sql.retain(|letter| {
        match quote {
            Some(open) if open == letter => quote = None,
            None if matches!(letter, '\'' | '"' | '`') => quote = Some(letter),
            _ => {}
        }
        quote.is_some() || !letter.is_whitespace()
    });
}

fn uplink_digest_input(uplink: &UplinkConfig) -> Value {
    let hosts = servers(&uplink.addresses());
    let (servers, table, keys) = match &uplink.target {
        Target::Kafka(it) => (hosts, json!(it), KAFKA_KEYS),
        Target::Mqtt(it) => (hosts, json!(it), MQTT_KEYS),
        Target::Http(it) => (hosts, json!(it.http), HTTP_KEYS),
        Target::Archive(it) => {
            let address = it.address();
            let bucket = (!it.is_folder).then(|| address.trim_end_matches('/'));
            (json!(bucket), json!(it.archive), ARCHIVE_KEYS)
        }
    };
    let mut values: Value = keys
        .split(' ')
        .map(|key| (key, table[key].clone()))
        .collect();
    if let Target::Mqtt(it) = &uplink.target {
        values["retain"] = it.retains().into();
    }
    // The order of this list does not matter, and `normal_form` sorts only lists of strings.
    if let Target::Http(it) = &uplink.target {
        values["bad_message_statuses"] = json!(BTreeSet::from_iter(&it.http.bad_message_statuses));
    }
    // `start` applies only when a cursor is created, so it is not compared.
    let cursor = uplink.cursor();
    json!([servers, values, cursor.topics, cursor.hold])
}

/// Reduces each address to its host and port, because the credentials, path and query may be
/// secret.
fn servers(addresses: &[String]) -> Value {
    let server = |address: &String| {
        let (scheme, rest) = address.split_once("://").unwrap_or(("", address));
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let server = authority.rsplit('@').next().unwrap_or_default();
        let default_port = match scheme {
            "mqtt" => ":1883",
            "mqtts" => ":8883",
            "ws" => ":80",
            "wss" => ":443",
            _ => "",
        };
        server
            .strip_suffix(default_port)
            .unwrap_or(server)
            .to_lowercase()
    };
    addresses.iter().map(server).collect()
}

#[cfg(test)]
mod defaults;
#[cfg(test)]
mod local_keys;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::ServeArgs;
    use crate::config::Source;

    fn config(text: &str) -> Config {
        Config::from_text(text, &Source::BuiltIn, &ServeArgs::default()).unwrap()
    }

    /// Whether a file has the same digests whichever of two texts replaces its `%`.
    fn agree((file, one, other): (&str, &str, &str)) -> bool {
        let digests = |text| config(&file.replace('%', text)).digests(false);
        digests(one) == digests(other)
    }

    const UPLINK: &str = "[[uplink]]\nname = 'u'\n%";
    const RULE: &str = "[[rule]]\nname = 'r'\nfrom = 'a'\nto = 'b'\nwhere = \"%\"";
    const RETAINING_RULE: &str = "[[rule]]\nname = 'r'\npublish = \"'a'\"\nretain = true\n%";

    #[test]
    fn spelling_secrets_and_paths_do_not_count() {
        let named = "[[uplink]]\nname = 'central'\nkafka = 'k:1'";
        for case in [
            ("%", "", "[[route]]\nfilter = '#'"),
            ("%", "[central]\nbootstrap = ['K:1']\nlinger_ms = 1", named),
            ("[site]\nreferee = '%'", "auto", "none"),
            ("[mqtt]\npresence_keep_s = %", "60", "'1m'"),
            ("[topics]\n'retention.bytes' = %", "'1GiB'", "1073741824"),
            ("[central]\nbootstrap = [%]", "'a:1', 'b:1'", "'b:1', 'a:1'"),
            (UPLINK, "http = 'http://h/a?b'", "http = 'http://h:80/c?d'"),
            (
                UPLINK,
                "mqtt = 'mqtt://h:1883'",
                "mqtt = 'mqtt://h'\nuser = 'u'",
            ),
            (UPLINK, "folder = '/a'", "folder = '/b'"),
            (RULE, "payload.a>1", "payload.a > 1"),
        ] {
            assert!(agree(case), "{case:?}");
        }
    }

    #[test]
    fn servers_mappings_and_the_order_of_routes_count() {
        let [a, b] = ["a/#", "+/b"].map(|it| format!("[[route]]\nfilter = '{it}'\n"));
        let bridge = |table| UPLINK.replace('%', &format!("mqtt = 'mqtt://h'\n{table}"));
        for case in [
            ("%", &*format!("{a}{b}"), &*format!("{b}{a}")),
            (UPLINK, "http = 'http://h/a'", "http = 'http://i/a'"),
            (
                UPLINK,
                "http = 'http://h'",
                "http = 'http://h'\nbad_message_statuses = [500]",
            ),
            ("[mqtt]\n%", "", "withhold_copies = false"),
            (RETAINING_RULE, "", "expiry_s = 60"),
            (&*bridge("[[uplink.in]]\nfilter = '%'"), "a", "b"),
            (&*bridge("[[uplink.out]]\nfilter = '%'"), "a", "b"),
            (&*bridge("[[uplink.out]]\nage_s_max = %"), "0", "10"),
            (&*bridge("[[uplink.out]]\nqos0_age_s_max = %"), "0", "10"),
            (&*bridge("topics = ['%']"), "a", "b"),
            (RULE, "payload.a = 'x y'", "payload.a = 'xy'"),
        ] {
            assert!(!agree(case), "{case:?}");
        }
        let defaults = config("").values;
        assert!(KEYS.iter().all(|key| lookup(&defaults, key).is_some()));
    }
}
