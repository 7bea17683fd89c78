//! Reports the bridge options that cannot be imported as they are, with advice for each. This
//! module does no I/O.

use super::block::{Block, has_login, option};
use super::topics::Topic;
use crate::import::advice::{CIPHERS, glob_matches, is_among};
use crate::import::ciphers;
use crate::import::draft::Draft;
use crate::import::source::Line;

/// Options that are translated to keys and need no remark.
const TRANSLATED: &[&str] = &[
    "address",
    "bridge_cafile",
    "bridge_max_packet_size",
    "bridge_protocol_version",
    "bridge_session_expiry_interval",
    "keepalive_interval",
    "local_clientid",
    "notification_topic",
    "remote_clientid",
    "remote_password",
    "remote_username",
];

/// Options whose value is true or false.
const FLAGS: &[&str] = &[
    "bridge_insecure",
    "bridge_outgoing_retain",
    "bridge_require_ocsp",
    "bridge_tls_use_os_certs",
    "cleansession",
    "notifications",
    "notifications_local_only",
    "round_robin",
    "try_private",
];

/// The lines that keep an uplink off, each with its remedy.
pub fn blockers<'l>(block: &Block<'l>) -> Vec<(&'l Line, String)> {
    let mut lines = block.lines.iter().copied();
    let placeholder = lines.find(|it| it.value.contains("{site}") && !it.key.contains("pass"));
    let login = block.line("address").filter(|line| has_login(line));
    let lacks_address = block.urls().is_empty() && login.is_none();
    let found = [
        (lacks_address.then_some(block.head), NO_ADDRESS),
        (login, LOGIN),
        // An uplink without `out` or `in` entries would send every message.
        (block.topics.is_empty().then_some(block.head), NO_TOPIC),
        (block.line("bridge_psk"), PSK),
        (block.line_with_flag("bridge_require_ocsp", true), OCSP),
        (placeholder, PLACEHOLDER),
    ];
    let to_blocker = |(line, remedy): (Option<&'l Line>, &str)| Some((line?, remedy.to_owned()));
    found.into_iter().filter_map(to_blocker).collect()
}

/// Reports each line of the block that is unsupported or unnecessary.
pub fn add(draft: &mut Draft, block: &Block) {
    for line in &block.lines {
        if let Some(remedy) = ciphers::remedy(line) {
            draft.report_unsupported(line, &remedy);
            continue;
        }
        let needless = NEEDLESS
            .iter()
            .find(|(name, _)| glob_matches(name, &line.key));
        match (needless, remedy(block, line)) {
            (Some((_, why)), _) => draft.report_needless(line, why),
            (None, Some(remedy)) => draft.report_unsupported(line, remedy),
            (None, None) => {}
        }
    }
    let has_preference =
        block.line_with_flag("round_robin", true).is_none() && block.urls().len() > 1;
    if let Some(line) = block.line("address").filter(|_| has_preference) {
        draft.report_unsupported(line, IN_TURN);
    }
}

fn remedy(block: &Block, line: &Line) -> Option<&'static str> {
    Some(match option(line) {
        _ if line.value.is_empty() => NO_VALUE,
        "topic" => return topic_remedy(Topic::parse(line).as_ref()),
        name if is_among(FLAGS, name) && line.flag().is_none() => NOT_A_BOOL,
        "bridge_insecure" if line.flag() == Some(true) && block.has_tls() => INSECURE,
        "bridge_certfile" | "bridge_keyfile" | "bridge_alpn" if !block.has_tls() => NO_TLS,
        "bridge_capath" if block.line("bridge_cafile").is_some() => ONLY_CA_FILE,
        "bridge_tls_version" if !["tlsv1.2", "tlsv1.3"].contains(&line.word()) => TLS_VERSION,
        "start_type" if line.word() != "automatic" => ALWAYS_ON,
        "bridge_bind_address" => BIND_ADDRESS,
        "local_username" | "local_password" => LOCAL_LOGIN,
        "bridge_certfile" | "bridge_keyfile" | "bridge_alpn" | "bridge_capath" => return None,
        "bridge_tls_version" | "start_type" | "bridge_psk" | "bridge_identity" => return None,
        name if is_among(TRANSLATED, name) || is_among(FLAGS, name) => return None,
        _ => "This option is not known here.",
    })
}

fn topic_remedy(topic: Option<&Topic>) -> Option<&'static str> {
    match topic {
        None => Some(BAD_TOPIC),
        Some(topic) if topic.lacks_qos => Some(NO_QOS),
        Some(topic) if topic.local_filter().starts_with("$SYS") => Some(SYS),
        Some(topic) if topic.qos == 2 => Some(QOS_2),
        Some(_) => None,
    }
}

/// The note on queued messages, shown whenever there is a bridge.
pub const BACKLOG: &str = "\
While an uplink is down, the messages of a line without an age limit wait in the log, whatever
max_queued_messages says. Remove `qos = 0` from a line that must lose nothing in flight.";

