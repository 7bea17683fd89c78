//! Translates Mosquitto's options to the gateway's settings. The only I/O is reading the password,
//! ACL and certificate files.

use std::path::{Path, PathBuf};

use door::Anonymous;
use settings::{Kind, Settings};

use super::access::{self, Access};
use super::advice::{self, DIFFERENCES, MISSING, NEEDLESS, glob_matches};
use super::bridges::{self, Machine};
use super::draft::{Draft, Section, quoted};
use super::files::Common;
use super::listeners::Listener;
use super::scopes::Scopes;
use super::source::Line;
use super::{certificates, ciphers};

/// Builds an equivalent configuration, or a more restrictive one where there is no equivalent.
pub fn translate(lines: &[Line], machine: &Machine) -> Draft {
    let mut draft = Draft::default();
    let differences = DIFFERENCES.iter().map(ToString::to_string);
    draft.differences.extend(differences);
    let scopes = Scopes::of(lines);
    let listeners = scopes.listeners.iter();
    let accesses: Vec<Access> = listeners.map(|one| Access::of(one, &scopes)).collect();
    let files = Common::take(
        &mut draft,
        &accesses,
        lines.iter().any(advice::is_new_in_2_1),
    );
    let mqtt = draft.section("mqtt");
    mqtt.add("refuse_control_characters", "true".into(), None);
    take_listeners(&mut draft, &scopes, &accesses, &files);
    take_kafka_door(&mut draft, &scopes, &accesses);
    limit_connections(&mut draft, &scopes.listeners);
    (scopes.orphans.iter()).for_each(|line| draft.report_unsupported(line, advice::ORPHAN));
    let blockers: Vec<_> = accesses.iter().flat_map(|one| &one.blockers).collect();
    let is_unreported = |line: &&Line| blockers.iter().all(|(blocker, _)| blocker != line);
    let listener_lines = scopes.listeners.iter().flat_map(|listener| &listener.lines);
    (listener_lines.filter(is_unreported)).for_each(|line| remark(&mut draft, line));
    let general = scopes.general.lines.iter().filter(is_unreported);
    general.for_each(|line| take_general(&mut draft, line));
    bridges::take(&mut draft, lines, machine);
    draft
}

/// Converts the listeners. One with a restriction that cannot be converted stays closed, and the
/// lines that block it are reported.
fn take_listeners(draft: &mut Draft, scopes: &Scopes, accesses: &[Access], files: &Common) {
    for (listener, access) in scopes.listeners.iter().zip(accesses) {
        let mut section = listener.section(access, scopes.is_local);
        files.complete(draft, &mut section, access);
        certificates::add_for_listener(draft, &mut section, listener);
        section.is_closed = !access.is_open();
        draft.listeners.push(section);
        for (line, remedy) in &access.blockers {
            draft.report_unsupported(line, &format!("{}\n{remedy}", advice::CLOSES));
        }
    }
    if !accesses.iter().any(Access::is_open) {
        // Without any listener, the gateway would open its default one to this machine.
        let mut section = Section::default();
        section.add("address", quoted("localhost:1883"), None);
        section.add("allow_anonymous", quoted("no"), None);
        draft.listeners.push(section);
        draft.differences.push(advice::ALL_CLOSED.to_owned());
    }
}

/// Turns off the Kafka door, unless Mosquitto let any local client use every topic.
fn take_kafka_door(draft: &mut Draft, scopes: &Scopes, accesses: &[Access]) {
    let open = || (scopes.listeners.iter().zip(accesses)).filter(|(_, access)| access.is_open());
    let allows_anonymous = open().any(|(listener, access)| {
        access.anonymous != Anonymous::No && !access.needs_certificate && !listener.is_socket()
    });
    if allows_anonymous && open().all(|(_, access)| access.rights.is_none()) {
        return draft.differences.push(advice::KAFKA_OPEN.to_owned());
    }
    let mut section = Section::default();
    section.add("address", quoted(""), None);
    section.add("allow_anonymous", quoted("no"), None);
    draft.kafka = Some(section);
    draft.differences.push(advice::KAFKA_OFF.to_owned());
}

