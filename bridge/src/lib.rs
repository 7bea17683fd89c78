//! The MQTT bridge: an uplink that is a client of another MQTT broker.
//!
//! ```text
//!  log ──cursor──▶ driver ──▶ session (pure) ──▶ socket ──▶ broker      out lines
//!  log ◀──routes── driver ◀── session        ◀── socket ◀── broker      in lines
//! ```
//! Messages are sent at least once, in the order of each partition (see `position`). The log is the
//! only queue, and the cursor advances when a message is acknowledged by the broker or becomes a
//! dead letter. An incoming message is acknowledged once it is stored. In a site, the leader
//! handles both directions.
//!
//! The *out lines* and *in lines* are the entries of the uplink's `out` and `in` settings.

mod address;
mod arrivals;
mod check;
mod config;
mod dial;
mod driver;
mod fleet;
mod iot_hub;
mod limits;
mod mapping;
mod position;
mod probe;
mod profile;
mod session;
mod settings;

use std::sync::Arc;

use door::background;
use edge_site::Cursor;
use mqtt_door::Broker;
use uplink::Report;

pub use self::check::check;
pub use self::config::{
    InConfig, MqttVersion, OutConfig, Problem, Profile, UpstreamConfig, UpstreamTls,
};
pub use self::dial::check_files;
use self::driver::Shared;
pub use self::fleet::{StatusMessage, follow_sites};

/// Starts the uplink that the cursor is named after, on smol's global executor.
///
/// This never fails. Errors with the broker appear in [`Upstream::report`] and are retried. Check
/// [`UpstreamConfig::problems`] first.
pub fn start(config: UpstreamConfig, broker: &Broker, cursor: Cursor) -> Upstream {
    let shared = Arc::new(Shared::new(config, broker.local_broker(), cursor));
    background::spawn(driver::run(shared.clone())).detach();
    Upstream { shared }
}

/// Returns the filters of the local MQTT topics that an uplink sends, with `{site}` unexpanded.
pub fn out_filters(config: &UpstreamConfig) -> Vec<String> {
    let lines = mapping::Mapping::new(config, "", "{site}").outs;
    let text = |line: &mapping::Line| String::from_utf8_lossy(&line.from.filter).into_owned();
    lines.iter().map(text).collect()
}

/// A running MQTT uplink. Cheap to clone.
#[derive(Clone)]
pub struct Upstream {
    shared: Arc<Shared>,
}

impl Upstream {
    /// Returns the current state of the uplink. The report has no topics while another gateway
    /// leads.
    pub fn report(&self) -> Report {
        self.shared.report()
    }

    /// Retries a parked topic immediately. Returns false if the uplink does not forward that topic.
    pub async fn retry(&self, topic: &str) -> bool {
        self.shared.retry(topic)
    }

    /// Tries again at once if a login, a certificate or a subscription was refused.
    pub fn retry_denied(&self) {
        self.shared.retry_denied();
    }

    /// Turns a topic's pending messages into dead letters if the broker refuses them again.
    pub fn skip(&self, topic: &str) {
        let topics = self.shared.local.site().topics();
        for partition in 0..topics.get(topic).map_or(0, |it| it.partitions) {
            self.skip_before(topic, partition, i64::MAX);
        }
    }

    /// Turns the messages before offset `end` into dead letters if the broker refuses them again.
    pub fn skip_before(&self, topic: &str, partition: u32, end: i64) {
        self.shared.skip(topic, partition, end);
    }

    /// Publishes a retained message at `status_topic`. Returns false if there is no connection.
    pub fn publish_status(&self, payload: Vec<u8>) -> bool {
        self.shared.publish_status(payload)
    }

    /// Updates the cursor immediately with the progress that [`Upstream::report`] shows. This
    /// otherwise happens after a short delay.
    pub fn record_progress(&self) {
        self.shared.record_progress();
    }

    /// Returns a `Resender` that sends records again over the uplink's own connection.
    pub fn resender(&self) -> Box<dyn uplink::resend::Resender> {
        Box::new(driver::SessionResender(self.shared.clone()))
    }

    /// Stops sending, waits up to four seconds for outstanding acknowledgements, and records the
    /// resulting progress. Call it before the site stops. Idempotent.
    pub async fn stop(&self) {
        self.shared.stop().await;
    }
}

#[cfg(test)]
mod tests;
