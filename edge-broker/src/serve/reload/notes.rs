//! Describes a reload: its log message, and notes on consequences that are not obvious from the
//! changed keys.

use std::path::Path;

use admin::api::KeyChange;
use admin::uplinks::UplinkConfig;
use edge_site::{CENTRAL, CursorStart};
use host::units::show_bytes;

use crate::config::Config;
use crate::serve::switch::{Gateway, Prepared};

/// Returns the notes for a change from `old` to `new`.
pub(super) fn of(
    gateway: &Gateway,
    prepared: &Prepared,
    old: &Config,
    new: &Config,
    bytes_used: u64,
) -> Vec<String> {
    let overridden = new.overridden_since(old).into_iter();
    let overridden =
        overridden.map(|(key, by)| format!("{key} has changed in the file, but {by} wins"));
    let mut notes: Vec<_> = overridden.collect();
    if new.changes_since(old).is_empty() {
        return notes;
    }
    notes.extend(new.uplinks.iter().filter_map(|it| uplink_note(it, old)));
    let is_gone = |it: &&UplinkConfig| find_uplink(new, it.name()).is_none();
    let removed = old.uplinks.iter().filter(is_gone);
    notes.extend(removed.map(|it| removed_uplink_note(it, gateway.has_peers())));
    notes.extend_from_slice(&prepared.topics.notes);
    notes.extend(missing_port_notes(old, new));
    notes.extend(rule_notes(old, new));
    let closed = prepared.kafka.left_out.iter();
    notes.extend(closed.map(|it| format!("a Kafka listener is closed, as {}", it.message)));
    let bytes_max = prepared.store.store.bytes_max;
    if bytes_max < gateway.app.site.current_config().store.bytes_max {
        let [size, used] = [bytes_max, bytes_used].map(show_bytes);
        // The log makes space well before it reaches its limit.
        let effect = match bytes_used < bytes_max / 2 {
            true => "nothing has to be deleted",
            false => "the oldest messages may be deleted for good",
        };
        notes.push(format!(
            "the new storage limit is {size}; with {used} in use, {effect}"
        ));
    }
    if gateway.has_peers() {
        notes.push(OTHER_GATEWAYS.to_owned());
    }
    notes
}

/// Describes the removed rules, the timers that edited rules drop, and the warnings that are new.
fn rule_notes(old: &Config, new: &Config) -> Vec<String> {
    let mut notes = Vec::new();
    for name in old.rules.iter().map(|it| &it.name) {
        if new.rules.iter().all(|it| it.name != *name) {
            notes.push(format!(
                "messages are kept for the rule {name}, and the status is DEGRADED, until: \
                 edge-broker rule forget {name}"
            ));
        }
    }
    for rule in &new.rules {
        let earlier = old.rules.iter().find(|it| it.name == rule.name);
        notes.extend(earlier.and_then(|it| rule.note_on_timers(it)));
    }
    let known = old.rule_warnings();
    for warning in new.rule_warnings() {
        if !known.iter().any(|it| it.message == warning.message) {
            notes.push(warning.to_string());
        }
    }
    notes
}

fn missing_port_notes(old: &Config, new: &Config) -> impl Iterator<Item = String> {
    let lines = new.device.serial.iter();
    let lines = lines.filter(|it| !it.path.is_empty() && !old.device.serial.contains(it));
    let missing = lines.filter(|it| !Path::new(&it.path).exists());
    missing.map(|it| format!("{} is not there, and is opened once it is", it.path))
}

const OTHER_GATEWAYS: &str = "the other gateways of the site have files of their own, so reload \
                              them, too; uplinks and [topics] count as the leader has them";

fn find_uplink<'c>(config: &'c Config, name: &str) -> Option<&'c UplinkConfig> {
    config.uplinks.iter().find(|it| it.name() == name)
}

/// Describes where an uplink starts sending, if it is new or its server has changed.
fn uplink_note(uplink: &UplinkConfig, old: &Config) -> Option<String> {
    let (name, servers) = (uplink.name(), uplink.addresses().join(", "));
    let first = match find_uplink(old, name) {
        Some(before) if before.addresses() == uplink.addresses() => return None,
        Some(before) => format!(
            "the first message that {} lacks",
            before.addresses().join(", ")
        ),
        None if name == CENTRAL => "the oldest message that no central has got".to_owned(),
        None if uplink.settings.start == CursorStart::Now => {
            "the next message, or where an uplink of this name has stopped".to_owned()
        }
        None => "the oldest message, or where an uplink of this name has stopped".to_owned(),
    };
    Some(format!("{name} at {servers} starts at {first}"))
}

fn removed_uplink_note(uplink: &UplinkConfig, has_peers: bool) -> String {
    match uplink.name() {
        CENTRAL if has_peers => "messages wait for central until no gateway has it".to_owned(),
        CENTRAL => "messages are no longer kept for central".to_owned(),
        name => format!("messages are kept for {name} until: edge-broker uplink forget {name}"),
    }
}

/// Reports an implicit change of referee. With `site.referee = "auto"`, adding or removing central
/// also adds or removes the referee.
pub(super) fn referee_change(prepared: &Prepared) -> Option<KeyChange> {
    let name = |has_one| if has_one { "central" } else { "none" };
    prepared.changes_referee.then(|| KeyChange {
        key: "site.referee".to_owned(),
        from: name(prepared.store.referee).into(),
        to: name(!prepared.store.referee).into(),
        needs_restart: true,
    })
}

/// Formats the log message for a reload, which is the only feedback after a SIGHUP.
pub(super) fn log_line(config: &Config, changes: &[KeyChange]) -> String {
    let keys = |label: &str, needs_restart: bool| {
        let changes = changes
            .iter()
            .filter(|it| it.needs_restart == needs_restart);
        let keys = Vec::from_iter(changes.map(|it| it.key.as_str())).join(", ");
        if keys.is_empty() {
            keys
        } else {
            format!("; {label} {keys}")
        }
    };
    let modules = config.log.modules.iter();
    let modules = modules.map(|(module, level)| format!(", {module} {level}"));
    format!(
        "configuration read again ({}): log levels are {}{}{}{}",
        config.source,
        config.log.level,
        modules.collect::<String>(),
        keys("restart the gateway for", true),
        keys("changed now:", false),
    )
}
