//! Sends a client the newest message of each topic on which it may have had an older one last.
//!
//! ```text
//! wait for the end of the older messages ─▶ search the log ─▶ read and send, frame by frame
//! ```
//! The core `separation::session` keeps the pending repeats. All other messages go on meanwhile,
//! and each one makes the search for its topic void.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use edge_site::state::{ClientChange, DeliveryChange};
use edge_site::{FrameReadError, LogPosition};
use smol::future::{Boxed, FutureExt};
use smol::{Task, Timer};

use super::{Connection, Transport};
use crate::delivery::newest;
use crate::digest::Digest;
use crate::message::{Delivery, Lease};
use crate::payloads::Shortage;
use crate::position::is_retained;
use crate::repeats::{Findings, RepeatId};
use crate::separation::session::{Cause, PendingRepeats};
use crate::subscription::mailbox::Contents;

/// A run of older messages is over when none has come for this long.
const PAUSE: Duration = Duration::from_millis(50);
/// The newest messages are looked up after this many pauses even if the run goes on.
const PAUSES_MAX: u32 = 100;
/// How often a session checks whether its claim is confirmed.
const CLAIM_POLL: Duration = Duration::from_secs(1);

/// The work of a connection while its session has pending repeats.
pub(super) struct Repeater {
    step: Step,
    /// The newest messages that were sent, and whose acknowledgements are awaited.
    in_flight: Vec<(RepeatId, Arc<Lease>)>,
}

enum Step {
    Waiting {
        timer: Timer,
        /// The version of the pending repeats when the timer was set.
        version: u64,
        pauses: u32,
    },
    Searching(Boxed<Option<Findings>>),
    Sending(Box<Sending>),
}

/// The messages that a search has found to be owed.
#[derive(Default)]
struct Sending {
    unread: BTreeMap<LogPosition, RepeatId>,
    reading: Option<(Vec<RepeatId>, Task<Read>)>,
    found: VecDeque<(RepeatId, Delivery)>,
}

type Read = Result<Vec<(RepeatId, Delivery)>, FrameReadError>;

impl Step {
    fn waiting(repeats: &PendingRepeats) -> Step {
        Step::Waiting {
            timer: Timer::after(PAUSE),
            version: repeats.version(),
            pauses: 0,
        }
    }
}

impl Repeater {
    pub(super) fn held_bytes(&self) -> usize {
        let in_flight = self.in_flight.capacity() * size_of::<(RepeatId, Arc<Lease>)>();
        let Step::Sending(sending) = &self.step else {
            return in_flight;
        };
        let found = sending.found.iter().map(|(_, it)| it.own_bytes());
        in_flight
            + sending.unread.len() * size_of::<(LogPosition, RepeatId)>()
            + found.sum::<usize>()
    }
}

impl<S> Connection<S> {
    /// Settles the pending repeats whose newest messages the client has acknowledged.
    pub(super) fn settle_answered(&mut self) {
        let Some(repeater) = &mut self.repeater else {
            return;
        };
        let repeats = self.protocol.repeats();
        for (repeat, _) in repeater.in_flight.extract_if(.., |it| it.1.is_done()) {
            repeats.handle_settled(repeat.topic, repeat.number);
        }
    }
}

impl<S: Transport> Connection<S> {
    /// Takes note of a message that the client has been sent, now or on an earlier connection.
    #[inline]
    pub(super) fn note_sent(&mut self, mail: &Delivery) {
        if mail.message.late.is_some() || self.protocol.session().repeats.is_some() {
            self.note_sent_out_of_order(mail);
        }
    }

    #[cold]
    fn note_sent_out_of_order(&mut self, mail: &Delivery) {
        let publish = &mail.message.publish;
        let late = mail.message.late.as_deref();
        // After a slow commit, only a retained message is ever repeated.
        let may_repeat = self.protocol.session().repeats.is_some()
            || late.is_some_and(|late| late.is_after_separation)
            || self.hub.retained.index().newest(&publish.topic).is_some();
        if mail.is_job || !may_repeat {
            return;
        }
        let topic = Digest::of(&publish.topic);
        if let Some(late) = late {
            let mut cause = self.cause(late.frame, mail);
            cause.is_in_log = mail.position.is_some();
            (self.protocol.repeats()).handle_late(topic, Digest::of(&publish.payload), cause);
        } else {
            let position = mail.position.filter(|at| !is_retained(*at));
            (self.protocol.repeats()).handle_in_order(topic, position.map(|at| at.frame));
        }
    }

