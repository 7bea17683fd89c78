//! Knows whether the disk takes nothing, and which messages may then go on without it.
//!
//! The state begins when the site refuses an append because of the disk, which it does not do for
//! one failed sync. While it lasts, an empty append asks the site each second.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use edge_site::{AckLevel, AppendRequest, Site, TopicWhenFull, WhenFull};
use routes::Routes;

use crate::config::{MqttConfig, WhenDiskFails};

/// How long the site may take to answer the empty append.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The memory of all changes of subscriptions that may wait for the disk.
const CHANGES_BYTES_MAX: usize = 4 << 20;

/// The state of the disk, as the MQTT door knows it.
pub(crate) struct DiskState {
    site: Site,
    /// Whether `mqtt.when_disk_fails` is `deliver`, and this is a single gateway.
    may_go_on: AtomicBool,
    /// Whether `storage.when_full` is `refuse`.
    refuses_by_default: AtomicBool,
    is_failing: AtomicBool,
    /// The memory of the changes of subscriptions that wait for the disk.
    changes_bytes: AtomicUsize,
}

impl DiskState {
    pub(crate) fn new(site: Site, mqtt: &MqttConfig) -> DiskState {
        let state = DiskState {
            site,
            may_go_on: AtomicBool::new(false),
            refuses_by_default: AtomicBool::new(false),
            is_failing: AtomicBool::new(false),
            changes_bytes: AtomicUsize::new(0),
        };
        state.configure(mqtt);
        state
    }

    /// Applies the settings, and the members of the site.
    pub(crate) fn configure(&self, mqtt: &MqttConfig) {
        let is_single = self.site.members().list.is_empty();
        let may_go_on = mqtt.when_disk_fails == WhenDiskFails::Deliver && is_single;
        self.may_go_on.store(may_go_on, Ordering::Relaxed);
        let refuses = self.site.current_config().when_full == WhenFull::Refuse;
        self.refuses_by_default.store(refuses, Ordering::Relaxed);
    }

    /// Whether the gateway goes on without the disk if that fails.
    pub(crate) fn may_go_on(&self) -> bool {
        self.may_go_on.load(Ordering::Relaxed)
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Whether the gateway goes on without the disk now.
    pub(crate) fn is_skipped(&self) -> bool {
        self.is_failing() && self.may_go_on()
    }

    /// Records whether the disk takes nothing. Returns whether that is new.
    pub(crate) fn set_failing(&self, is_failing: bool) -> bool {
        if !is_failing {
            self.changes_bytes.store(0, Ordering::Relaxed);
        }
        self.is_failing.swap(is_failing, Ordering::Relaxed) != is_failing
    }

    /// Asks the site whether the disk takes nothing. `None` means that it gave no answer.
    pub(crate) async fn probe(&self) -> Option<bool> {
        let mut nothing = AppendRequest::records(Vec::new(), AckLevel::Memory);
        nothing.relaxed = true;
        let ticket = self.site.try_append(nothing).ok()?;
        let outcome = base::within(PROBE_TIMEOUT, ticket).await?;
        Some(outcome.is_err_and(|refused| refused.is_from_disk()))
    }

    /// Whether the messages of a route and a topic with these settings may go on without the disk.
    pub(crate) fn may_skip(&self, ack: AckLevel, when_full: TopicWhenFull) -> bool {
        let refuses = || match when_full {
            TopicWhenFull::Inherit => self.refuses_by_default.load(Ordering::Relaxed),
            own => own == TopicWhenFull::Refuse,
        };
        self.may_go_on() && ack <= AckLevel::Disk && !refuses()
    }

    /// Like `may_skip`, for an MQTT topic whose topic of the log need not exist.
    pub(crate) fn may_skip_topic(&self, routes: &Routes, topic: &Bytes, client_id: &Bytes) -> bool {
        let (decision, _) = routes.decide(topic, client_id);
        let when_full = match self.site.topics().get(&decision.topic) {
            Some(topic) => topic.config.when_full,
            None => {
                let settings = routes.values_for(&decision);
                let set = settings.get("edge.when_full");
                let set = set.and_then(|text| text.parse().ok());
                set.unwrap_or(TopicWhenFull::Inherit)
            }
        };
        self.may_skip(routes.ack(&decision), when_full)
    }

    /// Whether changes of subscriptions of this size may wait for the disk.
    pub(crate) fn admits_changes(&self, bytes: usize) -> bool {
        self.changes_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= CHANGES_BYTES_MAX
    }
}
