//! State of the client between two calls, and its timers.
//!
//! ```text
//!  Idle ─ publish, connect ─▶ Hello ─ CHALLENGE ─▶ Proof ─ WELCOME ─▶ Open ─ BYE ─▶ Idle
//!                               ▲                   │ silence, WHO      │
//!                               └───────────────────┴───────────────────┘
//! ```
//!
//! Inside, a moment is the low 32 bits of the milliseconds: that halves the code for timers, and
//! no timer runs longer than a few minutes.

use heapless::{Deque, Vec};

use super::{Device, Event, Number};
use crate::hash::hmac;
use crate::outbox::{Entry, Outbox};
use crate::wire::FILTERS_MAX;
use crate::wire::link::Link;
use crate::wire::up::RetainedRequest;

/// Most messages that this client has in flight.
pub(super) const WINDOW_MAX: u8 = 32;
/// Messages that go with the proof, before the gateway says its window.
const WINDOW_FIRST: u8 = 8;
/// Silent repeats before a new session begins.
pub(super) const REPEATS_MAX: u8 = 3;
const REPEAT_MS_MIN: u32 = 100;
const REPEAT_MS_MAX: u32 = 30_000;
const HELLO_MS_MIN: u32 = 1000;
/// Longer answers were lost, or the gateway was off.
const ROUND_TRIP_MS_MAX: u32 = 4000;

/// Low 32 bits of a time in milliseconds.
pub(super) type Moment = u32;

/// Step of the conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Nothing to say.
    Idle,
    /// HELLO is due at `repeat_at`.
    Hello,
    /// PROOF is due at `repeat_at`.
    Proof,
    /// Messages flow.
    Open,
}

/// A registered topic.
pub(super) struct KnownTopic<'a> {
    pub(super) name: &'a str,
    /// Whether the gateway heard the name in this session.
    pub(super) is_named: bool,
}

/// Turn of a device on a line with many.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// Another one speaks.
    No,
    /// The gateway just gave it.
    Fresh,
    /// One buffer was said; OVER follows.
    Spoken,
}

/// Marks among the numbers.
///
/// Example: 5 and 6 wait for their acknowledgement, 7 is queued: `base` is 5, `cursor` and
/// `sent_to` are 7.
pub(super) struct Marks {
    /// Lowest number that is not acknowledged.
    pub(super) base: Number,
    /// Bit `n`: `base + n` is acknowledged but still in the outbox, waiting for a better level.
    pub(super) stored: u32,
    /// Number that is sent next.
    pub(super) cursor: Number,
    /// End of the numbers that were sent in this session.
    pub(super) sent_to: Number,
    /// End of the numbers that were ever sent under this boot value.
    pub(super) ever_sent_to: Number,
    /// Start of what went with the proof.
    pub(super) early_from: Number,
}

/// Moments and counts that decide when something is said again.
pub(super) struct Timers {
    /// HELLO, PROOF or messages without an answer are due again.
    pub(super) repeat_at: Moment,
    pub(super) repeats: u8,
    /// Repeats since the gateway was heard.
    pub(super) silent: u8,
    pub(super) round_trip_ms: u32,
    /// A number and the moment when it was sent for the first time.
    pub(super) timed: Option<(Number, Moment)>,
    pub(super) opened_at: Moment,
    /// The last WELCOME, new command or GOT.
    pub(super) command_at: Moment,
    pub(super) heard_at: Moment,
    pub(super) news_at: Moment,
    pub(super) ping_at: Moment,
    /// Last number that WANT brought back, and when.
    pub(super) wanted: (Number, Moment),
}