/// The note on outgoing lines whose messages Mosquitto did not queue.
pub const UNQUEUED: &str = "\
Where Mosquitto dropped messages while the bridge was down, the [[uplink.out]] has age_s_max or
qos0_age_s_max, so no old command is sent after an outage. For store and forward, remove that key
from each line that carries only readings.";

/// The note on client ids, shown whenever there is a bridge.
pub const CLIENT_ID: &str = "\
An uplink has the client id of its bridge, so that the session at the other broker goes on. Stop
Mosquitto before the gateway starts, or each will close the other's connection. Without
remote_clientid, the id has the name of this machine: give every site a client_id of its own.";

/// The opening sentence of the note on a line that keeps an uplink off.
pub const TURNS_OFF: &str = "The uplink of this bridge is off.";

/// Remedy for an option of a bridge that has no `connection` above it.
pub const STRAY: &str = "\
This line belongs to no `connection`, since none stands above it in its own file, and it is left
out. Move it below its connection and import again.";

/// The remark about a bridge in plain MQTT 3.1.1 that subscribes to what it publishes.
pub const ECHO: &str = "\
With MQTT 3.1.1 this broker sends the bridge's own messages back, so the uplink asks for MQTT 5. If
the broker lacks it, the in lines that overlap an out line stay off, with an alarm.";

/// The remark about MQTT 3.1, and about a version that Mosquitto does not know.
pub const VERSION: &str = "The uplink speaks MQTT 5, or else 3.1.1. It does not speak 3.1.";

/// The remark about a password without a user name.
pub const NO_USER: &str = "Without remote_username, Mosquitto did not send this password either.";

/// Remedy for a value that should be a number.
pub const NOT_A_NUMBER: &str =
    "This is no number, so the default holds. Correct it and import again.";

const NO_VALUE: &str = "This option needs a value, and is left out. Correct it and import again.";
const NOT_A_BOOL: &str =
    "This is neither true nor false, so the default holds. Correct it and import again.";
const NO_ADDRESS: &str = "It has no address of the form HOST:PORT. Add one and import again.";
const LOGIN: &str = "\
An address takes no login. Move it to remote_username and remote_password, and import again.";
const NO_TOPIC: &str = "It has no valid line `topic`. Add one and import again.";
const PSK: &str = "There are no pre-shared keys. Use a password over TLS, or a certificate.";
const OCSP: &str = "The uplink would not ask whether the broker's certificate is revoked.";
const PLACEHOLDER: &str = "It would put the name of the site in the place of {site}.";
const ONLY_CA_FILE: &str =
    "Only the authorities in bridge_cafile are trusted. Add those of this folder to that file.";
const INSECURE: &str = "\
The name in the broker's certificate is always checked. If it is not that of the address, set
server_name in [uplink.tls], or name the certificate as pinned_cert_file in the place of ca_file.";
const NO_TLS: &str = "\
Without bridge_cafile or bridge_capath, Mosquitto used no TLS, and neither does the uplink. To use
it, add `bridge_capath /etc/ssl/certs` and import again.";
const TLS_VERSION: &str = "The uplink uses TLS 1.3 if the broker has it, and else TLS 1.2.";
const ALWAYS_ON: &str = "An uplink is always connected, and connects again after every failure.";
const BIND_ADDRESS: &str = "The routing table chooses the interface. Add a route to the broker.";
const LOCAL_LOGIN: &str = "\
An uplink does not log in at its own gateway. Its out and in lines alone decide what it may carry.";
const IN_TURN: &str = "\
The addresses are tried in turn. The uplink returns to the first one only when its connection to
another one has ended.";
const BAD_TOPIC: &str = "\
This line is left out. Write `topic PATTERN out|in|both 0|1|2 LOCAL_PREFIX REMOTE_PREFIX`, with \"\"
for an empty prefix and a / between a prefix and a wildcard, and import again.";
const NO_QOS: &str = "\
The word after the direction is taken for QoS 0, as in Mosquitto. If it is meant as a prefix, write
the QoS before it and import again.";
const SYS: &str = "Topics under $SYS are the gateway's own, and no uplink carries them.";
const QOS_2: &str = "An uplink uses QoS 1 at most, so a message may arrive twice after a failure.";

const RETRIES: &str =
    "An uplink finds a dead link by its keep-alive, and connects again by itself.";
const NOTHING: &str = "There is nothing to set.";

/// Options that an uplink needs no key for, and why.
const NEEDLESS: &[(&str, &str)] = &[
    (
        "bridge_attempt_unsubscribe",
        "An uplink drops its old subscriptions when its in lines change.",
    ),
    ("bridge_ciphers*", CIPHERS),
    ("bridge_max_topic_alias", NOTHING),
    ("bridge_receive_maximum", NOTHING),
    ("bridge_reload_type", NOTHING),
    ("bridge_tcp_*", RETRIES),
    ("idle_timeout", ALWAYS_ON),
    (
        "local_cleansession",
        "An uplink reads the log, and is no client of its own gateway.",
    ),
    ("restart_timeout", RETRIES),
    ("tcp_*", RETRIES),
    ("threshold", ALWAYS_ON),
];
