//! The way to central, which can be cut.
//!
//! A cut is first a black hole, as when a mast goes dark: open connections carry nothing and new
//! ones get no answer. After a while it becomes a refusal, as when the modem gives up: every
//! connection is closed. It is set by `single`, and read by every connection of `central`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use load_generator::lock;
use smol::Timer;

/// How often a waiting connection polls the uplink.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How the way is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum State {
    /// Everything passes.
    #[default]
    Up,
    /// Nothing passes and nothing is closed.
    BlackHole,
    /// Connections are closed at once.
    Refused,
}

/// Handle on the way; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Uplink {
    /// The state, and how many of its changes closed every open connection.
    way: Arc<Mutex<(State, u64)>>,
}

impl Uplink {
    /// Returns the uplink's current state.
    pub fn state(&self) -> State {
        lock(&self.way).0
    }

    /// Changes the uplink's state.
    pub fn set(&self, state: State) {
        let mut way = lock(&self.way);
        let ends_black_hole = way.0 == State::BlackHole && state != State::BlackHole;
        way.1 += u64::from(ends_black_hole || state == State::Refused);
        way.0 = state;
    }

    /// To be taken when a connection opens, for `broken`.
    pub fn breaks(&self) -> u64 {
        lock(&self.way).1
    }

    /// Returns when a connection that opened at `breaks` must be closed: a black hole ended or a
    /// refusal began. Safe to drop at any time.
    pub async fn broken(&self, breaks: u64) {
        while self.breaks() == breaks {
            Timer::after(POLL_INTERVAL).await;
        }
    }

    /// Waits while nothing passes. A connection that opened at `breaks` and must be closed waits
    /// for that: what it carried in a black hole is gone. Safe to drop at any time.
    pub async fn passes(&self, breaks: u64) {
        while *lock(&self.way) != (State::Up, breaks) {
            Timer::after(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{State, Uplink};

    #[test]
    fn the_end_of_a_black_hole_and_a_refusal_close_connections() {
        let uplink = Uplink::default();
        let breaks_after = |state| {
            uplink.set(state);
            uplink.breaks()
        };
        assert_eq!(breaks_after(State::BlackHole), 0);
        assert_eq!(breaks_after(State::Refused), 1);
        assert_eq!(breaks_after(State::Up), 1);
        assert_eq!(breaks_after(State::BlackHole), 1);
        assert_eq!(breaks_after(State::Up), 2);
    }
}