/// The outbox is last, and so are other large fields: a small offset takes half the code of a large
/// one.
#[repr(C)]
pub(super) struct Session<'a, O, const TOPICS: usize> {
    pub(super) now_ms: u64,
    pub(super) stage: Stage,
    pub(super) turn: Turn,
    pub(super) window: u8,
    pub(super) is_finishing: bool,
    /// Whether a gateway welcomed this boot value before, so that no other run can have used it.
    pub(super) is_known: bool,
    /// Whether the application heard that the gateway has another key.
    pub(super) is_doubted: bool,
    /// Whether GOT is due.
    pub(super) owes_got: bool,
    /// Whether a command waits for the application.
    pub(super) has_command: bool,
    /// Whether a new session follows GOT.
    pub(super) is_confirming: bool,
    pub(super) retained: Option<RetainedRequest>,
    /// Time for which BYE waits for a further command.
    pub(super) linger_ms: u16,
    /// Whether the timer of `drive_async` ended before the line took all bytes.
    pub(super) is_stalled: bool,
    #[cfg(feature = "seal")]
    pub(super) is_sealed_only: bool,
    pub(super) marks: Marks,
    pub(super) timers: Timers,
    /// Last command that was carried out.
    pub(super) received: u32,
    /// End of the numbers that SKIP named, until the gateway answers.
    pub(super) skipping_to: Option<Number>,
    pub(super) attempts: u32,
    pub(super) keep_alive_ms: u32,

    pub(super) link: Link,
    pub(super) nonce: [u8; 8],
    pub(super) gateway_nonce: [u8; 8],
    pub(super) boot: [u8; 8],
    pub(super) random: [u8; 8],
    /// Time of day at 0 of the device's clock.
    pub(super) time_at_zero: Option<u64>,
    pub(super) device: Device<'a>,
    pub(super) events: Deque<Event, 4>,
    pub(super) filters: Vec<&'a str, FILTERS_MAX>,
    /// Bytes of all filters in PROOF.
    pub(super) filters_len: usize,
    pub(super) topics: Vec<KnownTopic<'a>, TOPICS>,
    pub(super) outbox: O,
}

impl Marks {
    const NEW: Self = Self {
        base: 0,
        stored: 0,
        cursor: 0,
        sent_to: 0,
        ever_sent_to: 0,
        early_from: 0,
    };
}

impl Timers {
    const NEW: Self = Self {
        repeat_at: 0,
        repeats: 0,
        silent: 0,
        round_trip_ms: 0,
        timed: None,
        opened_at: 0,
        command_at: 0,
        heard_at: 0,
        news_at: 0,
        ping_at: 0,
        wanted: (0, 0),
    };
}

impl<'a, O: Outbox, const TOPICS: usize> Session<'a, O, TOPICS> {
    pub(super) const fn new(device: Device<'a>, random: [u8; 8], outbox: O) -> Self {
        Self {
            now_ms: 0,
            device,
            outbox,
            topics: Vec::new(),
            filters: Vec::new(),
            filters_len: 0,
            events: Deque::new(),
            link: Link::new(None),
            #[cfg(feature = "seal")]
            is_sealed_only: false,
            turn: Turn::No,
            is_finishing: false,
            stage: Stage::Hello,
            random,
            boot: random,
            is_known: false,
            is_doubted: false,
            attempts: 0,
            nonce: random,
            gateway_nonce: [0; 8],
            marks: Marks::NEW,
            window: WINDOW_FIRST,
            owes_got: false,
            has_command: false,
            is_confirming: false,
            retained: None,
            linger_ms: 0,
            is_stalled: false,
            skipping_to: None,
            received: 0,
            time_at_zero: None,
            keep_alive_ms: 30_000,
            timers: Timers::NEW,
        }
    }

    /// Goes on with what the outbox kept. Not a part of `new`, which is constant, so that a client
    /// can be a static.
    fn start(&mut self) {
        let kept = self.outbox.start(self.random);
        if let Some(starts) = self.outbox.starts() {
            // Nonces follow from `random`, which a poor generator repeats after a reset.
            let pieces = [b"start", &self.random[..], &starts.to_le_bytes()];
            let [a, b, c, d, e, f, g, h, ..] = hmac(&self.device.key, &pieces);
            self.random = [a, b, c, d, e, f, g, h];
        }
        self.boot = kept.boot;
        self.is_known |= kept.is_known;
        self.received = kept.received;
        self.marks.base = self.lowest(0);
        let next = self.outbox.next_number();
        self.marks.ever_sent_to = if kept.is_known { next } else { self.marks.base };
    }

