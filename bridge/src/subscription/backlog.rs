//! The backlog of a session that is offline or behind: the frames of the log that it has to read.
//!
//! ```text
//! frames with something for it    7   12   13   40   41 …          95
//! spans                           7   12   13   40..=95, 310 messages
//! ```
//! Only positions are kept, so a million messages for a client that is away take a few kilobytes.
//! Where there are many spans neighbours become one: more is read then, and nothing is forgotten.
//!
//! Pure. The live dispatcher notes, the connection of the client reads.

use std::collections::VecDeque;

/// The frames in their order.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    spans: VecDeque<Span>,
    messages: u64,
    bytes: u64,
    /// The numbers of spans that begin at this frame or before it are not exact.
    uncounted_to: u64,
    /// The span that ends with this frame is not joined with the next: it is being counted.
    sealed_to: u64,
}

/// The first spans of a backlog as they were at one moment, to be counted by reading the log.
#[derive(Debug, Default)]
pub(crate) struct Head {
    spans: Vec<Span>,
    uncounted_to: u64,
}

impl Head {
    /// The first and the last frame of each span.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (u64, u64)> {
        self.spans.iter().map(|span| (span.from, span.to))
    }

    /// Whether the span with this frame had an exact number. `None` means that no span has the
    /// frame.
    pub(crate) fn is_counted_at(&self, frame: u64) -> Option<bool> {
        let at = self.spans.partition_point(|span| span.to < frame);
        let span = self.spans.get(at).filter(|span| span.from <= frame)?;
        Some(span.from > self.uncounted_to)
    }

    /// Messages in the spans with exact numbers.
    pub(crate) fn counted(&self) -> u64 {
        let exact = self
            .spans
            .iter()
            .filter(|span| span.from > self.uncounted_to);
        exact.map(|span| span.messages).sum()
    }

    /// The spans without exact numbers.
    pub(crate) fn uncounted(mut self) -> Head {
        self.spans.retain(|span| span.from <= self.uncounted_to);
        self
    }
}

/// Frames of which some have something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    from: u64,
    to: u64,
    /// 0 means that nobody counted.
    messages: u64,
    bytes: u64,
}

/// Spans of one session; 32 bytes each.
pub(crate) const SPANS_MAX: usize = 256;
/// The limit on the spans of one session while memory is short.
pub(crate) const SPANS_MIN: usize = 16;

/// Messages that may wait for one session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BacklogLimits {
    pub(crate) messages_max: u64,
    pub(crate) bytes_max: u64,
}

impl Backlog {
    /// Frames that nobody looked at: anything may be in them.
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

    /// Records that a message in this frame waits; frames come in their order.
    pub(crate) fn note(&mut self, frame: u64, bytes: u64, spans_max: usize) {
        self.append(Span {
            from: frame,
            to: frame,
            messages: 1,
            bytes,
        });
        if self.spans.len() > spans_max {
            self.join_neighbours(spans_max);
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

    /// Adds what was noted later.
    pub(crate) fn extend(&mut self, newer: Backlog) {
        self.uncounted_to = self.uncounted_to.max(newer.uncounted_to);
        newer.spans.into_iter().for_each(|span| self.append(span));
    }

    /// Makes about half as many spans, of about equal size: a limit drops a whole span at once.
    fn join_neighbours(&mut self, spans_max: usize) {
        let messages_max = (4 * self.messages).div_ceil(spans_max as u64);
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
    }

    /// The first frame that may have something.
    pub(crate) fn first(&self) -> Option<u64> {
        self.spans.front().map(|span| span.from)
    }

    /// The first and the last frame of each span, up to this frame.
    pub(crate) fn spans_until(&self, frame: u64) -> impl Iterator<Item = (u64, u64)> {
        let spans = self.spans.iter().take_while(move |span| span.from <= frame);
        spans.map(move |span| (span.from, span.to.min(frame)))
    }

    /// Records that everything up to this frame is with the client.
    pub(crate) fn pass(&mut self, frame: u64) {
        while let Some(first) = self.spans.front_mut().filter(|first| first.from <= frame) {
            if first.to > frame {
                first.from = frame + 1;
                self.uncounted_to = self.uncounted_to.max(frame + 1);
                return;
            }
            self.pop();
        }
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

    /// Somebody looked at the frames up to `to` that were unknown, and at older ones: here is what
    /// they have. False means that they are being read already.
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

    /// Messages of these frames wait, too; the frames are in their order.
    pub(crate) fn add(&mut self, frames: impl Iterator<Item = u64>) {
        let mut known = std::mem::take(&mut self.spans).into_iter().peekable();
        (self.messages, self.bytes) = (0, 0);
        let mut known_to = None;
        for frame in frames {
            while let Some(span) = known.next_if(|span| span.from <= frame) {
                known_to = Some(span.to);
                self.append(span);
            }
            if known_to >= Some(frame) {
                // The span may have counted this message already.
                self.uncounted_to = self.uncounted_to.max(frame);
            }
            self.note(frame, 0, SPANS_MAX);
        }
        known.for_each(|span| self.append(span));
    }

    /// Lets the oldest messages go as long as there are too many; gives back how many went.
    /// Messages without an exact number stay until they are counted.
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

    /// Messages that wait, as far as somebody counted.
    pub(crate) fn messages(&self) -> u64 {
        self.messages
    }

    /// Whether somebody looked at all its frames.
    pub(crate) fn is_counted(&self) -> bool {
        self.first().is_none_or(|first| first > self.uncounted_to)
    }

    /// The spans that begin at this frame or before it, and all without an exact number.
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

    /// Puts the messages that were found in the frames of a head in its place. False means that
    /// those spans have changed meanwhile, and nothing was done.
    pub(crate) fn replace_head(&mut self, head: &Head, found: Backlog) -> bool {
        let Some(last) = head.spans.last() else {
            return true;
        };
        let count = self.spans.partition_point(|span| span.to <= last.to);
        let now: u64 = self.spans.range(..count).map(|span| span.messages).sum();
        let then: u64 = head.spans.iter().map(|span| span.messages).sum();
        let is_same = self.first() == Some(head.spans[0].from)
            && (self.sealed_to, self.uncounted_to) == (last.to, head.uncounted_to)
            && count > 0
            && (self.spans[count - 1].to, now) == (last.to, then);
        if is_same {
            let newer = std::mem::replace(self, found).spans.into_iter().skip(count);
            newer.for_each(|span| self.append(span));
        }
        is_same
    }

    /// Memory that it takes.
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

    /// After a start of the gateway the client had message 5, and 3 and 4 were not looked up yet.
    /// Then its connection broke, and they were forgotten.
    #[test]
    fn frames_that_wait_between_others_are_not_forgotten() {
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
    fn unknown_frames_are_read_until_somebody_looked_at_them() {
        let mut backlog = Backlog::unknown(3, 6);
        backlog.note(9, 1, SPANS_MAX);
        // Another session was further behind, so somebody looked at older frames, too.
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
    fn messages_that_nobody_counted_are_not_dropped_before_they_are() {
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
    fn the_oldest_go_when_there_are_too_many() {
        let mut backlog = of([1, 2, 2, 3]);
        let limits = BacklogLimits {
            messages_max: 2,
            bytes_max: 1000,
        };
        assert_eq!(backlog.drop_oldest(&limits), 3);
        assert_eq!((backlog.messages(), read(backlog)), (1, vec![3]));
    }
}
