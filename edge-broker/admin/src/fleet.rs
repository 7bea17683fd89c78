//! Implements `fleet`, which lists gateways from the status records that they send through their
//! uplinks.
//!
//! ```text
//! gateway: report ─▶ record ─▶ schedule ─▶ uplink ─▶ central ─▶ Reader ─▶ table ─▶ terminal, page
//! ```

mod metrics;
mod page;
mod server;
mod table;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::{background, lock, wall_ms};
use bridge::{StatusMessage, follow_sites};
use cloud_sync::{StatusEvent, StatusTopic, TopicFailure};
use host::failure::{Exit, Failure};
use smol::{Task, Timer};

pub use self::server::serve;
use self::table::Table;
pub use self::table::{Row, State};
pub use crate::status_record::{AlarmText, StatusRecord};
use crate::uplinks::UplinkConfig;

/// The wait before a reader connects again.
const RETRY: Duration = Duration::from_secs(3);

const NO_RETAINED: &str = "The broker has sent no retained report, so silent gateways may be \
    missing. AWS IoT Core and RabbitMQ send none for a wildcard: name the sites, as in --expect \
    north,south. A gateway reports only if its uplink has a status_topic.";

/// Follows the status records on an uplink's server until the reader is dropped.
pub struct Reader {
    view: Arc<Mutex<View>>,
    expected: Vec<String>,
    _task: Task<()>,
}

#[derive(Default)]
struct View {
    table: Table,
    progress: Progress,
    /// Whether the server is an MQTT broker that has sent no retained status record.
    lacks_retained: bool,
}

/// The state of a reader.
#[derive(Debug, Clone)]
pub enum Progress {
    /// The number of records that are still to be read, if that is known.
    Reading(Option<u64>),
    /// The reader has all records.
    Current,
    /// The connection has failed, and the reader is retrying.
    Failed(Failure),
}

impl Default for Progress {
    fn default() -> Self {
        Progress::Reading(None)
    }
}

impl Reader {
    /// Begins to read. The `expected` gateways or sites are listed even without a record.
    pub fn start(uplink: UplinkConfig, expected: Vec<String>) -> Reader {
        let view = Arc::<Mutex<View>>::default();
        let shared = view.clone();
        let names = expected.clone();
        let _task = background::spawn(async move {
            loop {
                let failure = follow(&uplink, &names, &shared).await;
                lock(&shared).progress = Progress::Failed(failure);
                Timer::after(RETRY).await;
            }
        });
        Reader {
            view,
            expected,
            _task,
        }
    }

    /// The reader's current state.
    pub fn progress(&self) -> Progress {
        lock(&self.view).progress.clone()
    }

    /// The gateways as far as they are known, worst first.
    pub fn rows(&self) -> Vec<Row> {
        lock(&self.view).table.rows(&self.expected, wall_ms())
    }

    /// Whether the server has a record under this name, which need not be among the rows.
    pub fn has_record(&self, name: &str) -> bool {
        lock(&self.view).table.has_record(name)
    }

    /// The reason why the list may be incomplete, and the remedy.
    pub fn warning(&self) -> Option<&'static str> {
        (self.expected.is_empty() && lock(&self.view).lacks_retained).then_some(NO_RETAINED)
    }
}

/// The reading state of one connection. The old table stays visible until `fresh` is complete.
struct Pass<'a> {
    view: &'a Mutex<View>,
    fresh: Option<Table>,
}

impl Pass<'_> {
    fn on_record(&mut self, key: &[u8], value: Option<&[u8]>, stamp_ms: Option<i64>) {
        let mut view = lock(self.view);
        let table = self.fresh.as_mut().unwrap_or(&mut view.table);
        table.handle_record(&String::from_utf8_lossy(key), value, stamp_ms);
    }

    fn on_progress(&mut self, behind: u64) {
        let mut view = lock(self.view);
        if behind > 0 {
            view.progress = Progress::Reading(Some(behind));
        } else if let Some(table) = self.fresh.take() {
            (view.table, view.progress) = (table, Progress::Current);
        }
    }
}

async fn follow(uplink: &UplinkConfig, sites: &[String], view: &Mutex<View>) -> Failure {
    let fresh = Some(Table::default());
    let mut pass = Pass { view, fresh };
    if let Some(config) = uplink.kafka() {
        let on_event = |event: StatusEvent<'_>| match event {
            StatusEvent::Record(it) => {
                pass.on_record(it.key.unwrap_or_default(), it.value, Some(it.timestamp_ms))
            }
            StatusEvent::Behind(count) => pass.on_progress(count),
        };
        return failure_of(
            StatusTopic::new(config, uplink.name())
                .follow(on_event)
                .await,
        );
    }
    let Some(config) = uplink.mqtt() else {
        return Failure::refused(format!("uplink {} carries no reports", uplink.name()))
            .fix("name an uplink to Kafka or to an MQTT broker");
    };
    let mut has_retained = false;
    let mut is_retained = false;
    let on_event = |message: StatusMessage<'_>| match message {
        StatusMessage::Retained => is_retained = true,
        StatusMessage::Record(topic, payload) => {
            has_retained |= is_retained;
            // A live record was sent just now, regardless of the sending gateway's clock.
            let stamp_ms = (!std::mem::take(&mut is_retained)).then(wall_ms);
            pass.on_record(topic, Some(payload).filter(|it| !it.is_empty()), stamp_ms);
        }
        _ => {
            lock(view).lacks_retained = !has_retained;
            pass.on_progress(0);
        }
    };
    let error = follow_sites(config, uplink.name(), sites, on_event).await;
    let label = uplink.label();
    Failure::new(Exit::UNAVAILABLE, error.describe(&label)).fix(error.hint_for(&label))
}

/// Removes the record of a gateway that is out of service.
pub async fn forget(uplink: &UplinkConfig, name: &str) -> Result<(), Failure> {
    let Some(config) = uplink.kafka() else {
        return Err(
            Failure::refused("at an MQTT broker, the record is a retained message")
                .fix("clear it there, as with: mosquitto_pub -r -n -t edge-status/SITE"),
        );
    };
    let mut topic = StatusTopic::new(config, uplink.name());
    topic.write(name, None).await.map_err(failure_of)
}

fn failure_of(failure: TopicFailure) -> Failure {
    Failure::new(Exit::UNAVAILABLE, failure.message).fix(failure.hint)
}
