//! Picks the settings of accounts out of `[mqtt]` and its listeners.

use mqtt_door::{ListenerConfig, NotPermitted};
use users::{Listener, Paths, Settings};

use super::Config;

impl Config {
    /// The settings for the package `users`, which serves every protocol.
    pub(crate) fn account_settings(&self) -> Settings {
        let mqtt = &self.mqtt;
        let paths = |[passwords, access]: [&str; 2]| Paths {
            passwords: passwords.to_owned(),
            access: access.to_owned(),
        };
        let listener = |it: &ListenerConfig| Listener {
            files: paths(mqtt.files_of(it)),
            realm: mqtt.realm_of(it),
            has_names_without_passwords: !it.client_ca_file.is_empty() || it.trust_user_names,
        };
        Settings {
            files: paths([&mqtt.password_file, &mqtt.acl_file]),
            listeners: mqtt.listener.iter().map(listener).collect(),
            slashes_in_names: mqtt.acl_slashes_in_names,
            are_denials_silent: mqtt.not_permitted == NotPermitted::Ignore,
        }
    }
}

#[cfg(test)]
mod tests {
    use edge_log::sim::MemDisk;
    use edge_site::{Site, SiteConfig};
    use users::Users;

    use super::*;
    use crate::cli::ServeArgs;
    use crate::config::Source;

    #[test]
    fn a_listener_has_its_own_file_or_that_of_all_or_none() {
        let listener = |acl_file: &str| ListenerConfig {
            acl_file: acl_file.to_owned(),
            ..ListenerConfig::default()
        };
        let mut config = Config::from_text("", &Source::BuiltIn, &ServeArgs::default()).unwrap();
        let mqtt = &mut config.mqtt;
        mqtt.acl_file = "/missing/all".to_owned();
        mqtt.not_permitted = NotPermitted::Ignore;
        let paths = ["", "/missing/all", "none", "/missing/own", "/missing/own"];
        mqtt.listener = paths.map(listener).into();
        let settings = config.account_settings();
        let problems = users::check_files(&settings);
        let keys: Vec<String> = problems.into_iter().map(|it| it.0).collect();
        assert_eq!(keys, ["mqtt.acl_file", "mqtt.listener[3].acl_file"]);
        let (site, _) = Site::open_on(MemDisk::new(7), SiteConfig::default()).unwrap();
        let users = smol::block_on(Users::start(&site, &settings));
        for (at, listener) in settings.listeners.iter().enumerate() {
            let rights = users.accounts.rights_at(listener.realm, "anna", "c");
            assert_eq!([rights.reads_all(), rights.are_silent()], [at == 2; 2]);
        }
        users.stop();
        smol::block_on(site.stop());
    }
}
