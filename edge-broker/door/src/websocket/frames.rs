//! Encodes and decodes WebSocket frames (RFC 6455 §5), for both clients and servers.
//!
//! ```text
//!  read:   [head a b c][head d][head e f  ─▶  a b c d e f     in place; the rest of a frame later
//! ```
//! A client masks its payload by XORing it with a repeating four-byte key.

/// Opcodes (§5.2).
pub(super) const BINARY: u8 = 2;
pub(super) const CLOSE: u8 = 8;
pub(super) const PONG: u8 = 10;
const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const PING: u8 = 9;

/// Close codes (§7.4.1).
pub(super) const NORMAL: u16 = 1000;
const PROTOCOL_ERROR: u16 = 1002;
const UNSUPPORTED_DATA: u16 = 1003;

/// The longest frame header: two fixed bytes, eight for the length and four for the mask.
const HEAD_BYTES_MAX: usize = 14;
/// The largest payload of a Ping, Pong or Close frame (§5.5).
const CONTROL_BYTES_MAX: u8 = 125;

/// Our side of a WebSocket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    #[default]
    Server,
    Client,
}

/// An incremental decoder for the peer's frames.
#[derive(Debug, Default)]
pub(super) struct Frames {
    role: Role,
    head: [u8; HEAD_BYTES_MAX],
    head_bytes: usize,
    /// Whether the header is complete and the payload is being read.
    in_payload: bool,
    /// The payload bytes that remain in the current frame.
    left: u64,
    /// The index into the mask for the next payload byte.
    mask_at: usize,
    /// Whether more frames of the same message follow.
    in_message: bool,
    /// The payload read so far of the current control frame.
    control: Vec<u8>,
    ping: Option<Vec<u8>>,
    closed: Option<u16>,
}

impl Frames {
    pub fn new(role: Role) -> Frames {
        Frames {
            role,
            ..Frames::default()
        }
    }

    pub fn role(&self) -> Role {
        self.role
    }

