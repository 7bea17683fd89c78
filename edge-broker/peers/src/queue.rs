//! The messages that wait to be sent on one lane of a link.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;

/// The send queue of one lane. While there is no link it is closed: it is empty and refuses
/// messages.
pub(crate) struct Queue {
    bytes_max: usize,
    /// The limit for large messages, if they are counted apart from the others.
    large_bytes_max: Option<usize>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_open: bool,
    messages: VecDeque<Bytes>,
    /// The size of the queued messages, including those that are being written.
    bytes: usize,
    /// The same for the messages that are counted as large, which `bytes` excludes.
    large_bytes: usize,
    writer: Option<Waker>,
    /// The tasks that are waiting for free capacity.
    senders: Vec<Waker>,
}

/// Messages that are written together have about this size.
const GATHERED_BYTES: usize = 256 << 10;
/// Memory that a message takes beside its bytes, so that empty ones count, too.
const OVERHEAD_BYTES: usize = 64;
/// A message above this size is large.
const LARGE_BYTES: usize = 16 << 10;

fn cost(message: &Bytes) -> usize {
    message.len() + OVERHEAD_BYTES
}

impl Queue {
    /// Creates a closed queue. Once opened, it accepts messages until `bytes_max` are queued.
    /// With `large_bytes_max`, large messages have that limit instead, and displace no small ones.
    pub fn new(bytes_max: usize, large_bytes_max: Option<usize>) -> Queue {
        Queue {
            bytes_max,
            large_bytes_max,
            state: Mutex::default(),
        }
    }

    /// Opens the queue for a new link, or closes it. Either way it is empty then.
    pub fn reset(&self, is_open: bool) {
        let mut state = self.state();
        let before = mem::take(&mut *state);
        state.is_open = is_open;
        drop(state);
        before.senders.into_iter().for_each(Waker::wake);
    }

    /// Appends a message. Returns `false` if there is no link or the queue is full.
    pub fn push(&self, message: Bytes) -> bool {
        let mut state = self.state();
        let is_open = state.is_open;
        let (bytes, bytes_max) = self.count_for(&message, &mut state);
        if !is_open || *bytes >= bytes_max {
            return false;
        }
        *bytes += cost(&message);
        state.messages.push_back(message);
        let writer = state.writer.take();
        drop(state);
        if let Some(writer) = writer {
            writer.wake();
        }
        true
    }

    /// The count that a message belongs to, and its limit.
    fn count_for<'s>(&self, message: &Bytes, state: &'s mut State) -> (&'s mut usize, usize) {
        match self.large_bytes_max {
            Some(bytes_max) if message.len() > LARGE_BYTES => (&mut state.large_bytes, bytes_max),
            _ => (&mut state.bytes, self.bytes_max),
        }
    }

    /// Waits for messages and takes at least one. They count towards the limit until they are
    /// passed to `wrote`.
    pub async fn take(&self) -> Vec<Bytes> {
        poll_fn(|cx| {
            let mut state = self.state();
            let (mut taken, mut bytes) = (Vec::new(), 0);
            while let Some(message) = state.messages.pop_front() {
                bytes += message.len();
                taken.push(message);
                if bytes >= GATHERED_BYTES {
                    break;
                }
            }
            if taken.is_empty() {
                state.writer = Some(cx.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(taken)
        })
        .await
    }

    /// Records that these messages are in flight.
    pub fn wrote(&self, messages: &[Bytes]) {
        let mut state = self.state();
        for message in messages {
            *self.count_for(message, &mut state).0 -= cost(message);
        }
        if state.bytes < self.bytes_max {
            let senders = mem::take(&mut state.senders);
            drop(state);
            senders.into_iter().for_each(Waker::wake);
        }
    }

    /// Waits until `push` would take a small message, or the link has ended. This is cancel-safe.
    pub async fn wait_for_capacity(&self) {
        poll_fn(|cx| self.poll_capacity(cx)).await;
    }

    fn poll_capacity(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state();
        if !state.is_open || state.bytes < self.bytes_max {
            return Poll::Ready(());
        }
        if !state
            .senders
            .iter()
            .any(|waker| waker.will_wake(cx.waker()))
        {
            state.senders.push(cx.waker().clone());
        }
        Poll::Pending
    }

    fn state(&self) -> MutexGuard<'_, State> {
        base::lock(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use smol::future::{block_on, poll_once, zip};

    use super::*;
    use crate::Lane;

    #[test]
    fn a_full_queue_refuses_until_messages_have_left() {
        let queue = Queue::new(1000, None);
        let message = Bytes::from(vec![7; 900]);
        assert!(!queue.push(message.clone()), "there is no link");
        queue.reset(true);
        let pushed = [1, 2, 3].map(|_| queue.push(message.clone()));
        assert_eq!(pushed, [true, true, false]);
        block_on(async {
            assert!(poll_once(queue.wait_for_capacity()).await.is_none());
            let taken = queue.take().await;
            assert_eq!((taken.len(), queue.push(message.clone())), (2, false));
            queue.wrote(&taken);
            assert!(poll_once(queue.wait_for_capacity()).await.is_some());
            assert!(queue.push(message.clone()));
        });
    }

    #[test]
    fn pictures_on_the_live_lane_leave_its_space_to_small_messages() {
        let queue = Queue::new(Lane::Live.queue_bytes_max(), Lane::Live.large_bytes_max());
        queue.reset(true);
        let picture = Bytes::from(vec![7; 900_000]);
        assert_eq!((0..9).filter(|_| queue.push(picture.clone())).count(), 5);
        assert!((0..1000).all(|_| queue.push(Bytes::from_static(b"open"))));
        queue.wrote(&block_on(queue.take()));
        assert!(queue.push(picture));
    }

    #[test]
    fn empty_messages_fill_it_too() {
        let queue = Queue::new(1000, None);
        queue.reset(true);
        let taken = (0..1000).filter(|_| queue.push(Bytes::new())).count();
        assert_eq!(taken, 16);
    }

    #[test]
    fn closing_the_queue_wakes_waiting_senders() {
        let queue = Queue::new(1, None);
        queue.reset(true);
        assert!(queue.push(Bytes::from_static(b"x")));
        block_on(async {
            zip(queue.wait_for_capacity(), async { queue.reset(false) }).await;
            assert!(!queue.push(Bytes::new()));
            assert!(poll_once(queue.take()).await.is_none());
        });
    }
}
