//! The backlog of a session that is offline or behind: the frames of the log that it has to read.
//!
//! ```text
//! frames with its messages        7   12   13   40   41 …          95
//! spans                           7   12   13   40..=95, 310 messages
//! ```
//! Only positions are stored, so a million messages for an offline client take a few kilobytes.
//! When there are too many spans, neighbouring ones are merged. More frames must then be read, but
//! no message is lost.
//!
//! This module does no I/O. The live dispatcher adds to a backlog, and the client's connection
//! reads from it.

use std::collections::VecDeque;

/// The frames that may hold messages for a session, as spans in ascending order.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    spans: VecDeque<Span>,
    messages: u64,
    bytes: u64,
    /// Spans that begin at or before this frame have inexact message counts.
    uncounted_to: u64,
    /// The span that ends at this frame is being recounted, so it must not be merged with the next.
    /// The value is 0 while no recount is open.
    sealed_to: u64,
}

/// A snapshot of the first spans of a backlog, whose messages are to be counted by reading the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Head {
    spans: Vec<Span>,
    uncounted_to: u64,
}

impl Head {
    /// The first and the last frame of each span.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (u64, u64)> {
        self.spans.iter().map(|span| (span.from, span.to))
    }

    /// Whether the span that contains `frame` had an exact count. Returns `None` if no span
    /// contains it.
    pub(crate) fn is_counted_at(&self, frame: u64) -> Option<bool> {
        Some(self.spans[self.span_of(frame)?].from > self.uncounted_to)
    }

    /// Takes one message of this frame off the count of its span.
    pub(crate) fn subtract(&mut self, frame: u64) {
        if let Some(at) = self.span_of(frame) {
            self.spans[at].messages = self.spans[at].messages.saturating_sub(1);
        }
    }

    fn span_of(&self, frame: u64) -> Option<usize> {
        let at = self.spans.partition_point(|span| span.to < frame);
        (self.spans.get(at)?.from <= frame).then_some(at)
    }

    /// Returns the number of messages in the spans with exact counts.
    pub(crate) fn counted(&self) -> u64 {
        let exact = self
            .spans
            .iter()
            .filter(|span| span.from > self.uncounted_to);
        exact.map(|span| span.messages).sum()
    }

    /// The first frame of the first span.
    pub(crate) fn first(&self) -> Option<u64> {
        self.spans.first().map(|span| span.from)
    }

    /// Returns only the spans without exact counts.
    pub(crate) fn uncounted(mut self) -> Head {
        self.spans.retain(|span| span.from <= self.uncounted_to);
        self
    }
}

/// An inclusive range of frames, some of which hold messages for the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    from: u64,
    to: u64,
    /// The number of messages, or 0 if they have not been counted.
    messages: u64,
    bytes: u64,
}

/// The usual limit on the spans of one session. Each takes 32 bytes.
pub(crate) const SPANS_MAX: usize = 256;
/// The limit while the door has little in memory. Merged spans include all the frames between their
/// messages, and only a queue that is longer than this makes up for reading those.
pub(crate) const SPANS_AMPLE: usize = 4096;
/// The door has little in memory below this.
pub(crate) const AMPLE_BYTES: usize = 4 << 20;
/// The limit on the spans of one session while memory is short.
pub(crate) const SPANS_MIN: usize = 16;

/// The limit for each of some backlogs that are made together, before they count as memory.
pub(crate) fn spans_max_among(backlogs: usize) -> usize {
    (AMPLE_BYTES / size_of::<Span>() / backlogs.max(1)).clamp(SPANS_MAX, SPANS_AMPLE)
}

/// Limits on the messages that may be queued for one session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BacklogLimits {
    pub(crate) messages_max: u64,
    pub(crate) bytes_max: u64,
}

impl Backlog {
    /// Creates a backlog of frames that have not been scanned, so any of them may hold messages.
    pub(crate) fn unknown(from: u64, to: u64) -> Backlog {
        let mut backlog = Backlog::default();
        if from <= to {
            backlog.uncounted_to = to;
            backlog.spans.push_back(Span {
                from,
                to,
                messages: 0,
                bytes: 0,
            });
        }
        backlog
    }

