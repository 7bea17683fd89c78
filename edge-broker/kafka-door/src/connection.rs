//! Serves one connection, reading requests as memory allows and answering them in order.
//!
//! ```text
//! size ─▶ first 4 KiB ─▶ memory for all of it ─▶ the rest ─▶ handler ─▶ answer
//!                                                  Produce ─▶ queue ──▶ answers, once committed
//! ```
//! Produce and OffsetCommit requests are read ahead, so that those of one client share a sync. Any
//! other request waits for the answers before it, as in Kafka. A very large Produce is not held in
//! memory: its handler reads the rest of it, one batch at a time.

use std::collections::VecDeque;
use std::time::Duration;

use base::tick::within;
use bytes::{Buf, Bytes, BytesMut};
use door::Stream;
use door::quota::Flow;
use kafka_wire::protocol::ApiKey;
use smol::future::{or, pending, poll_once};
use smol::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::budget::Need;
use super::client::{Answer, Client, Closed, Later, Sasl};
use super::requests;
use super::socket::{Body, STEP_BYTES, Socket, unless_stalled};

/// How many bytes of a request are read without reserving memory. This is also the size limit for
/// requests before the login.
const HEAD_BYTES: usize = 4096;

/// The largest request that is read into memory as a whole.
const WHOLE_BYTES_MAX: usize = 8 << 20;

/// A larger size field usually means that the client speaks another protocol.
const ANNOUNCED_BYTES_MAX: usize = (1 << 28) - 1;

/// Decoding a request without records takes up to `DECODED_FACTOR` its size, but at most
/// `DECODED_BYTES_MAX` extra.
const DECODED_FACTOR: usize = 70;
const DECODED_BYTES_MAX: usize = 2 << 20;

const TOO_LARGE: &str = "its request is too large; send less at once";

/// The most requests per connection that may be awaiting their responses.
const PIPELINED_MAX: usize = 64;

/// A client on the local network that has closed its socket resets the connection within this time.
const RESET_TIME: Duration = Duration::from_millis(20);

/// The part of a request that has been read, without its size prefix.
struct Request {
    read: Bytes,
    /// The bytes still in the socket. This is non-zero only for a very large Produce.
    unread_bytes: usize,
}

/// Answers requests until the client needs no SASL any more.
pub(super) async fn serve_login(client: &mut Client, stream: Stream) -> Result<Socket, Closed> {
    let mut socket = BufReader::with_capacity(HEAD_BYTES, stream);
    while !client.needs_no_sasl() {
        let request = read(client, &mut socket).await?;
        answer(client, &mut socket, request).await?;
    }
    Ok(socket)
}

/// Answers requests until the connection ends.
pub(super) async fn run(client: &mut Client, mut socket: Socket) -> Result<(), Closed> {
    let idle = Duration::from_secs(client.door.config.get().settings.idle_s_max);
    // The deferred responses, in request order.
    let mut deferred: VecDeque<Later> = VecDeque::new();
    loop {
        let mut first = None;
        if let Some(later) = deferred.front_mut() {
            let answered = async { Some(later.await) };
            first = or(answered, async { socket.fill_buf().await.ok().and(None) }).await;
        }
        if let Some(first) = first {
            deferred.pop_front();
            send(client, &mut socket, first?.0, &mut deferred).await?;
            continue;
        }
        let buffered = within(idle, socket.fill_buf())
            .await
            .ok_or(Closed::Idle)??;
        let next = buffered.get(4..).unwrap_or_default();
        let is_unthrottled = is_produce(next) && client.wait(Flow::Publish).is_zero();
        let may_pipeline = is_unthrottled || has_api_key(ApiKey::OffsetCommit, next);
        while deferred.len() >= PIPELINED_MAX || !may_pipeline || client.door.answers.is_tight() {
            let Some(first) = deferred.pop_front() else {
                break;
            };
            send(client, &mut socket, first.await?.0, &mut deferred).await?;
        }
        let request = read(client, &mut socket).await?;
        if deferred.is_empty() {
            client.answer = client.door.answers.take(Need::Small, 0).await;
        }
        deferred.extend(answer(client, &mut socket, request).await?);
    }
}

