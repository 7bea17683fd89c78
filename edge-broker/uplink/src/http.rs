//! An HTTP/1.1 client for a single server, with one request in flight. It does not follow
//! redirects.
//!
//! A request times out only if its transfer stalls. The connection is reused for the next request,
//! and is closed if the request's future or the client is dropped.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

use base::background::{self, BoxFuture};
use base::lock;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use smol::channel::{Receiver, Sender, bounded};
use smol::future::FutureExt;
use smol::stream::{self, Stream};
use smol::{Task, Timer};
use smol_hyper::rt::FuturesIo;

use crate::timeout::{stalled, transit_ms};
use crate::url::Url;
use crate::{ConnectError, Dialer, Ms, Stage, Traffic};

/// How long an idle connection is reused. After that, a router may have silently dropped it.
const IDLE_MAX: Duration = Duration::from_secs(50);
/// The chunk size for request bodies. The headers of a response are limited to twice this size.
const CHUNK_BYTES: usize = 16 << 10;
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// How long to wait for a response body that the caller does not need.
const OPTIONAL_BODY_TIMEOUT: Duration = Duration::from_secs(2);
/// The allowance for TLS `close_notify` and the FIN, which a server that has closed first never
/// acknowledges.
const CLOSE_BYTES_MAX: u64 = 32;
/// How often to check whether the request body has been delivered, if the response arrives first.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

type Body = StreamBody<Pin<Box<dyn Stream<Item = Result<Frame<Bytes>, Infallible>> + Send>>>;

/// An HTTP client that holds at most one connection.
pub struct Client {
    dialer: Dialer,
    url: Url,
    timeout: Duration,
    /// The rate limit for request bodies, or 0 for none.
    pub bytes_per_s_max: u64,
    /// When the rate limit allows the next body to start.
    next_send_at: Instant,
    /// The number of recent timeouts. Each one extends the next timeout, in case a proxy hides a
    /// slow link.
    timeouts: u32,
    connection: Option<Connection>,
    /// The idle time of the last connection, if it has ended by itself.
    closes: (Sender<Ms>, Receiver<Ms>),
}

/// Tells when a client's idle connection ends, without borrowing the client.
#[derive(Clone)]
pub struct Closes(Receiver<Ms>);

impl Closes {
    /// Waits for such an end, and returns for how long the connection was idle. Cancel-safe.
    pub async fn next(&self) -> Ms {
        match self.0.recv().await {
            Ok(idle_ms) => idle_ms,
            Err(_) => std::future::pending().await,
        }
    }
}

struct Connection {
    sender: SendRequest<Body>,
    traffic: Arc<Traffic>,
    /// `None` during a request.
    idle_since: Arc<Mutex<Option<Instant>>>,
    /// The task that drives the connection. Dropping it closes the socket.
    task: Task<()>,
}

/// A request. The client adds `Host`, `User-Agent` and `Content-Length`.
pub struct Request {
    /// The HTTP method, such as `POST`.
    pub method: &'static str,
    /// The percent-encoded path, including the query.
    pub path: String,
    /// The headers. A later one replaces an earlier one of the same name.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Bytes,
    /// The maximum number of bytes to read from the response body.
    pub response_bytes_max: usize,
    /// Whether the response body is required. If not, a response is accepted even if its body is
    /// truncated or never ends.
    pub needs_response_body: bool,
}

/// A response, whatever its status.
pub struct Response {
    status: hyper::StatusCode,
    headers: HeaderMap,
    /// The body, as far as it was read.
    pub body: Vec<u8>,
    /// Whether `body` is complete.
    pub is_whole: bool,
    /// Whether the server has announced that it closes the connection.
    is_last: bool,
}

/// A request that got no response.
#[derive(Debug)]
pub struct Unanswered {
    /// The cause.
    pub error: ConnectError,
    /// Whether the client was connected and began to send the request.
    pub has_begun: bool,
    /// Whether the server may have received the whole request, or may still receive it.
    pub may_arrive: bool,
}

