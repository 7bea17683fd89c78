//! Spools proposals to this gateway's own disk while they cannot be committed to the log.
//!
//! ```text
//! 1 s without the log ─▶ Spool: all that waits, one sync ─▶ tickets that accept `disk` resolve
//! somebody leads      ─▶ ReadSpool, in order ─▶ submitted like any other
//! they are in the log ─▶ ForgetSpool
//! ```
//! A message that is acknowledged before it is committed relies on the spool alone. So no gateway
//! has to rescue uncommitted log entries that a new leader overwrites.

use alarm_codes::AlarmCode;
use bytes::Bytes;
use edge_log::{PersistError, ReadError};

use super::Appender;
use super::uncommitted::OwnProposal;
use crate::core::{AWAY_MS, Consensus, Disk, Outbox, Output, Replica};
use crate::model::{AckLevel, Appended, ApplyError, Now, Proposal, SpoolEnd};

/// The delay before a failed write or read of the spool is retried.
const RETRY_MS: u64 = 1000;

/// The minimum interval between removals of committed proposals from the spool.
const FORGET_MS: u64 = 1000;

/// The core's view of the spool. At most one write and one read are in flight at a time.
#[derive(Default)]
pub(super) struct SpoolState {
    /// When the write in flight began.
    writing_since_ms: Option<u64>,
    pub(super) reads: bool,
    /// When a failed read may be retried. Until then, `reads` stays set.
    pub(super) read_at_ms: Option<u64>,
    /// The error of the last write, if it failed.
    pub(super) unwritable: Option<String>,
    /// The error of the last read, if it failed.
    unreadable: Option<String>,
    /// Whether the log appears to be stalled, so that requests are spooled without the usual
    /// one-second wait.
    pub(super) log_stalled: bool,
    retry_at_ms: u64,
    forget_at_ms: u64,
    /// The number of the last proposal that was removed from the spool.
    forgotten: u64,
    /// The number of the last append that was written to the spool.
    last_append: u64,
}

impl<T> Appender<T> {
    /// Spools all uncommitted appends if the oldest has waited too long.
    pub fn spool(
        &mut self,
        now: Now,
        replica: &Replica,
        disk: &Disk,
        consensus: &Consensus,
        out: &mut Outbox<T>,
    ) {
        let at = self.spool_at_ms(replica, disk, consensus);
        if at.is_none_or(|at| now.mono_ms < at) {
            return self.forget_spool(now, out);
        }
        while !self.pending.queue.is_empty() && !disk.no_space() {
            self.cut_proposals(now, replica, disk);
        }
        let proposals = self
            .uncommitted
            .unspooled()
            .map(OwnProposal::encode_for_spool);
        let proposals: Vec<Bytes> = proposals.collect();
        if !proposals.is_empty() {
            self.spool.writing_since_ms = Some(now.mono_ms);
            out.push(Output::Spool(proposals));
        }
    }

    /// Returns when the spool is next due to be written.
    fn spool_at_ms(&self, replica: &Replica, disk: &Disk, consensus: &Consensus) -> Option<u64> {
        // A sole voter needs the spool only while older spooled proposals must be committed first.
        let is_needed = !consensus.is_alone(replica) || self.uncommitted.has_next_in_spool();
        if !is_needed
            || replica.halted.is_some()
            || !consensus.is_started()
            || self.spool.writing_since_ms.is_some()
        {
            return None;
        }
        // A proposal with only notes need not be spooled, unless the gateway is about to stop.
        let is_awaited =
            |own: &&OwnProposal<T>| !own.senders.is_empty() || consensus.has_handed_over();
        let oldest = self.uncommitted.unspooled().find(is_awaited);
        let relaxed_ms = replica.config.site.commit_interval_ms_relaxed;
        let relaxed_ms = if replica.stopping { 0 } else { relaxed_ms };
        let relaxed = self.pending.relaxed_since_ms.map(|at| at + relaxed_ms);
        // Requests stay in the queue while a proposal is in flight, so their age counts too.
        let waiting = self.pending.strict_since_ms.into_iter().chain(relaxed);
        let waiting = waiting.filter(|_| !disk.no_space());
        let since_ms = waiting.chain(oldest.map(|own| own.since_ms)).min()?;
        Some((since_ms + self.timeout_ms(replica, disk, consensus)).max(self.spool.retry_at_ms))
    }

