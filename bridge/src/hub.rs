//! The owners of all that connections share, each with a file and a lock of its own.
//!
//! ```text
//! clients         connected clients, one connection for each id
//! sessions        sessions that outlive their connection
//! wills           wills of clients, over a power cut
//! live            QoS 0 messages between the gateways of a site
//! turns           QoS 0 messages that wait for earlier ones of their topic
//! subscriptions   subscriptions by filter, and the mailboxes of their sessions
//! retained        the last message of each topic
//! topics          ways of messages into the log, and counts of lost ones
//! spool           messages that wait for the log, for subscribers at this gateway
//! expiry          the age of messages that are worth something for a time only
//! sys             figures as messages, under $SYS
//! notes           counters, and lines that the log had lately
//! ```
//!
//! An owner knows those below it, none knows this module. Locks are held for moments, never across
//! an await or while a client's bytes are parsed.

use std::sync::Arc;

use edge_site::Site;
use routes::Routes;

use crate::clients::Clients;
use crate::config::BridgeConfig;
use crate::expiry::Expiry;
use crate::live::Live;
use crate::notes::Notes;
use crate::retained::Retained;
use crate::sessions::Sessions;
use crate::spool::Spool;
use crate::stats::BridgeStats;
use crate::subscriptions::Subscriptions;
use crate::sys::Sys;
use crate::topics::Topics;
use crate::turns::Turns;
use crate::wills::Wills;

/// The owners of what all connections share.
pub(crate) struct Hub {
    pub(crate) site: Site,
    pub(crate) config: BridgeConfig,
    pub(crate) notes: Arc<Notes>,
    pub(crate) expiry: Expiry,
    pub(crate) topics: Arc<Topics>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) subscriptions: Arc<Subscriptions>,
    pub(crate) retained: Arc<Retained>,
    pub(crate) spool: Arc<Spool>,
    pub(crate) sessions: Sessions,
    pub(crate) wills: Wills,
    pub(crate) live: Arc<Live>,
    pub(crate) turns: Turns,
    pub(crate) sys: Sys,
}

impl Hub {
    pub(crate) fn new(config: BridgeConfig, routes: Routes, site: Site) -> Hub {
        let notes = Arc::new(Notes::new(&config));
        let topics = Arc::new(Topics::new(site.clone(), routes, notes.clone()));
        let connections_max = config.mqtt.connections_max;
        let clients = Clients::new(site.clone(), notes.clone(), connections_max);
        let spool = Arc::new(Spool::new(site.clone()));
        let subscriptions = Subscriptions::new(topics.clone(), spool.clone(), site.memory().kept());
        let subscriptions = Arc::new(subscriptions);
        let index_bytes_max = config.mqtt.retained_index_bytes_max;
        let retained = Retained::new(site.clone(), notes.clone(), spool.clone(), index_bytes_max);
        let retained = Arc::new(retained);
        let sessions = Sessions::new(
            site.clone(),
            notes.clone(),
            topics.clone(),
            subscriptions.clone(),
            &config.mqtt,
        );
        let wills = Wills::new(site.clone(), notes.clone(), sessions.claims.clone());
        let live = Live::new(
            site.clone(),
            notes.clone(),
            topics.clone(),
            subscriptions.clone(),
        );
        let live = Arc::new(live);
        let turns = Turns::new(
            site.clone(),
            notes.clone(),
            subscriptions.clone(),
            retained.clone(),
            live.clone(),
        );
        Hub {
            site,
            config,
            expiry: Expiry::new(&notes),
            notes,
            topics,
            clients: Arc::new(clients),
            subscriptions,
            retained,
            spool,
            sessions,
            wills,
            live,
            turns,
            sys: Sys::default(),
        }
    }

    /// Figures at this moment, but for those of sockets that have not said CONNECT.
    pub(crate) fn stats(&self) -> BridgeStats {
        let (sessions, sessions_away) = self.sessions.counts();
        BridgeStats {
            connected: self.clients.len() as u64,
            subscriptions: self.subscriptions.len() as u64,
            retained: self.retained.index().kept as u64,
            sessions,
            sessions_away,
            ..self.notes.counters.snapshot()
        }
    }
}