/// Returns the file in which Mosquitto stores messages and sessions, if it stores any.
pub fn database(lines: &[Line]) -> Option<PathBuf> {
    let value = |key: &str| {
        let last = lines.iter().rfind(|line| line.key == key);
        last.map(|line| line.value.as_str())
    };
    let is_switch = |line: &&Line| ["persistence", "retained_persistence"].contains(&&*line.key);
    lines
        .iter()
        .rfind(is_switch)?
        .flag()
        .filter(|is_on| *is_on)?;
    let folder = Path::new(value("persistence_location").unwrap_or_default());
    Some(folder.join(value("persistence_file").unwrap_or("mosquitto.db")))
}

/// Translates `max_connections`. Mosquitto limits each listener and the gateway limits the total,
/// so the limits are added up if every listener has one.
fn limit_connections(draft: &mut Draft, listeners: &[Listener]) {
    let limits = listeners
        .iter()
        .map(|listener| listener.line("max_connections"));
    let limits: Vec<&Line> = limits.flatten().collect();
    let counts = limits
        .iter()
        .filter_map(|line| line.word().parse::<u32>().ok());
    let counts: Vec<u32> = counts.filter(|count| *count > 0).collect();
    if counts.len() == listeners.len() {
        let sum = counts.iter().map(|count| i64::from(*count)).sum();
        limits
            .last()
            .iter()
            .for_each(|line| draft.number("connections_max", sum, line));
    } else {
        let limited = limits
            .into_iter()
            .filter(|line| !["-1", "0"].contains(&line.word()));
        let remedy = "Clients are counted for all listeners together: mqtt.connections_max.";
        limited.for_each(|line| draft.report_unsupported(line, remedy));
    }
}

/// Numeric options and their keys in `[mqtt]`. In Mosquitto, 0 means no limit, except for
/// `sys_interval`.
const NUMBERS: [(&str, &str); 5] = [
    ("sys_interval", "sys_interval_s"),
    ("max_keepalive", "keep_alive_s_max"),
    ("max_packet_size", "packet_bytes_max"),
    ("max_queued_bytes", "session_bytes_max"),
    ("max_queued_messages", "session_messages_max"),
];

/// Translates a broker-wide option.
fn take_general(draft: &mut Draft, line: &Line) {
    const LIMITS: [&str; 3] = [
        "message_size_limit",
        "memory_limit",
        "max_inflight_messages",
    ];
    let option = line.key.as_str();
    let renamed = NUMBERS.iter().find(|(name, _)| *name == option);
    let number = line.word().parse::<i64>().ok();
    match (option, number.filter(|number| *number >= 0), renamed) {
        ("log_type", ..) => take_log_type(draft, line),
        ("persistent_client_expiration", ..) => match seconds(line.word()) {
            Some(seconds) => draft.number("session_expiry_s_max", seconds, line),
            None => draft.report_unsupported(
                line,
                "This is not a duration. Write it as 14d, and import again.",
            ),
        },
        (_, _, None) if !LIMITS.contains(&option) => remark(draft, line),
        (_, None, _) => draft.report_unsupported(line, advice::NOT_A_NUMBER),
        (_, Some(0), Some((_, key))) if option != "sys_interval" => {
            draft.number(key, i64::MAX, line);
        }
        (_, Some(number), Some((_, key))) => draft.number(key, number, line),
        (_, Some(number), None) => take_limit(draft, line, number),
    }
}

/// Translates the limits whose meaning differs slightly in the gateway.
fn take_limit(draft: &mut Draft, line: &Line, number: i64) {
    let in_flight = i64::from(mqtt_door::MqttConfig::default().in_flight_max);
    match (line.key.as_str(), number) {
        ("max_inflight_messages", 0) => draft.number("in_flight_max", i64::MAX, line),
        ("max_inflight_messages", _) if number <= in_flight => remark(draft, line),
        ("max_inflight_messages", _) => draft.number("in_flight_max", number, line),
        (_, 0) => draft.report_needless(
            line,
            "This sets no limit, so the defaults of the gateway hold.",
        ),
        ("memory_limit", 0x400_0000..) => {
            (draft.section("memory")).add("bytes_max", number.to_string(), Some(line));
        }
        ("memory_limit", _) => {
            draft.report_unsupported(line, "The gateway needs more: see memory.bytes_max.")
        }
        _ => take_payload_limit(draft, line, number),
    }
}