impl Request {
    /// A request without headers and without a body.
    pub fn new(method: &'static str, path: impl Into<String>) -> Request {
        Request {
            method,
            path: path.into(),
            headers: Vec::new(),
            body: Bytes::new(),
            response_bytes_max: RESPONSE_BYTES_MAX,
            needs_response_body: true,
        }
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Request {
        self.headers.push((name.to_owned(), value.into()));
        self
    }
}

impl Response {
    async fn read_body(&mut self, mut incoming: Incoming, bytes_max: usize) -> hyper::Result<()> {
        while self.is_whole
            && let Some(frame) = incoming.frame().await
        {
            let data = frame?.into_data().unwrap_or_default();
            let free_bytes = bytes_max - self.body.len();
            self.is_whole = data.len() <= free_bytes;
            self.body.extend(&data[..data.len().min(free_bytes)]);
        }
        Ok(())
    }

    /// Returns the response's status code.
    pub fn status(&self) -> u16 {
        self.status.as_u16()
    }

    /// Whether the status is 2xx.
    pub fn is_success(&self) -> bool {
        self.status.is_success()
    }

    /// The status code with its reason phrase, such as `404 Not Found`.
    pub fn status_line(&self) -> String {
        let reason = self.status.canonical_reason().unwrap_or_default();
        format!("{} {reason}", self.status()).trim_end().into()
    }

    /// The value of a header, if it is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The server's time, in seconds since 1970.
    pub fn date_s(&self) -> Option<i64> {
        date_s(self.header("date")?)
    }

    /// The `Retry-After` delay in seconds. A date is taken relative to the server's `Date` header.
    pub fn retry_after_s(&self) -> Option<u64> {
        let text = self.header("retry-after")?.trim();
        let until = || (date_s(text)? - self.date_s()?).try_into().ok();
        text.parse().ok().or_else(until)
    }
}

/// Whether `name` and `value` form a valid HTTP header.
pub fn is_valid_header(name: &str, value: &str) -> bool {
    HeaderName::try_from(name).is_ok() && HeaderValue::try_from(value).is_ok()
}

impl Client {
    /// Creates a client that aborts a request once no bytes have been transferred for `timeout`.
    pub fn new(dialer: Dialer, url: Url, timeout: Duration) -> Client {
        Client {
            dialer,
            url,
            timeout,
            bytes_per_s_max: 0,
            next_send_at: Instant::now(),
            timeouts: 0,
            connection: None,
            closes: bounded(1),
        }
    }

    /// Returns the watcher of this client's idle connections.
    pub fn closes(&self) -> Closes {
        Closes(self.closes.1.clone())
    }

    /// Returns the client's dialer.
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// Opens a connection for the next request, unless an idle one is available.
    pub fn connect(&mut self) -> BoxFuture<'_, Result<(), ConnectError>> {
        Box::pin(async move {
            self.connection = Some(match self.idle_connection() {
                Some(idle) => idle,
                None => self.dial().await?,
            });
            Ok(())
        })
    }

