//! Reads the status records that the gateways of a fleet keep at a broker as retained messages.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use door::within;
use uplink::{ConnectError, Stage};

use super::config::UpstreamConfig;
use super::dial::Endpoint;
use super::mapping::Subscription;
use super::probe::Probe;
use super::settings::Settings;
use crate::codec::client::{PINGREQ, ServerPacket, explain};
use crate::codec::packet::{QoS, RetainHandling};

/// The filter for gateways that follow the manual.
const FILTER_DEFAULT: &str = "edge-status/+";

/// MQTT does not say when the retained messages are through, so a pause of this length does. In a
/// large fleet there may be none, and then the first ping does.
const QUIET: Duration = Duration::from_millis(500);

/// An event for a reader of the status records.
#[non_exhaustive]
pub enum StatusMessage<'a> {
    /// The topic and the payload of one.
    Record(&'a [u8], &'a [u8]),
    /// The broker has sent those that it had.
    Complete,
}

/// Follows the topics that `status_topic` gives for any site, until something fails.
pub async fn follow_status(
    config: &UpstreamConfig,
    uplink_name: &str,
    mut tell: impl FnMut(StatusMessage<'_>),
) -> ConnectError {
    let settings = Settings::new(config.clone(), uplink_name, "fleet");
    let mut error = ConnectError::new(Stage::Dns, "", "no broker is named");
    for endpoint in Endpoint::all(&settings, &Arc::default()) {
        let Err(failed) = follow(&settings, &endpoint, &mut tell).await;
        error = failed;
    }
    error
}

async fn follow(
    settings: &Settings,
    endpoint: &Endpoint,
    tell: &mut impl FnMut(StatusMessage<'_>),
) -> Result<Infallible, ConnectError> {
    let client_id = format!("{}-{:08x}", settings.client_id, fastrand::u32(..));
    let (mut probe, _) = Probe::connect(settings, endpoint, &client_id, true).await?;
    let subscription = subscription(&settings.config);
    probe.subscribe(&subscription, RetainHandling::Always).await;
    let interval = Duration::from_secs(settings.config.keep_alive_s.into()) / 2;
    let (mut is_subscribed, mut pinged, mut heard) = (false, Instant::now(), Instant::now());
    loop {
        let packet = within(QUIET, probe.receive()).await.transpose()?;
        heard = packet.as_ref().map_or(heard, |_| Instant::now());
        match packet {
            Some(ServerPacket::Publish(it)) => tell(StatusMessage::Record(&it.topic, &it.payload)),
            Some(ServerPacket::SubAck(_, codes)) => match codes.iter().find(|it| it.is_error()) {
                Some(code) => return Err(probe.error(Stage::Refused, explain(*code))),
                None => is_subscribed = true,
            },
            None if heard.elapsed() > 3 * interval + QUIET => {
                return Err(probe.error(Stage::Request, "the broker is silent"));
            }
            None | Some(ServerPacket::PingResp) if is_subscribed => tell(StatusMessage::Complete),
            _ => {}
        }
        if pinged.elapsed() >= interval {
            pinged = Instant::now();
            probe.send(PINGREQ).await;
        }
    }
}

fn subscription(config: &UpstreamConfig) -> Subscription {
    let levels = config.status_topic.split('/');
    let levels = levels.map(|level| if level.contains("{site}") { "+" } else { level });
    let filter = match config.status_topic.as_str() {
        "" => FILTER_DEFAULT.to_owned(),
        _ => levels.collect::<Vec<_>>().join("/"),
    };
    Subscription {
        line: 0,
        filter: filter.into(),
        qos: QoS::AtMostOnce,
        echoes: false,
    }
}
