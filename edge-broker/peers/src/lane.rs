//! The lanes of a link. Each is an ordered stream of messages with its own queue and priority.

/// A lane of a link. The variants are in descending order of priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Heartbeats, status messages and requests.
    Control,
    /// Raft messages, including log entries.
    Raft,
    /// Frames that a follower forwards to the leader.
    HandIn,
    /// Messages at QoS 0 for subscribers at other gateways.
    Live,
    /// Old records for a gateway that is copying the log, for example after a long absence.
    Copy,
}

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

impl Lane {
    /// All lanes, highest priority first. A lane's position is its number on the wire.
    pub const ALL: [Lane; 5] = [
        Lane::Control,
        Lane::Raft,
        Lane::HandIn,
        Lane::Live,
        Lane::Copy,
    ];

    /// The maximum message size. It allows for a single record batch that exceeds the usual frame
    /// size and is sent alone.
    pub const fn message_bytes_max(self) -> usize {
        match self {
            Lane::Raft | Lane::HandIn | Lane::Copy => 17 * MIB,
            Lane::Control | Lane::Live => MIB,
        }
    }

    /// The lane refuses new messages while this many bytes are queued.
    pub(crate) const fn queue_bytes_max(self) -> usize {
        match self {
            Lane::Control => 256 * KIB,
            Lane::Raft => 8 * MIB,
            Lane::HandIn => 4 * MIB,
            Lane::Live | Lane::Copy => MIB,
        }
    }

    /// The limit for large messages, if they do not count towards `queue_bytes_max`. Only the live
    /// lane has one, because what it refuses is lost, whereas the others are sent again.
    pub(crate) const fn large_bytes_max(self) -> Option<usize> {
        match self {
            Lane::Live => Some(4 * MIB),
            Lane::Control | Lane::Raft | Lane::HandIn | Lane::Copy => None,
        }
    }

    /// The stream priority for quinn, where higher is more urgent.
    pub(crate) const fn priority(self) -> i32 {
        -(self as i32)
    }
}
