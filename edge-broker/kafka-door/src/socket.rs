//! The socket of a client. It is read and written in steps, so that a stall is noticed.

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use door::Stream;
use kafka_wire::protocol::ProtocolError;
use smol::future::{or, yield_now};
use smol::io::{AsyncReadExt, BufReader};

use super::budget::Budget;
use super::client::Closed;

/// The size of one step. While others wait for memory, a connection that holds some must complete
/// each step within `CONTENDED_TIMEOUT`.
pub(super) const STEP_BYTES: usize = 64 << 10;
const CONTENDED_TIMEOUT: Duration = Duration::from_secs(1);

/// The time limit for a step when nobody is waiting for memory.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The socket, with a small buffer for reading.
pub(super) type Socket = BufReader<Stream>;

/// The rest of a request that is read while it is handled.
pub(super) struct Body<'s> {
    pub socket: &'s mut Socket,
    /// The budget of which the request holds a part.
    pub budget: Budget,
    /// Bytes that have been read from the socket but not yet consumed.
    pub read: Bytes,
    pub unread_bytes: usize,
}

impl Body<'_> {
    /// The number of bytes of the request that have not been consumed.
    pub fn bytes_left(&self) -> usize {
        self.read.len() + self.unread_bytes
    }

    /// Reads the next `count` bytes. The caller must have reserved memory for them.
    pub async fn take(&mut self, count: usize) -> Result<Bytes, Closed> {
        let mut taken = BytesMut::with_capacity(count);
        while taken.len() < count {
            taken.extend_from_slice(&self.next(count - taken.len()).await?);
        }
        Ok(taken.freeze())
    }

    /// Discards the next `count` bytes.
    pub async fn skip(&mut self, mut count: usize) -> Result<(), Closed> {
        while count > 0 {
            count -= self.next(count).await?.len();
        }
        Ok(())
    }

    /// Reads between one and `count_max` bytes.
    async fn next(&mut self, count_max: usize) -> Result<Bytes, Closed> {
        if self.bytes_left() == 0 {
            return Err(ProtocolError::Malformed("a field is cut short".to_owned()).into());
        }
        if self.read.is_empty() {
            // Yield to other tasks, because reads from a fast client would never block.
            yield_now().await;
            let mut step = vec![0; self.unread_bytes.min(STEP_BYTES)];
            unless_stalled(Some(&self.budget), self.socket.read_exact(&mut step)).await?;
            self.unread_bytes -= step.len();
            self.read = step.into();
        }
        Ok(self.read.split_to(count_max.min(self.read.len())))
    }
}

/// Runs one step of reading or writing, and fails if it stalls. `budget` is the budget that the
/// bytes are charged to, if any.
pub(super) async fn unless_stalled(
    budget: Option<&Budget>,
    step: impl Future<Output = std::io::Result<()>>,
) -> Result<(), Closed> {
    let stalled = async {
        let started = Instant::now();
        loop {
            smol::Timer::after(CONTENDED_TIMEOUT).await;
            if budget.is_some_and(Budget::has_waiters) || started.elapsed() >= STEP_TIMEOUT {
                let what = "it stalls in the middle of a request or an answer";
                return Err(Closed::ByGateway(what, String::new()));
            }
        }
    };
    or(async { Ok(step.await?) }, stalled).await
}
