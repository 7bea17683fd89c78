//! Delivers spooled messages to one session at its own pace, by reading the proposals that its
//! mailbox lists. A proposal is one numbered entry of the spool, which waits to enter the log.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use edge_site::state::SpooledWills;
use edge_site::{LogPosition, ReadError, SpooledProposal};
use smol::future::Boxed;

use super::{PAUSE, SPARSE_BYTES, piece_bytes_max};
use crate::codec::packet::QoS;
use crate::digest::Digest;
use crate::hub::Hub;
use crate::message::{Delivery, Lease};
use crate::payloads::Shortage;
use crate::router::DecodedBatch;
use crate::spool::{Proposals, bytes_of};
use crate::subscription::mailbox::{InFlight, Mailbox};

/// How long to wait before checking again whether the dispatcher has delivered all committed
/// frames.
const DISPATCH_POLL: Duration = Duration::from_millis(5);

/// The same for frames that wait until the gateway has caught up.
const MISSED_POLL: Duration = Duration::from_millis(100);

/// Reads the spool for one session.
#[derive(Default)]
pub(crate) struct SpoolReader {
    reading: Option<Boxed<Read>>,
    /// The last proposal that the log had at the last read, if that may be beyond `logged`.
    committed: u64,
    /// The proposals read ahead, which are all that the spool has from the requested one up to
    /// `read_to`.
    ahead: Proposals,
    read_to: u64,
    current: Option<Current>,
    /// The number of the proposal that was taken last.
    taken: u64,
    /// Deliveries from the current proposal that have not been returned yet.
    found: VecDeque<Delivery>,
    pause: Option<smol::Timer>,
}

struct Read {
    /// The last proposal that was dispatched before the read.
    dispatched: u64,
    committed: u64,
    proposals: Result<Proposals, ReadError>,
}

/// The proposal that is being delivered.
struct Current {
    proposal: Arc<SpooledProposal>,
    /// The first record that has not been examined.
    from: LogPosition,
    in_flight: Arc<InFlight>,
    /// A lease that keeps the proposal in flight until all its records have been examined.
    rest: Lease,
}

impl SpoolReader {
    /// Whether a reader is in the middle of a proposal, so that nothing else may be delivered.
    pub(crate) fn is_delivering(slot: Option<&SpoolReader>) -> bool {
        slot.is_some_and(|reader| reader.current.is_some() || !reader.found.is_empty())
    }

    /// The number of the proposal that the reader is in the middle of.
    pub(crate) fn proposal(&self) -> Option<u64> {
        SpoolReader::is_delivering(Some(self)).then_some(self.taken)
    }

    /// Keeps a reader in the slot for as long as the spool has something for its session.
    pub(crate) fn keep_in(
        slot: &mut Option<Box<SpoolReader>>,
        has_spooled: impl FnOnce() -> bool,
    ) -> Option<&mut SpoolReader> {
        match SpoolReader::is_delivering(slot.as_deref()) || has_spooled() {
            true => _ = slot.get_or_insert_default(),
            false => *slot = None,
        }
        slot.as_deref_mut()
    }

    /// The QoS of the delivery that `pop` returns next.
    pub(crate) fn next_qos(&self) -> Option<QoS> {
        self.found.front().map(|delivery| delivery.qos)
    }

    pub(crate) fn pop(&mut self) -> Option<Delivery> {
        self.found.pop_front()
    }