    /// Sends a request. If the server closes a reused connection just as the request is sent, the
    /// request is retried on a new one, and so may arrive twice.
    pub fn send<'a>(
        &'a mut self,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Response, Unanswered>> {
        Box::pin(async move {
            if self.next_send_at > Instant::now() {
                Timer::at(self.next_send_at).await;
            }
            let mut may_arrive = false;
            if let Some(idle) = self.idle_connection() {
                let begun = Instant::now();
                match self.exchange(idle, request).await {
                    Err(it) if it.error.stage == Stage::Broken && begun.elapsed().as_secs() < 1 => {
                        may_arrive = it.may_arrive;
                    }
                    outcome => return outcome,
                }
            }
            let connection = self.dial().await.map_err(|error| Unanswered {
                error,
                has_begun: may_arrive,
                may_arrive,
            })?;
            let outcome = self.exchange(connection, request).await;
            outcome.map_err(|unanswered| Unanswered {
                may_arrive: may_arrive || unanswered.may_arrive,
                ..unanswered
            })
        })
    }

    fn idle_connection(&mut self) -> Option<Connection> {
        // What follows tells more about the server than an earlier close.
        let _ = self.closes.1.try_recv();
        let is_fresh =
            |it: &Connection| lock(&it.idle_since).is_some_and(|at| at.elapsed() < IDLE_MAX);
        let idle = self.connection.take();
        idle.filter(|it| !it.task.is_finished() && is_fresh(it))
    }

    async fn dial(&self) -> Result<Connection, ConnectError> {
        let server = &self.url.server;
        let dialed = self.dialer.dial(&server.host, server.port).await?;
        let mut builder = Builder::new();
        let stream = FuturesIo::new(dialed.stream);
        let handshake = builder.max_buf_size(2 * CHUNK_BYTES).handshake(stream);
        let (sender, connection) = handshake.await.map_err(|it| self.error(&it))?;
        let idle_since = Arc::new(Mutex::new(Some(Instant::now())));
        let (since, closes) = (idle_since.clone(), self.closes.0.clone());
        let run = async move {
            // During a request, errors are reported through the response future.
            drop(connection.await);
            if let Some(since) = lock(&since).take() {
                let _ = closes.force_send(since.elapsed().as_millis() as Ms);
            }
        };
        Ok(Connection {
            sender,
            traffic: dialed.traffic,
            idle_since,
            task: background::spawn(run),
        })
    }

    async fn exchange(
        &mut self,
        mut connection: Connection,
        request: &Request,
    ) -> Result<Response, Unanswered> {
        let (begun, bytes) = (Instant::now(), request.body.len());
        *lock(&connection.idle_since) = None;
        let traffic = connection.traffic.clone();
        let transit = Duration::from_millis(transit_ms(bytes, self.timeouts));
        traffic.expect_silence(transit);
        traffic.set_discard_at_close(true);
        self.next_send_at = begun + time_for(bytes, self.bytes_per_s_max);
        let body_sent = Arc::new(AtomicBool::new(bytes == 0));
        let timeout = async {
            stalled(&traffic, self.timeout).await;
            let why = format!("nothing has moved for {} s", self.timeout.as_secs());
            Err(ConnectError::new(Stage::Request, &self.address(), why))
        };
        let pending = self.round_trip(&mut connection, request, &body_sent);
        let outcome = pending.or(timeout).await;
        let body_sent = body_sent.load(Ordering::Relaxed);
        match &outcome {
            Ok(response) if response.is_whole && body_sent => {
                traffic.set_discard_at_close(false);
                traffic.end_silence();
                *lock(&connection.idle_since) = (!response.is_last).then(Instant::now);
                if connection.task.is_finished() && !response.is_last {
                    let _ = self.closes.0.force_send(0);
                }
                self.connection = Some(connection);
                if bytes >= CHUNK_BYTES && begun.elapsed() < self.timeout {
                    self.timeouts = 0;
                }
            }
            Err(error) if error.stage == Stage::Request => self.timeouts += 1,
            _ => {}
        }
        outcome.map_err(|error| Unanswered {
            error,
            has_begun: true,
            may_arrive: body_sent,
        })
    }

    /// Sends the request and reads the response. `body_sent` is set once the last chunk of the body
    /// has been passed to hyper.
    async fn round_trip(
        &self,
        connection: &mut Connection,
        request: &Request,
        body_sent: &Arc<AtomicBool>,
    ) -> Result<Response, ConnectError> {
        let failed = |error: hyper::Error| self.error(&error);
        let moved_before = connection.traffic.moved_bytes();
        let body = paced_body(
            request.body.clone(),
            self.bytes_per_s_max,
            body_sent.clone(),
        );
        let built = self.build(request, body);
        let built = built.map_err(|it| ConnectError::new(Stage::Protocol, &self.address(), it))?;
        connection.sender.ready().await.map_err(failed)?;
        let sent = connection.sender.send_request(built);
        let (head, incoming) = sent.await.map_err(failed)?.into_parts();
        let says = |word: &str| {
            let value = head.headers.get("connection");
            value.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(word.as_bytes()))
        };
        let is_old = head.version == hyper::Version::HTTP_10;
        let mut response = Response {
            is_last: says("close") || is_old && !says("keep-alive"),
            status: head.status,
            headers: head.headers,
            body: Vec::new(),
            is_whole: true,
        };
        let read = response.read_body(incoming, request.response_bytes_max);
        if request.needs_response_body {
            read.await.map_err(failed)?;
        } else if !matches!(
            base::within(OPTIONAL_BODY_TIMEOUT, read).await,
            Some(Ok(()))
        ) {
            response.is_whole = false;
        }
        // A server may respond with 200 before it has read the body, so wait until the body is
        // delivered.
        let moved_after = moved_before + request.body.len() as u64;
        let is_delivered = || {
            let traffic = &connection.traffic;
            let unacknowledged_max = u64::from(connection.task.is_finished()) * CLOSE_BYTES_MAX;
            body_sent.load(Ordering::Relaxed)
                && traffic.unacknowledged_bytes() <= unacknowledged_max
                && traffic.moved_bytes() >= moved_after
        };
        while response.is_success() && !is_delivered() {
            if connection.task.is_finished() && !body_sent.load(Ordering::Relaxed) {
                let why = "closed by the other side before it had the whole request";
                return Err(ConnectError::new(Stage::Broken, &self.address(), why));
            }
            Timer::after(POLL_INTERVAL).await;
        }
        Ok(response)
    }

    fn build(&self, request: &Request, body: Body) -> hyper::http::Result<hyper::Request<Body>> {
        let mut built = hyper::Request::builder()
            .method(request.method)
            .uri(&request.path)
            .header("host", self.url.host_header())
            .header("user-agent", "edge-broker")
            .header("content-length", request.body.len())
            .body(body)?;
        for (name, value) in &request.headers {
            let name = HeaderName::try_from(name)?;
            built.headers_mut().insert(name, value.try_into()?);
        }
        Ok(built)
    }

    fn address(&self) -> String {
        self.url.server.to_string()
    }

    fn error(&self, error: &hyper::Error) -> ConnectError {
        let source = std::error::Error::source(error).and_then(|it| it.downcast_ref());
        match source {
            Some(source) => ConnectError::of_io(&self.address(), source),
            None if error.is_parse() => ConnectError::new(Stage::Protocol, &self.address(), error),
            None => ConnectError::new(Stage::Broken, &self.address(), "closed by the other side"),
        }
    }
}

