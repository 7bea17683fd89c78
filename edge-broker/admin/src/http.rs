//! Serves HTTP/1.1 connections within fixed limits, and provides helpers for building responses.
//!
//! Both admin listeners use this module: the Unix socket and the TCP port. hyper implements the
//! protocol, and `service` handles the requests.

use std::convert::Infallible;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base::background;
use bytes::Bytes;
use host::failure::{Failure, Refusal};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use smol::io::{AsyncRead, AsyncWrite};
use smol::lock::Semaphore;
use smol::stream::{Stream, StreamExt};
use smol_hyper::rt::{FuturesIo, SmolTimer};

/// A response body, which may be a stream.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

/// An error response with its HTTP status.
#[derive(Debug)]
pub struct Refused(pub StatusCode, pub Refusal);

impl Refused {
    /// Creates an error without a suggested remedy.
    pub fn new(status: StatusCode, error: impl Display) -> Refused {
        let (error, fix) = (error.to_string(), Vec::new());
        Refused(status, Refusal { error, fix })
    }

    pub fn bad_request(error: impl Display) -> Refused {
        Refused::new(StatusCode::BAD_REQUEST, error)
    }

    pub fn not_found(error: impl Display) -> Refused {
        Refused::new(StatusCode::NOT_FOUND, error)
    }

    pub fn conflict(error: impl Display) -> Refused {
        Refused::new(StatusCode::CONFLICT, error)
    }

    pub fn unavailable(error: impl Display) -> Refused {
        Refused::new(StatusCode::SERVICE_UNAVAILABLE, error)
    }

    /// Adds a suggested remedy.
    pub fn fix(mut self, line: impl Into<String>) -> Refused {
        self.1.fix.push(line.into());
        self
    }
}

impl From<Failure> for Refused {
    fn from(failure: Failure) -> Refused {
        Refused(StatusCode::CONFLICT, failure.into())
    }
}

/// The other end of a TCP connection.
#[derive(Debug, Clone, Copy)]
pub struct Peer {
    /// The peer's address.
    pub address: IpAddr,
    /// Whether the peer speaks TLS.
    pub is_encrypted: bool,
}

impl Peer {
    /// Whether the connection is safe from eavesdropping, because it uses TLS or loopback.
    pub fn is_private(self) -> bool {
        self.is_encrypted || self.address.is_loopback()
    }
}

/// The maximum number of concurrent connections per listener. Further ones are closed at once.
const CONNECTIONS_MAX: usize = 64;

/// The time limit for receiving a request's headers.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Largest head of a request.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// A body that is available in full.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).boxed_unsync()
}

/// A body that is sent as it is produced.
pub fn streamed<T: Into<Bytes>>(chunks: impl Stream<Item = T> + Send + 'static) -> Body {
    StreamBody::new(chunks.map(|chunk| Ok(Frame::data(chunk.into())))).boxed_unsync()
}

/// A JSON response with status 200.
pub fn ok<T: Serialize>(answer: &T) -> Result<Response<Body>, Refused> {
    Ok(json(StatusCode::OK, answer))
}

/// A JSON response with the given status.
pub fn json<T: Serialize>(status: StatusCode, answer: &T) -> Response<Body> {
    match serde_json::to_vec(answer) {
        Ok(bytes) => respond(status, "application/json", full(bytes)),
        Err(error) => respond(
            StatusCode::INTERNAL_SERVER_ERROR,
            "text/plain",
            full(format!("answer cannot be written: {error}\n")),
        ),
    }
}

/// A response with the content type `kind`.
pub fn respond(status: StatusCode, kind: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// Reads the whole body of a request.
pub async fn body(request: Request<Incoming>, bytes_max: usize) -> Result<Vec<u8>, Refused> {
    let limited = Limited::new(request.into_body(), bytes_max);
    let collected = limited.collect().await.map_err(|_| {
        Refused::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("body is over {bytes_max} bytes"),
        )
    })?;
    Ok(collected.to_bytes().to_vec())
}

/// Decodes the body of a command.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refused> {
    serde_json::from_slice(body)
        .map_err(|error| Refused::bad_request(format!("command is not understood: {error}")))
}

/// Creates the semaphore that limits the connections of one listener.
pub fn permits() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(CONNECTIONS_MAX))
}

/// Serves one connection in a task of its own until it closes.
///
/// The stream's waker has to stay registered until it is ready, as that of a [`door::Stream`] does.
pub fn serve<S, F, Answer>(stream: S, permits: &Arc<Semaphore>, handle: F)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    F: Fn(Request<Incoming>) -> Answer + Send + 'static,
    Answer: Future<Output = Response<Body>> + Send + 'static,
{
    spawn_if_permitted(permits, serve_requests(stream, handle));
}

/// Spawns the task of one connection, or drops the connection if no permit is available.
pub fn spawn_if_permitted(
    permits: &Arc<Semaphore>,
    connection: impl Future<Output = ()> + Send + 'static,
) {
    if let Some(permit) = permits.try_acquire_arc() {
        let task = background::spawn(async move {
            connection.await;
            drop(permit);
        });
        task.detach();
    }
}

/// Answers the requests of one connection until it closes.
pub async fn serve_requests<S, F, Answer>(stream: S, handle: F)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    F: Fn(Request<Incoming>) -> Answer + Send + 'static,
    Answer: Future<Output = Response<Body>> + Send + 'static,
{
    let service = service_fn(move |request| {
        let answer = handle(request);
        async move { Ok::<_, Infallible>(answer.await) }
    });
    let connection = http1::Builder::new()
        .timer(SmolTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(FuturesIo::new(stream), service);
    if let Err(error) = connection.await {
        log::debug!("admin: {error}");
    }
}

#[cfg(test)]
mod tests;