    /// Records a pending message in `frame`. Calls must be in frame order.
    pub(crate) fn note(&mut self, frame: u64, bytes: u64, spans_max: usize) {
        self.append(Span {
            from: frame,
            to: frame,
            messages: 1,
            bytes,
        });
        if self.spans.len() > spans_max {
            self.merge_neighbours(spans_max);
        }
    }

    /// Appends a span, which may begin where the last one ends.
    fn append(&mut self, span: Span) {
        self.messages += span.messages;
        self.bytes += span.bytes;
        match self.spans.back_mut() {
            Some(last) if last.to >= span.from => {
                last.to = last.to.max(span.to);
                last.messages += span.messages;
                last.bytes += span.bytes;
            }
            _ => self.spans.push_back(span),
        }
    }

    /// Appends a backlog of later frames.
    pub(crate) fn extend(&mut self, newer: Backlog) {
        self.uncounted_to = self.uncounted_to.max(newer.uncounted_to);
        newer.spans.into_iter().for_each(|span| self.append(span));
    }

    /// Merges neighbouring spans into about half as many. They are made about equal in size,
    /// because `drop_oldest` drops a whole span at a time.
    fn merge_neighbours(&mut self, spans_max: usize) {
        let messages_max = (4 * self.messages).div_ceil(spans_max as u64);
        let extent = self.extent();
        let mut joined: VecDeque<Span> = VecDeque::with_capacity(spans_max / 2 + 2);
        for span in std::mem::take(&mut self.spans) {
            match joined.back_mut() {
                Some(last)
                    if last.messages + span.messages <= messages_max
                        && last.to != self.sealed_to =>
                {
                    last.to = span.to;
                    last.messages += span.messages;
                    last.bytes += span.bytes;
                }
                _ => joined.push_back(span),
            }
        }
        self.spans = joined;
        debug_assert_eq!(self.extent(), extent, "the backlog names too few frames");
        debug_assert!(self.is_consistent());
    }

    /// The first and the last frame.
    fn extent(&self) -> Option<(u64, u64)> {
        Some((self.spans.front()?.from, self.spans.back()?.to))
    }

    /// Whether the spans ascend without overlapping, and their counts add up to the total.
    fn is_consistent(&self) -> bool {
        let mut pairs = self.spans.iter().zip(self.spans.iter().skip(1));
        let messages: u64 = self.spans.iter().map(|span| span.messages).sum();
        pairs.all(|(one, next)| one.to < next.from) && messages == self.messages
    }

    /// Returns the first frame that may hold a message.
    pub(crate) fn first(&self) -> Option<u64> {
        self.spans.front().map(|span| span.from)
    }

    /// The first and the last frame of each span, up to this frame.
    pub(crate) fn spans_until(&self, frame: u64) -> impl Iterator<Item = (u64, u64)> {
        let spans = self.spans.iter().take_while(move |span| span.from <= frame);
        spans.map(move |span| (span.from, span.to.min(frame)))
    }

    /// Records that all messages up to and including `frame` have been delivered. Returns whether
    /// that completes a span.
    pub(crate) fn pass(&mut self, frame: u64) -> bool {
        let mut completes_span = false;
        while let Some(first) = self.spans.front_mut().filter(|first| first.from <= frame) {
            if first.to > frame {
                first.from = frame + 1;
                self.uncounted_to = self.uncounted_to.max(frame + 1);
                break;
            }
            self.pop();
            completes_span = true;
        }
        completes_span
    }

    fn pop(&mut self) -> Option<Span> {
        let span = self.spans.pop_front()?;
        self.messages -= span.messages;
        self.bytes -= span.bytes;
        if self.spans.is_empty() {
            self.spans = VecDeque::new();
        }
        Some(span)
    }

    /// Replaces the unscanned first span, which ends at `to`, with the scan result `found`. Older
    /// frames in `found` are ignored. Returns false if that span is gone because the client is
    /// already reading the backlog.
    pub(crate) fn refine(&mut self, to: u64, found: Backlog) -> bool {
        let is_unknown = |first: &mut Span| first.messages == 0 && first.to == to;
        let Some(unknown) = self.spans.pop_front_if(is_unknown) else {
            return false;
        };
        let mut newer = std::mem::replace(self, found);
        if newer.uncounted_to <= to {
            newer.uncounted_to = 0;
        }
        self.pass(unknown.from.saturating_sub(1));
        self.extend(newer);
        true
    }

