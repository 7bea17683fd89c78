//! The client's session state and timers. `PROTOCOL.md` describes the packets.
//!
//! ```text
//!  Idle ─ publish, connect ─▶ Hello ─ CHALLENGE ─▶ Proof ─ WELCOME ─▶ Open ─ BYE ─▶ Idle
//!                               ▲                   │ silence, WHO      │
//!                               └───────────────────┴───────────────────┘
//! ```
//!
//! Times are stored as the low 32 bits of the millisecond clock, which halves the size of the timer
//! code. That is enough, because no timer runs for more than a few minutes.

use heapless::{Deque, Vec};

use super::{Device, Event, Number};
use crate::hash::hmac;
use crate::outbox::{Entry, Outbox};
use crate::wire::crc::crc32c;
use crate::wire::link::Link;
use crate::wire::up::RetainedRequest;
use crate::wire::{FILTERS_MAX, KEEP_ALIVE_MS};

/// The maximum number of messages that this client has in flight.
pub(super) const WINDOW_MAX: u8 = 32;
/// The send window for messages sent with PROOF, before the gateway has announced its own.
const WINDOW_FIRST: u8 = 8;
/// The number of unanswered retransmissions after which a new session starts.
pub(super) const REPEATS_MAX: u8 = 3;
const REPEAT_MS_MIN: u32 = 100;
const REPEAT_MS_MAX: u32 = 30_000;
const HELLO_MS_MIN: u32 = 1000;
/// The cap on a round-trip sample. A longer one means that a packet was lost or the gateway was
/// down.
const ROUND_TRIP_MS_MAX: u32 = 4000;

/// Low 32 bits of a time in milliseconds.
pub(super) type Moment = u32;

/// The stage of the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// There is no session and nothing to send.
    Idle,
    /// HELLO is due at `repeat_at`.
    Hello,
    /// PROOF is due at `repeat_at`.
    Proof,
    /// The handshake is complete.
    Open,
}

/// A registered topic.
pub(super) struct KnownTopic<'a> {
    pub(super) name: &'a str,
    /// Whether the name has been sent to the gateway in this session.
    pub(super) name_sent: bool,
}

/// The value by which the outbox knows the topic of this name. See `Entry::topic`.
pub(super) fn topic_checksum(name: &str) -> u32 {
    crc32c(0, name.as_bytes()) | 1 << 31
}

/// Whether this device may transmit on a shared bus.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// It is not this device's turn.
    No,
    /// The gateway has just polled this device.
    Polled,
    /// The device has sent one buffer, and ends its turn with OVER next.
    Sent,
}

/// The positions of the send window within the sequence of message numbers.
///
/// For example, if 5 and 6 are unacknowledged and 7 is queued, `base` is 5, and `cursor` and
/// `sent_to` are 7.
pub(super) struct Marks {
    /// Lowest number that is not acknowledged.
    pub(super) base: Number,
    /// Bit `n` is set if message `base + n` is acknowledged, but stays in the outbox until it
    /// reaches a higher level.
    pub(super) stored: u32,
    /// Number that is sent next.
    pub(super) cursor: Number,
    /// One past the highest number sent in this session.
    pub(super) sent_to: Number,
    /// One past the highest number ever sent with this `boot` value.
    pub(super) ever_sent_to: Number,
    /// What `ever_sent_to` was before this session.
    pub(super) sent_before: Number,
    /// The first number sent together with PROOF.
    pub(super) early_from: Number,
}

/// The timestamps and counters that control retransmission and keep-alive.
pub(super) struct Timers {
    /// When an unanswered HELLO, PROOF or message is next retransmitted.
    pub(super) repeat_at: Moment,
    /// The number of consecutive retries, which determines the backoff.
    pub(super) repeats: u8,
    /// The number of retransmissions since the last packet from the gateway.
    pub(super) silent_retries: u8,
    pub(super) round_trip_ms: u32,
    /// The message being timed to measure the round trip, and when it was first sent.
    pub(super) rtt_probe: Option<(Number, Moment)>,
    pub(super) opened_at: Moment,
    /// The time of the last WELCOME, new command or GOT.
    pub(super) command_at: Moment,
    /// When the last packet from the gateway arrived.
    pub(super) heard_at: Moment,
    /// When the last WELCOME or PONG arrived.
    pub(super) pong_at: Moment,
    pub(super) ping_at: Moment,
    /// The last number that WANT caused to be retransmitted, and when.
    pub(super) wanted: (Number, Moment),
}