    /// Returns when the write to the spool began, if one is in flight.
    pub fn spool_writing_since_ms(&self) -> Option<u64> {
        self.spool.writing_since_ms
    }

    /// Whether messages are waiting in the spool because the log is stalled.
    pub fn spools(&self) -> bool {
        self.spool.log_stalled && !self.uncommitted.is_empty()
    }

    /// Returns the numbers of the last proposal and the last append in the spool.
    pub fn spool_end(&self) -> SpoolEnd {
        SpoolEnd {
            proposal: self.uncommitted.last_spooled(),
            append: self.spool.last_append,
        }
    }

    /// How long a request waits for the log before it is spooled.
    fn timeout_ms(&self, replica: &Replica, disk: &Disk, consensus: &Consensus) -> u64 {
        let site = &replica.config.site;
        match self.spool.log_stalled
            || consensus.leaderless_ms() >= site.spool_after_ms.max(AWAY_MS)
        {
            _ if replica.stopping => 0,
            // The spool is on the same SD card as the log, so the wear budget applies to it too.
            true if disk.wear().is_limited() => site.commit_interval_ms_max,
            true => 0,
            false => site.spool_after_ms,
        }
    }

    /// Handles the outcome of [`Output::Spool`], which is the number of the last proposal written.
    pub fn handle_spooled(
        &mut self,
        now: Now,
        outcome: Result<u64, PersistError>,
        out: &mut Outbox<T>,
    ) {
        self.spool.writing_since_ms = None;
        match outcome {
            Ok(number) => {
                self.spool.unwritable = None;
                // The proposal may have been committed while the spool was being written.
                self.spool.log_stalled = !self.uncommitted.is_seen(number);
                let written = self.uncommitted.unspooled();
                let written = written.take_while(|own| own.proposal.number <= number);
                let appends = written.map(|own| own.last_append);
                self.spool.last_append = appends.fold(self.spool.last_append, u64::max);
                for own in self
                    .uncommitted
                    .note_spooled(number, |own| acknowledge(own, out))
                {
                    self.release(&own, out);
                }
            }
            Err(error) => {
                self.spool.retry_at_ms = now.mono_ms + RETRY_MS;
                self.spool.unwritable = Some(error.to_string());
            }
        }
    }

    /// Releases the queue capacity of spooled requests whose senders have stopped waiting for the
    /// commit. They would otherwise block requests that the spool can acknowledge. They are still
    /// submitted later, unless they are withdrawable.
    pub fn forget_senders(
        &mut self,
        is_gone: impl Fn(&T) -> bool,
        consensus: &Consensus,
        out: &mut Outbox<T>,
    ) {
        if consensus.leader().is_none() || consensus.leaderless_ms() >= AWAY_MS {
            self.withdraw(&is_gone);
            for own in self.uncommitted.evict(0, is_gone) {
                self.release(&own, out);
            }
        }
    }

    /// Requests a read of the spooled proposals that follow number `after`.
    pub(super) fn read_spool(&mut self, after: u64, out: &mut Outbox<T>) {
        if !std::mem::replace(&mut self.spool.reads, true) {
            out.push(Output::ReadSpool(after));
        }
    }

