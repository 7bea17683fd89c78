//! HTTP/1.1 on a connection: bounds it, hands each request to the door's service.
//!
//! Two doors use it: the Unix socket (commands) and the TCP address (reading only). hyper does the
//! protocol; what a request means is `service`'s business.

use std::convert::Infallible;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use host::failure::{Failure, Refusal};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use smol::io::{AsyncRead, AsyncWrite};
use smol::lock::Semaphore;
use smol::stream::{Stream, StreamExt};
use smol_hyper::rt::{FuturesIo, SmolTimer};

/// The content of an answer; it may be a stream.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

/// A refusal with its status.
#[derive(Debug)]
pub struct Refused(pub StatusCode, pub Refusal);

impl Refused {
    /// Without advice.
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

    /// Adds one way out.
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

/// Sockets of one door at the same time; beyond it a new one is closed at once.
const CONNECTIONS_MAX: usize = 64;

/// A request's head must be there within this.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Largest head of a request.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// A whole answer at once.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).boxed_unsync()
}

/// An answer that is sent while it is made.
pub fn streamed<T: Into<Bytes>>(chunks: impl Stream<Item = T> + Send + 'static) -> Body {
    StreamBody::new(chunks.map(|chunk| Ok(Frame::data(chunk.into())))).boxed_unsync()
}

/// The permits for the connections of one door.
pub fn permits() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(CONNECTIONS_MAX))
}

/// Serves one connection in a task of its own until it closes.
///
/// Its waker has to stay registered until it is ready, as that of a [`door::Stream`] does.
pub fn serve<S, F, Answer>(stream: S, permits: &Arc<Semaphore>, handle: F)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    F: Fn(Request<Incoming>) -> Answer + Clone + Send + 'static,
    Answer: Future<Output = Response<Body>> + Send + 'static,
{
    let Some(permit) = permits.try_acquire_arc() else {
        return;
    };
    smol::spawn(async move {
        let service = service_fn(move |request| {
            let answer = handle(request);
            async move { Ok::<_, Infallible>(answer.await) }
        });
        let served = http1::Builder::new()
            .timer(SmolTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(FuturesIo::new(stream), service)
            .await;
        if let Err(error) = served {
            log::debug!("admin: {error}");
        }
        drop(permit);
    })
    .detach();
}

#[cfg(test)]
mod tests;
