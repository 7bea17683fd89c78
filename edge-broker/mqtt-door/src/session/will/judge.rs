//! Keeps [`Births`] up to date, and cancels the wills that are outdated by it.
//!
//! A retained will is judged twice. Its own gateway judges it when it is due, so that no subscriber
//! gets it. But that gateway may be cut off, or behind the log. So in a site the will carries a
//! condition, by which the leader judges it again as it enters the log.
//!
//! The clients of this gateway are reported as they act. Those of other gateways are learnt from
//! `_wills` and `_retained`. A client with a delayed will counts as connected to another gateway
//! until that will is sent.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use door::lock;
use edge_site::{CommittedFrame, ConditionJudge, Held, Site, Unpacked};

use super::births::{Births, Due, Source, user_of};
use super::{Wills, logged};
use crate::codec::packet::{Publish, Will};
use crate::message::name;
use crate::metrics::Monitor;
use crate::retained::{Found, Retained};

/// Cancels outdated wills, for this gateway and for the leader.
pub(crate) struct Judge {
    monitor: Arc<Monitor>,
    births: Mutex<Births>,
    held: Mutex<Held>,
    /// The site time, less the time since this gateway started.
    site_offset_ms: Arc<AtomicI64>,
    /// The site time of the last frame before this gateway started.
    start_site_ms: AtomicI64,
}

impl Judge {
    pub(super) fn new(site: &Site, monitor: Arc<Monitor>, retained: &Retained) -> Judge {
        Judge {
            monitor,
            births: Mutex::default(),
            held: Mutex::new(Held::of(site.memory().kept())),
            site_offset_ms: retained.share_site_offset(),
            start_site_ms: AtomicI64::new(0),
        }
    }

    pub(super) fn note_start(&self, site_ms: i64) {
        self.start_site_ms.store(site_ms, Ordering::Relaxed);
    }

    /// Records that a client has connected here, and uses the mailbox with this id.
    pub(crate) fn note_connected(&self, client_id: &[u8], will: Option<&Will>, mailbox: u64) {
        let (source, now_ms) = (Source::Local(mailbox), self.monitor.now_ms() as i64);
        self.change(|births| births.handle_connect(client_id, will, source, now_ms));
    }

    /// Records that the connection which used the mailbox with this id has ended.
    pub(crate) fn note_left(&self, client_id: &[u8], mailbox: u64) {
        self.change(|births| births.handle_end(client_id, Source::Local(mailbox)));
    }

    /// Records a client's retained publish before it is stored. Returns whether it is the first
    /// birth of its connection.
    pub(crate) fn note_published(&self, client_id: &[u8], publish: &Publish) -> bool {
        lock(&self.births).handle_retained(client_id, &publish.topic, &publish.payload)
    }

    /// Whether a will that is due is outdated. If so, it is counted as cancelled.
    pub(crate) fn cancels(&self, client_id: &[u8], will: &Will) -> bool {
        let due = Due {
            client_id,
            user: user_of(will),
            topic: &will.publish.topic,
            heard_ms: will.heard_ms.map_or(i64::MIN, |heard_ms| heard_ms as i64),
        };
        will.publish.retain && self.cancels_due(due)
    }

    fn cancels_due(&self, due: Due) -> bool {
        if !lock(&self.births).is_outdated(due) {
            return false;
        }
        self.monitor.counters.wills_cancelled.add(1);
        if self.monitor.should_log(b"", "will cancelled") {
            let (client, topic) = (name(due.client_id), name(due.topic));
            log::info!(
                "the will of client {client} is cancelled, because its user is back under another \
                 client id and has published to {topic}"
            );
        }
        true
    }

    fn change(&self, change: impl FnOnce(&mut Births)) {
        let mut births = lock(&self.births);
        change(&mut births);
        lock(&self.held).set(births.held_bytes());
    }
}

impl ConditionJudge for Judge {
    fn leaves_out(&self, condition: &str) -> bool {
        let Some(mut due) = parse(condition) else {
            return false;
        };
        let offset_ms = self.site_offset_ms.load(Ordering::Relaxed);
        due.heard_ms = due.heard_ms.saturating_sub(offset_ms);
        self.cancels_due(due)
    }
}

/// Reads the text that [`Wills::condition`] writes. Its time is site time.
fn parse(condition: &str) -> Option<Due<'_>> {
    let mut fields = condition.strip_prefix("will\0")?.splitn(4, '\0');
    Some(Due {
        heard_ms: fields.next()?.parse().ok()?,
        client_id: fields.next()?.as_bytes(),
        topic: fields.next()?.as_bytes(),
        user: fields.next()?,
    })
}

impl Wills {
    /// The condition by which the leader of a site judges a will, if the will is retained.
    pub(crate) fn condition(
        &self,
        client_id: &[u8],
        will: &Will,
        retained: &Retained,
    ) -> Option<String> {
        if !will.publish.retain || !self.claims.has_epochs() {
            return None;
        }
        let heard_ms = match will.heard_ms {
            Some(heard_ms) => heard_ms as i64 + retained.site_offset_ms(),
            None => self.judge.start_site_ms.load(Ordering::Relaxed),
        };
        let client = String::from_utf8_lossy(client_id);
        let (topic, user) = (String::from_utf8_lossy(&will.publish.topic), user_of(will));
        Some(format!("will\0{heard_ms}\0{client}\0{topic}\0{user}"))
    }

    /// Learns the connections and births in a committed frame. `values` are its retained records.
    pub(crate) fn follow(&self, frame: &CommittedFrame, values: &[Found], retained: &Retained) {
        if self.site.members().list.len() > 1 {
            self.follow_connections(frame, retained.site_offset_ms());
        }
        for one in values {
            lock(&self.judge.births).handle_retained(&one.sender, &one.topic, &one.payload);
        }
    }

    fn follow_connections(&self, frame: &CommittedFrame, offset_ms: i64) {
        let (wills, own) = (self.partition(), self.site.store_id());
        for (_, batch) in frame.batches.iter().filter(|(tp, _)| Some(*tp) == wills) {
            let set_back = self.site.set_back();
            let site_ms = set_back.monotonic_ms(frame.index, frame.site_time_ms);
            // A connection whose time is unknown counts as one from before the start.
            let since_ms = site_ms.map_or(i64::MIN, |site_ms| site_ms - offset_ms);
            let unpacked = Unpacked::new(batch, 0);
            for record in unpacked.records().filter_map(|(_, record)| record.ok()) {
                let client_id = record.key.unwrap_or_default();
                let foreign = logged(record).filter(|logged| logged.gateway != own);
                self.judge.change(|births| match &foreign {
                    Some(logged) => {
                        births.handle_connect(client_id, Some(&logged.will), Source::Log, since_ms);
                    }
                    None => births.handle_end(client_id, Source::Log),
                });
            }
        }
    }
}
