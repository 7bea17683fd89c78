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
mod event;
mod fetch;
mod forwarder;
mod mapping;
mod packing;
mod producer;
mod referee;
mod remote_topic;
mod status;
mod status_topic;
pub mod verify;

pub use crate::{
    check::{CheckedTopic, check},
    commands::{Command, CommandCounts, Commands, Encoder},
    config::{
        CentralConfig, CommandsConfig, Mechanism, OnRejected, Profile, SaslConfig, TlsConfig,
    },
    driver::{CloudSync, Context},
    referee::{CentralReferee, RefereeError},
    remote_topic::TopicFailure,
    status_topic::{StatusEvent, StatusTopic},
};

impl CloudSync {
    /// Fetches commands from this uplink's cluster until the result is dropped. The commands'
    /// cursor must be in the site's configuration.
    pub fn fetch_commands(&self, encoder: Encoder) -> Commands {
        let (dialer, clock) = (self.dialer.clone(), self.clock.clone());
        Commands::start(&self.config, dialer, clock, &self.shell.site, encoder)
    }

    /// Returns a handle to the status topic in this uplink's cluster.
    pub fn status_topic(&self) -> StatusTopic {
        let mut topic = StatusTopic::of(&self.config, self.dialer.clone(), self.clock.clone());
        topic.forwarder = Some(self.events.clone());
        topic
    }
}
