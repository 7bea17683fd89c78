//! Determines which clients a Mosquitto listener admits, and whether this gateway can enforce the
//! same rules.
//!
//! The import never grants more access than the original file. A line is a blocker if it cannot be
//! understood, or if it restricts access in a way that has no counterpart here. Its listener stays
//! closed until the operator has reviewed it. This module does no I/O.

use door::Anonymous;

use super::advice::{self, PLUGINS};
use super::listeners::Listener;
use super::plugins;
use super::scopes::Scopes;
use super::source::Line;

/// A line that keeps a listener closed, and what to do about it.
pub type Blocker<'l> = (&'l Line, &'static str);

/// The rules of one listener.
pub struct Access<'l> {
    /// Whether clients without a user name may connect.
    pub anonymous: Anonymous,
    /// The line that determines `anonymous`, if any.
    pub anonymous_line: Option<&'l Line>,
    /// The line that names the password file, if clients log in with passwords.
    pub passwords: Option<&'l Line>,
    /// The line that names the ACL file.
    pub rights: Option<&'l Line>,
    /// Whether every client needs a certificate.
    pub needs_certificate: bool,
    /// The lines that keep the listener closed.
    pub blockers: Vec<Blocker<'l>>,
}

impl<'l> Access<'l> {
    /// Derives the rules from a listener's own options and the broker-wide ones.
    pub fn of(listener: &'l Listener, scopes: &'l Scopes) -> Access<'l> {
        let lines = || scopes.general.lines.iter().chain(&listener.lines);
        let anonymous_line = lines().rfind(|line| ANONYMOUS.contains(&line.key.as_str()));
        let mut access = Access {
            anonymous: match anonymous_line {
                Some(line) if line.flag() != Some(true) => Anonymous::No,
                _ if scopes.is_local => Anonymous::Loopback,
                Some(_) => Anonymous::Yes,
                None => Anonymous::No,
            },
            anonymous_line,
            passwords: None,
            rights: None,
            needs_certificate: listener.flag("require_certificate").is_some(),
            blockers: lines().filter_map(blocker).collect(),
        };
        access.passwords = access.file(lines(), "password_file", plugins::PASSWORD_FILE);
        access.rights = access.file(lines(), "acl_file", plugins::ACL_FILE);
        access.check_certificates(listener);
        access.check_scope(listener, &scopes.general);
        access
    }

    /// Whether the listener can be opened here.
    pub fn is_open(&self) -> bool {
        self.blockers.is_empty()
    }

    /// Whether the listener accepts any user name without a password.
    pub fn takes_any_name(&self) -> bool {
        self.anonymous != Anonymous::No && !self.needs_certificate && self.passwords.is_none()
    }

    fn close(&mut self, line: Option<&'l Line>, remedy: &'static str) {
        self.blockers.extend(line.map(|line| (line, remedy)));
    }

    /// Returns the line that names the password or ACL file, and closes the listener if several
    /// files apply. Only the last `option` line counts, but each line with the plugin's option adds
    /// a file.
    fn file(
        &mut self,
        lines: impl Iterator<Item = &'l Line> + Clone,
        option: &str,
        plugin_option: &str,
    ) -> Option<&'l Line> {
        let last = lines.clone().filter(|line| line.key == option).last();
        let plugin_lines = lines.filter(|line| line.key == plugin_option);
        let mut files = last.into_iter().chain(plugin_lines);
        let first = files.next()?;
        self.close(files.find(|other| other.value != first.value), ONE_FILE);
        Some(first).filter(|line| !line.value.is_empty())
    }

    fn check_certificates(&mut self, listener: &'l Listener) {
        let by_name = listener.flag("use_identity_as_username");
        let by_subject = listener.flag("use_subject_as_username");
        let required = listener.flag("require_certificate");
        if listener.line("certfile").is_none() {
            let tls_lines = ["cafile", "capath", "keyfile"].map(|key| listener.line(key));
            self.close(tls_lines.into_iter().flatten().next().or(required), NO_TLS);
        } else if required.is_none() {
            self.close(by_name.or(by_subject), CERT_NOT_REQUIRED);
        }
        if required.is_none() {
            return;
        }
        self.close(listener.line("crlfile"), REVOKED);
        if listener
            .line("cafile")
            .or(listener.line("capath"))
            .is_none()
        {
            self.close(required, NO_AUTHORITY);
        }
        let allows_all = self.rights.is_none();
        match (by_name, by_subject) {
            (Some(_), _) => {}
            (None, Some(_)) => self.close(by_subject.filter(|_| !allows_all), SUBJECT),
            (None, None) if allows_all && self.anonymous != Anonymous::No => {}
            (None, None) => return self.close(required, ALSO_PASSWORD),
        }
        self.passwords = None;
    }

    fn check_scope(&mut self, listener: &'l Listener, general: &'l Listener) {
        self.close(listener.ambiguous.as_ref(), AMBIGUOUS);
        self.close(listener.ipv6_only(), IPV6_ONLY);
        self.close(listener.interface(), INTERFACE);
        let settings = general.lines.iter();
        let settings = settings.filter(|line| line.key == "per_listener_settings");
        let mut settings = settings.skip_while(|line| line.flag() != Some(true));
        let undone = settings.find(|line| line.flag() == Some(false));
        self.close(undone, AMBIGUOUS);
    }
}

const ANONYMOUS: [&str; 2] = ["allow_anonymous", "listener_allow_anonymous"];

const TLS_VERSIONS: [&str; 4] = ["tlsv1", "tlsv1.1", "tlsv1.2", "tlsv1.3"];

/// Options about access whose value is true or false.
const FLAGS: [&str; 8] = [
    "allow_anonymous",
    "listener_allow_anonymous",
    "per_listener_settings",
    "proxy_protocol_v2_require_tls",
    "require_certificate",
    "use_identity_as_username",
    "use_subject_as_username",
    "use_username_as_clientid",
];