    /// Skips a message that the client has had before it entered the log. Returns whether it did.
    #[inline]
    pub(super) fn skip_known(&mut self, mail: &Delivery, contents: &Contents) -> bool {
        let Some(position) = mail.position.filter(|_| mail.may_be_known()) else {
            return false;
        };
        let own = self.hub.site.store_id();
        let Some(early) = contents.early_delivery_of(mail, own, self.mailbox.filters()) else {
            return false;
        };
        // The client may have had a later value early, too, and a repeat must not undo that.
        let topic = &mail.message.publish.topic;
        if !(self.hub.retained.index()).has_value_after(topic, position.frame) {
            let cause = self.cause(position.frame, mail);
            (self.protocol.repeats()).handle_skipped(Digest::of(topic), early, cause);
        }
        true
    }

    fn cause(&self, frame: u64, mail: &Delivery) -> Cause {
        let last_frame = self.protocol.session().outbox.last_frame();
        Cause::new(frame, mail.message.late.as_deref(), last_frame)
    }

    /// Whether other messages have to wait, because the session has too many pending repeats.
    #[inline]
    pub(super) fn has_too_many_repeats(&self) -> bool {
        (self.protocol.session().repeats.as_deref()).is_some_and(PendingRepeats::is_full)
    }

    /// Takes the next steps towards settling the session's pending repeats. Returns whether it took
    /// any.
    #[inline]
    pub(super) fn poll_repeats(&mut self, cx: &mut Context) -> bool {
        self.protocol.session().repeats.is_some() && self.poll_pending(cx)
    }

    #[cold]
    fn poll_pending(&mut self, cx: &mut Context) -> bool {
        self.settle_answered();
        let repeats = self.protocol.repeats();
        let mut repeater = self.repeater.take().unwrap_or_else(|| {
            let (step, in_flight) = (Step::waiting(repeats), Vec::new());
            Box::new(Repeater { step, in_flight })
        });
        if repeats.is_empty() {
            self.protocol.session_mut().repeats = None;
            return true;
        }
        let mut progress = false;
        while self.poll_step(&mut repeater, cx).is_ready() {
            progress = true;
        }
        self.repeater = Some(repeater);
        progress
    }

    fn poll_step(&mut self, repeater: &mut Repeater, cx: &mut Context) -> Poll<()> {
        let next = match &mut repeater.step {
            Step::Waiting {
                timer,
                version,
                pauses,
            } => {
                ready!(Pin::new(&mut *timer).poll(cx));
                *pauses += 1;
                let now = self.protocol.repeats().version();
                let has_paused = std::mem::replace(version, now) == now && !self.has_waiting();
                let pause = self.is_confirmed().then_some(PAUSE);
                timer.set_after(pause.unwrap_or(CLAIM_POLL));
                self.begin_search(has_paused || *pauses >= PAUSES_MAX)
            }
            Step::Searching(search) => {
                let findings = ready!(search.poll(cx)).unwrap_or_default();
                Some(Step::Sending(Box::new(self.handle_findings(findings))))
            }
            Step::Sending(sending) => {
                let is_done = ready!(self.poll_sending(sending, &mut repeater.in_flight, cx));
                is_done.then(|| Step::waiting(self.protocol.repeats()))
            }
        };
        if let Some(next) = next {
            repeater.step = next;
        }
        Poll::Ready(())
    }

    /// Whether more messages of the log are on their way, which may make a search needless.
    fn has_waiting(&self) -> bool {
        let contents = self.mailbox.lock();
        let is_spooled = contents.has_taken_after(self.hub.spool.logged());
        let is_due = self.catch_up.is_some() || contents.queued() > 0 || is_spooled;
        is_due && !self.has_too_many_repeats()
    }

    /// Whether this gateway knows how far the client has come. Otherwise the newest message of its
    /// log may be older than what the client has had elsewhere.
    fn is_confirmed(&self) -> bool {
        let claims = &self.hub.sessions.claims;
        claims.claim_of(&self.mailbox.client_id).is_none()
    }

