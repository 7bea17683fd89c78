//! The lanes of a link. Each has its own order, its own queue, and gives way to those above it.

/// A lane of a link, from the most urgent one to the one that may wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Signs of life, states, requests.
    Control,
    /// Messages of the consensus, with their entries.
    Raft,
    /// Frames that a gateway took and hands to the leader.
    HandIn,
    /// Messages at QoS 0 for subscribers at other gateways.
    Live,
    /// Old records for a gateway that was away for long.
    Copy,
}

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

impl Lane {
    /// All lanes, the most urgent one first. The place of a lane is its number on the wire.
    pub const ALL: [Lane; 5] = [
        Lane::Control,
        Lane::Raft,
        Lane::HandIn,
        Lane::Live,
        Lane::Copy,
    ];

    /// The longest message. One batch of records may be larger than a frame, and stands alone.
    pub const fn message_bytes_max(self) -> usize {
        match self {
            Lane::Raft | Lane::HandIn | Lane::Copy => 17 * MIB,
            Lane::Control | Lane::Live => MIB,
        }
    }

    /// While so many bytes wait to be sent, the lane takes no message.
    pub(crate) const fn queue_bytes_max(self) -> usize {
        match self {
            Lane::Control => 256 * KIB,
            Lane::Raft => 8 * MIB,
            Lane::HandIn => 4 * MIB,
            Lane::Live | Lane::Copy => MIB,
        }
    }

    /// As quinn wants it: more is more urgent.
    pub(crate) const fn priority(self) -> i32 {
        -(self as i32)
    }
}
