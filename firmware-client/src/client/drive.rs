//! Transfers bytes between the client and a line, such as a UART or a TCP connection, with blocking
//! or async I/O.

use core::fmt;
use core::future::{Future, poll_fn};
use core::pin::pin;
use core::task::Poll;

use embedded_io::{Read, ReadReady, Write, WriteReady};

use super::Client;
use crate::outbox::Outbox;

/// The delay that `next_wakeup` allows after a write in `drive_async` has stalled. The largest
/// frame takes 4.3 s at 9,600 baud.
pub(super) const STALL_MS: u64 = 5000;

/// An I/O error on the line. It never causes the client to lose a message.
///
/// If the line is a connection, reconnect and then call `Client::connect`. A UART reports noise
/// this way, as a framing error or an overrun. In that case keep calling `drive`, and the damaged
/// frame is retransmitted.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineError<E> {
    /// The other end closed the connection.
    Closed,
    /// The driver returned an error.
    Driver(E),
}

impl<E> From<E> for LineError<E> {
    fn from(error: E) -> Self {
        Self::Driver(error)
    }
}

impl<E: fmt::Display> fmt::Display for LineError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the other end closed the line: connect again"),
            Self::Driver(error) => write!(f, "the driver of the line failed: {error}"),
        }
    }
}

impl<E: core::error::Error> core::error::Error for LineError<E> {}

impl<O: Outbox, const FRAME: usize, const TOPICS: usize> Client<'_, O, FRAME, TOPICS> {
    /// Reads the available bytes and sends any frames that are due.
    ///
    /// Call this when bytes arrive, after `publish`, and at `next_wakeup`. It never blocks on
    /// reading, but the line's `write` may block if its buffer is full. [`Client::try_drive`]
    /// avoids that too. Neither calls `flush`, which on TCP waits for the other end. Flush the line
    /// yourself if it buffers writes, and before the device sleeps.
    pub fn drive<L>(&mut self, line: &mut L, now_ms: u64) -> Result<(), LineError<L::Error>>
    where
        L: Read + ReadReady + Write,
    {
        self.exchange(line, now_ms, |_| Ok(true))
    }

    /// Like [`Client::drive`], but never blocks, because it writes only while the line is ready.
    ///
    /// Any remaining bytes are sent by the next call. Until then, `next_wakeup` returns the current
    /// time.
    pub fn try_drive<L>(&mut self, line: &mut L, now_ms: u64) -> Result<(), LineError<L::Error>>
    where
        L: Read + ReadReady + Write + WriteReady,
    {
        self.exchange(line, now_ms, L::write_ready)
    }

    fn exchange<L: Read + ReadReady + Write>(
        &mut self,
        line: &mut L,
        now_ms: u64,
        is_writable: impl Fn(&mut L) -> Result<bool, L::Error>,
    ) -> Result<(), LineError<L::Error>> {
        let read = self.read_from(line, now_ms);
        if matches!(read, Err(LineError::Closed)) {
            return read;
        }
        // Write even after a read error, because a UART that keeps reporting noise can still send.
        loop {
            let bytes = self.transmit(now_ms);
            if bytes.is_empty() {
                return read;
            }
            let written = is_writable(line).and_then(|is_writable| match is_writable {
                true => line.write(bytes),
                false => Ok(0),
            });
            match written {
                Ok(0) => return read,
                Ok(len) => self.sent(len),
                Err(error) => return read.and(Err(error.into())),
            }
        }
    }

    fn read_from<L: Read + ReadReady>(
        &mut self,
        line: &mut L,
        now_ms: u64,
    ) -> Result<(), LineError<L::Error>> {
        let mut chunk = [0; 32];
        while line.read_ready()? {
            let len = line.read(&mut chunk)?;
            if len == 0 {
                return Err(LineError::Closed);
            }
            self.receive(chunk.get(..len).unwrap_or_default(), now_ms);
        }
        Ok(())
    }

    /// Sends any frames that are due, and then waits for incoming bytes. Returns at the latest when
    /// `timer` fires, even if the write is blocked.
    ///
    /// `clock` returns the time in milliseconds. Set the timer to `next_wakeup`, or earlier if you
    /// have other work. When the timer fires or this future is dropped, the line's `read`, `write`
    /// or `flush` is cancelled. If that loses or duplicates bytes, the affected frame is
    /// retransmitted.
    pub async fn drive_async<L, T>(
        &mut self,
        line: &mut L,
        clock: impl Fn() -> u64,
        timer: T,
    ) -> Result<(), LineError<L::Error>>
    where
        L: embedded_io_async::Read + embedded_io_async::Write,
        T: Future<Output = ()>,
    {
        let mut timer = pin!(timer);
        let was_stalled = self.session.is_stalled;
        let sent = with_timer(self.write_to(line, &clock), timer.as_mut()).await;
        self.session.is_stalled = sent.is_none() && !self.outgoing.unsent().is_empty();
        // After a stall, the timer is based on `STALL_MS`, which is too long to wait for responses
        // to what was just sent.
        let may_wait = sent.transpose()?.is_some() && !was_stalled;
        let rest_of_timer = async {
            if may_wait {
                timer.await;
            }
        };
        let mut chunk = [0; 64];
        let received = with_timer(line.read(&mut chunk), rest_of_timer).await;
        match received.transpose()? {
            Some(0) => return Err(LineError::Closed),
            Some(len) => self.receive(chunk.get(..len).unwrap_or_default(), clock()),
            None => {}
        }
        Ok(())
    }

    async fn write_to<L: embedded_io_async::Write>(
        &mut self,
        line: &mut L,
        clock: impl Fn() -> u64,
    ) -> Result<(), L::Error> {
        self.session.now_ms = clock();
        if self.session.is_stalled && self.is_open() && self.session.until_lost() == 0 {
            // The session has timed out, and `transmit` starts a new one only once the buffer is
            // empty.
            self.outgoing.clear();
        }
        loop {
            let bytes = self.transmit(clock());
            if bytes.is_empty() {
                break;
            }
            match line.write(bytes).await? {
                0 => break,
                len => self.sent(len),
            }
        }
        line.flush().await
    }
}

/// Returns the output of `work`, or `None` if `timer` fires first.
async fn with_timer<W: Future>(work: W, timer: impl Future<Output = ()>) -> Option<W::Output> {
    let (mut work, mut timer) = (pin!(work), pin!(timer));
    poll_fn(|context| {
        if let Poll::Ready(output) = work.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }
        timer.as_mut().poll(context).map(|()| None)
    })
    .await
}

#[cfg(test)]
mod tests;
