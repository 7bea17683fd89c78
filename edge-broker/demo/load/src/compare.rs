//! Compares the messages that devices sent with those stored at a destination, either the log or
//! central.
//!
//! The caller converts records to ids, because only it knows the payload format.

use std::collections::HashMap;
use std::hash::Hash;

use super::Id;

/// The differences between the stored messages and those that the devices sent.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Messages that were acknowledged but are not stored.
    pub lost: Vec<Id>,
    /// Duplicates that no retransmission by a device explains.
    pub doubled: Vec<Id>,
    /// Messages stored after a later message from the same device.
    pub disordered: Vec<Id>,
    /// The number of records that no device sent, or whose bytes differ.
    pub foreign: usize,
    /// The number of duplicates that a device's retransmission explains.
    pub repeats: usize,
}

/// Compares stored records, in their stored order, with what the devices sent.
///
/// Each record is a message id and the stream within which its device's messages must stay ordered,
/// or `None` if no device sent it. `copies` returns how many duplicates of a message its device may
/// have caused.
pub fn compare<S: Hash + Eq>(
    records: impl IntoIterator<Item = Option<(Id, S)>>,
    acked: impl IntoIterator<Item = Id>,
    copies: impl Fn(Id) -> u32,
) -> Verdict {
    let mut verdict = Verdict::default();
    let mut times: HashMap<Id, u32> = HashMap::new();
    let mut newest: HashMap<(u32, S), u32> = HashMap::new();
    for record in records {
        let Some((id, stream)) = record else {
            verdict.foreign += 1;
            continue;
        };
        let count = times.entry(id).or_default();
        *count += 1;
        match *count - 1 {
            0 => {
                let newest = newest.entry((id.0, stream)).or_default();
                if *newest > id.1 {
                    verdict.disordered.push(id);
                }
                *newest = id.1.max(*newest);
            }
            // Only the first copy is checked for order.
            extra if extra <= copies(id) => verdict.repeats += 1,
            _ => verdict.doubled.push(id),
        }
    }
    let acked = acked.into_iter();
    verdict.lost = acked.filter(|id| !times.contains_key(id)).collect();
    verdict
}