/// Sends a deferred response, together with any that follow it in `deferred` and are ready.
async fn send(
    client: &mut Client,
    socket: &mut Socket,
    mut frames: BytesMut,
    deferred: &mut VecDeque<Later>,
) -> Result<(), Closed> {
    while let Some(next) = deferred.pop_front_if(|next| next.is_finished()) {
        frames.unsplit(next.await?.0);
    }
    write(client, socket, &frames).await
}

fn is_produce(request: &[u8]) -> bool {
    has_api_key(ApiKey::Produce, request)
}

fn has_api_key(key: ApiKey, request: &[u8]) -> bool {
    request.starts_with(&(key as i16).to_be_bytes())
}

/// Passes a request to its handler and sends the response. A deferred response is returned instead.
async fn answer(
    client: &mut Client,
    socket: &mut Socket,
    Request { read, unread_bytes }: Request,
) -> Result<Option<Later>, Closed> {
    let outcome = match unread_bytes {
        0 => answer_whole(client, socket, read).await?,
        _ => {
            let budget = client.door.requests.clone();
            let body = Body {
                socket,
                budget,
                read,
                unread_bytes,
            };
            requests::answer_streamed(client, body).await?
        }
    };
    let frame = match outcome {
        Answer::Now(frame) => frame,
        Answer::Pieces(pieces) => write_ready(socket, pieces).await?,
        Answer::Later(later) => return Ok(Some(later)),
    };
    client.request.set(0);
    write(client, socket, &frame).await?;
    match &client.sasl {
        Sasl::Failed(why) => Err(Closed::ByGateway("its login failed", why.clone())),
        _ => Ok(None),
    }
}

async fn answer_whole(
    client: &mut Client,
    socket: &mut Socket,
    request: Bytes,
) -> Result<Answer, Closed> {
    let is_produce = is_produce(&request);
    // A long poll or a join is cancelled when its client disconnects. A Produce runs to completion.
    let gone = async {
        if is_produce || socket.fill_buf().await.is_ok_and(|more| !more.is_empty()) {
            return pending().await;
        }
        Err(Closed::Gone)
    };
    or(requests::answer(client, request), gone).await
}

/// Reads the next request.
async fn read(client: &mut Client, socket: &mut Socket) -> Result<Request, Closed> {
    let mut size = [0; 4];
    unless_stalled(None, socket.read_exact(&mut size)).await?;
    let size = checked_size(client, size)?;
    let mut head = vec![0; size.min(HEAD_BYTES)];
    unless_stalled(None, socket.read_exact(&mut head)).await?;
    if is_produce(&head)
        && let Some(waited) = requests::await_produce_turn(client, &head).await?
    {
        probe(client, socket, RESET_TIME.min(waited / 10)).await?;
    }
    let whole_bytes_max = client
        .door
        .config
        .get()
        .settings
        .request_bytes_max
        .min(WHOLE_BYTES_MAX);
    let (read, unread_bytes) = match size <= whole_bytes_max {
        true => (read_rest(client, socket, head, size).await?, 0),
        false if is_produce(&head) => (head.into(), size - HEAD_BYTES),
        false => {
            return Err(Closed::ByGateway(
                TOO_LARGE,
                format!("{size} bytes announced"),
            ));
        }
    };
    Ok(Request { read, unread_bytes })
}

/// Fails if the client has closed the connection, because it will then resend its requests on a new
/// one.
///
/// Megabytes of requests may precede the end of the stream, but a closed socket answers any data
/// with a reset. The probe therefore sends the first byte of the response's size early, which is 0
/// for any size below 16 MiB. This is safe because all earlier responses have been sent before a
/// request waits for its quota.
async fn probe(client: &mut Client, socket: &mut Socket, wait: Duration) -> Result<(), Closed> {
    unless_stalled(None, socket.write_all(&[0])).await?;
    client.is_probed = true;
    smol::Timer::after(wait).await;
    let tcp = match socket.get_ref() {
        Stream::Tcp(tcp) => Some(tcp.get_ref()),
        _ => client.tcp_under_tls.as_ref(),
    };
    match tcp.is_some_and(|tcp| tcp.peer_addr().is_err()) {
        true => Err(Closed::Gone),
        false => Ok(()),
    }
}

