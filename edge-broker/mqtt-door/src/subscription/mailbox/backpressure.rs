//! Backpressure at QoS 0: publishers pause while a subscriber works off a burst.
//!
//! A pause begins when the live messages in a mailbox exceed `CROWDED_BYTES`, and ends when half of
//! that is left. One slow subscriber must not slow down a whole plant, so pauses are limited to one
//! second each, and to a tenth of the time in the long run. Beyond these limits the publishers
//! continue and the mailbox sheds messages.

use std::time::{Duration, Instant};

use smol::channel::{Receiver, Sender, bounded};

use super::{CROWDED_BYTES, Contents, LARGE_BYTES_MAX, Mailbox, QUEUE_BYTES_MAX};

/// The longest pause. A subscriber that needs more has stalled.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// This much of each pause is attributed to the gateway's own latency and adds no debt.
const FREE_PAUSE: Duration = Duration::from_millis(10);
/// Each pause adds this multiple of its length to a debt, which shrinks as time passes.
const DEBT_FACTOR: u32 = 10;
/// No pause begins while the debt exceeds this. A burst can therefore delay its publishers by about
/// five seconds in total.
const DEBT_MAX: Duration = Duration::from_secs(50);
/// The debt after a stall: a minute passes before the next pause.
const STALL_DEBT: Duration = Duration::from_secs(110);
/// The capacity for small live messages during a pause. It is larger because each publisher only
/// learns of the pause by delivering one more message.
const PAUSED_BYTES_MAX: usize = 8 * QUEUE_BYTES_MAX;

/// The pauses that one subscriber causes.
pub(super) struct Backpressure {
    pause: Option<Pause>,
    /// Whether a pause timed out and the subscriber has not caught up since.
    is_stalled: bool,
    /// The debt is paid off at this time.
    debt_until: Instant,
}

struct Pause {
    since: Instant,
    /// Nothing is ever sent: publishers wake when the channel closes.
    channel: (Sender<()>, Receiver<()>),
}

/// The end of a pause, for a publisher to wait for.
pub(crate) struct PauseEnd {
    closed: Receiver<()>,
    until: Instant,
}

impl PauseEnd {
    pub(crate) async fn wait(self) {
        let left = self.until.saturating_duration_since(Instant::now());
        base::within(left, self.closed.recv()).await;
    }
}

impl Backpressure {
    fn new(now: Instant) -> Backpressure {
        Backpressure {
            pause: None,
            is_stalled: false,
            debt_until: now,
        }
    }

    /// Starts or joins a pause when the mailbox is backed up. Returns `None` if publishers should
    /// not wait for this subscriber now.
    fn pause(&mut self, now: Instant) -> Option<PauseEnd> {
        let is_over = |pause: &mut Pause| now >= pause.since + PAUSE_MAX;
        if self.pause.take_if(is_over).is_some() {
            self.is_stalled = true;
            self.debt_until = now + STALL_DEBT;
        }
        if self.is_stalled || self.debt_until > now + DEBT_MAX {
            return None;
        }
        let pause = self.pause.get_or_insert_with(|| Pause {
            since: now,
            channel: bounded(1),
        });
        Some(PauseEnd {
            closed: pause.channel.1.clone(),
            until: pause.since + PAUSE_MAX,
        })
    }

    /// Ends the pause because the subscriber has caught up, and adds it to the debt.
    fn resume(&mut self, now: impl FnOnce() -> Instant) {
        self.is_stalled = false;
        if let Some(pause) = self.pause.take() {
            let now = now();
            let length = (now - pause.since).min(PAUSE_MAX);
            let debt = length.saturating_sub(FREE_PAUSE) * DEBT_FACTOR;
            self.debt_until = self.debt_until.max(now) + debt;
        }
    }
}

impl Mailbox {
    /// The pause that a publisher has to make after it found the mailbox backed up, if any.
    pub(crate) fn pause_publishers(&self) -> Option<PauseEnd> {
        let mut contents = self.lock();
        let now = Instant::now();
        if contents.live_bytes() <= CROWDED_BYTES {
            return None;
        }
        let new = || Box::new(Backpressure::new(now));
        contents.backpressure.get_or_insert_with(new).pause(now)
    }
}

impl Contents {
    /// Ends a pause if enough live messages have left.
    pub(super) fn relieve_publishers(&mut self) {
        if self.live_bytes() <= CROWDED_BYTES / 2
            && let Some(backpressure) = &mut self.backpressure
        {
            backpressure.resume(Instant::now);
        }
    }

    /// Returns the capacity for large live messages, in bytes. A stalled subscriber gets little,
    /// because old pictures would only delay its newer messages.
    pub(super) fn large_bytes_max(&self) -> usize {
        match &self.backpressure {
            Some(one) if one.is_stalled => QUEUE_BYTES_MAX,
            _ => LARGE_BYTES_MAX,
        }
    }

    /// Returns the capacity for small live messages, in bytes.
    pub(super) fn live_bytes_max(&self) -> usize {
        match &self.backpressure {
            Some(one) if one.pause.is_some() => PAUSED_BYTES_MAX,
            _ => QUEUE_BYTES_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seconds that publishers wait in ten minutes for a subscriber whose pauses are this long.
    fn waited_s(length: Duration) -> u64 {
        let start = Instant::now();
        let mut backpressure = Backpressure::new(start);
        let mut now = start;
        let mut waited = Duration::ZERO;
        while now < start + Duration::from_secs(600) {
            let relief = backpressure.pause(now);
            let has_run_out = relief.is_some() && length > PAUSE_MAX;
            waited += relief.map_or(Duration::ZERO, |relief| length.min(relief.until - now));
            now += length;
            if has_run_out {
                assert!(backpressure.pause(now).is_none());
            }
            backpressure.resume(|| now);
        }
        waited.as_secs()
    }

    #[test]
    fn only_a_fast_subscriber_sets_the_pace_of_its_publishers_for_long() {
        assert_eq!(waited_s(FREE_PAUSE), 600);
        assert!((60..70).contains(&waited_s(Duration::from_millis(500))));
        assert!((5..=10).contains(&waited_s(Duration::from_secs(3))));
    }

    #[test]
    fn a_subscriber_that_never_reads_causes_one_pause() {
        let start = Instant::now();
        let mut backpressure = Backpressure::new(start);
        let is_paused = |s: &u64| {
            backpressure
                .pause(start + Duration::from_secs(*s))
                .is_some()
        };
        assert_eq!((0..1000).filter(is_paused).count(), 1);
    }
}
