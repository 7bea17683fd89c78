//! Keeps [`Births`] up to date, and judges retained wills by it.
//!
//! ```text
//! the will's gateway     leaves an equal will out, so that no subscriber gets it
//! the leader             does the same, because that gateway may have been cut off or behind
//! the birth's gateway    finds any other will in the log, and repeats the birth
//! ```
//! Only the gateway of the living client can put the birth in order with that client's later
//! messages and its will. It also mends an equal will that the other two have let through.
//!
//! So a will carries a *mark*, with the user and the times of its connection: in its condition for
//! the leader, and in its record in `_retained`. Times that leave the gateway are site times.
//!
//! The clients of this gateway are reported as they act. Those of other gateways are learnt from
//! `_wills` and `_retained`. A client with a delayed will counts as connected to another gateway
//! until that will is sent.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use base::lock;
use bytes::Bytes;
use door::accounts::Identity;
use edge_site::{CommittedFrame, ConditionJudge, Held, Site, Unpacked};
use smol::channel::{Receiver, Sender};

use super::{Wills, logged};
use crate::codec::packet::{Heard, Publish, Will};
use crate::digest::Digest;
use crate::message::name;
use crate::metrics::Monitor;
use crate::retained::{Found, Retained};
use crate::separation::topic::births::{Birth, Births, Committed, Dead, Due, Source, user_of};

/// Judges retained wills, for this gateway and for the leader.
pub(crate) struct Judge {
    monitor: Arc<Monitor>,
    births: Mutex<Births>,
    held: Mutex<Held>,
    /// The site time, less the time since this gateway started.
    site_offset_ms: Arc<AtomicI64>,
    /// The topics that may be owed a birth, at most one for each client of this gateway.
    owed: Mutex<BTreeSet<Bytes>>,
    /// Signals when `owed` is not empty.
    wakeup: (Sender<()>, Receiver<()>),
}

impl Judge {
    pub(super) fn new(site: &Site, monitor: Arc<Monitor>, retained: &Retained) -> Judge {
        Judge {
            monitor,
            births: Mutex::default(),
            held: Mutex::new(Held::of(site.memory().kept())),
            site_offset_ms: retained.share_site_offset(),
            owed: Mutex::default(),
            wakeup: smol::channel::bounded(1),
        }
    }

    /// Records that a client has connected here, and uses the mailbox with this id.
    pub(crate) fn note_connected(&self, client_id: &[u8], will: Option<&Will>, mailbox: u64) {
        let (source, now_ms) = (Source::Local(mailbox), self.now_ms());
        self.change(|births| births.handle_connect(client_id, will, source, now_ms));
    }

    /// Records that the connection which used the mailbox with this id has ended.
    pub(crate) fn note_left(&self, client_id: &[u8], mailbox: u64) {
        self.change(|births| births.handle_end(client_id, Source::Local(mailbox)));
    }

    /// Records a client's retained publish before it is stored. Returns whether it is the first
    /// birth of its connection.
    pub(crate) fn note_published(&self, client_id: &[u8], publish: &Publish) -> bool {
        let now_ms = self.now_ms();
        self.change(|births| births.handle_publish(client_id, publish, now_ms))
    }

    /// Whether a will that is due is left out. If so, it is counted as cancelled.
    pub(crate) fn cancels(&self, client_id: &[u8], will: &Will) -> bool {
        will.publish.retain && self.cancels_due(self.due(client_id, will))
    }

    fn cancels_due(&self, due: Due) -> bool {
        if !lock(&self.births).leaves_out(due) {
            return false;
        }
        self.monitor.counters.wills_cancelled.add(1);
        if self.monitor.should_log(b"", "will cancelled") {
            let (client, topic) = (name(due.client_id), name(due.topic));
            log::info!(
                "the will of client {client} is cancelled, because its user is back under another \
                 client id with the same will, and has published to {topic}"
            );
        }
        true
    }

    /// Records a will that is about to be sent. Returns whether a birth has to follow it. That does
    /// not wait for the will to reach the log, which takes long at a gateway that is cut off.
    pub(crate) fn note_will(&self, client_id: &[u8], will: &Will) -> bool {
        let (due, qos) = (self.due(client_id, will), will.publish.qos);
        will.publish.retain && lock(&self.births).handle_will(due, qos, false)
    }

    /// Has the birth of a topic repeated, if it is still owed.
    pub(crate) fn request_birth(&self, topic: &[u8]) {
        lock(&self.owed).insert(Bytes::copy_from_slice(topic));
        // If the channel is full, a wake-up is already pending.
        let _ = self.wakeup.0.try_send(());
    }

    /// Waits for topics whose birth is requested.
    pub(crate) async fn requested_births(&self) -> BTreeSet<Bytes> {
        let _ = self.wakeup.1.recv().await;
        std::mem::take(&mut lock(&self.owed))
    }

