//! Messages that devices sent, compared with those that a place holds: the log, or central.
//!
//! Pure. Turning records into ids is the caller's business: only it knows what devices say.

use std::collections::HashMap;
use std::hash::Hash;

use super::Id;

/// The differences between a place and the devices.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Acknowledged and not there.
    pub lost: Vec<Id>,
    /// Copies beyond the first that no device can have caused.
    pub doubled: Vec<Id>,
    /// There behind a later message of their device.
    pub disordered: Vec<Id>,
    /// Records that no device sent, or not with these bytes.
    pub foreign: usize,
    /// Copies beyond the first of messages that their device sent again.
    pub repeats: usize,
}

/// Compares the records of a place, in its order, with what devices know.
///
/// A record is a message and the stream in which its device's messages keep their order. `None`
/// means no device sent it. `copies` says how many copies of a message its device may have caused.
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
        let before = times.entry(id).or_default();
        *before += 1;
        match *before - 1 {
            0 => {
                let newest = newest.entry((id.0, stream)).or_default();
                if *newest > id.1 {
                    verdict.disordered.push(id);
                }
                *newest = id.1.max(*newest);
            }
            // A copy says nothing about order: the first one counts.
            extra if extra <= copies(id) => verdict.repeats += 1,
            _ => verdict.doubled.push(id),
        }
    }
    let acked = acked.into_iter();
    verdict.lost = acked.filter(|id| !times.contains_key(id)).collect();
    verdict
}