    /// The memory that the reader holds, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        let current = self.current.iter().map(|current| &current.proposal);
        let proposals = self.ahead.iter().chain(current).map(|one| bytes_of(one));
        proposals
            .chain(self.found.iter().map(Delivery::own_bytes))
            .sum()
    }

    /// Takes one step towards finding the next deliveries. Also returns `Pending` if deliveries are
    /// waiting to be popped, or if it is not the spool's turn, in which case the mailbox wakes the
    /// task later. For `may_want`, see `CatchUp::poll_next`.
    pub(crate) fn poll_step(
        &mut self,
        hub: &Hub,
        mailbox: &Mailbox,
        may_want: impl Fn(&[u8]) -> bool,
        cx: &mut Context,
    ) -> Poll<()> {
        if !self.found.is_empty() {
            return Poll::Pending;
        }
        if let Some(current) = self.current.take() {
            self.current = self.find_piece(hub, mailbox, may_want, current);
            self.note_wills(hub, mailbox);
            return Poll::Ready(());
        }
        if let Some(pause) = &mut self.pause {
            ready!(Pin::new(pause).poll(cx));
            self.pause = None;
        }
        if let Some(reading) = &mut self.reading {
            let read = ready!(reading.as_mut().poll(cx));
            self.handle_read(hub, mailbox, read);
            return Poll::Ready(());
        }
        self.poll_proposal(hub, mailbox)
    }

    fn handle_read(&mut self, hub: &Hub, mailbox: &Mailbox, read: Read) {
        self.reading = None;
        self.committed = read.committed;
        match read.proposals {
            Ok(proposals) => {
                self.read_to = proposals.back().map_or(read.dispatched, |last| last.number);
                self.ahead = proposals;
            }
            Err(error) => {
                if hub.monitor.should_log(&mailbox.client_id, "spool") {
                    log::warn!("messages in the spool cannot be read for delivery: {error}");
                }
                self.pause = Some(smol::Timer::after(PAUSE));
            }
        }
    }

    /// Takes the next proposal, or begins to read it.
    fn poll_proposal(&mut self, hub: &Hub, mailbox: &Mailbox) -> Poll<()> {
        // Check this first, so that `logged` covers every proposal that the spool has dropped.
        let next_frame = hub.subscriptions.next_frame();
        let has_all_frames = next_frame > hub.site.committed_index();
        let is_log_first = !has_all_frames && next_frame <= hub.site.deliverable_index();
        let logged = hub.spool.logged();
        let mut contents = mailbox.lock();
        let first = contents.first_spooled();
        contents.pass_spooled(logged);
        if contents.first_spooled() != first {
            // Live messages may have waited for those proposals.
            return Poll::Ready(());
        }
        let Some(number) = contents.next_spooled() else {
            return Poll::Pending;
        };
        self.ahead.retain(|proposal| proposal.number >= number);
        if number > self.read_to {
            let may_be_logged = !has_all_frames || hub.site.lead().gateway.is_some();
            self.read(hub, number, may_be_logged);
        } else if is_log_first {
            self.pause = Some(smol::Timer::after(DISPATCH_POLL));
        } else if number <= self.committed {
            // The leader may have left a message out, or the client may have had it elsewhere.
            self.pause = Some(smol::Timer::after(MISSED_POLL));
        } else if let Some(proposal) = self.ahead.pop_front_if(|first| first.number == number) {
            self.taken = number;
            let in_flight = contents.take_spooled(number, logged);
            let next_frame = next_frame.max(mailbox.floor.position());
            contents.note_taken(next_frame, hub.monitor.now_ms());
            self.current = Some(Current::new(proposal, in_flight));
        } else {
            let next = self.ahead.front();
            let absent_to = next.map_or(self.read_to, |one| one.number - 1);
            // A proposal that has left the spool may be in a frame behind missed ones.
            match !has_all_frames && hub.spool.has_dispatched_any(number, absent_to) {
                true => self.pause = Some(smol::Timer::after(MISSED_POLL)),
                false => contents.pass_spooled(absent_to),
            }
        }
        Poll::Ready(())
    }

    fn read(&mut self, hub: &Hub, number: u64, may_be_logged: bool) {
        let spool = hub.spool.clone();
        let dispatched = hub.spool.dispatched();
        let read = async move {
            Read {
                dispatched,
                committed: if may_be_logged {
                    spool.committed().await
                } else {
                    0
                },
                proposals: spool.read(number, SPARSE_BYTES).await,
            }
        };
        self.reading = Some(Box::pin(read));
    }

    /// Tells the log of the retained wills among the deliveries that were just found.
    fn note_wills(&self, hub: &Hub, mailbox: &Mailbox) {
        let (mut wills, seen) = (SpooledWills::new(), hub.site.deliverable_index());
        let mut first = seen + 1;
        for publish in self.found.iter().map(|it| &it.message.publish) {
            let will = || (hub.retained.index()).spooled_will(&publish.topic, self.taken, first);
            if let Some(frame) = publish.retain.then(will).flatten() {
                wills.insert(Digest::of(&publish.topic).0, Digest::of(&publish.payload).0);
                first = frame;
            }
        }
        (hub.sessions).note_spooled_wills(&mailbox.client_id, wills, first..=seen);
    }

    /// Finds as many deliveries as may be in memory at once. Returns the proposal if it has more.
    fn find_piece(
        &mut self,
        hub: &Hub,
        mailbox: &Mailbox,
        may_want: impl Fn(&[u8]) -> bool,
        current: Current,
    ) -> Option<Current> {
        let proposal = current.proposal.clone();
        let mut bytes = 0;
        for decoded in decode_from(hub, &proposal, current.from) {
            let messages = decoded.spooled_messages();
            for (from, record) in messages.filter(|(_, record)| may_want(&record.topic)) {
                if bytes >= piece_bytes_max(mailbox) {
                    return Some(Current { from, ..current });
                }
                if let Some(mut found) = hub.subscriptions.delivery_for(mailbox.id, from, &record) {
                    let lease = current.in_flight.lease(proposal.number);
                    found.position = None;
                    found.lease = Some(Arc::new(lease));
                    if found.has_large_payload() {
                        // The proposal is in memory, too, so waiting would free nothing.
                        (mailbox.payloads).claim_copy(mailbox.id, &mut found, Shortage::Accept);
                    }
                    bytes += found.bytes();
                    self.found.push_back(found);
                }
            }
        }
        current.rest.done();
        None
    }
}

impl Current {
    fn new(proposal: Arc<SpooledProposal>, in_flight: Arc<InFlight>) -> Current {
        Current {
            rest: in_flight.lease(proposal.number),
            from: LogPosition::start_of(u64::MAX),
            proposal,
            in_flight,
        }
    }
}

/// The batches of a proposal that may hold messages, from a position on.
pub(crate) fn decode_from<'p>(
    hub: &Hub,
    proposal: &'p SpooledProposal,
    from: LogPosition,
) -> Vec<DecodedBatch<'p>> {
    let table = hub.site.topics();
    let batches = proposal.batches.iter().filter(|(tp, _)| {
        // The table lacks a provisional topic, which exists only in the spool so far.
        *tp >= from.partition && table.by_id(tp.topic).is_none_or(|one| !one.is_internal())
    });
    let open = |(partition, batch): &'p (_, _)| {
        let first = LogPosition {
            partition: *partition,
            offset: 0,
            ..from
        };
        DecodedBatch::spooled(proposal.number, first.max(from), batch)
    };
    batches.map(open).collect()
}
