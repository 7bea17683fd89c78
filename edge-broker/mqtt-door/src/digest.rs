//! Compares payloads, topics and filters without keeping them.

use siphasher::sip::SipHasher13;

/// The hash of some bytes, which is the same at every gateway and in every version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Digest(pub(crate) u64);

impl Digest {
    pub(crate) fn of(bytes: &[u8]) -> Digest {
        Digest(SipHasher13::new().hash(bytes))
    }

    /// A shorter hash, for the log.
    pub(crate) fn short(self) -> u32 {
        self.0 as u32
    }
}
