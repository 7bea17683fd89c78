//! Forwarding of topics to the central Apache Kafka cluster.
//!
//! ```text
//!  Site ──committed──▶ driver ──▶ Forwarder (pure core: what to read, pack, send, park)
//!   ▲   ◀──read──────    │  ▲
//!   │                    ▼  │ answers
//!   └──progress──── packing, connection (socket, TLS, SASL, pipelining) ──▶ Kafka
//! ```
//!
//! Each record of the log reaches central exactly once, and in the order of its partition. A batch
//! is recorded in the site's log before it is sent, with its producer id and sequence number. After
//! a lost response, a crash or a failover, the identical batch is resent and Kafka deduplicates it,
//! or central's log is searched for it. If neither is possible, it is resent and counted as a
//! possible duplicate. The forwarded offset only passes records that all of central's in-sync
//! replicas have.
//!
//! [`CentralReferee`] is independent of forwarding. It uses central as the referee of a site of two
//! gateways.
//!
//! `edge-broker` uses this crate. Forwarding needs nothing but an open [`Site`].

mod call;
mod check;
mod client;
mod commands;
mod config;
mod connection;
mod control;
mod coordinator;
mod describe;
mod driver;
mod error;
mod event;
mod fetch;
mod forwarder;
mod mapping;
mod packing;
mod producer;
mod referee;
mod remote_topic;
mod resend;
mod status;
mod status_topic;
pub mod verify;

use std::sync::Arc;

use door::background;
use edge_site::{CENTRAL, Cursor, Site};
use smol::channel::{Sender, bounded};
pub use uplink::{FileProblem, dead_letter::letter_at};
use uplink::{Report, clock::ServerClock, resend::Resender};

pub use crate::{
    check::{CheckedTopic, check, check_with_referee},
    commands::{Command, CommandCounts, Commands, Encoder},
    config::{
        CentralConfig, CommandsConfig, Delivery, Mechanism, OnRejected, Profile, SaslConfig,
        TlsConfig,
    },
    connection::{check_files, check_files_of},
    error::{ConfigError, Stage},
    remote_topic::TopicFailure,
    status::{
        CentralStatus, ClockRefusal, Failure, Guarantee, LinkStatus, TopicState, TopicStatus,
    },
    status_topic::{StatusEvent, StatusTopic},
};

use crate::{driver::Shared, event::Event, resend::KafkaResender};

pub use referee::{CentralReferee, RefereeError};

/// Starts forwarding. Without bootstrap addresses, the returned handle only reports its status.
///
/// This never fails. Problems with the link to central show in [`CloudSync::status`], and are
/// retried. Call [`CentralConfig::validate`] first.
pub fn start(config: CentralConfig, site: Site) -> CloudSync {
    let cursor = site.cursor(CENTRAL);
    start_uplink(config, site, cursor)
}

/// Like [`start`], but for the Kafka uplink that `cursor` belongs to.
pub fn start_uplink(config: CentralConfig, site: Site, cursor: Cursor) -> CloudSync {
    start_with_clock(config, site, cursor, Arc::default())
}

/// Like [`start_uplink`], but records and commands wait until the local clock has been compared
/// with central's.
pub fn start_with_clock(
    config: CentralConfig,
    site: Site,
    cursor: Cursor,
    clock: Arc<ServerClock>,
) -> CloudSync {
    start_with_limit(
        config,
        site,
        cursor,
        clock,
        Box::new(|it| it.max_message_bytes),
    )
}

/// Like [`start_with_clock`], but creates topics at central for the size that `grown_limit` gives.
pub fn start_with_limit(
    config: CentralConfig,
    site: Site,
    cursor: Cursor,
    clock: Arc<ServerClock>,
    grown_limit: driver::GrownLimit,
) -> CloudSync {
    let (shared, events, run) = driver::prepare(config, site, cursor, clock, grown_limit);
    if shared.is_configured() {
        let guarded = shared.clone();
        background::spawn(async move { guarded.guard.run("forwarder", run).await }).detach();
    }
    CloudSync { shared, events }
}

/// A handle to the running forwarder. It is cheap to clone.
#[derive(Clone)]
pub struct CloudSync {
    shared: Arc<Shared>,
    events: Sender<Event>,
}

impl CloudSync {
    /// Returns the current state of forwarding.
    pub fn status(&self) -> CentralStatus {
        self.shared.status()
    }

    /// Like [`Self::status`], with the fields that later versions added.
    pub fn report(&self) -> Report {
        self.shared.report()
    }

    /// Fetches commands from this uplink's cluster until the result is dropped. The commands'
    /// cursor must be in the site's configuration.
    pub fn fetch_commands(
        &self,
        config: &CentralConfig,
        site: &Site,
        encoder: Encoder,
    ) -> Commands {
        let (dialer, clock) = (self.shared.dialer.clone(), self.shared.clock.clone());
        Commands::start(config, dialer, clock, site, encoder)
    }

    /// Returns a handle to the status topic in this uplink's cluster.
    pub fn status_topic(&self, config: &CentralConfig) -> StatusTopic {
        let (dialer, clock) = (self.shared.dialer.clone(), self.shared.clock.clone());
        let mut topic = StatusTopic::of(config, dialer, clock);
        topic.forwarder = Some(self.events.clone());
        topic
    }

    /// Returns a `Resender` that sends records to this uplink's cluster again. It connects on
    /// demand.
    pub fn resender(&self, config: &CentralConfig, site: &Site) -> Box<dyn Resender> {
        Box::new(KafkaResender::new(config, site, self.shared.clone()))
    }

    /// Retries a parked topic immediately. Returns false if no forwarded topic has that local name.
    pub async fn retry(&self, topic: &str) -> bool {
        let (reply, answer) = bounded(1);
        let sent = self
            .events
            .send(Event::Retry {
                topic: topic.to_owned(),
                reply,
            })
            .await;
        sent.is_ok() && answer.recv().await.unwrap_or(false)
    }

    /// Immediately retries everything that is backing off after a refusal.
    pub fn resume(&self) {
        let _ = self.events.try_send(Event::Resume);
    }

    /// Connects again at once if a login or a certificate was refused.
    pub fn retry_denied(&self) {
        let _ = self.events.try_send(Event::RetryDenied);
    }

    /// Sends the records that are in the log now, without waiting for `linger_ms`.
    pub async fn flush(&self) {
        let _ = self.events.send(Event::Flush).await;
    }

    /// Turns a topic's pending records into dead letters if central rejects them again.
    pub async fn skip(&self, topic: &str) {
        let _ = self.events.send(Event::Skip(topic.to_owned(), None)).await;
    }

    /// Turns the records before offset `end` into dead letters if central rejects them again.
    pub async fn skip_before(&self, topic: &str, partition: u32, end: i64) {
        let _ = self
            .events
            .send(Event::Skip(topic.to_owned(), Some((partition, end))))
            .await;
    }

    /// Stops sending, waits briefly for the responses in flight, and stores their progress.
    pub async fn stop(&self) {
        let (reply, answer) = bounded(1);
        if self.events.send(Event::Stop { reply }).await.is_ok() {
            let _ = answer.recv().await;
        }
    }
}
