//! The spool: proposals that the log does not take go to this gateway's own disk.
//!
//! ```text
//! 1 s without the log ─▶ Spool: all that waits, one sync ─▶ tickets that accept `disk` are spent
//! somebody leads      ─▶ ReadSpool, in order ─▶ handed in like any other
//! they are in the log ─▶ ForgetSpool
//! ```
//! A message that is acknowledged before it is committed is in the spool, and nowhere else: no
//! gateway has to rescue what another leader's log overwrites.

use bytes::Bytes;
use edge_log::{PersistError, ReadError};

use super::intake::Own;
use super::{AWAY_MS, Output, SiteCore};
use crate::model::{AckLevel, Appended, ApplyError, Control, LossCause, Now, Proposal, SpoolEnd};

/// A spool that takes nothing is tried again after so long.
const RETRY_MS: u64 = 1000;

/// The log's part that is in the spool, too, is forgotten in steps.
const FORGET_MS: u64 = 1000;

/// The core's part in the spool. One write and one read are out at a time.
#[derive(Default)]
pub(super) struct Spooling {
    writes: bool,
    pub(super) reads: bool,
    /// A read that failed counts as out until then.
    pub(super) read_at_ms: Option<u64>,
    /// Why the last write failed, and the last read.
    pub(super) unwritable: Option<String>,
    unreadable: Option<String>,
    /// The log stands still, as far as this gateway sees: nothing waits a second any more.
    pub(super) stands_still: bool,
    /// The last sign of a leader, in time that this process lived.
    led_at_ms: u64,
    retry_at_ms: u64,
    forget_at_ms: u64,
    forgotten: u64,
    /// The last append that was written to the spool.
    last_append: u64,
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
        // A gateway alone needs it only while older proposals of the spool go first.
        let is_needed = !self.is_alone() || self.intake.has_next_in_spool();
        if !is_needed || self.halted.is_some() || self.raw.is_none() || self.spooling.writes {
            return None;
        }
        // Nobody waits for a proposal of notes, except a gateway that is about to stop.
        let is_awaited = |own: &&Own<T>| !own.senders.is_empty() || self.has_handed_over();
        let oldest = self.intake.unspooled().find(is_awaited);
        let relaxed_ms = self.config.site.commit_interval_ms_relaxed;
        let relaxed_ms = if self.stopping { 0 } else { relaxed_ms };
        let relaxed = self.pending.relaxed_since_ms.map(|at| at + relaxed_ms);
        // Behind a proposal that is under way, requests are in no proposal yet.
        let waiting = self.pending.strict_since_ms.into_iter().chain(relaxed);
        let waiting = waiting.filter(|_| !self.disk.no_room());
        let since_ms = waiting.chain(oldest.map(|own| own.since_ms)).min()?;
        Some((since_ms + self.patience_ms()).max(self.spooling.retry_at_ms))
    }

    /// Whether messages wait on this disk for a log that stands still.
    pub fn spools(&self) -> bool {
        self.spooling.stands_still && !self.intake.is_empty()
    }

    /// How far the spool goes.
    pub(crate) fn spool_end(&self) -> SpoolEnd {
        SpoolEnd {
            parcel: self.intake.last_spooled(),
            append: self.spooling.last_append,
        }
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

    /// The outcome of [`Output::Spool`]: the last proposal that is there.
    pub fn handle_spooled(&mut self, now: Now, outcome: Result<u64, PersistError>) {
        self.spooling.writes = false;
        match outcome {
            Ok(number) => {
                self.spooling.unwritable = None;
                // The log may have been faster than the spool.
                self.spooling.stands_still = !self.intake.is_seen(number);
                let written = self.intake.unspooled();
                let written = written.take_while(|own| own.parcel.number <= number);
                let appends = written.map(|own| own.last_append);
                self.spooling.last_append = appends.fold(self.spooling.last_append, u64::max);
                let out = &mut self.out;
                for own in self.intake.note_spooled(number, |own| answer(own, out)) {
                    self.release(&own);
                }
            }
            Err(error) => {
                self.spooling.retry_at_ms = now.mono_ms + RETRY_MS;
                self.spooling.unwritable = Some(error.to_string());
            }
        }
        self.advance(now);
    }

    /// Frees the queue of spooled requests whose senders have given up on the log. They are still
    /// handed in, but would keep out the requests that the spool can acknowledge.
    pub(crate) fn forget_senders(&mut self, is_gone: impl Fn(&T) -> bool) {
        if self.leader().is_none() || self.cut_off_ms() >= AWAY_MS {
            for own in self.intake.evict(0, is_gone) {
                self.release(&own);
            }
        }
    }

    /// Asks for the proposals behind one.
    pub(super) fn read_spool(&mut self, after: u64) {
        if !std::mem::replace(&mut self.spooling.reads, true) {
            self.out.push_back(Output::ReadSpool(after));
        }
    }

    /// Proposals for [`Output::ReadSpool`], in order; none = there are no more. After an error they
    /// are asked for again.
    pub fn handle_spool_read(&mut self, now: Now, after: u64, read: Result<Vec<Bytes>, ReadError>) {
        let read = read.map_err(|error| error.to_string());
        let decode = |data| from_spool(now, data).map_err(|error| error.to_string());
        match read.and_then(|parcels| parcels.into_iter().map(decode).collect()) {
            Ok(parcels) => {
                (self.spooling.reads, self.spooling.unreadable) = (false, None);
                self.intake.note_read(after, parcels);
                self.provisional.may_be_unbound = true;
            }
            Err(why) => {
                self.spooling.read_at_ms = Some(now.mono_ms + RETRY_MS);
                self.spooling.unreadable = Some(why);
            }
        }
        self.advance(now);
    }

    /// The disk lost proposals of the spool. Nobody knows how many records each had: one counts.
    pub fn handle_spool_lost(&mut self, now: Now, count: u64) {
        let (cause, topic) = (LossCause::DiskLoss, None);
        self.handle_note(
            now,
            Control::Dropped {
                cause,
                topic,
                count,
            },
        );
        let text = format!("the disk lost {count} or more messages that waited in the spool");
        self.disk.lost = Some(text);
        self.damage_alarm(now);
    }

    /// Lets a read that failed be tried again, and keeps the alarm of a spool that fails.
    pub(super) fn look_at_spool(&mut self, now: Now) {
        let spooling = &mut self.spooling;
        if spooling
            .read_at_ms
            .take_if(|at| now.mono_ms >= *at)
            .is_some()
        {
            spooling.reads = false;
        }
        if self.intake.is_empty() {
            (spooling.unwritable, spooling.unreadable) = (None, None);
        }
        let trouble = match (&spooling.unwritable, &spooling.unreadable) {
            (Some(why), _) => Some((
                format!("messages cannot be kept until the site has a leader: {why}"),
                "bring the other gateways back; or free space on the disk, or raise \
                 site.spool_bytes_max and restart if the spool has reached it",
            )),
            (None, Some(why)) => Some((
                format!("messages that wait in the spool cannot be read: {why}"),
                "check the card; the gateway tries again by itself",
            )),
            (None, None) => None,
        };
        self.say_or_clear(now, "site.spool", trouble);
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

/// A proposal as the spool has it: all its senders have their answers.
fn from_spool<T>(now: Now, data: Bytes) -> Result<Own<T>, ApplyError> {
    Ok(Own {
        bytes: data.len(),
        parcel: Proposal::decode(data)?.into(),
        senders: Vec::new(),
        last_append: 0,
        since_ms: now.mono_ms,
        no_frame: None,
    })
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
