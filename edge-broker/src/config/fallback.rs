//! Determines the access rights when a gateway falls back to its last good configuration because
//! the current file was rejected.
//!
//! An error in one line must not restore a right that another line has revoked. The password and
//! ACL files are therefore taken from the rejected file, and a listener admits anonymous clients
//! only as far as both configurations allow it. This module does no I/O.

use std::collections::BTreeMap;

use toml::{Table, Value};

use super::schema::{SECTIONS, keys_in};

const FILES: [&str; 2] = ["password_file", "acl_file"];

/// The values of `allow_anonymous`, the strictest first.
const ANONYMOUS: [&str; 4] = ["no", "auto", "loopback", "yes"];

/// The keys of one section, with their values as text.
type Keys = BTreeMap<String, String>;

/// Applies the access settings of the `rejected` text to the values of the last good configuration.
pub fn overlay_rights(values: &mut Table, rejected: &str) {
    let sections = sections(rejected);
    let named = |name: &str| {
        let all = sections.iter().filter(|(header, _)| header == name);
        all.map(|(_, keys)| keys).collect::<Vec<_>>()
    };
    for door in ["mqtt", "kafka"] {
        let Some(table) = values.get_mut(door).and_then(Value::as_table_mut) else {
            continue;
        };
        named(door)
            .iter()
            .for_each(|keys| overlay_files(table, keys));
        let section = format!("{door}.listener");
        let listeners = table.get_mut("listener").and_then(Value::as_array_mut);
        let listeners = listeners.into_iter().flatten();
        let listeners = listeners.filter_map(Value::as_table_mut).collect();
        overlay_listeners(listeners, &section, named(&section));
    }
}

/// Applies the rejected file's listeners, `newer`, to the last good ones. Listeners are paired by
/// address or socket, and the remaining ones in order. One that is left unpaired refuses anonymous
/// clients.
fn overlay_listeners(listeners: Vec<&mut Table>, section: &str, mut newer: Vec<&Keys>) {
    if newer.is_empty() {
        return;
    }
    let mut moved = Vec::new();
    for listener in listeners {
        let socket = text(listener, "socket").filter(|path| !path.is_empty());
        let key = if socket.is_some() {
            "socket"
        } else {
            "address"
        };
        let same_endpoint = |keys: &&Keys| keys.get(key).map(String::as_str) == text(listener, key);
        match newer.iter().position(same_endpoint) {
            Some(at) => overlay_listener(listener, section, newer.remove(at)),
            None => moved.push(listener),
        }
    }
    let mut newer = newer.into_iter();
    for listener in moved {
        match newer.next() {
            Some(keys) => overlay_listener(listener, section, keys),
            None => restrict_anonymous(listener, "no"),
        }
    }
}

fn overlay_listener(listener: &mut Table, section: &str, keys: &Keys) {
    overlay_files(listener, keys);
    // A missing key takes its default, unless the section has an unknown key that may be a
    // misspelling of it.
    let is_known = |name: &String| keys_in(SECTIONS, section).any(|key| key.name == name);
    let all_known = keys.keys().all(is_known);
    let value = |key: &str, default| {
        keys.get(key)
            .map(|it| &**it)
            .or(all_known.then_some(default))
    };
    if let Some(anonymous) = value("allow_anonymous", "auto") {
        restrict_anonymous(listener, anonymous);
    }
    if value("trust_user_names", "false").is_some_and(|trusts| trusts != "true")
        && let Some(trusts) = listener.get_mut("trust_user_names")
    {
        *trusts = false.into();
    }
}

/// Takes the paths of password and ACL files from the rejected configuration. A file that is no
/// longer named there stays in force, because a listener without one grants all rights.
fn overlay_files(table: &mut Table, keys: &Keys) {
    for key in FILES {
        let path = keys
            .get(key)
            .filter(|it| !matches!(it.as_str(), "" | "none"));
        if let Some((value, path)) = table.get_mut(key).zip(path) {
            *value = path.as_str().into();
        }
    }
}

/// Restricts `allow_anonymous` to be no more permissive than the given limit. An invalid value
/// counts as the strictest.
fn restrict_anonymous(listener: &mut Table, limit: &str) {
    let rank = |value: &str| ANONYMOUS.iter().position(|it| *it == value).unwrap_or(0);
    let current = rank(text(listener, "allow_anonymous").unwrap_or_default());
    let strictest = ANONYMOUS[current.min(rank(limit))];
    listener.insert("allow_anonymous".into(), strictest.into());
}