/// The client's protocol state.
///
/// The outbox and other large fields come last, because accessing a field at a small offset takes
/// half as much code.
#[repr(C)]
pub(super) struct Session<'a, O, const TOPICS: usize> {
    pub(super) now_ms: u64,
    pub(super) stage: Stage,
    pub(super) turn: Turn,
    pub(super) window: u8,
    pub(super) is_finishing: bool,
    /// Whether a gateway has accepted this `boot` value before, which shows that no other run has
    /// used it.
    pub(super) is_known: bool,
    /// Whether a key mismatch has already been reported to the application in this handshake.
    pub(super) mismatch_reported: bool,
    /// Whether GOT, the confirmation of a command, still has to be sent.
    pub(super) owes_got: bool,
    /// Whether a command waits for the application.
    pub(super) has_command: bool,
    /// Whether to start a new session after GOT, for `confirm_command`.
    pub(super) is_confirming: bool,
    /// Whether messages wait for central, and nothing has followed WELCOME yet.
    pub(super) awaits_pong: bool,
    pub(super) retained: Option<RetainedRequest>,
    /// How long BYE is delayed to wait for a further command.
    pub(super) linger_ms: u16,
    /// Whether the timer of `drive_async` fired before all bytes were written.
    pub(super) is_stalled: bool,
    #[cfg(feature = "seal")]
    pub(super) is_sealed_only: bool,
    pub(super) marks: Marks,
    pub(super) timers: Timers,
    /// The id of the last command that was carried out.
    pub(super) received: u32,
    /// The end of the range in the last SKIP, until the gateway acknowledges it.
    pub(super) skipping_to: Option<Number>,
    /// The number of sessions started. It is 0 until the outbox has been loaded.
    pub(super) attempts: u32,
    pub(super) keep_alive_ms: u32,

    pub(super) link: Link,
    pub(super) nonce: [u8; 8],
    pub(super) gateway_nonce: [u8; 8],
    /// The random value that identifies this sequence of message numbers.
    pub(super) boot: [u8; 8],
    pub(super) random: [u8; 8],
    /// The Unix time in milliseconds at which the device's clock read 0.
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
        sent_before: 0,
        early_from: 0,
    };
}