/// Translates `message_size_limit`. The gateway limits whole packets, so 1 KiB is added for the
/// topic and properties.
fn take_payload_limit(draft: &mut Draft, line: &Line, payload_bytes: i64) {
    draft.number("packet_bytes_max", payload_bytes.saturating_add(1024), line);
    draft.differences.push(format!(
        "message_size_limit {payload_bytes} counted only the payload. mqtt.packet_bytes_max counts \
         the whole packet, so it allows up to 1 KiB more, and a client that exceeds it is \
         disconnected."
    ));
}

impl Draft {
    /// Sets a key of `[mqtt]`, clamping the value to the allowed range.
    fn number(&mut self, key: &'static str, value: i64, line: &Line) {
        let row = mqtt_door::MqttConfig::KEYS
            .iter()
            .find(|row| row.name == key);
        let value = match row.map(|row| row.kind) {
            Some(Kind::Int(least, most) | Kind::Bytes(least, most)) => value.clamp(least, most),
            _ => value,
        };
        let mqtt = self.section("mqtt");
        // Two options limit the packet size, so the lower value applies.
        let other = mqtt.get(key).filter(|_| key == "packet_bytes_max");
        if other
            .and_then(|it| it.parse().ok())
            .is_none_or(|it: i64| value < it)
        {
            mqtt.add(key, value.to_string(), Some(line));
        }
    }
}

/// Converts a duration such as `14d` to seconds. The unit `m` is a month.
fn seconds(time: &str) -> Option<i64> {
    let (number, unit) = time.split_at_checked(time.len().checked_sub(1)?)?;
    let days = match unit {
        "s" => return number.parse().ok(),
        "h" => return number.parse::<i64>().ok()?.checked_mul(3600),
        "d" => 1,
        "w" => 7,
        "m" => 30,
        "y" => 365,
        _ => return None,
    };
    number.parse::<i64>().ok()?.checked_mul(days * 86_400)
}

/// Translates `log_type`. Mosquitto enables each type separately, but a log level includes all more
/// severe ones, so the most verbose type sets the level.
fn take_log_type(draft: &mut Draft, line: &Line) {
    const LEVELS: [&str; 5] = ["off", "error", "warn", "info", "debug"];
    let level = match line.word() {
        "none" => 0,
        "error" => 1,
        "warning" => 2,
        "notice" | "information" => 3,
        "debug" | "all" => 4,
        _ => return draft.report_needless(line, "This is among the lines of the level debug."),
    };
    let log = draft.section("log");
    let current = log.get("level");
    let current =
        current.and_then(|current| LEVELS.iter().position(|level| quoted(level) == current));
    if current.is_none_or(|current| current < level) {
        log.add("level", quoted(LEVELS[level]), Some(line));
    }
}

/// Adds the remark, if any, for an option that is not translated to a setting.
fn remark(draft: &mut Draft, line: &Line) {
    if line.key == "accept_protocol_versions" && !access::accepts(line, "3") {
        return draft.report_unsupported(line, access::MQTT_VERSIONS);
    }
    if line.key == "connection" || advice::is_among(advice::TRANSLATED, &line.key) {
        return;
    }
    if let Some(remedy) = ciphers::remedy(line) {
        return draft.report_unsupported(line, &remedy);
    }
    if let Some((_, why)) = NEEDLESS
        .iter()
        .find(|(name, _)| glob_matches(name, &line.key))
    {
        return draft.report_needless(line, why);
    }
    match MISSING
        .iter()
        .find(|missing| glob_matches(missing.key, &line.key))
    {
        Some(missing) if missing.is_same(line) => {}
        Some(missing) => draft.report_unsupported(line, missing.remedy),
        None => draft.report_unsupported(line, "This option is not known here."),
    }
}
