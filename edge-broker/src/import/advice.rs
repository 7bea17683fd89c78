//! Classifies Mosquitto's options, and holds the advice for those that have no equivalent setting.

use host::nearest::nearest;

use super::source::Line;

/// Options that are translated to settings, or that close their listener if that is not possible.
pub const TRANSLATED: &[&str] = &[
    "accept_protocol_versions",
    "acl_file",
    "allow_anonymous",
    "bind_address",
    "bind_interface",
    "cafile",
    "capath",
    "certfile",
    "clientid_prefixes",
    "enable_proxy_protocol",
    "keyfile",
    "listener",
    "listener_allow_anonymous",
    "max_connections",
    "mount_point",
    "password_file",
    "per_listener_settings",
    "plugin_opt_acl_file",
    "plugin_opt_password_file",
    "port",
    "protocol",
    "proxy_protocol_v2_require_tls",
    "psk_hint",
    "require_certificate",
    "socket_domain",
    "tls_version",
    "use_identity_as_username",
    "use_username_as_clientid",
    "websockets_origin",
];

/// Options introduced in Mosquitto 2.1 that are likely to appear in its access configuration.
const NEW_IN_2_1: [&str; 7] = [
    "accept_protocol_versions",
    "global_*",
    "listener_*",
    "plugin_load",
    "plugin_opt_acl_file",
    "plugin_opt_password_file",
    "websockets_origin",
];

/// Whether a line shows that the configuration was written for Mosquitto 2.1.
pub fn is_new_in_2_1(line: &Line) -> bool {
    is_among(&NEW_IN_2_1, &line.key)
}

/// Substrings of an option's name that suggest that it controls access.
const ACCESS_WORDS: &str = "\
access acl allow anon auth bind cert client crl deny key listen login origin pass pattern permi \
plugin port proxy psk requir secur ssl tls topic user verif";

/// Whether the import knows an option. Only options whose names suggest access control need to be
/// covered.
pub fn is_known(option: &str) -> bool {
    is_among(TRANSLATED, option)
        || option == "persistent_client_expiration"
        || MISSING
            .iter()
            .any(|missing| glob_matches(missing.key, option))
        || NEEDLESS.iter().any(|(name, _)| glob_matches(name, option))
}

/// Whether an unknown option may control access. It may if its name contains a related word, looks
/// like a typo of an access option, or has invalid characters, as in a file with the wrong
/// encoding.
pub fn may_be_about_access(option: &str) -> bool {
    let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'.');
    !option.bytes().all(is_plain)
        || ACCESS_WORDS.split(' ').any(|word| option.contains(word))
        || nearest(option, TRANSLATED.iter().copied().chain(["include_dir"])).is_some()
}

/// Options of a bridge to another broker. They belong to the preceding `connection` line.
pub const BRIDGE_OPTIONS: [&str; 18] = [
    "address*",
    "bridge_*",
    "cleansession",
    "clientid",
    "idle_timeout",
    "keepalive_interval",
    "local_*",
    "notification*",
    "password",
    "remote_*",
    "restart_timeout",
    "round_robin",
    "start_type",
    "tcp_*",
    "threshold",
    "topic",
    "try_private",
    "username",
];

/// Notes on the defaults that differ from Mosquitto's.
pub const DIFFERENCES: &[&str] = &[
    "Packets have up to 2 MB here and in 2.1, and 256 MB in 2.0: mqtt.packet_bytes_max.",
    "A pattern grants nothing by a user name or client id that begins with $.",
    "Everybody on this machine can read the gateway's figures and alarms: admin.http.",
    "Sessions end after a week without their client, there never: mqtt.session_expiry_s_max.",
];

/// The note if the Kafka door stays on, because Mosquitto let every local client use every topic.
pub const KAFKA_OPEN: &str = "\
Programs on this machine can also read, write and delete topics as Kafka clients, at
localhost:9092. They need a login there once a user or a password file exists. To turn that
listener off, set address = \"\" in [[kafka.listener]].";

/// The note if the Kafka door is turned off.
pub const KAFKA_OFF: &str = "\
The door for Kafka clients is off, because it would grant more than Mosquitto did. To open it to
users, set address = \"localhost:9092\" in [[kafka.listener]].";

/// The remark if no listener could be opened.
pub const ALL_CLOSED: &str = "\
Every listener is closed, so localhost:1883 stands in for them and lets nobody in. Remove it when
you open one of them.";

/// The opening sentence of the note on a line that closes a listener.
pub const CLOSES: &str = "Every listener that this line applies to is closed.";

/// The remedy for a listener option with no `listener` line before it.
pub const ORPHAN: &str = "\
This line belongs to no `listener`, since none stands above it in its own file, and it is left out.
Move it below its listener and import again.";

/// The remedy for a limit whose value is not a number.
pub const NOT_A_NUMBER: &str = "\
This needs a whole number from 0 on, without a unit, and is left out. Correct it and import again.";

/// Explains how to import Mosquitto's database. The command is printed after this text.
pub const STORED: &str = "\
Retained messages, sessions and what waits for clients come along with this command, once
mosquitto is stopped and the gateway runs. `--help` says how no client comes before them. --data
names the data folder that the gateway prints when it starts.";

/// An unsupported option, which needs the operator's attention.
pub struct Missing {
    /// The option's name. A trailing `*` matches any suffix.
    pub key: &'static str,
    /// The value that matches the gateway's behaviour and so needs no remedy, or empty if there is
    /// none.
    pub same: &'static str,
    /// The remedy.
    pub remedy: &'static str,
}