fn text<'t>(table: &'t Table, key: &str) -> Option<&'t str> {
    table.get(key)?.as_str()
}

/// Splits possibly invalid TOML into sections. Each line is parsed separately, so that an error
/// does not hide the lines after it.
fn sections(text: &str) -> Vec<(String, Keys)> {
    // Serialising valid TOML again turns its inline tables into sections with headers.
    let text = super::check::unchecked(text).map_or_else(|| text.to_owned(), |it| it.to_string());
    let mut sections = vec![(String::new(), Keys::new())];
    for line in text.split(['\n', '\r']).map(str::trim) {
        let bare = |part: &str| {
            let part = part.split('#').next().unwrap_or_default();
            part.trim_matches([' ', '\t', '[', ']', '"', '\''])
                .to_owned()
        };
        if line.starts_with('[') {
            sections.push((bare(line), Keys::new()));
        } else if let Some((key, value)) = line.split_once('=').filter(|_| !line.starts_with('#')) {
            let exact = line.parse::<Table>().ok();
            let exact = exact.and_then(|it| Some(it.values().next()?.as_str()?.to_owned()));
            let entry = (bare(key), exact.unwrap_or_else(|| bare(value)));
            match entry.0.strip_prefix("mqtt.").map(str::to_owned) {
                Some(key) => sections.insert(0, ("mqtt".into(), Keys::from([(key, entry.1)]))),
                None => sections.last_mut().into_iter().for_each(|it| {
                    it.1.insert(entry.0.clone(), entry.1.clone());
                }),
            }
        }
    }
    sections
}

#[cfg(test)]
mod tests {
    use mqtt_door::MqttConfig;

    use crate::cli::ServeArgs;
    use crate::config::{Config, Source, Texts};

    const GOOD: &str = "[mqtt]\nacl_file = '/old'\n\
                        [[mqtt.listener]]\naddress = ':1'\nallow_anonymous = 'yes'\n\
                        [[mqtt.listener]]\naddress = ':2'\nallow_anonymous = 'yes'\n";

    fn after(from: &str, to: &str) -> MqttConfig {
        let texts = Texts {
            file: GOOD.to_owned(),
            rejected: Some(GOOD.replacen(from, to, 1) + "[log\n"),
        };
        let config = Config::from_texts(texts, &Source::BuiltIn, &ServeArgs::default());
        config.unwrap().mqtt
    }

    #[test]
    fn the_files_are_those_of_the_rejected_text_and_none_is_dropped() {
        assert_eq!(after("'/old'", "'/new'").acl_file, "/new");
        assert_eq!(after("'/old'", "\"/new").acl_file, "/new");
        assert_eq!(after("acl_file", "acl_fle").acl_file, "/old");
        assert_eq!(after("'/old'", "''").acl_file, "/old");
        assert_eq!(
            after("[mqtt]", "mqtt.password_file = '/p'").password_file,
            "/p"
        );
        assert_eq!(
            after("':2'", "':2'\nacl_file = '/two'").listener[1].acl_file,
            "/two"
        );
    }

    #[test]
    fn inline_listeners_count_in_a_text_that_repeats_a_section() {
        let rejected = "[mqtt]\nno_key = 1\n[mqtt]\nlistener = [{ address = ':1' }]\n";
        let texts = Texts {
            file: GOOD.to_owned(),
            rejected: Some(rejected.to_owned()),
        };
        let config = Config::from_texts(texts, &Source::BuiltIn, &ServeArgs::default());
        let listeners = config.unwrap().mqtt.listener;
        assert_eq!(listeners[0].allow_anonymous.as_str(), "auto");
    }

    #[test]
    fn anonymous_access_is_the_stricter_of_both_texts() {
        let line = "allow_anonymous = 'yes'\n";
        let first = format!("[[mqtt.listener]]\naddress = ':1'\n{line}");
        let cases = [
            ("", "", ["yes", "yes"]),
            ("':1'", "':3'", ["yes", "yes"]),
            ("allow_anonymous", "allow_anonymus", ["yes", "yes"]),
            ("'yes'", "'no'", ["no", "yes"]),
            ("'yes'", "noo", ["no", "yes"]),
            (line, "", ["auto", "yes"]),
            (&first, "", ["no", "yes"]),
            (GOOD, "", ["yes", "yes"]),
        ];
        for (from, to, expected) in cases {
            let listeners = after(from, to).listener;
            let found = listeners.iter().map(|it| it.allow_anonymous.as_str());
            assert_eq!(Vec::from_iter(found), expected, "{from} -> {to}");
        }
    }
}
