//! The file that `init` writes, and the summary that it prints.

use std::path::{Path, PathBuf};

use admin::client::has_service;
use base::toml_string;
use host::machine::is_image;
use serde::Serialize;

use crate::cli::init::InitArgs;
use crate::config::{FIRST_CONFIG, SYSTEM_FILE};
use crate::import::shell_word;

/// The note shown if a user already exists. An interrupted run may have stored a user without
/// showing its password.
const EXISTING_NOTE: &str = "\
Existing users keep their passwords and rights. To replace a lost password,
start the gateway and run: edge-broker user password NAME
";

const MQTT: &str = "
# The settings for all MQTT clients go here.
[mqtt]
";

const LOGINS: &str = r#"
# Every client must log in. To create a user: edge-broker user add NAME
# To let in programs on this machine without one, and whatever a proxy here
# passes on, add this to a listener: allow_anonymous = "loopback"
"#;

const SOURCE_HEADERS: &str = r#"
# Each message names its site in a header. That costs 40 to 60 bytes a message.
# On a metered link, give each site its own topics instead:
# topic = "{site}.{topic}"
source_headers = true
"#;

const PREFIX_EXAMPLE: &str = r##"
# If several sites use this broker, put the site's name before each MQTT topic:
# out = [{ filter = "#", remote_prefix = "{site}/" }]
"##;

/// The text of the configuration file.
pub fn configuration(args: &InitArgs, name: &str, data: &Path) -> String {
    let path = |path: &Path| toml_string(&path.to_string_lossy());
    let [cert, key] = ["tls/server.crt", "tls/server.key"].map(|it| path(&data.join(it)));
    let tls = format!("cert_file = {cert}\nkey_file = {key}\n");
    let name = toml_string(name);
    let mut text = FIRST_CONFIG.replace("sudo edge-broker reload", "edge-broker reload     ");
    text += "\n# Sites that forward to the same server need different names.\n";
    text += &format!("[site]\nname = {name}\n");
    if args.common.data.is_some() {
        text += &format!("\n[storage]\ndir = {}\n", path(data));
    }
    text += MQTT;
    text += LOGINS;
    text += &match args.tls {
        true => format!(
            "[[mqtt.listener]]\naddress = \":8883\"\n{tls}\n\
             # Programs on this machine need no TLS.\n\
             [[mqtt.listener]]\naddress = \"localhost:1883\"\n"
        ),
        false => "[[mqtt.listener]]\naddress = \":1883\"\n".to_owned(),
    };
    text += "\n# The dashboard. Its overview and /metrics need no login, and show no messages.\n";
    text += &format!("[admin]\nhttp = \":9883\"\n{tls}");
    if let Some(servers) = &args.central {
        let servers = Vec::from_iter(servers.split(',').map(|it| toml_string(it.trim())));
        text += "\n# Forwarding to Kafka. To test it: edge-broker uplink check\n";
        text += &format!("[central]\nbootstrap = [{}]\n", servers.join(", "));
        text += SOURCE_HEADERS;
    }
    if let Some(url) = &args.uplink {
        text += "\n# Forwarding to an MQTT broker. For a login, add user and password_file.\n";
        text += &format!(
            "[[uplink]]\nname = \"upstream\"\nmqtt = {}\n",
            toml_string(url)
        );
        text += PREFIX_EXAMPLE;
    }
    text
}

/// The result of `init`. A password is `None` if its user already existed.
#[derive(Serialize)]
pub struct Summary<'a> {
    /// `None` in a container that has no folder for it.
    pub config_file: Option<PathBuf>,
    pub site: String,
    pub host: String,
    pub mqtt_port: u16,
    /// The file that devices need for TLS.
    pub ca_file: Option<PathBuf>,
    pub user: &'a str,
    pub password: Option<String>,
    pub dashboard_user: &'a str,
    pub dashboard_password: Option<String>,
    /// The command that starts the gateway with the file.
    pub start: String,
}

impl Summary<'_> {
    pub fn text(&self, is_running: bool) -> String {
        let (host, port, start) = (&self.host, self.mqtt_port, &self.start);
        let user = self.user;
        let admin = self.dashboard_user;
        let file = self.config_file.as_deref();
        let (head, dashboard, note) = match file {
            Some(file) => (
                format!("Wrote {}.", shell_word(file)),
                format!("https://{host}:9883/#messages"),
                "Your browser will warn you, because the certificate is self-signed.",
            ),
            None => (
                "The image needs no configuration file, so none was written.".to_owned(),
                "edge-broker dashboard prints a link that logs you in.".to_owned(),
                "This login works once admin.cert_file is set.",
            ),
        };
        let [user_password, admin_password] = [&self.password, &self.dashboard_password]
            .map(|it| it.as_deref().unwrap_or("unchanged"));
        let password = self.password.as_deref().unwrap_or("PASSWORD");
        let (scheme, copy, flags) = match &self.ca_file {
            Some(ca) => (
                "mqtts",
                format!(", with a copy of\n{}", shell_word(ca)),
                " -p 8883 --cafile ca.crt",
            ),
            None => ("mqtt", String::new(), ""),
        };
        let is_system = file == Some(Path::new(SYSTEM_FILE)) && !is_image();
        let verb = match is_running {
            true if is_system && has_service() => "Restart the gateway",
            true => "Stop the running gateway, and start it again",
            false => "Start the gateway",
        };
        let boot = match is_system && !has_service() {
            true => "Or start it now and at every boot:\n  sudo edge-broker service --install\n",
            false => "",
        };
        let start = match is_running && file.is_none() {
            true => "The gateway is running.\n".to_owned(),
            false => format!("{verb}:\n  {start}\n{boot}"),
        };
        let is_new = [&self.password, &self.dashboard_password].map(Option::is_some);
        let save = match is_new.contains(&true) {
            true => "Save these passwords now. They are not shown again.\n",
            false => "",
        };
        let kept = if is_new.contains(&false) {
            EXISTING_NOTE
        } else {
            ""
        };
        format!(
            "{head}
{save}{kept}
MQTT       {scheme}://{host}:{port}
           user {user}, password {user_password}
Dashboard  {dashboard}
           user {admin}, password {admin_password}
           {note}

Programs on this machine must log in too, unless you set allow_anonymous.

{start}
Then publish from any machine{copy}:
  mosquitto_pub -h {host}{flags} -u {user} \\
    -P {password} -q 1 -t home/temp -m 21.5
"
        )
    }
}
