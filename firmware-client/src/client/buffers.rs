//! The client's receive and transmit buffers.

use crate::wire::cobs::{Cobs, Step};
use crate::wire::link::Link;
use crate::wire::{Frame, shift};

/// The receive buffer and its COBS decoder. A pending command occupies the front of the buffer, and
/// further frames are decoded into the rest.
#[repr(C)]
pub(super) struct Inbox<const N: usize> {
    /// The end of the pending command, or 0 if there is none.
    command_end: usize,
    /// The end of the frame being received.
    end: usize,
    /// Whether the current frame has overflowed the buffer and is being discarded.
    overflowed: bool,
    /// The number of damaged frames received.
    pub(super) damaged: u32,
    cobs: Cobs,
    bytes: [u8; N],
}

impl<const N: usize> Inbox<N> {
    pub(super) const fn new() -> Self {
        let cobs = Cobs::new();
        Self {
            bytes: [0; N],
            command_end: 0,
            end: 0,
            overflowed: false,
            damaged: 0,
            cobs,
        }
    }

    /// Decodes one received byte. Returns true if it completes a frame, which `frame` then returns.
    pub(super) fn push(&mut self, byte: u8) -> bool {
        if self.overflowed && byte != 0 {
            return false;
        }
        match self.cobs.push(byte) {
            Step::Nothing => {}
            Step::Byte(byte) => self.add(byte),
            Step::End if !self.overflowed => return self.end > self.command_end,
            Step::End | Step::Broken => self.next(true),
        }
        false
    }

    fn add(&mut self, byte: u8) {
        match self.bytes.get_mut(self.end) {
            Some(slot) => {
                *slot = byte;
                self.end += 1;
            }
            None => self.overflowed = true,
        }
    }

    /// The frame that was just received.
    pub(super) fn frame(&mut self) -> &mut [u8] {
        self.bytes
            .get_mut(self.command_end..self.end)
            .unwrap_or_default()
    }

    /// Discards the current frame, ready for the next one.
    pub(super) fn next(&mut self, is_damaged: bool) {
        self.end = self.command_end;
        self.overflowed = false;
        self.damaged += u32::from(is_damaged);
    }

    /// Retains bytes `from..to` of the current frame as the pending command.
    pub(super) fn keep(&mut self, from: usize, to: usize) {
        shift(self.frame().get_mut(..to).unwrap_or_default(), from);
        self.command_end += to - from;
        self.end = self.command_end;
    }

    /// The pending command, if any.
    pub(super) fn pending_command(&self) -> Option<&[u8]> {
        self.bytes
            .get(..self.command_end)
            .filter(|bytes| !bytes.is_empty())
    }

    /// Discards the pending command, and moves any partly received frame to the front.
    pub(super) fn release(&mut self) {
        let command_end = self.command_end;
        shift(
            self.bytes.get_mut(..self.end).unwrap_or_default(),
            command_end,
        );
        self.end = self.end.saturating_sub(command_end);
        self.command_end = 0;
    }

    /// Discards any partly received frame.
    pub(super) fn restart(&mut self) {
        self.cobs = Cobs::default();
        self.next(false);
    }
}

/// The transmit buffer, which holds one burst of as many encoded frames as fit.
///
/// The first byte is always zero, the frame delimiter. It terminates anything else that was on the
/// line, such as debug text or a truncated frame, which would otherwise corrupt the first frame.
#[repr(C)]
pub(super) struct Outgoing<const N: usize> {
    end: usize,
    sent: usize,
    bytes: [u8; N],
}

impl<const N: usize> Outgoing<N> {
    pub(super) const fn new() -> Self {
        Self {
            bytes: [0; N],
            end: 0,
            sent: 0,
        }
    }

    pub(super) fn unsent(&self) -> &[u8] {
        self.bytes.get(self.sent..self.end).unwrap_or_default()
    }

    pub(super) fn sent(&mut self, len: usize) {
        self.sent = (self.sent + len).min(self.end);
    }

    pub(super) fn clear(&mut self) {
        // Skip the leading zero until there is a frame to send.
        self.end = 1;
        self.sent = 1;
    }

    /// Starts a new frame at the end of the buffer. The flag says whether the frame belongs to a
    /// session, which HELLO does not.
    pub(super) fn begin(&mut self, link: &Link, in_session: bool) -> Frame<'_> {
        link.begin(
            self.bytes.get_mut(self.end..).unwrap_or_default(),
            in_session,
        )
    }

    /// Commits a frame of `len` bytes. Returns false if `len` is `None`, which means that it did
    /// not fit.
    pub(super) fn end(&mut self, len: Option<usize>) -> bool {
        if let Some(len) = len {
            self.end += len;
            self.sent = 0;
        }
        len.is_some()
    }
}
