//! Transfers the log to a gateway that lacks it, over the lane `Copy` of the links.
//!
//! ```text
//! 7, request  ─▶ a member reads a piece of its log
//! 7, response ◀─┘
//! ```
//! One request is in flight at a time. The lane has the lowest priority, so devices notice nothing.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::{background, lock, within};
use bytes::Bytes;
use edge_site::Site;
use edge_site::copy::{CopyAnswer, CopyRequest};
use peers::{Event, Lane, Links};
use serde::{Deserialize, Serialize};
use smol::channel::{Receiver, Sender, bounded};

use super::protocol::{decode, encode};

/// The capacity of the message queues. Further messages are dropped, and the request is repeated.
const MESSAGES_MAX: usize = 8;
/// The timeout after which a response is considered lost.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request waits for a link.
const LINK_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
enum Message {
    #[serde(rename = "Question")]
    Request(CopyRequest),
    Answer(CopyAnswer),
}

type Numbered = (u64, Message);

/// Both ends of a channel.
type Ends<T> = (Sender<T>, Receiver<T>);

/// Tracks which gateways are linked, and queues their messages on the `Copy` lane.
pub struct LogTransfers {
    linked: Mutex<BTreeSet<u64>>,
    arrivals: (Sender<()>, Receiver<()>),
    messages: Ends<(u64, Bytes)>,
    answers: Ends<(u64, CopyAnswer)>,
}

impl Default for LogTransfers {
    fn default() -> LogTransfers {
        LogTransfers {
            linked: Mutex::default(),
            arrivals: bounded(1),
            messages: bounded(MESSAGES_MAX),
            answers: bounded(MESSAGES_MAX),
        }
    }
}

impl LogTransfers {
    /// Takes note of an event of a link.
    pub fn handle_peer_message(&self, event: &Event) {
        match event {
            Event::Up { peer } => {
                lock(&self.linked).insert(*peer);
                // If the channel is full, a wake-up is already pending.
                let _ = self.arrivals.0.try_send(());
            }
            Event::Down { peer } => drop(lock(&self.linked).remove(peer)),
            Event::Message {
                peer,
                lane: Lane::Copy,
                message,
            } => drop(self.messages.0.try_send((*peer, message.clone()))),
            Event::Message { .. } => {}
        }
    }

    /// Serves requests from the log of `site`, and passes responses on to the `LogFetcher`. Runs
    /// until it is dropped.
    pub async fn run(&self, site: Option<&Site>, links: &Links) {
        while let Ok((peer, message)) = self.messages.1.recv().await {
            let decoded = background::unblock(move || decode::<Numbered>(&message));
            match decoded.await {
                Some((number, Message::Answer(answer))) => {
                    // If the queue is full, the response is late and no longer awaited.
                    let _ = self.answers.0.try_send((number, answer));
                }
                Some((number, Message::Request(request))) => {
                    if let Some(site) = site {
                        let answer = Message::Answer(site.copy_piece(request).await);
                        send_message(links, peer, (number, answer)).await;
                    }
                }
                None => {}
            }
        }
    }
}

/// Sends a message on the `Copy` lane. Returns `false` if it was dropped.
async fn send_message(links: &Links, peer: u64, message: Numbered) -> bool {
    let message = background::unblock(move || Bytes::from(encode(&message))).await;
    links.ready(peer, Lane::Copy).await;
    links.send(peer, Lane::Copy, message)
}

/// Asks the others for pieces of the log.
pub struct LogFetcher {
    links: Arc<Links>,
    transfers: Arc<LogTransfers>,
    next: AtomicU64,
    /// The gateway that was asked last.
    from: AtomicU64,
    mbit_max: u64,
}

impl LogFetcher {
    /// Creates a fetcher that is limited to `mbit_max` megabits per second. 0 means no limit.
    pub fn new(links: Arc<Links>, transfers: Arc<LogTransfers>, mbit_max: u64) -> LogFetcher {
        LogFetcher {
            links,
            transfers,
            next: AtomicU64::new(1),
            from: AtomicU64::new(0),
            mbit_max,
        }
    }

    /// Asks a gateway that is linked. If it has no answer, the next request goes to another one.
    pub async fn ask(&self, request: CopyRequest) -> Option<CopyAnswer> {
        let from = self.gateway().await?;
        let started = Instant::now();
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let answered = async {
            if !send_message(&self.links, from, (number, Message::Request(request))).await {
                return None;
            }
            loop {
                match self.transfers.answers.1.recv().await.ok()? {
                    (answered, answer) if answered == number => return Some(answer),
                    _ => {}
                }
            }
        };
        let answer = within(RESPONSE_TIMEOUT, answered).await.flatten();
        match &answer {
            None | Some(CopyAnswer::NotNow) => self.turn_to_next(from),
            Some(answer) => self.throttle(started, answer).await,
        }
        answer
    }

    /// Chooses the gateway to fetch from: the same as last time if it is still linked, or else the
    /// next one.
    async fn gateway(&self) -> Option<u64> {
        let choose = || {
            let linked = lock(&self.transfers.linked);
            let last = self.from.load(Ordering::Relaxed);
            linked
                .range(last..)
                .next()
                .or_else(|| linked.first())
                .copied()
        };
        let mut chosen = choose();
        if chosen.is_none() {
            within(LINK_TIMEOUT, self.transfers.arrivals.1.recv()).await;
            chosen = choose();
        }
        chosen.inspect(|chosen| self.from.store(*chosen, Ordering::Relaxed))
    }

    fn turn_to_next(&self, from: u64) {
        self.from.store(from.wrapping_add(1), Ordering::Relaxed);
    }

    /// Sleeps long enough to stay within `site.copy_mbit_max`.
    async fn throttle(&self, started: Instant, answer: &CopyAnswer) {
        let bits = 8 * encode(answer).len() as u64;
        if let Some(least_us) = bits.checked_div(self.mbit_max) {
            let least = Duration::from_micros(least_us);
            smol::Timer::after(least.saturating_sub(started.elapsed())).await;
        }
    }
}