impl Missing {
    /// Whether the line's value matches the gateway's behaviour.
    pub fn is_same(&self, line: &Line) -> bool {
        let is_flag = line
            .flag()
            .is_some_and(|flag| flag.to_string() == self.same);
        is_flag || !self.same.is_empty() && line.word() == self.same
    }
}

const fn missing(key: &'static str, same: &'static str, remedy: &'static str) -> Missing {
    Missing { key, same, remedy }
}

/// Remedy for a plugin.
pub const PLUGINS: &str = "\
No plugins run here. Bring its users over with `edge-broker user add`, and rights that many share
with `edge-broker group set`.";

const NO_PLUGINS: &str = "No plugins run here.";
const KEY_IN_FILE: &str = "The private key has to be in a PEM file here: key_file.";

/// Options without a counterpart.
pub const MISSING: &[Missing] = &[
    missing(
        "allow_zero_length_clientid",
        "true",
        "A client without an id is given one.",
    ),
    missing("auth_plugin", "", NO_PLUGINS),
    missing(
        "crlfile",
        "",
        "Lists of revoked certificates are not read here.",
    ),
    missing(
        "disable_client_cert_date_checks",
        "false",
        "Client certificates that have expired are refused.",
    ),
    missing(
        "enable_control_api",
        "false",
        "There are no $CONTROL topics. Use the commands of edge-broker.",
    ),
    missing(
        "global_max_*",
        "-1",
        "The limits are mqtt.connections_max and mqtt.sessions_max.",
    ),
    missing("global_plugin", "", NO_PLUGINS),
    missing(
        "include_dir",
        "",
        "Mosquitto includes folders only from its main file, so this one was not read.",
    ),
    missing(
        "http_dir",
        "",
        "Let a web server offer these files; only MQTT is spoken here.",
    ),
    missing("max_qos", "2", "The QoS of a listener cannot be limited."),
    missing("max_topic_alias", "10", "Clients may use 10 topic aliases."),
    missing(
        "maximum_qos",
        "2",
        "The QoS of a listener cannot be limited.",
    ),
    missing("plugin", "", NO_PLUGINS),
    missing("plugin_load", "", NO_PLUGINS),
    missing("plugin_use", "", NO_PLUGINS),
    missing(
        "psk_file",
        "",
        "There are no pre-shared keys. Use passwords over TLS, or certificates.",
    ),
    missing(
        "queue_qos0_messages",
        "false",
        "Messages at QoS 0 are not kept for a client that is away. Use QoS 1.",
    ),
    missing(
        "retain_available",
        "true",
        "Retained messages cannot be turned off.",
    ),
    missing("tls_engine", "", KEY_IN_FILE),
    missing("tls_engine_kpass_sha1", "", KEY_IN_FILE),
    missing("tls_keyform", "pem", KEY_IN_FILE),
    missing(
        "upgrade_outgoing_qos",
        "false",
        "A message keeps the QoS that it was published with. Publish with that which readers need.",
    ),
    missing(
        "use_subject_as_username",
        "false",
        "The user is the common name of the certificate, not its whole subject.",
    ),
];

const ON_DISK: &str =
    "Every message is on disk before it is acknowledged; the folder is storage.dir.";
const LOGGED: &str = "The log goes to standard error; with the package: journalctl -u edge-broker.";
const FLOW_CONTROL: &str = "A client gets as many messages at once as it takes, in their order.";

/// The remark about options that choose cipher suites.
pub const CIPHERS: &str = "TLS 1.2 and 1.3 are spoken, only by ECDHE with AES-GCM or ChaCha20.";

/// Options that this gateway needs no setting for, and why.
pub const NEEDLESS: &[(&str, &str)] = &[
    (
        "allow_duplicate_messages",
        "Each message is sent once for each subscription.",
    ),
    (
        "auth_plugin_deny_special_chars",
        "Names with wildcards never have rights by them.",
    ),
    (
        "auto_id_prefix",
        "Ids that the gateway gives begin with edge-.",
    ),
    ("autosave_interval", ON_DISK),
    ("autosave_on_changes", ON_DISK),
    (
        "check_retain_source",
        "Messages are checked by the rights of whoever reads them.",
    ),
    ("ciphers*", CIPHERS),
    ("connection_messages", LOGGED),
    ("dhparamfile", CIPHERS),
    (
        "listener_auto_id_prefix",
        "Ids that the gateway gives begin with edge-.",
    ),
    ("log_dest", LOGGED),
    ("log_facility", LOGGED),
    ("log_timestamp*", LOGGED),
    ("max_inflight_bytes", FLOW_CONTROL),
    ("max_inflight_messages", FLOW_CONTROL),
    (
        "max_topic_alias_broker",
        "Clients say how many aliases they take.",
    ),
    ("packet_buffer_size", "There is nothing to set."),
    ("persistence*", ON_DISK),
    ("pid_file", "systemd knows the process."),
    (
        "set_tcp_nodelay",
        "Messages are never held back to fill a packet.",
    ),
    (
        "retain_expiry_interval",
        "Retained messages are removed when they have expired.",
    ),
    ("retained_persistence", ON_DISK),
    ("retry_interval", "Mosquitto ignores it, too."),
    ("user", "The package brings a user of its own."),
    ("websockets_headers_size", "There is nothing to set."),
    ("websockets_log_level", LOGGED),
];

/// Whether any pattern in `list` matches `option`.
pub fn is_among(list: &[&str], option: &str) -> bool {
    list.iter().any(|name| glob_matches(name, option))
}

/// Whether the pattern `name` matches `option`. A trailing `*` matches any suffix.
pub fn glob_matches(name: &str, option: &str) -> bool {
    match name.strip_suffix('*') {
        Some(prefix) => option.starts_with(prefix),
        None => option == name,
    }
}
