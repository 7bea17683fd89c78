//! The sections that add a listener with TLS, and keep every listener that the gateway has.

use admin::api::{Setting, SettingSource, path};

use super::{Made, as_toml, comment};
use crate::cli::Common;
use crate::commands::file_of;

/// The lines for the configuration, and the new port. None if a listener has the certificate.
pub fn to_add(common: &Common, made: &Made) -> Option<(String, u16)> {
    let (gateway, report) = common.running().unzip();
    let config = common.config.clone().or_else(|| file_of(&report?));
    let file = Common {
        config,
        ..common.clone()
    }
    .load();
    let file = file.map(|it| it.settings()).unwrap_or_default();
    // Only the gateway knows its flags.
    let running: Option<Vec<Setting>> = gateway.and_then(|it| it.ask(path::SETTINGS, &()).ok());
    let running = running.as_ref().unwrap_or(&file);

    let of_mqtt = || {
        file.iter()
            .filter(|it| it.key.starts_with("mqtt.listener["))
    };
    if of_mqtt().any(|it| it.value.as_str() == made.cert_file.to_str()) {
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
    let first = || {
        running
            .iter()
            .filter_map(|it| Some((it.key.strip_prefix("mqtt.listener[0].")?, it)))
    };
    let has_flag = first()
        .any(|(key, it)| key == "address" && matches!(it.source, SettingSource::Flag { .. }));
    let mut text = comment(match has_flag {
        true => {
            "Add this to the end of the configuration file. Its first listener needs the\n\
             address of --mqtt. Then restart the gateway with that file, and without --mqtt:"
        }
        false => "Add this to the end of the configuration file, and run edge-broker reload:",
    });
    // The first section in a file replaces the built-in listener.
    if !of_mqtt().any(|it| matches!(it.source, SettingSource::File { .. })) {
        text += "\n[[mqtt.listener]]  # the listener that you have now\n";
        for (key, it) in first() {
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
