//! The two buffers of the client: bytes that came and bytes that leave.

use crate::wire::cobs::{Cobs, Step};
use crate::wire::link::Link;
use crate::wire::{Frame, shift};

/// Decoder with its buffer. A command that waits stands in front; frames that come meanwhile use
/// the rest.
#[repr(C)]
pub(super) struct Inbox<const N: usize> {
    /// End of the command that waits.
    kept: usize,
    /// End of the frame that is coming.
    end: usize,
    is_lost: bool,
    pub(super) damaged: u32,
    cobs: Cobs,
    bytes: [u8; N],
}

impl<const N: usize> Inbox<N> {
    pub(super) const fn new() -> Self {
        let cobs = Cobs::new();
        Self {
            bytes: [0; N],
            kept: 0,
            end: 0,
            is_lost: false,
            damaged: 0,
            cobs,
        }
    }

    /// Takes a byte of the line. True: `frame` has a whole frame.
    pub(super) fn push(&mut self, byte: u8) -> bool {
        if self.is_lost && byte != 0 {
            return false;
        }
        match self.cobs.push(byte) {
            Step::Nothing => {}
            Step::Byte(byte) => self.add(byte),
            Step::End if !self.is_lost => return self.end > self.kept,
            Step::End | Step::Broken => self.next(true),
        }
        false
    }

    fn add(&mut self, byte: u8) {
        match self.bytes.get_mut(self.end) {
            Some(place) => {
                *place = byte;
                self.end += 1;
            }
            None => self.is_lost = true,
        }
    }

    /// The frame that just came.
    pub(super) fn frame(&mut self) -> &mut [u8] {
        self.bytes.get_mut(self.kept..self.end).unwrap_or_default()
    }

    /// Makes room for the next frame.
    pub(super) fn next(&mut self, is_damaged: bool) {
        self.end = self.kept;
        self.is_lost = false;
        self.damaged += u32::from(is_damaged);
    }

    /// Keeps this part of the frame that just came: a command.
    pub(super) fn keep(&mut self, from: usize, to: usize) {
        shift(self.frame().get_mut(..to).unwrap_or_default(), from);
        self.kept += to - from;
        self.end = self.kept;
    }

    /// The command that waits.
    pub(super) fn waiting(&self) -> Option<&[u8]> {
        self.bytes
            .get(..self.kept)
            .filter(|bytes| !bytes.is_empty())
    }

    /// Frees the place of the command. The frame that is half there moves to the front.
    pub(super) fn release(&mut self) {
        let kept = self.kept;
        shift(self.bytes.get_mut(..self.end).unwrap_or_default(), kept);
        self.end = self.end.saturating_sub(kept);
        self.kept = 0;
    }

    /// Forgets the frame that is half there.
    pub(super) fn restart(&mut self) {
        self.cobs = Cobs::default();
        self.next(false);
    }
}

/// One burst: encoded frames on their way to the line, as many as fit.
///
/// The first byte stays zero and is sent in front of them. It ends whatever else was on the line,
/// such as debug text or a frame that was cut short, which would otherwise spoil the first frame.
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
        // The zero is not due before there is a frame.
        self.end = 1;
        self.sent = 1;
    }

    /// Begins a frame after the others.
    pub(super) fn begin(&mut self, link: &Link, is_inside: bool) -> Frame<'_> {
        link.begin(
            self.bytes.get_mut(self.end..).unwrap_or_default(),
            is_inside,
        )
    }

    /// Keeps the frame of this length. False: it did not fit.
    pub(super) fn end(&mut self, len: Option<usize>) -> bool {
        if let Some(len) = len {
            self.end += len;
            self.sent = 0;
        }
        len.is_some()
    }
}