    /// Handles the proposals read for [`Output::ReadSpool`], in order. An empty list means that
    /// there are no more. After an error they are asked for again.
    pub fn handle_spool_read(&mut self, now: Now, after: u64, read: Result<Vec<Bytes>, ReadError>) {
        let read = read.map_err(|error| error.to_string());
        let decode = |data| from_spool(now, data).map_err(|error| error.to_string());
        match read.and_then(|proposals| proposals.into_iter().map(decode).collect()) {
            Ok(proposals) => {
                (self.spool.reads, self.spool.unreadable) = (false, None);
                self.uncommitted.note_read(after, proposals);
                self.provisional.may_be_unbound = true;
            }
            Err(why) => {
                self.spool.read_at_ms = Some(now.mono_ms + RETRY_MS);
                self.spool.unreadable = Some(why);
            }
        }
    }

    /// Allows a failed read to be retried after its delay, and updates the alarm for a failing
    /// spool. Once the log has the spool, the receipts that are left become notes.
    pub fn check_spool(&mut self, now: Now, out: &mut Outbox<T>) {
        self.receipts.handle_seen(self.uncommitted.seen());
        if self.uncommitted.is_seen(self.uncommitted.last_spooled()) {
            let receipts = self.receipts.drain(now);
            self.add_notes(now, receipts);
        }
        let spool = &mut self.spool;
        if spool.read_at_ms.take_if(|at| now.mono_ms >= *at).is_some() {
            spool.reads = false;
        }
        if self.uncommitted.is_empty() {
            (spool.unwritable, spool.unreadable) = (None, None);
        }
        let trouble = match (&spool.unwritable, &spool.unreadable) {
            (Some(why), _) => Some((
                format!("messages cannot be spooled while the site has no leader: {why}"),
                "bring the other gateways back; or free space on the disk, or raise \
                 site.spool_bytes_max and restart if the spool has reached it",
            )),
            (None, Some(why)) => Some((
                format!("messages that wait in the spool cannot be read: {why}"),
                "check the SD card or disk; the gateway retries automatically",
            )),
            (None, None) => None,
        };
        out.set_alarm(now, AlarmCode::SiteSpool, trouble);
    }

    fn forget_spool(&mut self, now: Now, out: &mut Outbox<T>) {
        let Some(seen) = self.uncommitted.seen_in_spool() else {
            return;
        };
        if seen > self.spool.forgotten && now.mono_ms >= self.spool.forget_at_ms {
            self.spool.forgotten = seen;
            self.spool.forget_at_ms = now.mono_ms + FORGET_MS;
            out.push(Output::ForgetSpool(seen));
        }
    }

    /// When the spool is to be written, or read again.
    pub fn spool_deadline_ms(
        &self,
        replica: &Replica,
        disk: &Disk,
        consensus: &Consensus,
    ) -> Option<u64> {
        self.spool_at_ms(replica, disk, consensus)
            .into_iter()
            .chain(self.spool.read_at_ms)
            .min()
    }
}

/// Decodes a spooled proposal. No sender waits for it any more.
fn from_spool<T>(now: Now, data: Bytes) -> Result<OwnProposal<T>, ApplyError> {
    Ok(OwnProposal {
        bytes: data.len(),
        proposal: Proposal::decode(data)?.into(),
        senders: Vec::new(),
        last_append: 0,
        since_ms: now.mono_ms,
        arrived_ms: now.mono_ms,
        no_frame: None,
    })
}

/// Acknowledges the requests for which this gateway's disk alone is durable enough.
fn acknowledge<T>(own: &mut OwnProposal<T>, out: &mut Outbox<T>) {
    let requests = own.proposal.requests.iter();
    for (request, sender) in requests.zip(&mut own.senders) {
        let disk_suffices = request.level <= AckLevel::Disk && !request.in_log;
        if let Some(ticket) = sender.ticket.take_if(|_| disk_suffices) {
            let appended = Appended {
                level: AckLevel::Disk,
                offsets: Vec::new(),
                refused: std::mem::take(&mut sender.refused),
            };
            let outcome = Ok(appended);
            out.push(Output::Spent { ticket, outcome });
        }
    }
}
