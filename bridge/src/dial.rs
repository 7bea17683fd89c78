//! Connects to a broker and reads the credentials, both for the uplink and for `uplink check`.

mod websocket;

use std::io;
use std::sync::Arc;

use door::wall_ms;
use uplink::{
    ConnectError, Dialed, Dialer, FileProblem, Label, Meter, Proxy, Stage, TlsOptions,
    check_secret_file, check_tls_files,
};

use crate::address::Address;
use crate::config::{Profile, UpstreamConfig, with_site};
use crate::iot_hub;
use crate::settings::{Login, Settings};

/// The lifetime of a SAS token. It is renewed after four fifths of this time.
const TOKEN_LIFETIME_S: u64 = 3600;
const NO_KEY: &str = "holds neither a device's key in Base64 nor its connection string";

/// One address of an uplink, with the dialer that connects to it.
pub(super) struct Endpoint {
    pub(super) address: Address,
    pub(super) dialer: Dialer,
}

pub(super) fn tls_options(config: &UpstreamConfig, address: Option<&Address>) -> TlsOptions {
    let is_mqtt_on_443 = address.is_some_and(|it| it.port == 443 && it.websocket.is_none());
    let alpn = match config.tls.alpn.is_empty() {
        true if config.profile == Profile::AwsIot && is_mqtt_on_443 => {
            vec!["x-amzn-mqtt-ca".into()]
        }
        true => Vec::new(),
        false => vec![config.tls.alpn.clone()],
    };
    TlsOptions {
        alpn,
        ..config.tls.for_dialer()
    }
}

/// Returns all problems with the files that the settings name. Blocks while it reads them.
pub fn check_files(label: &Label, config: &UpstreamConfig) -> Vec<FileProblem> {
    let mut problems = check_tls_files(label, &tls_options(config, None));
    let passwords = [
        ("password_file", &config.password_file),
        (Proxy::PASSWORD_FILE, &config.proxy_password_file),
    ];
    problems.extend(
        passwords
            .into_iter()
            .filter_map(|(key, path)| check_secret_file(label, key, path)),
    );
    let (key, path) = ("sas_key_file", &config.sas_key_file);
    problems.extend(check_secret_file(label, key, path));
    if door::read_secret(path).is_ok_and(|text| iot_hub::parse_key(&text).is_none()) {
        problems.push(FileProblem {
            alarm_code: alarm_codes::AlarmCode::CentralAuth.as_str(),
            key,
            message: format!("{} {NO_KEY}: {path}", label.key(key)),
        });
    }
    problems
}

/// Converts an I/O error on a connected socket. An unreachable host or network counts as a missing
/// response rather than a closed connection.
pub(super) fn socket_error(address: &str, error: &io::Error) -> ConnectError {
    let mut converted = ConnectError::of_io(address, error);
    if let io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable = error.kind() {
        converted.stage = Stage::Request;
    }
    converted
}

impl Endpoint {
    pub(super) fn all(settings: &Settings, meter: &Arc<Meter>) -> Vec<Endpoint> {
        // An invalid proxy setting was already rejected when the configuration was loaded.
        let proxy = Proxy::of(&settings.config.proxy, &settings.config.proxy_password_file);
        let proxy = proxy.unwrap_or_default();
        let endpoint = |address: &Address| {
            let tls = address
                .has_tls
                .then(|| tls_options(&settings.config, Some(address)));
            let dialer = Dialer::new(settings.label.clone(), tls, meter.clone());
            Endpoint {
                address: address.clone(),
                dialer: dialer
                    .through(proxy.clone())
                    .probing_after(settings.config.tcp_keep_alive_s),
            }
        };
        settings.addresses.iter().map(endpoint).collect()
    }

    pub(super) async fn dial(&self, settings: &Settings) -> Result<(Dialed, Login), ConnectError> {
        let dialed = self
            .dialer
            .dial(&self.address.host, self.address.port)
            .await?;
        let dialed = websocket::open(settings, &self.address, dialed).await?;
        Ok((dialed, self.login(settings).await?))
    }

    async fn login(&self, settings: &Settings) -> Result<Login, ConnectError> {
        let (config, address) = (&settings.config, self.address.to_string());
        let mut login = Login {
            user: self.user(settings),
            ..Login::default()
        };
        let unusable = |key, why| {
            let reason = format!("{} {why}", settings.label.key(key));
            ConnectError::new(Stage::PasswordFile, &address, reason)
        };
        if !config.password_file.is_empty() {
            let password = self
                .dialer
                .read_secret("password_file", &config.password_file, &address)
                .await?;
            if password.len() > usize::from(u16::MAX) {
                return Err(unusable("password_file", "holds more than 65535 bytes"));
            }
            login.password = Some(password);
        } else if !config.sas_key_file.is_empty() {
            let text = self
                .dialer
                .read_secret("sas_key_file", &config.sas_key_file, &address)
                .await?;
            let key = iot_hub::parse_key(&text).ok_or_else(|| unusable("sas_key_file", NO_KEY))?;
            let (hub, expires_s) = (
                self.hub_name(config),
                wall_ms() / 1000 + TOKEN_LIFETIME_S as i64,
            );
            login.password = Some(iot_hub::token(hub, &settings.client_id, &key, expires_s));
            login.renew_after_ms = Some(TOKEN_LIFETIME_S * 800);
        }
        Ok(login)
    }

    /// Returns the IoT Hub's own host name, even if it is reached through another address.
    fn hub_name<'a>(&'a self, config: &'a UpstreamConfig) -> &'a str {
        match config.tls.server_name.as_str() {
            "" => &self.address.host,
            name => name,
        }
    }

    pub(super) fn user(&self, settings: &Settings) -> Option<String> {
        let (config, id) = (&settings.config, &settings.client_id);
        match config.profile {
            _ if !config.user.is_empty() => Some(with_site(&config.user, &settings.site)),
            Profile::AzureIotHub => Some(iot_hub::user(self.hub_name(config), id)),
            Profile::AzureEventGrid => Some(id.clone()),
            Profile::None | Profile::AwsIot => None,
        }
    }
}