    /// Adds one pending message for each of `frames`, which must be in ascending order.
    pub(crate) fn add(&mut self, frames: impl Iterator<Item = u64>) {
        let mut existing = std::mem::take(&mut self.spans).into_iter().peekable();
        self.messages = 0;
        self.bytes = 0;
        let mut existing_to = None;
        for frame in frames {
            while let Some(span) = existing.next_if(|span| span.from <= frame) {
                existing_to = Some(span.to);
                self.append(span);
            }
            if existing_to >= Some(frame) {
                // The span may have counted this message already.
                self.uncounted_to = self.uncounted_to.max(frame);
            }
            self.note(frame, 0, SPANS_MAX);
        }
        existing.for_each(|span| self.append(span));
        debug_assert!(self.is_consistent());
    }

    /// Drops the oldest spans while the backlog exceeds `limits`, and returns the number of
    /// messages dropped. Nothing is dropped until the counts are exact.
    pub(crate) fn drop_oldest(&mut self, limits: &BacklogLimits) -> u64 {
        let mut dropped = 0;
        while (self.messages > limits.messages_max || self.bytes > limits.bytes_max)
            && self.spans.len() > 1
            && self.is_counted()
            && let Some(span) = self.pop()
        {
            dropped += span.messages;
        }
        dropped
    }

    /// Returns the number of pending messages that have been counted.
    pub(crate) fn messages(&self) -> u64 {
        self.messages
    }

    /// Whether all spans have exact counts.
    pub(crate) fn is_counted(&self) -> bool {
        self.first().is_none_or(|first| first > self.uncounted_to)
    }

    /// Spans that begin at or before this frame have no exact count.
    pub(crate) fn uncounted_to(&self) -> u64 {
        self.uncounted_to
    }

    /// Records that the counts of the spans up to this frame may be too high.
    pub(crate) fn mark_uncounted(&mut self, to: u64) {
        self.uncounted_to = self.uncounted_to.max(to);
    }

    /// Whether a snapshot was taken, and the result of its recount is still to replace its spans.
    pub(crate) fn has_open_recount(&self) -> bool {
        self.sealed_to > 0
    }

    /// Lets an open recount end without replacing its spans. It will still count the messages that
    /// they have lost, so no later recount may compare them with the log again.
    pub(crate) fn interrupt_recount(&mut self) {
        let sealed_to = std::mem::take(&mut self.sealed_to);
        self.mark_uncounted(sealed_to);
    }

    /// Takes a snapshot for a recount. It has the spans that begin at or before `to`, and all spans
    /// without an exact count.
    pub(crate) fn head(&mut self, to: u64) -> Head {
        let to = to.max(self.uncounted_to);
        let spans = self.spans.iter().take_while(|span| span.from <= to);
        let spans: Vec<Span> = spans.copied().collect();
        self.sealed_to = spans.last().map_or(0, |last| last.to);
        Head {
            spans,
            uncounted_to: self.uncounted_to,
        }
    }

    /// Replaces the spans of `head` with `found`, the result of their recount. Keeps them and
    /// returns false if they have changed in the meantime.
    pub(crate) fn replace_head(&mut self, head: &Head, found: Backlog) -> bool {
        let Some(last) = head.spans.last() else {
            return true;
        };
        let count = self.spans.partition_point(|span| span.to <= last.to);
        let current: u64 = self.spans.range(..count).map(|span| span.messages).sum();
        let snapshot: u64 = head.spans.iter().map(|span| span.messages).sum();
        let is_same = self.first() == Some(head.spans[0].from)
            && (self.sealed_to, self.uncounted_to) == (last.to, head.uncounted_to)
            && count > 0
            && (self.spans[count - 1].to, current) == (last.to, snapshot);
        if is_same {
            let newer = std::mem::replace(self, found).spans.into_iter().skip(count);
            newer.for_each(|span| self.append(span));
        }
        self.sealed_to = 0;
        debug_assert!(self.is_consistent());
        is_same
    }

