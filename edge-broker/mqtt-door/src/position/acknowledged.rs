//! Tracks which messages of the log a group has finished, so that none is distributed twice. A
//! message is *open* from when it is first read until it is finished. This module does no I/O.
//!
//! ```text
//! messages    0   1   2   3   4   5   6
//!             ✓  open ✓   ✓  open ✓   next
//! ```
//! Memory use grows with the open messages, not with the finished ones between them. A finished
//! message stays finished, so an old checkpoint is safe to use and two checkpoints can be merged.

use std::collections::BTreeMap;

use edge_site::LogPosition;

use super::progress::Progress;

/// The maximum number of positions in a checkpoint. Finished messages beyond them may be
/// redelivered.
const POSITIONS_MAX: usize = 1024;
/// The maximum number of receiving sessions that are remembered for an open message.
const RECEIVERS_MAX: usize = 16;

/// The progress of a group, which one gateway hands over to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// All messages before this frame are finished.
    pub(crate) frame: u64,
    /// The positions of the open messages in ascending order, followed by the position from which
    /// to continue. All other messages before that last position are finished.
    pub(crate) positions: Vec<LogPosition>,
}

impl Checkpoint {
    pub(crate) fn new(frame: u64, positions: impl Iterator<Item = LogPosition>) -> Checkpoint {
        let positions = positions.filter(|at| at.frame >= frame);
        let positions = positions.take(POSITIONS_MAX).collect();
        Checkpoint { frame, positions }
    }

    /// Whether the message at this position is still unfinished.
    fn is_unfinished(&self, at: &LogPosition) -> bool {
        let is_later = Some(at) > self.positions.last();
        at.frame >= self.frame && (is_later || self.positions.binary_search(at).is_ok())
    }
}

#[derive(Default)]
pub(crate) struct Acknowledged {
    /// The group has finished the messages before this position, except the open ones.
    next: Option<LogPosition>,
    open: BTreeMap<LogPosition, Open>,
}

#[derive(Default)]
struct Open {
    /// Whether the group or a member has the message in memory, so that it need not be read again.
    is_loaded: bool,
    /// The sessions that the message was sent to, each with the packet id used.
    receivers: Vec<(u64, u16)>,
}

impl Acknowledged {
    /// Records that a message was read from the log. Returns whether it must be distributed.
    pub(crate) fn handle_read(&mut self, at: LogPosition) -> bool {
        // The log is read in order, so an earlier open message that was not loaded has been removed
        // from the log.
        while let Some((&gone, open)) = self.open.range(..at).next_back()
            && !open.is_loaded
        {
            self.open.remove(&gone);
        }
        if Some(at) >= self.next {
            let offset = at.offset + 1;
            self.next = Some(LogPosition { offset, ..at });
            self.open.insert(at, Open::default());
        }
        let open = self.open.get_mut(&at);
        open.is_some_and(|open| !std::mem::replace(&mut open.is_loaded, true))
    }

    pub(crate) fn handle_finished(&mut self, at: LogPosition) {
        self.open.remove(&at);
        if self.open.is_empty() {
            // An emptied tree would hold on to its root.
            self.open = BTreeMap::new();
        }
    }

    /// Records that a session was sent a message under this packet id, and has not acknowledged it.
    pub(crate) fn handle_unanswered(&mut self, at: LogPosition, session: u64, pkid: u16) {
        if let Some(Open { receivers, .. }) = self.open.get_mut(&at) {
            receivers.retain(|(other, _)| *other != session);
            receivers.truncate(RECEIVERS_MAX - 1);
            receivers.insert(0, (session, pkid));
        }
    }

    /// The packet id under which a session was sent a message before.
    pub(crate) fn packet_id(&self, at: LogPosition, session: u64) -> Option<u16> {
        let mut receivers = self.open.get(&at)?.receivers.iter();
        receivers.find_map(|(other, pkid)| (*other == session).then_some(*pkid))
    }

    /// Marks the open messages as no longer in memory. Returns their frames, which must be read
    /// again.
    pub(crate) fn unload(&mut self) -> Vec<u64> {
        let unload = |(at, open): (&LogPosition, &mut Open)| {
            std::mem::take(&mut open.is_loaded).then_some(at.frame)
        };
        self.open.iter_mut().filter_map(unload).collect()
    }

    /// Returns which messages must still be read from the log.
    pub(crate) fn progress(&self) -> Progress {
        let unloaded = self.open.iter().filter(|(_, open)| !open.is_loaded);
        Progress::new(self.next, unloaded.map(|(at, _)| *at).collect())
    }

    pub(crate) fn checkpoint(&self, frame: u64) -> Checkpoint {
        Checkpoint::new(frame, self.open.keys().copied().chain(self.next))
    }

    /// Adds the messages that are finished according to a checkpoint.
    pub(crate) fn merge(&mut self, other: &Checkpoint) {
        self.open.retain(|at, _| other.is_unfinished(at));
        if let Some((next, open)) = other.positions.split_last() {
            for at in open.iter().filter(|at| Some(**at) >= self.next) {
                self.open.insert(*at, Open::default());
            }
            self.next = self.next.max(Some(*next));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: i64) -> LogPosition {
        LogPosition {
            offset,
            ..LogPosition::start_of(7)
        }
    }

    /// Reads a number of messages and finishes some. Returns those that were distributed.
    fn work(group: &mut Acknowledged, count: i64, finishes: fn(i64) -> bool) -> Vec<i64> {
        let given = Vec::from_iter((0..count).filter(|it| group.handle_read(at(*it))));
        let finished = given.iter().filter(|it| finishes(**it));
        finished.for_each(|it| group.handle_finished(at(*it)));
        group.unload();
        given
    }

    #[test]
    fn a_message_is_finished_if_either_gateway_has_finished_it() {
        for (from, to) in [(0, 1), (1, 0)] {
            let mut both = [Acknowledged::default(), Acknowledged::default()];
            work(&mut both[0], 5, |it| it % 2 == 0);
            work(&mut both[1], 8, |it| it % 3 == 0);
            let checkpoint = both[from].checkpoint(7);
            both[to].merge(&checkpoint);
            assert_eq!(work(&mut both[to], 9, |_| true), [1, 5, 7, 8]);
        }
    }

    #[test]
    fn a_checkpoint_that_is_cut_short_loses_no_open_message() {
        let (mut first, mut second) = (Acknowledged::default(), Acknowledged::default());
        work(&mut first, 3000, |it| it % 2 == 0);
        second.merge(&first.checkpoint(7));
        let given = work(&mut second, 3000, |_| true);
        assert_eq!(given.iter().filter(|it| *it % 2 == 1).count(), 1500);
    }
}