    pub(super) fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }

    pub(super) fn is_idle(&self) -> bool {
        self.stage == Stage::Idle
    }

    pub(super) fn now(&self) -> Moment {
        self.now_ms as Moment
    }

    pub(super) fn since(&self, moment: Moment) -> u32 {
        self.now().wrapping_sub(moment)
    }

    /// Milliseconds until a moment, 0 if it is over.
    pub(super) fn until(&self, moment: Moment) -> u32 {
        let left = moment.wrapping_sub(self.now());
        if left > u32::MAX / 2 { 0 } else { left }
    }

    /// Begins a session if there is none, because there is something to say.
    pub(super) fn wake(&mut self) {
        if self.attempts == 0 {
            self.start();
        }
        if self.attempts == 0 || self.is_idle() {
            self.begin();
        }
    }

    pub(super) fn note_done(&mut self, id: u32) {
        self.received = id;
        self.outbox.note_received(id);
        self.owes_got = true;
        self.has_command = false;
        self.is_finishing |= self.is_idle();
        self.wake();
    }

    /// Tells the application; the oldest news make room.
    pub(super) fn tell(&mut self, event: Event) {
        if self.events.is_full() {
            self.events.pop_front();
        }
        // There is room now.
        let _ = self.events.push_back(event);
    }

    /// Waits for an answer: four round trips, doubled with each silent one.
    pub(super) fn be_patient(&mut self) {
        let is_hello = self.stage == Stage::Hello;
        let least = if is_hello {
            HELLO_MS_MIN
        } else {
            REPEAT_MS_MIN
        };
        // At most 30,000 * 4 * 256, which fits.
        let timeout = (self.timers.round_trip_ms * 4).max(least) << self.timers.repeats.min(8);
        self.timers.repeat_at = self.now().wrapping_add(timeout.min(REPEAT_MS_MAX));
    }

    /// Learns from an answer how long a round trip takes. It counts from the first time that the
    /// message was sent, and a longer one counts more: a gateway that is busy must not get
    /// everything again because of that.
    pub(super) fn note_round_trip(&mut self) {
        if let Some((_, sent_at)) = self.timers.timed.take() {
            let took = self.since(sent_at).clamp(1, ROUND_TRIP_MS_MAX);
            let before = self.timers.round_trip_ms;
            self.timers.round_trip_ms = if took > before {
                (before + took).div_ceil(2)
            } else {
                (before * 7 + took).div_ceil(8)
            };
        }
    }

    /// Lowest message from `from` on, or the next number if there is none.
    pub(super) fn lowest(&mut self, from: Number) -> Number {
        let next = self.outbox.next_number();
        self.outbox.find(from).map_or(next, |entry| entry.number)
    }

    /// Moves `base` over everything that is acknowledged or gone.
    pub(super) fn advance(&mut self) {
        loop {
            let lowest = self.lowest(self.marks.base);
            self.move_base(lowest);
            if self.marks.stored & 1 == 0 {
                break;
            }
            self.move_base(lowest + 1);
        }
        self.marks.cursor = self.marks.cursor.max(self.marks.base);
    }

    fn move_base(&mut self, to: Number) {
        let by = to.saturating_sub(self.marks.base);
        self.marks.stored = self.marks.stored.checked_shr(by).unwrap_or_default();
        self.marks.base = to;
        // Nobody answers it any more.
        self.timers.timed.take_if(|(number, _)| *number < to);
    }

    /// Message in flight with this low byte.
    pub(super) fn in_flight(&mut self, low: u8) -> Option<Entry> {
        let number = self.marks.base + u32::from(low.wrapping_sub(self.marks.base as u8));
        let entry = self.outbox.find(number)?;
        (entry.number == number && number < self.marks.sent_to).then_some(entry)
    }

    /// Whether a message was acknowledged and waits in the outbox for a better level.
    pub(super) fn is_stored(&self, number: Number) -> bool {
        let bit = number.wrapping_sub(self.marks.base);
        self.marks
            .stored
            .checked_shr(bit)
            .is_some_and(|bits| bits & 1 != 0)
    }

    /// Whether an answer is due.
    pub(super) fn has_unanswered(&self) -> bool {
        self.marks.base < self.marks.sent_to || self.skipping_to.is_some()
    }

    /// Milliseconds until PING: after silence, or to ask how far the central cluster is.
    pub(super) fn until_ping(&mut self) -> u32 {
        let is_waiting = self.lowest(0) < self.marks.base || self.marks.stored != 0;
        let since = self.since(if is_waiting {
            self.timers.news_at
        } else {
            self.timers.heard_at
        });
        self.keep_alive_ms
            .saturating_sub(since.min(self.since(self.timers.ping_at)))
    }

    /// Milliseconds until the session counts as lost.
    pub(super) fn until_lost(&self) -> u32 {
        (3 * self.keep_alive_ms).saturating_sub(self.since(self.timers.heard_at))
    }
}
