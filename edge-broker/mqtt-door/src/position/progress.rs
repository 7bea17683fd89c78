//! Which messages in the log a client has.

use edge_site::LogPosition;

/// A snapshot of which messages in the log a client has received.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The client has all messages before this position, except the unacknowledged ones.
    next: Option<LogPosition>,
    unacknowledged: Vec<LogPosition>,
    /// Messages in flight that were counted as dropped already, in the order of the log.
    counted: Vec<LogPosition>,
}

impl Progress {
    pub(crate) fn new(next: Option<LogPosition>, unacknowledged: Vec<LogPosition>) -> Progress {
        Progress {
            next,
            unacknowledged,
            counted: Vec::new(),
        }
    }

    /// Whether the client still lacks the message at this position, and it is not yet counted as
    /// dropped.
    pub(crate) fn lacks(&self, position: LogPosition) -> bool {
        let lacks = Some(position) >= self.next || self.unacknowledged.contains(&position);
        lacks && self.counted.binary_search(&position).is_err()
    }

    /// A position before which the client lacks nothing.
    pub(crate) fn first_lacking(&self) -> LogPosition {
        let next = self.next.unwrap_or(LogPosition::start_of(0));
        self.unacknowledged.iter().copied().fold(next, Ord::min)
    }

    /// Treats the messages before this position as sent.
    pub(super) fn continuing_at(mut self, position: LogPosition) -> Progress {
        self.next = self.next.max(Some(position));
        self
    }

    /// Treats the messages before this position as delivered.
    pub(crate) fn ignoring_before(mut self, position: LogPosition) -> Progress {
        self.next = self.next.max(Some(position));
        self.unacknowledged.retain(|at| *at >= position);
        self
    }

    /// Treats the messages that were sent as delivered, because they will be sent again.
    pub(crate) fn ignoring_sent(mut self) -> Progress {
        self.unacknowledged.clear();
        self
    }

    /// Counts the messages in flight, so that a later pass over the log leaves them out.
    pub(crate) fn count_in_flight(&mut self) -> u64 {
        self.counted = std::mem::take(&mut self.unacknowledged);
        self.counted.sort_unstable();
        self.counted.len() as u64
    }
}
