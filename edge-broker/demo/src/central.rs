//! The central cluster of the demo: a second gateway, or with `--central` a Kafka cluster.
//!
//! ```text
//!  gateway ──▶ link ──▶ relays ──▶ the Kafka door of a second gateway, or a cluster ──▶ reader
//!                  └─────────────▶ its MQTT door, with `--mqtt-uplink`
//! ```
//!
//! Like the first gateway, the second is a child process of this program. It is never killed during
//! the script.

mod link;
mod reader;
mod relay;
mod wire;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use base::within;

use super::TOPIC;
use super::check::Destination;
use super::gateway::{ANY_PORT, GatewaySpec, Process};
use super::metrics::Metrics;
use super::payloads::PayloadDigest;
use super::uplink::Uplink;
use relay::Relays;
use wire::Wire;

/// The cluster that the gateway forwards to.
pub struct Central {
    /// The address that the gateway forwards to, which leads through the simulated link.
    pub address: SocketAddr,
    /// Whether central is a Kafka cluster or an MQTT broker.
    pub destination: Destination,
    /// A description for the display.
    pub name: String,
    /// The prefix of the topic names, which keeps different demo runs apart on a real cluster.
    pub prefix: String,
    /// Central's own address, which bypasses the uplink.
    bootstrap: String,
    /// The second gateway, which is killed when this value is dropped.
    child: Option<(GatewaySpec, Process)>,
}

/// The settings of the second gateway that differ from the defaults.
const CONFIGURATION: &str = "# Central of the demo: built-in defaults but for this.\n\
    [mqtt]\n\
    in_flight_max = 4000   # a bridge needs a wide window on a far link\n";

fn round_trip_text() -> String {
    format!("round trip {} ms", link::ROUND_TRIP.as_millis())
}

/// How long a real cluster may take to answer the first connection.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Checks that the cluster is reachable, so that the demo fails at the start and not at the end.
async fn check_reachable(bootstrap: &str) -> io::Result<()> {
    let reason = match within(ANSWER_MAX, Wire::connect(bootstrap)).await {
        Some(Ok(_)) => return Ok(()),
        Some(Err(error)) => error.to_string(),
        None => format!("no answer in {} s", ANSWER_MAX.as_secs()),
    };
    Err(io::Error::other(format!("--central {bootstrap}: {reason}")))
}

impl Central {
    /// Starts a gateway as central or as the upstream broker, in a subfolder of `folder`.
    pub async fn start(
        folder: &Path,
        destination: Destination,
        uplink: Uplink,
    ) -> io::Result<Central> {
        let spec = GatewaySpec {
            folder: folder.join("central"),
            central: None,
            mqtt: ANY_PORT,
            kafka: Some(ANY_PORT),
        };
        fs::create_dir(&spec.folder)?;
        fs::write(spec.config(), CONFIGURATION)?;
        let (process, report) = spec.start().await?;
        let door = report.doors.kafka.into_iter().next();
        let bootstrap = door.ok_or_else(|| io::Error::other("central has no Kafka door"))?;
        let (address, door) = match (destination, report.doors.mqtt.first()) {
            (Destination::Upstream, Some(door)) => {
                let server = door.parse().map_err(io::Error::other)?;
                (link::start(server, uplink)?, format!("mqtt {door}"))
            }
            _ => (
                Relays::new(uplink).to(&bootstrap)?,
                format!("kafka {bootstrap}"),
            ),
        };
        Ok(Central {
            address,
            destination,
            name: format!("a second gateway, {door}, {}", round_trip_text()),
            prefix: String::new(),
            bootstrap,
            child: Some((spec, process)),
        })
    }

    /// Uses a real Kafka cluster as central.
    pub async fn reach(bootstrap: &str, seed: u64, uplink: Uplink) -> io::Result<Central> {
        check_reachable(bootstrap).await?;
        let prefix = format!("edge-demo-{seed:06x}-{:04x}-", fastrand::u16(..));
        Ok(Central {
            address: Relays::new(uplink).to(bootstrap)?,
            destination: Destination::Central,
            name: format!("{bootstrap}, topic {prefix}{TOPIC}, {}", round_trip_text()),
            prefix,
            bootstrap: bootstrap.to_owned(),
            child: None,
        })
    }

    /// Returns the number of records at central. `None` if it does not respond in time, or is a
    /// real cluster.
    pub async fn count(&self) -> Option<u64> {
        let (spec, _) = self.child.as_ref()?;
        let metrics = Metrics {
            report: spec.answer().await?,
            ..Metrics::default()
        };
        Some(metrics.on_disk())
    }

    /// Reads back the digests of all records at central, by partition.
    pub async fn read_digests(&self) -> io::Result<Vec<Vec<PayloadDigest>>> {
        reader::read_topic(&self.bootstrap, &format!("{}{TOPIC}", self.prefix)).await
    }
}
