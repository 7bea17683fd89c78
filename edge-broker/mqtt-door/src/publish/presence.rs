//! The task that publishes the messages that the presence table requests, and updates the table
//! from the log.

mod append;

use std::sync::Arc;
use std::time::Duration;

use base::{lock, wall_ms};
use edge_site::{Held, Refused, TopicError};
use smol::future::or;

use self::append::StoredIn;
use crate::hub::Hub;
use crate::message::name;
use crate::presence::{Mark, Now, Outcome, SiteView, Write};
use crate::session::will::GRACE_MS;

/// The minimum interval between queries of the site's running time.
const CLOCK_QUERY_MS: u64 = 1000;

/// While many clients connect or disconnect, their messages are batched for this long. Each commit
/// wears the SD card, and makes new subscriptions wait for the dispatcher.
const LINGER: Duration = Duration::from_millis(250);
/// The task lingers after publishing at least this many messages at once.
const LINGER_WRITES_MIN: usize = 8;

/// Runs until the gateway stops and the last messages are stored. It has no timer while no client
/// has presence.
pub(crate) async fn run(hub: Arc<Hub>) {
    let mut held = Held::of(hub.site.memory().kept());
    let mut clock = Clock::default();
    let mut has_spooled = false;
    loop {
        if has_spooled && hub.sessions.has_leader() {
            let synced = hub.sessions.commit_changes(Vec::new());
            has_spooled = hub.sessions.unless_leader_lost(synced).await != Some(Ok(()));
            if !has_spooled {
                settle(&hub).await;
            }
        }
        follow_log(&hub);
        let writes = poll(&hub, &mut clock).await;
        held.set(hub.presence.table().held_bytes());
        count_evicted(&hub);
        if !writes.is_empty() {
            let lingers = writes.len() >= LINGER_WRITES_MIN && hub.presence.table().is_drained();
            has_spooled |= !store_all(&hub, writes).await;
            if !has_spooled {
                settle(&hub).await;
            }
            if lingers && !hub.presence.table().is_stopping() {
                smol::Timer::after(LINGER).await;
            }
            continue;
        }
        if hub.presence.table().is_stopping() {
            return;
        }
        let changed = or(hub.presence.changed(), hub.retained.presence_changed());
        let is_empty = hub.presence.table().is_empty();
        match is_empty {
            true => changed.await,
            false => or(changed, base::tick::next()).await,
        }
    }
}

async fn poll(hub: &Hub, clock: &mut Clock) -> Vec<Write> {
    let view = view(hub);
    if !hub.presence.table().is_due(hub.monitor.now_ms(), &view) {
        return Vec::new();
    }
    let now = clock.now(hub).await;
    follow_log(hub);
    hub.presence.table().poll(now, view)
}

fn view(hub: &Hub) -> SiteView {
    let silent_ms_min = u128::from(hub.config.get().mqtt.will_after_s) * 1000;
    let mut lost = lock(&hub.presence.lost);
    lost.retain(|gateway| hub.site.silent_for(*gateway).as_millis() >= silent_ms_min);
    SiteView {
        own: hub.site.store_id(),
        leads: hub.site.lead().is_here,
        is_current: hub.sessions.has_leader() && hub.sessions.claims.is_in_sync(),
        is_grace_over: hub.monitor.now_ms() >= GRACE_MS,
        members: hub.site.members().list.keys().copied().collect(),
        lost: lost.clone(),
    }
}

/// Estimates the site's running time. The log records it only up to its last frame, so this
/// process's clock supplies the time since then.
#[derive(Default)]
struct Clock {
    /// The running time, less the time since the start of this process.
    offset_ms: Option<i64>,
    queried_ms: u64,
}

impl Clock {
    async fn now(&mut self, hub: &Hub) -> Now {
        if self.offset_ms.is_none() || hub.monitor.now_ms() >= self.queried_ms + CLOCK_QUERY_MS {
            let ran_ms = hub.site.ask(|state| state.ages.ran_until_last_ms()).await;
            self.queried_ms = hub.monitor.now_ms();
            let offset_ms = ran_ms.map(|ms| ms.cast_signed() - self.queried_ms.cast_signed());
            self.offset_ms = self.offset_ms.max(offset_ms.ok());
        }
        let mono_ms = hub.monitor.now_ms();
        Now {
            mono_ms,
            ran_ms: mono_ms.saturating_add_signed(self.offset_ms.unwrap_or(0)),
            wall_ms: wall_ms(),
        }
    }
}

fn follow_log(hub: &Hub) {
    let records = hub.retained.take_presence();
    let mut table = hub.presence.table();
    for (topic, record) in records {
        table.handle_logged(&topic, &record.client, Mark::parse(&record.mark));
    }
}

/// Settles the presence table, once all writes so far are committed or left out.
async fn settle(hub: &Hub) {
    hub.retained.await_committed().await;
    follow_log(hub);
    hub.presence.table().handle_settled();
}

fn count_evicted(hub: &Hub) {
    const KEY: &str = "mqtt.presence_offline_max";
    let evicted = hub.presence.table().take_evicted();
    if evicted == 0 {
        return;
    }
    hub.monitor.count_limit(KEY, evicted);
    if hub.monitor.should_log(b"", KEY) {
        log::warn!(
            "more clients are offline than {KEY}, so the oldest lose their presence messages; \
             leave applications with random client ids out of mqtt.presence_clients"
        );
    }
}

/// Stores the messages and reports the outcomes to the table. Returns false if some are only in the
/// spool.
async fn store_all(hub: &Hub, writes: Vec<Write>) -> bool {
    let results = append::store(hub, &writes).await;
    let are_in_log = !results.contains(&Ok(StoredIn::Spool));
    let now_ms = hub.monitor.now_ms();
    for (write, result) in writes.into_iter().zip(results) {
        let outcome = match result {
            Ok(_) => Outcome::Stored,
            Err(TopicError::Refused(Refused::Fenced)) => Outcome::Fenced,
            Err(error) => {
                if hub.monitor.should_log(b"", "presence") {
                    let client = name(&write.client);
                    log::warn!("the presence of client {client} is published later: {error}");
                }
                Outcome::Refused
            }
        };
        let counter = &hub.monitor.counters.presence_messages;
        counter.add(u64::from(outcome == Outcome::Stored));
        hub.presence.table().handle_outcome(write, outcome, now_ms);
    }
    are_in_log
}
