//! Moving bytes between the client and a line, blocking or async.

use core::fmt;
use core::future::{Future, poll_fn};
use core::pin::pin;
use core::task::Poll;

use embedded_io::{Read, ReadReady, Write, WriteReady};

use super::Client;
use crate::outbox::Outbox;

/// Time that `next_wakeup` gives a line which `drive_async` had to wait for. The largest frame
/// takes 4.3 s at 9,600 baud.
pub(super) const STALL_MS: u64 = 5000;

/// An error of the line. The client loses no message by it.
///
/// A connection is of no more use after it: connect again, then call `Client::connect`. A UART
/// reports noise in this way, as a framing error or an overrun. Just go on driving it: the frame
/// that was hit is sent again.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineError<E> {
    /// The other end closed it.
    Closed,
    /// The driver says so.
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
    /// Takes the bytes that came and sends what is due.
    ///
    /// Call it when bytes came, after `publish`, and at `next_wakeup`. It never waits for bytes to
    /// come, but the line's `write` may wait for room; [`Client::try_drive`] avoids that, too.
    /// Neither calls `flush`, which on TCP waits for the other end. Call it yourself if your line
    /// holds bytes back, and before the device sleeps.
    pub fn drive<L>(&mut self, line: &mut L, now_ms: u64) -> Result<(), LineError<L::Error>>
    where
        L: Read + ReadReady + Write,
    {
        self.exchange(line, now_ms, |_| Ok(true))
    }

    /// Like [`Client::drive`], but it never waits: it writes only while the line has room.
    ///
    /// The rest follows with the next call, and until then `next_wakeup` says "now".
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
        has_room: impl Fn(&mut L) -> Result<bool, L::Error>,
    ) -> Result<(), LineError<L::Error>> {
        let read = self.read_from(line, now_ms);
        if matches!(read, Err(LineError::Closed)) {
            return read;
        }
        // A UART that reports noise at every call can still send.
        loop {
            let bytes = self.transmit(now_ms);
            if bytes.is_empty() {
                return read;
            }
            let written = has_room(line).and_then(|has_room| match has_room {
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

    /// Sends what is due, then waits for bytes. It returns when `timer` ends at the latest, also
    /// if the line takes nothing.
    ///
    /// `clock` tells the milliseconds; let the timer end at `next_wakeup`, or earlier for work of
    /// your own. The timer drops the line's `read`, `write` or `flush` midway, and so does dropping
    /// this future. If the line loses or doubles bytes by that, their frame is sent again.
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
        let sent = first(self.write_to(line, &clock), timer.as_mut()).await;
        self.session.is_stalled = sent.is_none() && !self.outgoing.unsent().is_empty();
        // After a stall the timer is too long for the answers to what has just been sent.
        let may_wait = sent.transpose()?.is_some() && !was_stalled;
        let rest_of_timer = async {
            if may_wait {
                timer.await;
            }
        };
        let mut chunk = [0; 64];
        let came = first(line.read(&mut chunk), rest_of_timer).await;
        match came.transpose()? {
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
            // The session is over, and `transmit` begins a new one only when nothing waits.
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

/// Output of `work`, or nothing if the timer ends first.
async fn first<W: Future>(work: W, timer: impl Future<Output = ()>) -> Option<W::Output> {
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