impl Timers {
    const NEW: Self = Self {
        repeat_at: 0,
        repeats: 0,
        silent_retries: 0,
        round_trip_ms: 0,
        rtt_probe: None,
        opened_at: 0,
        command_at: 0,
        heard_at: 0,
        pong_at: 0,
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
            mismatch_reported: false,
            attempts: 0,
            nonce: random,
            gateway_nonce: [0; 8],
            marks: Marks::NEW,
            window: WINDOW_FIRST,
            owes_got: false,
            has_command: false,
            is_confirming: false,
            awaits_pong: false,
            retained: None,
            linger_ms: 0,
            is_stalled: false,
            skipping_to: None,
            received: 0,
            time_at_zero: None,
            keep_alive_ms: KEEP_ALIVE_MS,
            timers: Timers::NEW,
        }
    }

    /// Restores the state that the outbox has persisted. This is separate from `new`, which is
    /// `const` so that a client can be a static.
    fn start(&mut self) {
        let stored = self.outbox.start(self.random);
        if let Some(starts) = self.outbox.starts() {
            // Mix in the start counter, because nonces are derived from `random`, which a poor
            // generator repeats after a reset.
            let pieces = [b"start", &self.random[..], &starts.to_le_bytes()];
            let [a, b, c, d, e, f, g, h, ..] = hmac(&self.device.key, &pieces);
            self.random = [a, b, c, d, e, f, g, h];
        }
        self.boot = stored.boot;
        self.is_known |= stored.is_known;
        self.received = stored.received;
        self.marks.base = self.lowest(0);
        self.marks.ever_sent_to = if stored.is_known {
            self.outbox.unsent_from().max(self.marks.base)
        } else {
            self.marks.base
        };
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

    /// Returns the milliseconds until `moment`, or 0 if it has passed.
    pub(super) fn until(&self, moment: Moment) -> u32 {
        let left = moment.wrapping_sub(self.now());
        if left > u32::MAX / 2 { 0 } else { left }
    }

    /// Starts a session if there is none. The first call also loads the outbox.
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

    /// Queues an event for the application, dropping the oldest one if the queue is full.
    pub(super) fn push_event(&mut self, event: Event) {
        if self.events.is_full() {
            self.events.pop_front();
        }
        // This cannot fail, because the queue is no longer full.
        let _ = self.events.push_back(event);
    }

    /// Restarts the retransmission timer. The timeout is four round trips, doubled for each retry.
    pub(super) fn restart_retry_timer(&mut self) {
        let is_hello = self.stage == Stage::Hello;
        let least = if is_hello {
            HELLO_MS_MIN
        } else {
            REPEAT_MS_MIN
        };
        // This is at most 30,000 * 4 * 256, so it cannot overflow.
        let timeout = (self.timers.round_trip_ms * 4).max(least) << self.timers.repeats.min(8);
        self.timers.repeat_at = self.now().wrapping_add(timeout.min(REPEAT_MS_MAX));
    }

    /// Updates the round-trip estimate when a response arrives. The sample is measured from the
    /// first transmission, and the estimate rises faster than it falls, so that a busy gateway is
    /// not flooded with retransmissions.
    pub(super) fn note_round_trip(&mut self) {
        if let Some((_, sent_at)) = self.timers.rtt_probe.take() {
            let sample = self.since(sent_at).clamp(1, ROUND_TRIP_MS_MAX);
            let before = self.timers.round_trip_ms;
            self.timers.round_trip_ms = if sample > before {
                (before + sample).div_ceil(2)
            } else {
                (before * 7 + sample).div_ceil(8)
            };
        }
    }

    /// Returns the lowest queued message number from `from` on, or the next unused number if there
    /// is none.
    pub(super) fn lowest(&mut self, from: Number) -> Number {
        let next = self.outbox.next_number();
        self.outbox.find(from).map_or(next, |entry| entry.number)
    }

    /// Advances `base` past all messages that are acknowledged or no longer in the outbox.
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
        // Stop timing a message below `base`, because it gets no further acknowledgement.
        self.timers.rtt_probe.take_if(|(number, _)| *number < to);
    }

    /// Finds the message in flight whose number has this low byte.
    pub(super) fn in_flight(&mut self, low_byte: u8) -> Option<Entry> {
        let number = self.marks.base + u32::from(low_byte.wrapping_sub(self.marks.base as u8));
        let entry = self.outbox.find(number)?;
        (entry.number == number && number < self.marks.sent_to).then_some(entry)
    }

    /// Whether a message is acknowledged, but stays in the outbox until it reaches a higher level.
    pub(super) fn is_stored(&self, number: Number) -> bool {
        let bit = number.wrapping_sub(self.marks.base);
        self.marks
            .stored
            .checked_shr(bit)
            .is_some_and(|bits| bits & 1 != 0)
    }

    /// Whether a message or SKIP is awaiting its acknowledgement.
    pub(super) fn has_unanswered(&self) -> bool {
        self.marks.base < self.marks.sent_to || self.skipping_to.is_some()
    }

    /// Returns the milliseconds until the next PING. It serves as a keep-alive, and polls for the
    /// progress of messages that wait for central.
    pub(super) fn until_ping(&mut self) -> u32 {
        let awaits_central = self.lowest(0) < self.marks.base || self.marks.stored != 0;
        let since = self.since(if awaits_central {
            self.timers.pong_at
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
