//! The topics that a consumer subscribes to, read from its metadata.
//!
//! Member metadata is otherwise opaque to the coordinator. With the protocol type `consumer`, every
//! version of it begins with a version number and a list of topics.

use std::collections::BTreeSet;

use crate::model::GroupMember;

/// The protocol type of ordinary consumers, and of Kafka Streams.
pub(super) const CONSUMER: &str = "consumer";

/// Returns the topics in a member's metadata for a protocol, or `None` if it cannot be parsed.
pub(super) fn topics<'m>(member: &'m GroupMember, protocol: &str) -> Option<BTreeSet<&'m [u8]>> {
    let (_version, rest) = member.metadata(protocol)?.split_first_chunk::<2>()?;
    let (count, mut rest) = rest.split_first_chunk::<4>()?;
    let mut topics = BTreeSet::new();
    for _ in 0..i32::from_be_bytes(*count) {
        let (length, text) = rest.split_first_chunk::<2>()?;
        let name;
        (name, rest) = text.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        topics.insert(name);
    }
    Some(topics)
}