    /// Gives up what is settled, and requests a search for the rest if one `is_due`.
    fn begin_search(&mut self, is_due: bool) -> Option<Step> {
        if !is_due || !self.is_confirmed() {
            return None;
        }
        let repeats = self.protocol.repeats();
        repeats.advance();
        if let Some(noted_in) = repeats.poll_corrected() {
            let change = ClientChange::Delivery(DeliveryChange::Corrected(noted_in));
            self.hub.sessions.note(&self.mailbox.client_id, change);
        }
        let has_work = repeats.open().next().is_some() || repeats.unread_resent().is_some();
        has_work.then(|| Step::Searching(newest::request(&self.hub, self.mailbox.id, repeats)))
    }

    fn handle_findings(&mut self, findings: Findings) -> Sending {
        let repeats = self.protocol.repeats();
        let mut sending = Sending::default();
        for (repeat, newest) in findings.pending {
            match newest {
                Some(position) => _ = sending.unread.insert(position, repeat),
                None => repeats.handle_settled(repeat.topic, repeat.number),
            }
        }
        if let Some(resent) = findings.resent {
            let sent_to = self.hub.subscriptions.dispatching();
            let (noted_in, unread_from) = (resent.noted_in, resent.unread_from);
            repeats.handle_resent_topics(noted_in, resent.topics, unread_from, sent_to);
        }
        sending
    }

    /// Sends one message, or reads one frame. Returns true when none is left.
    fn poll_sending(
        &mut self,
        sending: &mut Sending,
        in_flight: &mut Vec<(RepeatId, Arc<Lease>)>,
        cx: &mut Context,
    ) -> Poll<bool> {
        if let Some((pending, read)) = &mut sending.reading {
            // After an error the pending repeats stay open, and the next search tries again.
            let Ok(found) = ready!(read.poll(cx)) else {
                return Poll::Ready(true);
            };
            let topics: HashSet<Digest> = found.iter().map(|it| it.0.topic).collect();
            for repeat in pending.iter().filter(|it| !topics.contains(&it.topic)) {
                (self.protocol.repeats()).handle_settled(repeat.topic, repeat.number);
            }
            sending.found = found.into();
            sending.reading = None;
        } else if let Some((_, mail)) = sending.found.front() {
            // The socket or an acknowledgement wakes the task.
            if !self.protocol.can_send(mail.qos) {
                return Poll::Pending;
            }
            let sent = sending.found.pop_front().and_then(|it| self.repeat(it));
            in_flight.extend(sent);
        } else if let Some(frame) = sending.unread.keys().next().map(|at| at.frame) {
            let later = sending.unread.split_off(&LogPosition::start_of(frame + 1));
            let wanted = HashMap::from_iter(std::mem::replace(&mut sending.unread, later));
            let pending = wanted.values().copied().collect();
            let read = newest::read(self.hub.clone(), self.mailbox.id, wanted);
            sending.reading = Some((pending, self.hub.read_in_turn(read)));
        } else {
            return Poll::Ready(true);
        }
        Poll::Ready(false)
    }

    /// Sends the newest message of a pending repeat that is still open, and returns its lease. A
    /// repeat that cannot be sent is no loss, so it is not counted.
    fn repeat(
        &mut self,
        (repeat, mut mail): (RepeatId, Delivery),
    ) -> Option<(RepeatId, Arc<Lease>)> {
        if !(self.protocol.repeats()).is_current(repeat.topic, repeat.number) {
            return None;
        }
        let hub = &self.hub;
        let is_valid = self.protocol.session().may_read(&mail.message)
            && hub.expiry.apply(&hub.site, &hub.monitor, &mut mail);
        if mail.has_large_payload() {
            // The payload is in memory already, so waiting would free nothing.
            (self.mailbox.payloads).claim_copy(self.mailbox.id, &mut mail, Shortage::Accept);
        }
        let lease = Arc::new(Lease::new(false, |_| {}));
        if let Some(position) = mail.position.take() {
            self.mailbox.lock().note_resent_from(position.frame);
        }
        mail.lease = Some(lease.clone());
        if !is_valid || self.send(&mut mail).is_err() {
            lease.done();
        }
        self.protocol.repeats().handle_answered(repeat.topic);
        Some((repeat, lease))
    }
}
