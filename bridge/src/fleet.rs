//! Reads the status records that the gateways of a fleet keep at a broker as retained messages.

mod reading;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::within;
use bytes::BytesMut;
use mqtt_door::codec::client::{PINGREQ, ServerPacket, explain};
use uplink::{ConnectError, Stage};

use self::reading::{QUIET_MS, StatusReader};
use crate::config::UpstreamConfig;
use crate::dial::Endpoint;
use crate::probe::Probe;
use crate::settings::Settings;

/// An event for a reader of the status records.
pub enum StatusMessage<'a> {
    /// The topic and the payload of a status record.
    Record(&'a [u8], &'a [u8]),
    /// The broker has sent all its retained records.
    Complete,
    /// The next record is one that the broker had retained.
    Retained,
}

/// Subscribes to the `status_topic` of all sites, and reports their records until an error occurs.
/// It also asks for the retained records of `sites` by name.
pub async fn follow_sites(
    config: &UpstreamConfig,
    uplink_name: &str,
    sites: &[String],
    mut on_event: impl FnMut(StatusMessage<'_>),
) -> ConnectError {
    // Do not connect as a bridge, because new records would then carry the retain flag too.
    let mut config = config.clone();
    config.try_private = Some(false);
    let settings = Settings::new(config, uplink_name, "fleet");
    let mut error = ConnectError::new(Stage::Dns, "", "no broker is named");
    for endpoint in Endpoint::all(&settings, &Arc::default()) {
        let Err(failed) = follow(&settings, &endpoint, sites, &mut on_event).await;
        error = failed;
    }
    error
}

async fn follow(
    settings: &Settings,
    endpoint: &Endpoint,
    sites: &[String],
    on_event: &mut impl FnMut(StatusMessage<'_>),
) -> Result<Infallible, ConnectError> {
    let client_id = format!("{}-{:08x}", settings.client_id, fastrand::u32(..));
    let (mut probe, _) = Probe::connect(settings, endpoint, &client_id, true).await?;
    let mut reading = StatusReader::new(
        &settings.config.status_topic,
        sites,
        probe.dialect.version(),
    );
    let interval = Duration::from_secs(settings.config.keep_alive_s.into()) / 2;
    let quiet = Duration::from_millis(QUIET_MS);
    let [started_at, mut pinged_at, mut received_at] = [Instant::now(); 3];
    let now = || started_at.elapsed().as_millis() as u64;
    loop {
        let mut to_send = BytesMut::new();
        if reading.poll(&mut to_send, now()) {
            on_event(StatusMessage::Complete);
        }
        if pinged_at.elapsed() >= interval {
            pinged_at = Instant::now();
            to_send.extend_from_slice(PINGREQ);
        }
        probe.send(&to_send).await;
        let Some(packet) = within(quiet, probe.receive()).await.transpose()? else {
            if received_at.elapsed() > 3 * interval + quiet {
                return Err(probe.error(Stage::Request, "the broker is silent"));
            }
            continue;
        };
        received_at = Instant::now();
        if let ServerPacket::Publish(record) = &packet {
            if record.retain {
                on_event(StatusMessage::Retained);
            }
            on_event(StatusMessage::Record(&record.topic, &record.payload));
        }
        let handled = reading.handle_packet(&packet, now());
        handled.map_err(|code| probe.error(Stage::Refused, explain(code)))?;
    }
}
