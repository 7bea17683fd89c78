//! The socket of a client. It is read and written in steps, so that a stall is noticed.

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use door::Stream;
use kafka_wire::protocol::ProtocolError;
use smol::future::{or, yield_now};
use smol::io::{AsyncReadExt, BufReader};

use super::budget::Budget;
use super::client::Closed;

/// While others wait for memory, its holder has to move so many bytes in a second.
pub(super) const STEP_BYTES: usize = 64 << 10;
const STEP: Duration = Duration::from_secs(1);

/// Without others it has so long for them.
const STEP_MAX: Duration = Duration::from_secs(60);

/// The socket, with a small buffer for reading.
pub(super) type Socket = BufReader<Stream>;

/// The rest of a request that is read while it is handled.
pub(super) struct Body<'s> {
    pub socket: &'s mut Socket,
    /// The budget of which the request holds a part.
    pub budget: Budget,
    /// Bytes that were read and are not taken yet.
    pub read: Bytes,
    pub unread_bytes: usize,
}

impl Body<'_> {
    /// The bytes that are not taken yet.
    pub fn bytes_left(&self) -> usize {
        self.read.len() + self.unread_bytes
    }

    /// The next bytes. The caller has memory for them.
    pub async fn take(&mut self, count: usize) -> Result<Bytes, Closed> {
        let mut taken = BytesMut::with_capacity(count);
        while taken.len() < count {
            taken.extend_from_slice(&self.next(count - taken.len()).await?);
        }
        Ok(taken.freeze())
    }

    /// Passes over the next bytes.
    pub async fn skip(&mut self, mut count: usize) -> Result<(), Closed> {
        while count > 0 {
            count -= self.next(count).await?.len();
        }
        Ok(())
    }

    /// At least one byte, and at most `count_max`.
    async fn next(&mut self, count_max: usize) -> Result<Bytes, Closed> {
        if self.bytes_left() == 0 {
            return Err(ProtocolError::Malformed("a field is cut short".to_owned()).into());
        }
        if self.read.is_empty() {
            // A fast client never makes a read wait, and the others need their turn.
            yield_now().await;
            let mut step = vec![0; self.unread_bytes.min(STEP_BYTES)];
            in_step(Some(&self.budget), self.socket.read_exact(&mut step)).await?;
            self.unread_bytes -= step.len();
            self.read = step.into();
        }
        Ok(self.read.split_to(count_max.min(self.read.len())))
    }
}

/// Waits for a step of reading or writing. Its bytes hold a part of `budget` meanwhile.
pub(super) async fn in_step(
    budget: Option<&Budget>,
    step: impl Future<Output = std::io::Result<()>>,
) -> Result<(), Closed> {
    let stalled = async {
        let begun = Instant::now();
        loop {
            smol::Timer::after(STEP).await;
            if budget.is_some_and(Budget::is_wanted) || begun.elapsed() >= STEP_MAX {
                let what = "it stalls in the middle of a request or an answer";
                return Err(Closed::For(what, String::new()));
            }
        }
    };
    or(async { Ok(step.await?) }, stalled).await
}