    /// Takes the birth that a topic is owed now, and its user.
    pub(crate) fn take_owed(&self, topic: &[u8]) -> Option<(Birth, Option<Identity>)> {
        lock(&self.births).take_owed(topic, self.now_ms())
    }

    /// The mark of a will, if it is retained.
    pub(crate) fn mark(&self, will: &Will) -> Option<String> {
        let mark = || self.dead(will).shifted(self.offset_ms()).to_string();
        will.publish.retain.then(mark)
    }

    /// Reads the text that [`Wills::condition`] writes.
    fn parse_condition<'c>(&self, condition: &'c str) -> Option<Due<'c>> {
        let mut fields = condition.splitn(4, '\0');
        Some(Due {
            dead: Dead::parse(fields.next()?.as_bytes())?.shifted(-self.offset_ms()),
            payload: Digest(fields.next()?.parse().ok()?),
            client_id: fields.next()?.as_bytes(),
            topic: fields.next()?.as_bytes(),
        })
    }

    fn due<'w>(&self, client_id: &'w [u8], will: &'w Will) -> Due<'w> {
        Due {
            client_id,
            topic: &will.publish.topic,
            payload: Digest::of(&will.publish.payload),
            dead: self.dead(will),
        }
    }

    fn dead(&self, will: &Will) -> Dead {
        let local_ms = |site_ms: i64| site_ms.saturating_sub(self.offset_ms());
        let (first_ms, last_ms) = match will.heard {
            Some(Heard::Here { first_ms, last_ms }) => (first_ms as i64, last_ms as i64),
            Some(Heard::Logged { site_ms }) => (local_ms(site_ms), local_ms(site_ms)),
            None => (i64::MIN, i64::MIN),
        };
        Dead {
            user: user_of(will),
            first_ms,
            last_ms,
        }
    }

    /// Handles a committed record of `_retained`.
    fn follow_value(&self, found: &Found) {
        let committed = Committed {
            sender: &found.sender,
            topic: &found.topic,
            payload: &found.payload,
            qos: found.qos,
            at_ms: match found.date.site_ms() {
                0 => i64::MAX,
                site_ms => site_ms - self.offset_ms(),
            },
            dead: found.will.map(|it| it.shifted(-self.offset_ms())),
            is_repeated_birth: found.is_repeated_birth,
            is_superseded: found.is_superseded,
        };
        if lock(&self.births).handle_committed(&committed) {
            self.request_birth(&found.topic);
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut Births) -> T) -> T {
        let mut births = lock(&self.births);
        let before = births.held_bytes();
        let outcome = change(&mut births);
        if births.held_bytes() != before {
            lock(&self.held).set(births.held_bytes());
        }
        outcome
    }

    fn now_ms(&self) -> i64 {
        self.monitor.now_ms() as i64
    }

    fn offset_ms(&self) -> i64 {
        self.site_offset_ms.load(Ordering::Relaxed)
    }
}

impl ConditionJudge for Judge {
    fn leaves_out(&self, condition: &str) -> bool {
        let due = self.parse_condition(condition);
        due.is_some_and(|due| self.cancels_due(due))
    }
}

impl Wills {
    /// The condition by which the leader of a site judges a will, if the will is retained.
    pub(crate) fn condition(&self, client_id: &[u8], will: &Will) -> Option<String> {
        if !self.site.is_founded() {
            return None;
        }
        let (mark, payload) = (self.judge.mark(will)?, Digest::of(&will.publish.payload).0);
        let client = String::from_utf8_lossy(client_id);
        let topic = String::from_utf8_lossy(&will.publish.topic);
        Some(format!("{mark}\0{payload}\0{client}\0{topic}"))
    }

    /// Learns the connections, births and wills in a committed frame. `values` are its retained
    /// records.
    pub(crate) fn follow(&self, frame: &CommittedFrame, values: &[Found]) {
        if self.site.has_peers() {
            self.follow_connections(frame);
        }
        values.iter().for_each(|one| self.judge.follow_value(one));
    }

    fn follow_connections(&self, frame: &CommittedFrame) {
        let (wills, own) = (self.partition(), self.site.store_id());
        for (_, batch) in frame.batches.iter().filter(|(tp, _)| Some(*tp) == wills) {
            let unpacked = Unpacked::new(batch, 0);
            for record in unpacked.records().filter_map(|(_, record)| record.ok()) {
                let client_id = record.key.unwrap_or_default();
                let foreign = logged(record).filter(|logged| logged.gateway != own);
                self.judge.change(|births| match &foreign {
                    Some(logged) => {
                        let since_ms = self.judge.dead(&logged.will).first_ms;
                        births.handle_connect(client_id, Some(&logged.will), Source::Log, since_ms);
                    }
                    None => births.handle_end(client_id, Source::Log),
                });
            }
        }
    }
}