    /// Decodes `bytes` in place, moving the payload to the front, and returns the payload's length.
    ///
    /// After a protocol error or the peer's Close frame, [`closed`](Self::closed) returns the close
    /// code.
    pub fn read(&mut self, bytes: &mut [u8]) -> Result<usize, &'static str> {
        let (mut at, mut payload_bytes) = (0, 0);
        while at < bytes.len() && self.closed.is_none() {
            if !self.in_payload {
                self.read_head(bytes[at])?;
                at += 1;
            } else {
                let rest = (bytes.len() - at) as u64;
                let part = at..at + self.left.min(rest) as usize;
                if self.role == Role::Server {
                    self.unmask(&mut bytes[part.clone()]);
                }
                self.left -= part.len() as u64;
                at = part.end;
                match self.opcode() {
                    PING | PONG | CLOSE => self.control.extend_from_slice(&bytes[part]),
                    _ => {
                        bytes.copy_within(part.clone(), payload_bytes);
                        payload_bytes += part.len();
                    }
                }
            }
            if self.in_payload && self.left == 0 {
                self.end_frame();
            }
        }
        Ok(payload_bytes)
    }

    /// The newest ping that is not answered. Older ones need no answer (§5.5.3).
    pub fn take_ping(&mut self) -> Option<Vec<u8>> {
        self.ping.take()
    }

    /// The close code to send, once reading has ended.
    pub fn closed(&self) -> Option<u16> {
        self.closed
    }

    fn opcode(&self) -> u8 {
        self.head[0] & 0x0f
    }

    fn read_head(&mut self, byte: u8) -> Result<(), &'static str> {
        self.head[self.head_bytes] = byte;
        self.head_bytes += 1;
        match self.head_bytes {
            1 => return self.check_opcode().map_err(|fault| self.fail(fault)),
            2 => self.check_length().map_err(|fault| self.fail(fault))?,
            _ => {}
        }
        let length_bytes = match self.head[1] & 0x7f {
            126 => 2,
            127 => 8,
            _ => 0,
        };
        let mask_at = 2 + length_bytes;
        let mask_bytes = if self.role == Role::Server { 4 } else { 0 };
        if self.head_bytes < mask_at + mask_bytes {
            return Ok(());
        }
        let extended = &self.head[2..mask_at];
        self.left = match length_bytes {
            0 => u64::from(self.head[1] & 0x7f),
            _ => extended
                .iter()
                .fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
        };
        // Move the mask to a fixed offset, regardless of the size of the length field.
        self.head.copy_within(mask_at..mask_at + 4, 2);
        (self.in_payload, self.mask_at) = (true, 0);
        Ok(())
    }

    fn check_opcode(&mut self) -> Result<(), Fault> {
        let (first, opcode) = (self.head[0], self.opcode());
        let is_last = first & 0x80 != 0;
        if first & 0x70 != 0 {
            return Err((
                PROTOCOL_ERROR,
                "a frame uses an extension that was not agreed",
            ));
        }
        match opcode {
            TEXT => Err((
                UNSUPPORTED_DATA,
                "MQTT needs binary frames, and this is a text",
            )),
            BINARY | CONTINUATION if (opcode == CONTINUATION) != self.in_message => Err((
                PROTOCOL_ERROR,
                "a frame does not follow from the one before",
            )),
            BINARY | CONTINUATION => {
                self.in_message = !is_last;
                Ok(())
            }
            PING | PONG | CLOSE if is_last => Ok(()),
            _ => Err((PROTOCOL_ERROR, "there is no frame of that kind")),
        }
    }

    fn check_length(&mut self) -> Result<(), Fault> {
        let (second, is_control) = (self.head[1], self.opcode() >= CLOSE);
        match (self.role, second & 0x80 != 0) {
            (Role::Server, false) => {
                return Err((PROTOCOL_ERROR, "a client has to mask its frames"));
            }
            (Role::Client, true) => {
                return Err((PROTOCOL_ERROR, "a server must not mask its frames"));
            }
            _ => {}
        }
        if is_control && second & 0x7f > CONTROL_BYTES_MAX {
            return Err((PROTOCOL_ERROR, "a ping or a good-bye is too long"));
        }
        Ok(())
    }

    fn fail(&mut self, (code, what): Fault) -> &'static str {
        self.closed = Some(code);
        what
    }

    fn unmask(&mut self, bytes: &mut [u8]) {
        let mut mask: [u8; 4] = std::array::from_fn(|at| self.head[2 + at]);
        mask.rotate_left(self.mask_at);
        self.mask_at = (self.mask_at + bytes.len()) % 4;
        apply_mask(bytes, mask);
    }

    fn end_frame(&mut self) {
        (self.in_payload, self.head_bytes) = (false, 0);
        match self.opcode() {
            PING => self.ping = Some(std::mem::take(&mut self.control)),
            PONG => self.control.clear(),
            CLOSE => self.closed = Some(NORMAL),
            _ => {}
        }
    }
}

/// A protocol error by the peer, as a close code and a log message.
type Fault = (u16, &'static str);

/// Encodes an unmasked frame, as a server sends it.
pub(super) fn frame(opcode: u8, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(payload.len() + HEAD_BYTES_MAX);
    frame.push(0x80 | opcode);
    match payload.len() {
        length @ 0..126 => frame.push(length as u8),
        length @ 126..0x1_0000 => {
            frame.push(126);
            frame.extend_from_slice(&(length as u16).to_be_bytes());
        }
        length => {
            frame.push(127);
            frame.extend_from_slice(&(length as u64).to_be_bytes());
        }
    }
    frame.extend_from_slice(payload);
    frame
}

/// Encodes a masked frame, as a client sends it.
pub(super) fn masked_frame(opcode: u8, payload: &[u8], mask: [u8; 4]) -> Vec<u8> {
    let mut frame = frame(opcode, payload);
    let head_bytes = frame.len() - payload.len();
    frame[1] |= 0x80;
    frame.truncate(head_bytes);
    frame.extend_from_slice(&mask);
    frame.extend_from_slice(payload);
    apply_mask(&mut frame[head_bytes + mask.len()..], mask);
    frame
}

fn apply_mask(bytes: &mut [u8], mask: [u8; 4]) {
    let (fours, rest) = bytes.as_chunks_mut::<4>();
    for four in fours {
        four.iter_mut()
            .zip(mask)
            .for_each(|(byte, mask)| *byte ^= mask);
    }
    rest.iter_mut()
        .zip(mask)
        .for_each(|(byte, mask)| *byte ^= mask);
}

#[cfg(test)]
pub(crate) mod tests;
