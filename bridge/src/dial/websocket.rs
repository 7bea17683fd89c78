//! Performs the WebSocket upgrade for `ws://` and `wss://` addresses, after the proxy and TLS
//! handshakes.

use std::io;

use door::{UpgradeError, open_websocket};
use smol::future::FutureExt;
use uplink::timeout::{ANSWER_TIMEOUT, stalled};
use uplink::{ConnectError, Dialed, Stage};

use super::socket_error;
use crate::address::Address;
use crate::config::{Profile, UpstreamConfig};
use crate::settings::Settings;

/// Returns the path and query to request, or `None` if this is not a WebSocket address.
fn path(config: &UpstreamConfig, address: &Address) -> Option<String> {
    let configured = address.websocket.as_ref()?;
    let default = match config.profile {
        _ if configured.starts_with('/') => "",
        Profile::AzureIotHub => "/$iothub/websocket",
        _ => "/mqtt",
    };
    Some(format!("{default}{configured}"))
}

/// Returns the value of the `Host` header. Servers compare it with the TLS server name, and expect
/// a port only if it is not the scheme's default.
fn host(config: &UpstreamConfig, address: &Address) -> String {
    let mut server = address.clone();
    if address.has_tls && !config.tls.server_name.is_empty() {
        server.host.clone_from(&config.tls.server_name);
    }
    let authority = server.to_string();
    let default_port = if address.has_tls { ":443" } else { ":80" };
    authority
        .strip_suffix(default_port)
        .unwrap_or(&authority)
        .to_owned()
}

/// Upgrades a connection to a WebSocket if its address requires one.
pub(super) async fn open(
    settings: &Settings,
    address: &Address,
    mut dialed: Dialed,
) -> Result<Dialed, ConnectError> {
    let Some(path) = path(&settings.config, address) else {
        return Ok(dialed);
    };
    let host = host(&settings.config, address);
    let timeout = async {
        stalled(&dialed.traffic, ANSWER_TIMEOUT).await;
        Err(UpgradeError::Io(io::ErrorKind::TimedOut.into()))
    };
    let opened = open_websocket(dialed.stream, &host, &path)
        .or(timeout)
        .await;
    dialed.stream = Box::new(opened.map_err(|error| {
        let error = explain(&error, &address.to_string(), &settings.label.address_key());
        let path = path.split('?').next().unwrap_or_default();
        let reason = format!("no WebSocket at {path}: {}", error.reason);
        ConnectError { reason, ..error }
    })?);
    Ok(dialed)
}

fn explain(error: &UpgradeError, address: &str, key: &str) -> ConnectError {
    let failed = |stage, why: String| ConnectError::new(stage, address, why);
    let no_listener = |why: &str| {
        let remedy = format!("{key} must name a WebSocket listener, with wss:// if that has TLS");
        failed(Stage::Protocol, format!("{why}; {remedy}"))
    };
    match error {
        UpgradeError::Invalid(why) => no_listener(why),
        UpgradeError::Io(error) => match socket_error(address, error) {
            error if error.stage == Stage::Broken => no_listener(&error.reason),
            error => error,
        },
        UpgradeError::Status(status) => {
            let why = format!("the server answers with HTTP status {status}");
            match status {
                401 | 403 => failed(Stage::Sasl, why).denied_if(true),
                429 | 500.. => failed(Stage::Refused, why),
                _ => {
                    let remedy = format!("check the path in {key}, which is /ws at RabbitMQ");
                    failed(Stage::Refused, format!("{why}; {remedy}"))
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_and_path_follow_from_the_address_and_the_profile() {
        for (url, profile, expected) in [
            ("wss://a", Profile::AzureEventGrid, "a /mqtt"),
            (
                "wss://a:443?b=c",
                Profile::AzureIotHub,
                "a /$iothub/websocket?b=c",
            ),
            ("wss://a:80/", Profile::None, "a:80 /"),
            (
                "ws://[::1]:8080/ws?a=b:c",
                Profile::None,
                "[::1]:8080 /ws?a=b:c",
            ),
        ] {
            let config = UpstreamConfig {
                profile,
                ..UpstreamConfig::default()
            };
            let address = Address::parse(url).unwrap();
            let path = path(&config, &address).unwrap();
            assert_eq!(format!("{} {path}", host(&config, &address)), expected);
        }
    }
}