    /// Returns the heap memory that the backlog uses.
    pub(crate) fn held_bytes(&self) -> usize {
        self.spans.capacity() * size_of::<Span>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(frames: impl IntoIterator<Item = u64>) -> Backlog {
        let mut backlog = Backlog::default();
        let frames = frames.into_iter();
        frames.for_each(|frame| backlog.note(frame, 10, SPANS_MAX));
        backlog
    }

    /// The frames that are read, if they are read one by one.
    fn read(mut backlog: Backlog) -> Vec<u64> {
        let mut frames = Vec::new();
        while let Some(frame) = backlog.first() {
            frames.push(frame);
            backlog.pass(frame);
        }
        frames
    }

    #[test]
    fn a_frame_is_read_once_however_many_messages_it_has() {
        assert_eq!(read(of([7, 7, 12, 13, 13])), [7, 12, 13]);
        let mut backlog = of([12, 13]);
        backlog.add([7, 12].into_iter());
        assert_eq!((backlog.messages(), read(backlog)), (4, vec![7, 12, 13]));
    }

    /// When a broken connection returns its unacknowledged frames, the unscanned frames between
    /// them stay in the backlog.
    #[test]
    fn adding_frames_keeps_the_spans_between_them() {
        let mut backlog = Backlog::unknown(3, 6);
        backlog.add([2, 5].into_iter());
        assert_eq!(read(backlog), [2, 3, 4, 5, 6]);
        let mut backlog = of([4, 9]);
        backlog.add([2, 5].into_iter());
        assert_eq!(read(backlog), [2, 4, 5, 9]);
    }

    #[test]
    fn a_million_messages_take_a_few_kilobytes_and_none_is_forgotten() {
        let backlog = of((0..1_000_000).map(|frame| 3 * frame));
        assert_eq!(backlog.messages(), 1_000_000);
        assert!(backlog.held_bytes() <= 2 * SPANS_MAX * size_of::<Span>());
        let frames = read(backlog);
        assert!((0..1_000_000).all(|frame| frames.binary_search(&(3 * frame)).is_ok()));
    }

    #[test]
    fn unscanned_frames_are_all_read_until_a_scan_refines_them() {
        let mut backlog = Backlog::unknown(3, 6);
        backlog.note(9, 1, SPANS_MAX);
        // Another session was further behind, so the scan covered older frames, too.
        assert!(backlog.refine(6, of([1, 2, 4])));
        assert!(!backlog.refine(6, of([5])));
        assert_eq!(read(backlog), [4, 9]);
        let mut begun = Backlog::unknown(3, 6);
        begun.pass(4);
        assert_eq!(read(begun), [5, 6]);
    }

    #[test]
    fn a_long_backlog_loses_only_a_small_part_at_its_limit() {
        let mut backlog = of(1..=100_001);
        let limits = BacklogLimits {
            messages_max: 100_000,
            bytes_max: u64::MAX,
        };
        let dropped = backlog.drop_oldest(&limits);
        assert!((1..2000).contains(&dropped), "{dropped}");
    }

    #[test]
    fn messages_are_not_dropped_until_they_are_counted() {
        let mut backlog = Backlog::unknown(3, 6);
        (7..10).for_each(|frame| backlog.note(frame, 1, SPANS_MAX));
        let limits = BacklogLimits {
            messages_max: 2,
            bytes_max: 1000,
        };
        assert_eq!(backlog.drop_oldest(&limits), 0);
        let head = backlog.head(0);
        assert!(backlog.replace_head(&head, of([4, 5])));
        assert!(!backlog.replace_head(&head, of([4, 5])));
        assert_eq!(
            (backlog.drop_oldest(&limits), read(backlog)),
            (3, vec![8, 9])
        );
    }

    #[test]
    fn the_oldest_messages_are_dropped_at_the_limit() {
        let mut backlog = of([1, 2, 2, 3]);
        let limits = BacklogLimits {
            messages_max: 2,
            bytes_max: 1000,
        };
        assert_eq!(backlog.drop_oldest(&limits), 3);
        assert_eq!((backlog.messages(), read(backlog)), (1, vec![3]));
    }
}