/// Reserves memory for a whole request, and then reads the rest of it.
async fn read_rest(
    client: &mut Client,
    socket: &mut Socket,
    head: Vec<u8>,
    size: usize,
) -> Result<Bytes, Closed> {
    let budget = client.door.requests.clone();
    let decoded = (size * DECODED_FACTOR).min(size + DECODED_BYTES_MAX);
    client.request = match is_produce(&head) {
        true => budget.take(Need::Usual, size).await,
        false if size <= HEAD_BYTES => budget.take(Need::Small, decoded).await,
        false => budget.take(Need::Usual, decoded).await,
    };
    if size == head.len() {
        return Ok(head.into());
    }
    if !is_produce(&head) {
        // Handling a long list takes milliseconds. By yielding with the permit held, only as many
        // such requests as fit the budget can run ahead of a short one.
        smol::future::yield_now().await;
    }
    let mut frame = vec![0; size];
    frame[..HEAD_BYTES].copy_from_slice(&head);
    for step in frame[HEAD_BYTES..].chunks_mut(STEP_BYTES) {
        unless_stalled(Some(&budget), socket.read_exact(step)).await?;
    }
    Ok(frame.into())
}

fn checked_size(client: &Client, bytes: [u8; 4]) -> Result<usize, Closed> {
    let size = u32::from_be_bytes(bytes) as usize;
    let bytes_max = match client.needs_no_sasl() {
        true => ANNOUNCED_BYTES_MAX,
        false => HEAD_BYTES,
    };
    let what = match bytes {
        _ if size <= bytes_max => return Ok(size),
        [0x16, 0x03, ..] => "it speaks TLS, and this port does not; see kafka.listener.cert_file",
        [0x10, ..] => "it speaks MQTT, and this is the port for Kafka clients",
        [b'A'..=b'Z', ..] => "it speaks HTTP, and this is the port for Kafka clients",
        _ if !client.needs_no_sasl() => "it sends a large request before its login",
        _ => TOO_LARGE,
    };
    Err(Closed::ByGateway(what, format!("{size} bytes announced")))
}

/// Writes as much of a response as the socket accepts without waiting, through a buffer that fits
/// the CPU cache. Returns a copy of the rest, because the pieces would let a slow client pin much
/// larger log frames in memory.
async fn write_ready(socket: &mut Socket, pieces: Vec<Bytes>) -> Result<BytesMut, Closed> {
    let mut unsent_bytes: usize = pieces.iter().map(Bytes::len).sum();
    let mut buffer = BytesMut::with_capacity(unsent_bytes.min(2 * STEP_BYTES));
    let mut is_ready = true;
    for piece in pieces {
        for step in piece.chunks(STEP_BYTES) {
            if is_ready && buffer.len() + step.len() > 2 * STEP_BYTES {
                let written = poll_once(socket.write(&buffer)).await.unwrap_or(Ok(0))?;
                unsent_bytes -= written;
                is_ready = written == buffer.len();
                if is_ready {
                    buffer.clear();
                } else {
                    buffer.advance(written);
                    buffer.reserve(unsent_bytes - buffer.len());
                }
            }
            buffer.extend_from_slice(step);
        }
    }
    Ok(buffer)
}

async fn write(client: &mut Client, socket: &mut Socket, frames: &[u8]) -> Result<(), Closed> {
    client.answer.set(frames.len());
    let mut rest = frames;
    if std::mem::take(&mut client.is_probed) {
        rest = rest
            .strip_prefix(&[0])
            .ok_or(Closed::ByGateway(TOO_LARGE, String::new()))?;
    }
    // The socket usually accepts the whole response at once.
    if let Some(written) = poll_once(socket.write(rest)).await {
        rest = &rest[written?..];
    }
    for step in rest.chunks(STEP_BYTES) {
        unless_stalled(Some(&client.door.answers), socket.write_all(step)).await?;
    }
    client.answer.set(0);
    Ok(())
}
