//! Backpressure at QoS 0: publishers pause while a subscriber works off a burst.
//!
//! A pause begins when the live messages in a mailbox pass `CROWDED_BYTES`, and ends when half of
//! that is left. It must not let one slow subscriber set the pace of a plant, so it has two limits:
//! a second at a time, and a tenth of the time in the long run. Beyond them the publishers go on,
//! and the mailbox sheds.

use std::time::{Duration, Instant};

use smol::channel::{Receiver, Sender, bounded};

use super::{CROWDED_BYTES, Contents, Mailbox, QUEUE_BYTES_MAX};

/// The longest pause. A subscriber that needs more has stalled.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A pause that ends so soon is the time that the gateway itself needs, and costs nothing.
const FREE_PAUSE: Duration = Duration::from_millis(10);
/// Each pause adds this multiple of its length to a debt, which time pays off.
const DEBT_FACTOR: u32 = 10;
/// No pause begins with more debt. So a burst may make its publishers wait for about five seconds.
const DEBT_MAX: Duration = Duration::from_secs(50);
/// The debt after a stall: a minute passes before the next pause.
const STALL_DEBT: Duration = Duration::from_secs(110);
/// Room for live messages during a pause: each publisher learns of it by one more message.
const PAUSED_BYTES_MAX: usize = 8 * QUEUE_BYTES_MAX;

/// The pauses that one subscriber causes.
pub(super) struct Backpressure {
    pause: Option<Pause>,
    /// A pause ran out, and the subscriber has not caught up since.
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
pub(crate) struct Relief {
    closed: Receiver<()>,
    until: Instant,
}

impl Relief {
    pub(crate) async fn wait(self) {
        let left = self.until.saturating_duration_since(Instant::now());
        door::within(left, self.closed.recv()).await;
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

    /// The mailbox is backed up. `None` means that publishers do not wait for this subscriber now.
    fn pause(&mut self, now: Instant) -> Option<Relief> {
        if self
            .pause
            .take_if(|pause| now >= pause.since + PAUSE_MAX)
            .is_some()
        {
            (self.is_stalled, self.debt_until) = (true, now + STALL_DEBT);
        }
        if self.is_stalled || self.debt_until > now + DEBT_MAX {
            return None;
        }
        let pause = self.pause.get_or_insert_with(|| Pause {
            since: now,
            channel: bounded(1),
        });
        Some(Relief {
            closed: pause.channel.1.clone(),
            until: pause.since + PAUSE_MAX,
        })
    }

    /// The subscriber has caught up.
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
    pub(crate) fn pause_publishers(&self) -> Option<Relief> {
        let (mut contents, now) = (self.lock(), Instant::now());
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

    /// Returns the capacity for live messages, in bytes.
    pub(super) fn live_bytes_max(&self) -> usize {
        match self
            .backpressure
            .as_ref()
            .is_some_and(|one| one.pause.is_some())
        {
            true => PAUSED_BYTES_MAX,
            false => QUEUE_BYTES_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seconds that publishers wait in ten minutes for a subscriber whose pauses are this long.
    fn waited_s(length: Duration) -> u64 {
        let start = Instant::now();
        let (mut backpressure, mut now) = (Backpressure::new(start), start);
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
