//! The spool: parcels that the log does not take go to this gateway's own disk.
//!
//! ```text
//! 1 s without the log ─▶ Spool: all that waits, one sync ─▶ tickets that accept `disk` are spent
//! somebody leads      ─▶ ReadSpool, in order ─▶ handed in like any other
//! they are in the log ─▶ ForgetSpool
//! ```
//! A message that is acknowledged before it is committed is in the spool, and nowhere else: no
//! gateway has to rescue what another leader's log overwrites.

use bytes::Bytes;
use edge_log::PersistError;

use super::intake::Own;
use super::{AWAY_MS, Output, SiteCore};
use crate::append::{AckLevel, Appended, Now};
use crate::parcel::Parcel;

/// A spool that takes nothing is tried again after so long.
const RETRY_MS: u64 = 1000;

/// The log's part that is in the spool, too, is forgotten in steps.
const FORGET_MS: u64 = 1000;

/// The core's part in the spool. One write and one read are out at a time.
#[derive(Default)]
pub(super) struct Spooling {
    writes: bool,
    pub(super) reads: bool,
    /// The log stands still, as far as this gateway sees: nothing waits a second any more.
    pub(super) stands_still: bool,
    /// The last sign of a leader, in time that this process lived.
    led_at_ms: u64,
    retry_at_ms: u64,
    forget_at_ms: u64,
    forgotten: u64,
}

impl<T> SiteCore<T> {
    /// Puts what waits for too long on this disk.
    pub(super) fn spool(&mut self, now: Now) {
        let at = self.spool_at_ms();
        if self.spooling.writes || at.is_none_or(|at| now.mono_ms < at) {
            return self.forget_spool(now);
        }
        while !self.pending.queue.is_empty() && !self.disk.no_room() {
            self.cut_parcel(now);
        }
        let parcels = self.intake.unspooled().map(|own| own.parcel.encode());
        let parcels: Vec<Bytes> = parcels.collect();
        if !parcels.is_empty() {
            self.spooling.writes = true;
            self.out.push_back(Output::Spool(parcels));
        }
    }

    /// When that is.
    pub(super) fn spool_at_ms(&self) -> Option<u64> {
        // A gateway alone needs it only while older parcels of the spool go first.
        let is_needed = !self.is_alone() || self.intake.has_next_in_spool();
        if !is_needed || self.halted.is_some() || self.raw.is_none() || self.spooling.writes {
            return None;
        }
        let oldest = self.intake.unspooled().find(|own| !own.senders.is_empty());
        let relaxed_ms = self.config.site.commit_interval_ms_relaxed;
        let relaxed_ms = if self.stopping { 0 } else { relaxed_ms };
        let relaxed = self.pending.relaxed_since_ms.map(|at| at + relaxed_ms);
        // Behind a parcel that is under way, requests are in no parcel yet.
        let waiting = self.pending.strict_since_ms.into_iter().chain(relaxed);
        let waiting = waiting.filter(|_| !self.disk.no_room());
        let since_ms = waiting.chain(oldest.map(|own| own.since_ms)).min()?;
        Some((since_ms + self.patience_ms()).max(self.spooling.retry_at_ms))
    }

    /// For how long this gateway has known no leader that could commit.
    pub(super) fn cut_off_ms(&self) -> u64 {
        self.elections.lived_ms - self.spooling.led_at_ms
    }

    /// Notes the last sign of such a leader: its hello, or here those of most voters.
    pub(super) fn look_for_leader(&mut self) {
        let silent_ms = |id: u64| match id == self.store_id {
            true => 0,
            false => self.silent_ms(id),
        };
        let silent_ms = match self.leader() {
            _ if self.is_alone() => 0,
            Some((leader, _)) if leader != self.store_id => silent_ms(leader),
            Some(_) => {
                let mut all: Vec<u64> =
                    self.newest_members().0.into_iter().map(silent_ms).collect();
                all.sort_unstable();
                all.get(all.len() / 2).copied().unwrap_or(0)
            }
            None => return,
        };
        let at_ms = self.elections.lived_ms - silent_ms;
        self.spooling.led_at_ms = at_ms.max(self.spooling.led_at_ms);
    }

    /// The time that a request waits for the log.
    fn patience_ms(&self) -> u64 {
        let site = &self.config.site;
        match self.spooling.stands_still || self.cut_off_ms() >= site.spool_after_ms.max(AWAY_MS) {
            _ if self.stopping => 0,
            // The spool is on the same card as the log.
            true if self.wear.is_limited() => site.commit_interval_ms_max,
            true => 0,
            false => site.spool_after_ms,
        }
    }

    /// The outcome of [`Output::Spool`]: the last parcel that is there.
    pub fn handle_spooled(&mut self, now: Now, outcome: Result<u64, PersistError>) {
        self.spooling.writes = false;
        match outcome {
            Ok(number) => {
                self.clear("site.spool");
                // The log may have been faster than the spool.
                self.spooling.stands_still = !self.intake.is_seen(number);
                let out = &mut self.out;
                for own in self.intake.note_spooled(number, |own| answer(own, out)) {
                    self.release(&own);
                }
            }
            Err(error) => {
                self.spooling.retry_at_ms = now.mono_ms + RETRY_MS;
                let text = format!("messages cannot be kept until the site has a leader: {error}");
                let fix = "free space on the disk, or bring the other gateways back";
                self.raise(now, "site.spool", text, fix);
            }
        }
        self.advance(now);
    }

    /// Asks for the parcels behind one.
    pub(super) fn read_spool(&mut self, after: u64) {
        if !std::mem::replace(&mut self.spooling.reads, true) {
            self.out.push_back(Output::ReadSpool(after));
        }
    }

    /// Parcels for [`Output::ReadSpool`], in order; none = there are no more.
    pub fn handle_spool_read(&mut self, now: Now, after: u64, parcels: Vec<Bytes>) {
        self.spooling.reads = false;
        let mut read = Vec::new();
        for data in parcels {
            let bytes = data.len();
            match Parcel::decode(data) {
                Ok(parcel) => read.push(Own {
                    parcel: parcel.into(),
                    senders: Vec::new(),
                    bytes,
                    last_append: 0,
                    since_ms: now.mono_ms,
                    no_frame: None,
                }),
                Err(error) => self.cannot_read(now, self.store_id, &error),
            }
        }
        self.intake.note_read(after, read);
        self.advance(now);
    }

    fn forget_spool(&mut self, now: Now) {
        let Some(seen) = self.intake.seen_in_spool() else {
            return;
        };
        if seen > self.spooling.forgotten && now.mono_ms >= self.spooling.forget_at_ms {
            self.spooling.forgotten = seen;
            self.spooling.forget_at_ms = now.mono_ms + FORGET_MS;
            self.out.push_back(Output::ForgetSpool(seen));
        }
    }
}

/// Tells the senders that accept this disk.
fn answer<T>(own: &mut Own<T>, out: &mut std::collections::VecDeque<Output<T>>) {
    let requests = own.parcel.requests.iter();
    for (request, sender) in requests.zip(&mut own.senders) {
        let accepts = request.level <= AckLevel::Disk && !request.in_log;
        if let Some(ticket) = sender.ticket.take_if(|_| accepts) {
            let appended = Appended {
                level: AckLevel::Disk,
                offsets: Vec::new(),
                refused: std::mem::take(&mut sender.refused),
            };
            let outcome = Ok(appended);
            out.push_back(Output::Spent { ticket, outcome });
        }
    }
}
