//! A turn of the thread `doors`: the time in which it collects requests that can share a commit.
//!
//! A turn normally ends before the sockets are next polled. It is extended as long as several
//! requests arrive between two polls, because more are then likely to follow. A turn never waits
//! for a socket, so a lone client is not delayed.

use std::task::Waker;
use std::time::{Duration, Instant};

/// After this time, a turn ends at the next poll of the sockets.
const TURN_TIME_MAX: Duration = Duration::from_millis(4);

/// The wakers that wait for the end of the turn.
#[derive(Default)]
pub(super) struct Turn {
    /// The distinct wakers, normally one per door.
    wakers: Vec<Waker>,
    /// The calls of `add` since the last check of the sockets.
    calls: usize,
    begun: Option<Instant>,
}

impl Turn {
    pub(super) fn add(&mut self, waker: &Waker) {
        self.calls += 1;
        if !self.wakers.iter().any(|stored| stored.will_wake(waker)) {
            self.wakers.push(waker.clone());
        }
    }

    /// Called after a run of tasks that began at `since`. Returns the wakers if the turn ends, or
    /// `None` if it continues.
    pub(super) fn end(&mut self, since: Instant) -> Option<Vec<Waker>> {
        let begun = *self.begun.get_or_insert(since);
        let continues = std::mem::take(&mut self.calls) > 1 && since < begun + TURN_TIME_MAX;
        (!continues).then(|| std::mem::take(self).wakers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many polls of the sockets, a millisecond apart, a turn outlasts.
    fn looks(calls: &[usize]) -> Option<usize> {
        let mut turn = Turn::default();
        let mut now = Instant::now();
        calls.iter().position(|calls| {
            (0..*calls).for_each(|_| turn.add(Waker::noop()));
            now += Duration::from_millis(1);
            turn.end(now).is_some_and(|wakers| !wakers.is_empty())
        })
    }

    #[test]
    fn a_turn_is_extended_only_while_several_requests_arrive_and_up_to_a_limit() {
        assert_eq!(looks(&[1, 9]), Some(0));
        assert_eq!(looks(&[9, 2, 0, 9]), Some(2));
        assert_eq!(looks(&[9; 100]), Some(4));
    }
}
