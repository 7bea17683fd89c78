//! Single request-response exchanges between machines that are not, or not yet, members of the same
//! site.
//!
//! ```text
//!  ask ─▶ connection of its own ─▶ request ─▶ RequestHandler: not too many? ─▶ answer
//! ```
//! Each side learns the key of the other. Whether it trusts it is the caller's business.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use base::within;
use bytes::Bytes;
use door::limits::Allowance;
use quinn::Connection;
use smol::future::Boxed;
use smol::lock::Semaphore;

use crate::port::{Caller, Port};
use crate::{Identity, Key, RequestError};

/// The ALPN protocol of join requests, which `Links` answers.
pub const JOIN: &[u8] = b"edge-join/1";
/// The longest request and the longest answer.
pub const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// How many requests are handled concurrently.
const PERMITS: usize = 4;
/// How long a client may take to send its request, and to close the connection after the response.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the reason after a request has failed.
const CLOSE_REASON_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends a request to `HOST:PORT` in the given protocol. Returns that machine's key and its
/// response.
///
/// The request is not sent to a machine whose key differs from `expected`. If the future is dropped
/// or `limit` passes, it is unknown whether the request arrived.
pub async fn ask(
    address: &str,
    expected: Option<Key>,
    identity: &Identity,
    protocol: &[u8],
    request: Bytes,
    limit: Duration,
) -> Result<(Key, Bytes), RequestError> {
    let port = Port::open_to_dial(identity);
    let port = port.map_err(|error| RequestError::Silent(format!("no UDP socket: {error}")))?;
    let work = async {
        let (connection, key) = port.dial(address, protocol, expected).await?;
        if let Some(answer) = exchange(&connection, request).await {
            return Ok((key, answer));
        }
        match within(CLOSE_REASON_TIMEOUT, connection.closed()).await {
            Some(why) => Err(why.into()),
            None => Err(RequestError::Silent("what came is no answer".into())),
        }
    };
    let timed_out = || Err(RequestError::Silent("timed out".into()));
    within(limit, work).await.unwrap_or_else(timed_out)
}

async fn exchange(connection: &Connection, request: Bytes) -> Option<Bytes> {
    let (mut request_stream, mut answer) = connection.open_bi().await.ok()?;
    request_stream.write_chunk(request).await.ok()?;
    request_stream.finish().ok()?;
    let answer = answer.read_to_end(MESSAGE_BYTES_MAX).await.ok()?;
    // Treat an empty response as none, because quinn reports an abandoned stream as complete.
    (!answer.is_empty()).then(|| answer.into())
}

/// Answers requests, a few at a time.
pub(crate) struct RequestHandler {
    answer: Box<dyn Fn(Key, SocketAddr, Bytes) -> Boxed<Bytes> + Send + Sync>,
    permits: Semaphore,
    arrivals: Mutex<Allowance>,
    began: Instant,
}

impl RequestHandler {
    /// Creates a handler that allows each address `per_s_max` requests per second, with bursts of
    /// fifty times that.
    pub fn new<F: Future<Output = Bytes> + Send + 'static>(
        per_s_max: u64,
        answer: impl Fn(Key, SocketAddr, Bytes) -> F + Send + Sync + 'static,
    ) -> RequestHandler {
        RequestHandler {
            answer: Box::new(move |key, from, request| Box::pin(answer(key, from, request))),
            permits: Semaphore::new(PERMITS),
            arrivals: Mutex::new(Allowance::arrivals(per_s_max)),
            began: Instant::now(),
        }
    }

    /// Answers a caller's request, or closes the connection with the reason for refusing it.
    pub async fn serve(&self, caller: Caller) {
        match self.respond(&caller).await {
            // The client closes the connection once it has the response.
            Ok(()) => drop(within(TIMEOUT, caller.connection.closed()).await),
            Err(why) => {
                log::info!(
                    "a request from {} is not answered: {why}",
                    caller.address.ip()
                );
                caller.connection.close(0u32.into(), why.as_bytes());
            }
        }
    }

    async fn respond(&self, caller: &Caller) -> Result<(), &'static str> {
        if !self.is_within_rate(caller.address) {
            return Err("too many requests from this address, ask again in a few seconds");
        }
        let received = within(TIMEOUT, async {
            let (answer, mut request_stream) = caller.connection.accept_bi().await.ok()?;
            Some((
                answer,
                request_stream.read_to_end(MESSAGE_BYTES_MAX).await.ok()?,
            ))
        });
        let (mut stream, request) = received
            .await
            .flatten()
            .ok_or("no request was understood")?;
        let permit = self.permits.try_acquire();
        let _permit = permit.ok_or("others are being answered, ask again in a second")?;
        let answer = (self.answer)(caller.key, caller.address, request.into()).await;
        debug_assert!(answer.len() <= MESSAGE_BYTES_MAX);
        let sent = stream.write_chunk(answer).await.is_ok() && stream.finish().is_ok();
        sent.then_some(()).ok_or("the asker has gone")
    }

    fn is_within_rate(&self, from: SocketAddr) -> bool {
        let now_ms = self.began.elapsed().as_millis() as u64;
        base::lock(&self.arrivals).take(now_ms, from.ip())
    }
}

#[cfg(test)]
mod tests;
