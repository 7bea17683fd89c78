//! MQTT in a WebSocket (RFC 6455), for browsers and for networks that let nothing else through.
//!
//! ```text
//!  socket or TLS ─▶ upgrade: one request of HTTP ─▶ frames ─▶ the bytes of MQTT
//! ```
//! Listeners use the server side and the MQTT uplink uses `client`, both without extensions.
//! Payloads are extracted in place in the read buffer, so memory use does not depend on the length
//! of a frame or message.
//!
//! No library is used, because the available ones buffer whole messages and allocate whatever
//! length a client announces.

pub(crate) mod client;
mod frames;
mod upgrade;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use base::random;
use smol::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use self::frames::{BINARY, CLOSE, Frames, PONG, Role, frame, masked_frame};
pub(crate) use self::upgrade::refusal;
use self::upgrade::{Accepted, answer};
use crate::{Refused, Stream, linger};

/// The size limit of the HTTP request. It allows for the cookies that browsers send.
const REQUEST_BYTES_MAX: usize = 16 << 10;
const REQUEST_END: &[u8] = b"\r\n\r\n";

/// The payload limit of a frame that we send as a server.
const PAYLOAD_BYTES_MAX: usize = 64 << 10;
/// The payload limit of a frame that we send as a client. Some brokers see nothing of a frame until
/// it is whole, and on a slow link they would take a large one for silence.
const CLIENT_PAYLOAD_BYTES_MAX: usize = 16 << 10;

/// How many consecutive reads may produce no payload, such as only pings, before the task yields.
const READS_MAX: usize = 16;

/// Answers the HTTP upgrade request. Returns `None` if the client disconnects before that is done.
///
/// The returned flag is true for a browser or a proxy, whose address may not be that of the real
/// client.
pub(crate) async fn accept(mut stream: Stream) -> Option<Result<(Stream, bool), Refused>> {
    let request = match read_request(&mut stream).await {
        Ok(request) => request?,
        Err(refused) => return Some(Err(refused)),
    };
    match answer(&request) {
        Ok(Accepted {
            response,
            is_for_others,
        }) => {
            stream.write_all(response.as_bytes()).await.ok()?;
            let socket = WebSocket::new(stream, Role::Server);
            Some(Ok((Stream::layer(socket), is_for_others)))
        }
        Err(upgrade::Rejection {
            response,
            reason: what,
        }) => {
            linger(&mut stream, response.as_bytes()).await;
            Some(Err(Refused::new(what)))
        }
    }
}

async fn read_request(stream: &mut Stream) -> Result<Option<String>, Refused> {
    let refused = |what| Err(Refused::new(what));
    let (mut request, mut chunk) = (Vec::new(), [0; 1024]);
    loop {
        let count = match stream.read(&mut chunk).await {
            Ok(count) if count > 0 => count,
            _ => return Ok(None),
        };
        let scanned = request.len().saturating_sub(REQUEST_END.len());
        request.extend_from_slice(&chunk[..count]);
        if let Some(what) = upgrade::non_http_message(request[0]) {
            return refused(what);
        }
        let mut windows = request[scanned..].windows(REQUEST_END.len());
        match windows.position(|window| window == REQUEST_END) {
            Some(at) if scanned + at + REQUEST_END.len() == request.len() => {
                return Ok(Some(String::from_utf8_lossy(&request).into_owned()));
            }
            Some(_) => return refused("a WebSocket client sent more before it had its answer"),
            None if request.len() > REQUEST_BYTES_MAX => {
                return refused("the request for a WebSocket is larger than 16384 bytes");
            }
            None => {}
        }
    }
}

/// An established WebSocket, exposed as the stream of its payload bytes.
#[derive(Debug)]
struct WebSocket<S> {
    stream: S,
    frames: Frames,
    /// The outgoing frame, of which `sent` bytes have been written.
    out: Vec<u8>,
    sent: usize,
    /// Whether our Close frame has been queued or sent.
    has_closed: bool,
}

impl<S: AsyncWrite + Unpin> WebSocket<S> {
    fn new(stream: S, role: Role) -> Self {
        WebSocket {
            stream,
            frames: Frames::new(role),
            out: Vec::new(),
            sent: 0,
            has_closed: false,
        }
    }

    /// Ready once all output is written, including the replies to Ping and Close frames.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            while self.sent < self.out.len() {
                let rest = &self.out[self.sent..];
                match ready!(Pin::new(&mut self.stream).poll_write(cx, rest))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count => self.sent += count,
                }
            }
            // A quiet connection holds no buffer.
            (self.out, self.sent) = (Vec::new(), 0);
            match (self.frames.take_ping(), self.frames.closed()) {
                (Some(ping), _) if !self.has_closed => self.out = self.frame(PONG, &ping)?,
                (_, Some(code)) if !self.has_closed => self.close(code)?,
                _ => return Poll::Ready(Ok(())),
            }
        }
    }

    /// Queues a Close frame after any pending output.
    fn close(&mut self, code: u16) -> io::Result<()> {
        self.out.extend(self.frame(CLOSE, &code.to_be_bytes())?);
        self.has_closed = true;
        Ok(())
    }

    fn frame(&self, kind: u8, payload: &[u8]) -> io::Result<Vec<u8>> {
        Ok(match self.frames.role() {
            Role::Server => frame(kind, payload),
            Role::Client => masked_frame(kind, payload, random()?),
        })
    }

    /// Sends pending replies if that is possible without waiting. A client ignores write errors and
    /// keeps reading, because the broker's last packet may say why it closed the connection.
    fn try_answer(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match (self.poll_send(cx), self.frames.role()) {
            (Poll::Ready(sent), Role::Server) => sent,
            _ => Ok(()),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for WebSocket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        for _ in 0..READS_MAX {
            this.try_answer(cx)?;
            if this.frames.closed().is_some() {
                return Poll::Ready(Ok(0));
            }
            let count = ready!(Pin::new(&mut this.stream).poll_read(cx, buffer))?;
            if count == 0 {
                return Poll::Ready(Ok(0));
            }
            match this.frames.read(&mut buffer[..count]) {
                Ok(0) => {}
                Ok(count) => return Poll::Ready(Ok(count)),
                Err(what) => {
                    log::debug!("a WebSocket is closed: {what}");
                    this.try_answer(cx)?;
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, what)));
                }
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WebSocket<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        if this.has_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let bytes_max = match this.frames.role() {
            Role::Server => PAYLOAD_BYTES_MAX,
            Role::Client => CLIENT_PAYLOAD_BYTES_MAX,
        };
        let payload = &bytes[..bytes.len().min(bytes_max)];
        this.out = this.frame(BINARY, payload)?;
        Poll::Ready(Ok(payload.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.stream).poll_flush(cx)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.has_closed {
            this.close(frames::NORMAL)?;
        }
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.stream).poll_close(cx)
    }
}

#[cfg(test)]
mod tests;