/// Options about access whose value is a file or an address.
const TEXTS: [&str; 9] = [
    "acl_file",
    "bind_address",
    "cafile",
    "capath",
    "certfile",
    "keyfile",
    "password_file",
    plugins::ACL_FILE,
    plugins::PASSWORD_FILE,
];

/// Checks whether a line is a blocker regardless of the other lines.
fn blocker(line: &Line) -> Option<Blocker<'_>> {
    let (key, word) = (line.key.as_str(), line.word());
    let remedy = match key {
        _ if key.contains('\r') || line.value.contains('\r') => NO_LINE_FEED,
        _ if !key.is_ascii() => NOT_ASCII,
        _ if FLAGS.contains(&key) && line.flag().is_none() => NOT_A_BOOL,
        _ if TEXTS.contains(&key) && line.value.is_empty() => NO_VALUE,
        _ if plugins::is_foreign(line) => PLUGINS,
        "listener" | "port" if !line.is_valid_endpoint() => NO_PORT,
        "protocol" if !["mqtt", "websockets"].contains(&word) => NO_MQTT,
        "socket_domain" if !["ipv4", "ipv6"].contains(&word) => NO_DOMAIN,
        "tls_version" if !TLS_VERSIONS.contains(&word) => TLS_VERSION,
        "accept_protocol_versions" if !accepts(line, "4") || !accepts(line, "5") => MQTT_VERSIONS,
        "use_username_as_clientid" if line.flag() == Some(true) => OWN_ID,
        "proxy_protocol_v2_require_tls" if line.flag() == Some(true) => PROXY,
        "enable_proxy_protocol" => PROXY,
        "bind_interface" => INTERFACE,
        "clientid_prefixes" => PREFIXES,
        "mount_point" => MOUNT_POINT,
        "psk_hint" => PSK,
        "websockets_origin" => ORIGIN,
        _ if !advice::is_known(key) && advice::may_be_about_access(key) => UNKNOWN,
        _ => return None,
    };
    Some((line, remedy))
}

/// Whether an `accept_protocol_versions` line lists `version`.
pub fn accepts(line: &Line, version: &str) -> bool {
    let versions = line.value.split('#').next().unwrap_or_default();
    versions.split([',', ' ', '\t']).any(|word| word == version)
}

const NO_LINE_FEED: &str = "\
A carriage return alone does not end a line for Mosquitto. Save the file with line feeds.";
const NOT_ASCII: &str = "\
The name of this option has a character that is not ASCII, such as a no-break space from a web page.
Type the line anew and import again.";
const NOT_A_BOOL: &str = "Mosquitto takes true or false here. Correct the line and import again.";
const NO_VALUE: &str = "This option needs a value. Correct the line and import again.";
const NO_PORT: &str = "\
This needs a port up to 65535, or 0 and the path of a socket. Correct the line and import again.";
const NO_DOMAIN: &str = "Mosquitto takes ipv4 or ipv6 here. Correct the line and import again.";
const NO_MQTT: &str = "\
Only mqtt and websockets are spoken on a listener. For figures over HTTP there is admin.http.";
const UNKNOWN: &str = "\
This option is not known here, and it may restrict access. Correct or remove it, and import again.";
const AMBIGUOUS: &str = "\
It is not certain how Mosquitto applies this line. Write each port as a `listener` with its options
directly below it, set per_listener_settings at most once, and import again.";
const IPV6_ONLY: &str = "\
A listener on every IPv6 address also takes IPv4 clients here. Name one address, or use \":PORT\".";
const TLS_VERSION: &str =
    "Mosquitto takes tlsv1.2 or tlsv1.3 here. Correct the line and import again.";
/// The remark about `accept_protocol_versions`.
pub const MQTT_VERSIONS: &str = "Every listener takes MQTT 3.1, 3.1.1 and 5 here.";
const OWN_ID: &str = "\
Each client chooses its own id here, so a rule with %c no longer follows the user. Write %u.";
const PROXY: &str =
    "The PROXY protocol is not spoken here. Let the proxy pass connections on as is.";
const INTERFACE: &str = "\
Give the listener an address of that interface: address = \"192.168.7.2:1883\".";
const PREFIXES: &str = "\
A client may have any id here, and ids are no secret. Give the clients users:
`edge-broker user add`.";
const MOUNT_POINT: &str = "\
Topics have no prefix here. Give its clients rights to topics of their own instead, as in
`edge-broker group set`, and let them use the whole topic.";
const PSK: &str = "There are no pre-shared keys. Use passwords over TLS, or certificates.";
const ORIGIN: &str = "\
The origin of a web page is not checked here. Give the clients users: `edge-broker user add`.";
const NO_TLS: &str = "This needs TLS, and the listener has no certfile. Add one and import again.";
const CERT_NOT_REQUIRED: &str = "\
Without `require_certificate true` Mosquitto lets no client in here. Add it and import again.";
const NO_AUTHORITY: &str = "\
There is neither cafile nor capath, so no client would be asked for a certificate. Add one of them
and import again.";
const REVOKED: &str = "\
Revoked certificates would be accepted. Lock the names in them first:
`edge-broker user add NAME --no-password` and `edge-broker user set NAME --lock`.";
const SUBJECT: &str = "\
The user is the common name of the certificate here, not its whole subject. Name the users in the
file with rights by their common names.";
const ALSO_PASSWORD: &str = "\
Mosquitto also asks these clients for a user name and a password. Here the common name in the
certificate would be the user, and no password would be asked for.";
const ONE_FILE: &str = "\
A listener has one such file here, and this is its second. Write its lines into the first one.";
