//! Refusals that concern the caller's membership of the site, and their form on the wire.
//!
//! A refusal is the reason with which a connection is closed. It is a sentence, which the
//! caller can also write to its log.

/// Orders the lists of members that a site has had: a later list has a higher revision.
pub type Revision = u128;

/// A peer has refused a link to this gateway, and calling again will not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// This gateway is missing from the peer's list of members, which is newer than its own.
    Removed,
    /// The peer has a working link to another process with the same key and store.
    Duplicate,
}

pub(super) const NO_MEMBER: &str = "no member of this site";
pub(super) const DUPLICATE: &str =
    "it runs on a copy of the data folder of a gateway that is linked already";

const AS_OF: &str = ", as of revision ";

/// The reason for a caller that knows the id of the site, and is not among its members.
pub(super) fn no_member_as_of(revision: Revision) -> String {
    format!("{NO_MEMBER}{AS_OF}{revision}")
}

impl Refusal {
    /// Parses a close reason. `Removed` requires the peer's member list to be newer than this
    /// gateway's, because a peer with an older list may just not know yet that this gateway has
    /// joined.
    pub(super) fn read(reason: &str, own_revision: Revision) -> Option<Refusal> {
        if reason == DUPLICATE {
            return Some(Refusal::Duplicate);
        }
        let revision = reason.strip_prefix(NO_MEMBER)?.strip_prefix(AS_OF)?;
        (revision.parse::<Revision>().ok()? > own_revision).then_some(Refusal::Removed)
    }
}
