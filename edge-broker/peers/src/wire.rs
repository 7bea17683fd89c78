//! The framing of a lane's stream: one byte with the lane's number, then each message as a `u32`
//! length and its bytes.

use bytes::{BufMut, Bytes, BytesMut};
use quinn::{Connection, RecvStream};

use crate::Lane;
use crate::queue::Queue;

/// Writes a lane's queued messages until the link ends. The stream is opened when the first message
/// is queued.
pub(crate) async fn write(connection: &Connection, lane: Lane, queue: &Queue) -> Option<()> {
    let mut messages = queue.take().await;
    let mut stream = connection.open_uni().await.ok()?;
    stream.set_priority(lane.priority()).ok()?;
    stream.write_all(&[lane as u8]).await.ok()?;
    loop {
        let written = stream
            .write_all_chunks(&mut frame_messages(&messages))
            .await;
        written.ok()?;
        queue.wrote(&messages);
        messages = queue.take().await;
    }
}

/// Messages up to this size are copied into a shared buffer, because quinn iterates over all
/// buffers for each packet.
const COPIED_BYTES_MAX: usize = 8 << 10;

/// Frames the messages with their lengths, using few buffers.
fn frame_messages(messages: &[Bytes]) -> Vec<Bytes> {
    let (mut pieces, mut small) = (Vec::new(), BytesMut::new());
    for message in messages {
        small.put_u32(message.len() as u32);
        if message.len() <= COPIED_BYTES_MAX {
            small.extend_from_slice(message);
        } else {
            pieces.push(small.split().freeze());
            pieces.push(message.clone());
        }
    }
    pieces.push(small.freeze());
    pieces
}

/// Messages that arrive on one stream.
pub(crate) struct Messages {
    stream: RecvStream,
    /// Bytes that were received but not yet consumed.
    arrived: Bytes,
}

impl Messages {
    pub fn new(stream: RecvStream) -> Messages {
        Messages {
            stream,
            arrived: Bytes::new(),
        }
    }

    /// Reads the lane number at the start of the stream.
    pub async fn lane(&mut self) -> Result<Lane, String> {
        let number = self.bytes(1).await?[0];
        let lane = Lane::ALL.get(usize::from(number)).copied();
        lane.ok_or_else(|| format!("there is no lane {number}"))
    }

    /// The next message, of at most `bytes_max`.
    pub async fn next(&mut self, bytes_max: usize) -> Result<Bytes, String> {
        let len = self.bytes(4).await?;
        let len = len
            .iter()
            .fold(0, |len, byte| len << 8 | usize::from(*byte));
        if len > bytes_max {
            return Err(format!("a message of {len} bytes, allowed are {bytes_max}"));
        }
        self.bytes(len).await.map(Bytes::from)
    }

    /// Reads the next `len` bytes. It allocates at most twice what has actually arrived, whatever
    /// `len` is.
    async fn bytes(&mut self, len: usize) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        while bytes.len() < len {
            if self.arrived.is_empty() {
                let chunk = self.stream.read_chunk(usize::MAX, true).await;
                let chunk = chunk.map_err(|error| error.to_string())?;
                self.arrived = chunk.ok_or("a lane ended")?.bytes;
            }
            let missing = len - bytes.len();
            let part = self.arrived.split_to(self.arrived.len().min(missing));
            if bytes.capacity() - bytes.len() < part.len() {
                bytes.reserve_exact(part.len().max(bytes.len()).min(missing));
            }
            bytes.extend_from_slice(&part);
        }
        Ok(bytes)
    }
}
