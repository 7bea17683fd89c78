//! Cancels the wills of clients that have returned under new ids, here or at another gateway.
//!
//! A local connection is noticed at once, so the old will is deleted before the client's first
//! message is stored. A connection to another gateway is found by its record in `_wills`. The
//! tombstone of a cancelled will names the new client id, so that no other gateway cancels a second
//! will for it.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use door::{lock, wall_ms};
use edge_site::{AckLevel, AppendRequest, RecordParts, RecordView};

use super::returns::Cancelled;
use super::{CANCELLED_BY, Snapshot, Wills, logged};
use crate::codec::packet::Will;
use crate::message::name;
use crate::session::SessionStore;

/// The minimum interval between samples of the end offset of `_wills`.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The number of samples that are remembered.
const SAMPLES_MAX: usize = 1024;

/// The growth of `_wills`, and how far it has been searched for returning clients.
#[derive(Default)]
pub(super) struct Progress {
    /// Recent samples, each a pair of the time since startup and the topic's end offset.
    ends: VecDeque<(u64, i64)>,
    searched_to: i64,
    /// The topic's end at the last search.
    seen_to: i64,
}

impl Wills {
    /// Whether a client that was connected when its gateway failed has not returned under any id.
    pub(crate) fn is_awaited(&self, client_id: &Bytes) -> bool {
        lock(&self.returns).is_awaited(client_id)
    }

    /// Stops awaiting a client that has turned out to be connected.
    pub(crate) fn note_returned(&self, client_id: &Bytes) {
        lock(&self.returns).forget(client_id);
    }

    pub(super) fn await_returns(&self, snapshot: &Snapshot) {
        let mut returns = lock(&self.returns);
        for (client_id, logged) in &snapshot.wills {
            let since = snapshot.failed_at.max(logged.offset + 1);
            returns.expect(client_id, &logged.will, since);
        }
        snapshot.known.iter().for_each(|id| returns.note_known(id));
        lock(&self.progress).searched_to = snapshot.failed_at;
    }

    /// Cancels an old will that equals the will of a newly connected client. A client that resumes
    /// a session does not count as a new id.
    pub(crate) async fn handle_connect(
        &self,
        client_id: &Bytes,
        will: &Will,
        has_session: bool,
        sessions: &SessionStore,
    ) {
        let cancelled = {
            let mut returns = lock(&self.returns);
            if has_session {
                returns.note_known(client_id);
            }
            returns.handle_will(client_id, Some(will), i64::MAX)
        };
        if let Some(cancelled) = cancelled {
            self.cancel(cancelled, client_id, sessions).await;
        }
    }

    /// Searches for clients that have returned at other gateways. Called once a second. Unless
    /// wills are due, the search lags by a second, so that those gateways can first cancel their
    /// own wills.
    pub(super) async fn follow_site(&self, is_due: bool, sessions: &SessionStore) {
        if lock(&self.returns).is_empty() || !sessions.are_shared() || !self.claims.is_in_sync() {
            return;
        }
        let end = self.end();
        let (from, to) = {
            let mut progress = lock(&self.progress);
            let seen_to = std::mem::replace(&mut progress.seen_to, end);
            let to = if is_due { end } else { seen_to }.max(progress.searched_to);
            (std::mem::replace(&mut progress.searched_to, to), to)
        };
        if from < to {
            self.find_returns(from, to, sessions).await;
        }
    }

    /// Cancels old wills on behalf of the connections recorded between two offsets of `_wills`.
    pub(super) async fn find_returns(&self, from: i64, to: i64, sessions: &SessionStore) {
        let note_used = |_, record: RecordView| {
            if let Some(new_id) = record
                .header(CANCELLED_BY)
                .filter(|_| record.value.is_none())
            {
                lock(&self.returns).note_known(&Bytes::copy_from_slice(new_id));
            }
        };
        self.each_record(from, note_used).await;
        let mut found = Vec::new();
        let find = |client_id: Bytes, record: RecordView| {
            if record.offset < to {
                let will = logged(record).map(|logged| logged.will);
                let mut returns = lock(&self.returns);
                let cancelled = returns.handle_will(&client_id, will.as_ref(), record.offset);
                found.extend(cancelled.map(|cancelled| (cancelled, client_id)));
            }
        };
        self.each_record(from, find).await;
        for (cancelled, new_id) in found {
            self.cancel(cancelled, &new_id, sessions).await;
        }
    }

    async fn cancel(&self, cancelled: Cancelled, new_id: &Bytes, sessions: &SessionStore) {
        let old_id = &cancelled.client_id;
        lock(&self.stored).remove(old_id);
        sessions.drop_will(old_id);
        let count = u64::from(!cancelled.replaces_earlier);
        self.monitor.counters.wills_cancelled.add(count);
        if self.monitor.should_log(b"", "will cancelled") {
            let (old, new) = (name(old_id), name(new_id));
            log::info!(
                "the will of client {old} is cancelled, because its user is back as client {new} \
                 with the same will"
            );
        }
        let Some(partition) = self.partition() else {
            return;
        };
        let mut request = AppendRequest::records(Vec::new(), AckLevel::Disk);
        let record = RecordParts {
            key: Some(&old_id[..]),
            value: None,
            headers: std::iter::once((CANCELLED_BY, Some(&new_id[..]))),
        };
        request.items.push(partition, wall_ms(), record);
        request.changes.extend(self.claims.fence(0, old_id, false));
        if let Err(error) = self.site.append(request).await
            && self.monitor.should_log(b"", "wills")
        {
            log::warn!(
                "the cancellation of a will is not stored, so a power cut now would bring the will \
                 back: {error}"
            );
        }
    }

    /// Samples the end offset of `_wills`, to determine later which wills arrived after a gateway
    /// fell silent. Never returns.
    pub(crate) async fn sample_end_offsets(&self) {
        let mut members = self.site.watch_members();
        while self.site.members().list.len() < 2 {
            members.changed().await;
        }
        let mut commits = self.site.watch();
        let partition = loop {
            match self.partition() {
                Some(partition) => break partition,
                None => commits.changed().await,
            }
        };
        drop(commits);
        let mut appends = self.site.watch_partitions(vec![partition]);
        loop {
            let sample = (self.monitor.now_ms(), self.end());
            {
                let ends = &mut lock(&self.progress).ends;
                ends.push_back(sample);
                ends.drain(..ends.len().saturating_sub(SAMPLES_MAX));
            }
            smol::Timer::after(SAMPLE_INTERVAL).await;
            if self.end() == sample.1 {
                appends.changed().await;
            }
        }
    }

    /// When another gateway was last heard from, in milliseconds since this one started.
    pub(super) fn last_contact_ms(&self, gateway: u64) -> u64 {
        let silent_ms = self.site.silent_for(gateway).as_millis() as u64;
        self.monitor.now_ms().saturating_sub(silent_ms)
    }

    /// The end offset of `_wills` when another gateway was last heard from.
    pub(super) fn end_at_last_contact(&self, gateway: u64) -> i64 {
        let heard_ms = self.last_contact_ms(gateway);
        let ends = &lock(&self.progress).ends;
        let earlier = ends.partition_point(|(at_ms, _)| *at_ms <= heard_ms);
        let sample = ends.get(earlier.saturating_sub(1));
        sample.map_or(self.startup_offset.load(Ordering::Relaxed), |(_, end)| *end)
    }
}
