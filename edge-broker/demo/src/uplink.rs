//! The state of the simulated link to central, which the demo can cut.
//!
//! A cut starts as a black hole, as when a mobile mast fails: open connections carry nothing, and
//! new ones get no answer. It then becomes a refusal, as when the modem gives up, and every
//! connection is closed. `single` sets the state, and every connection in `central` reads it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use load_generator::lock;
use smol::Timer;

/// How often a waiting connection polls the uplink.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The state of the link.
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

/// A shared handle to the link's state. It is cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Uplink {
    /// The state, and how many of its changes closed every open connection.
    shared: Arc<Mutex<(State, u64)>>,
}

impl Uplink {
    /// Returns the uplink's current state.
    pub fn state(&self) -> State {
        lock(&self.shared).0
    }

    /// Changes the uplink's state.
    pub fn set(&self, state: State) {
        let mut shared = lock(&self.shared);
        let ends_black_hole = shared.0 == State::BlackHole && state != State::BlackHole;
        shared.1 += u64::from(ends_black_hole || state == State::Refused);
        shared.0 = state;
    }

    /// How often the link has closed all connections. A new connection saves this value, and passes
    /// it to `broken` and `passes`.
    pub fn breaks(&self) -> u64 {
        lock(&self.shared).1
    }

    /// Waits until a connection that was opened at the count `breaks` must be closed, because a
    /// black hole has ended or a refusal has begun. Cancel-safe.
    pub async fn broken(&self, breaks: u64) {
        while self.breaks() == breaks {
            Timer::after(POLL_INTERVAL).await;
        }
    }

    /// Waits until data may pass on a connection that was opened at the count `breaks`. It never
    /// returns if that connection must be closed, so data sent into a black hole is lost.
    /// Cancel-safe.
    pub async fn passes(&self, breaks: u64) {
        while *lock(&self.shared) != (State::Up, breaks) {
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