/// Returns the time needed to send `bytes` at the rate limit, or zero if there is no limit.
fn time_for(bytes: usize, bytes_per_s_max: u64) -> Duration {
    let us = (bytes as u64 * 1_000_000).checked_div(bytes_per_s_max);
    Duration::from_micros(us.unwrap_or(0))
}

/// Streams a body in chunks, paced to the rate limit.
fn paced_body(body: Bytes, bytes_per_s_max: u64, body_sent: Arc<AtomicBool>) -> Body {
    let chunk_bytes = match bytes_per_s_max {
        0 => CHUNK_BYTES,
        rate => rate.div_ceil(4).min(CHUNK_BYTES as u64) as usize,
    };
    let (begun, bytes) = (Instant::now(), body.len());
    let paced_body = stream::unfold((body, body_sent), move |(mut rest, body_sent)| async move {
        if rest.is_empty() {
            return None;
        }
        if bytes_per_s_max > 0 {
            Timer::at(begun + time_for(bytes - rest.len(), bytes_per_s_max)).await;
        }
        let chunk = rest.split_to(chunk_bytes.min(rest.len()));
        body_sent.store(rest.is_empty(), Ordering::Relaxed);
        Some((Ok(Frame::data(chunk)), (rest, body_sent)))
    });
    StreamBody::new(Box::pin(paced_body))
}

/// Reads `Thu, 31 Dec 2026 01:25:20 GMT`.
fn date_s(text: &str) -> Option<i64> {
    let date = httpdate::parse_http_date(text).ok()?;
    Some(
        date.duration_since(UNIX_EPOCH)
            .ok()?
            .as_secs()
            .cast_signed(),
    )
}

#[cfg(test)]
mod tests;
