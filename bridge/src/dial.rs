//! Connects to a broker and reads the credentials, both for the uplink and for `uplink check`.

mod websocket;

use std::io;
use std::sync::Arc;

use base::wall_ms;
use uplink::{ConnectError, Dialed, Dialer, Meter, Stage, TlsOptions};

use crate::address::Address;
use crate::config::{Profile, UpstreamConfig, with_site};
use crate::iot_hub::{self, NO_KEY};
use crate::settings::{Login, Settings};

/// The lifetime of a SAS token. It is renewed after four fifths of this time.
const TOKEN_LIFETIME_S: u64 = 3600;

/// One address of an uplink, with the dialer that connects to it.
pub(super) struct Endpoint {
    pub(super) address: Address,
    pub(super) dialer: Dialer,
}

fn tls_options(config: &UpstreamConfig, address: &Address) -> TlsOptions {
    let is_mqtt_on_443 = address.port == 443 && address.websocket.is_none();
    let alpn = match config.tls.alpn.as_str() {
        "" if config.profile == Profile::AwsIot && is_mqtt_on_443 => vec!["x-amzn-mqtt-ca".into()],
        "" => Vec::new(),
        alpn => vec![alpn.to_owned()],
    };
    TlsOptions {
        alpn,
        ..config.tls.for_dialer()
    }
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
        let endpoint = |address: &Address| {
            let tls = address
                .has_tls
                .then(|| tls_options(&settings.config, address));
            let dialer = Dialer::new(settings.label.clone(), tls, meter.clone());
            Endpoint {
                address: address.clone(),
                dialer: settings.config.configure(dialer),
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
