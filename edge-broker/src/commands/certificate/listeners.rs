//! Finds the listeners that use a certificate, and generates the configuration sections that add a
//! TLS listener while keeping the existing ones.

use admin::api::{Setting, SettingSource, path};

use super::{Issued, as_toml, comment};
use crate::cli::Common;
use crate::commands::config_file_of;
use crate::config::{Config, is_same_file};

/// The settings of the gateway that a certificate is for.
pub struct Listeners {
    pub config: Option<Config>,
    /// The settings from the configuration file.
    file: Vec<Setting>,
    /// The settings of the running gateway, which include its flags. If none is running, they are
    /// those of the file.
    running: Vec<Setting>,
}

impl Listeners {
    pub fn find(common: &Common) -> Listeners {
        let (gateway, report) = common.running().unzip();
        let config = common.config.clone().or_else(|| config_file_of(&report?));
        let config = Common {
            config,
            ..common.clone()
        }
        .load()
        .ok();
        let file = config.as_ref().map(Config::settings).unwrap_or_default();
        let running = gateway.and_then(|it| it.ask(path::SETTINGS, &()).ok());
        let running = running.unwrap_or_else(|| file.clone());
        Listeners {
            config,
            file,
            running,
        }
    }

    /// The settings that are in use, and those of the file, which may not have been reloaded yet.
    pub fn all_settings(&self) -> Vec<Setting> {
        [&self.running[..], &self.file].concat()
    }

    /// Whether any listener presents the certificate.
    pub fn any_presents(&self, made: &Issued) -> bool {
        self.running.iter().any(|it| points_to(it, made))
    }
}

/// Whether the setting is a `cert_file` that points to this certificate.
fn points_to(setting: &Setting, made: &Issued) -> bool {
    let path = setting
        .value
        .as_str()
        .filter(|_| setting.key.ends_with(".cert_file"));
    path.is_some_and(|it| is_same_file(it.as_ref(), &made.cert_file))
}

/// The configuration lines for a new TLS listener, and its port. Returns `None` if an MQTT listener
/// already uses the certificate.
pub fn to_add(listeners: &Listeners, made: &Issued) -> Option<(String, u16)> {
    let Listeners { file, running, .. } = listeners;
    let mqtt_settings = || {
        file.iter()
            .filter(|it| it.key.starts_with("mqtt.listener["))
    };
    if mqtt_settings().any(|it| points_to(it, made)) {
        return None;
    }
    let is_taken = |port: &u16| {
        let listeners = file
            .iter()
            .chain(running)
            .filter(|it| it.key.ends_with("].address"));
        listeners
            .filter_map(|it| it.value.as_str())
            .any(|it| it.ends_with(&format!(":{port}")))
    };
    let port = (8883..u16::MAX).find(|port| !is_taken(port))?;
    let first_listener = || {
        running
            .iter()
            .filter_map(|it| Some((it.key.strip_prefix("mqtt.listener[0].")?, it)))
    };
    let has_flag = first_listener()
        .any(|(key, it)| key == "address" && matches!(it.source, SettingSource::Flag { .. }));
    let mut text = comment(match has_flag {
        true => {
            "Add this to the end of the configuration file. Its first listener needs the\n\
             address of --mqtt. Then restart the gateway with that file, and without --mqtt:"
        }
        false => "Add this to the end of the configuration file, and run edge-broker reload:",
    });
    // The first section in a file replaces the built-in listener.
    if !mqtt_settings().any(|it| matches!(it.source, SettingSource::File { .. })) {
        text += "\n[[mqtt.listener]]  # the listener that you have now\n";
        for (key, it) in first_listener() {
            if key == "address" || it.source != SettingSource::Default && it.value != "" {
                text += &format!("{key} = {}\n", it.value);
            }
        }
    }
    let [cert, key] = [&made.cert_file, &made.key_file].map(|path| as_toml(path));
    text += &format!("\n[[mqtt.listener]]\naddress = \":{port}\"\n");
    Some((
        format!("{text}cert_file = {cert}\nkey_file = {key}\n\n"),
        port,
    ))
}
