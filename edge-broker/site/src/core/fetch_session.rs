//! Fetch sessions (KIP-227), in which a consumer lists its partitions once and then sends only
//! changes.
//!
//! ```text
//! epoch 0   a[0] at 7, a[1] at 3, b[0] at 9   ─▶ all three, and the id of the session
//! epoch 1   a[0] at 12                        ─▶ only those with records or other marks
//! ```
//! A session belongs to one connection and ends with it. A client that reconnects starts a new one,
//! just as it does when a Kafka broker has evicted its session.

use std::collections::BTreeMap;

use kafka_wire::protocol::ErrorCode;

use crate::model::collect::CollectTree;

/// The maximum number of partitions in a session. A client with more gets no session, and must list
/// them all in each request.
const PARTITIONS_MAX: usize = 4096;

/// The epoch of a request that wants no session.
const NO_SESSION: i32 = -1;

/// A partition that a consumer reads. `K` is its name in the protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted<K> {
    /// The partition.
    pub key: K,
    /// The first offset to read.
    pub offset: i64,
    /// The maximum bytes of this partition in one response.
    pub bytes_max: usize,
    /// The start offset, last stable offset and end offset last sent to the consumer.
    pub told: Option<[i64; 3]>,
}

/// The partitions of one consumer, in the order in which they are served.
#[derive(Debug)]
pub struct FetchSession<K> {
    /// The session id, or 0 if there is no session and the partitions apply to one request only.
    id: i32,
    next_epoch: i32,
    is_full: bool,
    /// The partitions.
    pub wanted: Vec<Wanted<K>>,
}

impl<K> Default for FetchSession<K> {
    fn default() -> Self {
        FetchSession {
            id: 0,
            next_epoch: 0,
            is_full: true,
            wanted: Vec::new(),
        }
    }
}

impl<K: Ord + Clone> FetchSession<K> {
    /// Applies a fetch request with its session id and epoch. A new session gets `fresh_id`.
    ///
    /// # Errors
    /// The request belongs to another session, or one before it is missing. The client then begins
    /// anew.
    pub fn handle_fetch(
        &mut self,
        (id, epoch): (i32, i32),
        fresh_id: i32,
        changed: Vec<Wanted<K>>,
        forgotten: &[K],
    ) -> Result<(), ErrorCode> {
        self.is_full = matches!(epoch, 0 | NO_SESSION);
        if self.is_full {
            self.wanted.clear();
            self.id = if epoch == 0 { fresh_id } else { 0 };
        } else if id == 0 || id != self.id {
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        } else if epoch != self.next_epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        self.next_epoch = epoch.checked_add(1).unwrap_or(1);
        self.update(changed, forgotten);
        if self.wanted.len() > PARTITIONS_MAX {
            self.close();
        }
        Ok(())
    }

    fn update(&mut self, changed: Vec<Wanted<K>>, forgotten: &[K]) {
        let positions = self.wanted.iter().enumerate();
        let mut positions: BTreeMap<K, usize> =
            positions.map(|(at, w)| (w.key.clone(), at)).collect_tree();
        for new in changed {
            let at = *positions
                .entry(new.key.clone())
                .or_insert(self.wanted.len());
            match self.wanted.get_mut(at) {
                Some(existing) => {
                    (existing.offset, existing.bytes_max) = (new.offset, new.bytes_max)
                }
                None => self.wanted.push(new),
            }
        }
        if !forgotten.is_empty() {
            for key in forgotten {
                positions.remove(key);
            }
            self.wanted.retain(|one| positions.contains_key(&one.key));
        }
    }

    /// Ends the session after the current response.
    pub fn close(&mut self) {
        self.id = 0;
    }

    /// The session id for the response, or 0 if there is no session.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// Records a partition's current offsets. Returns whether the response must include the
    /// partition even if it has no records.
    pub fn tells(&mut self, at: usize, marks: [i64; 3]) -> bool {
        let told = self.wanted[at].told.replace(marks);
        self.is_full || told != Some(marks)
    }

    /// Finishes a response whose last records came from the partition at index `last`. The next
    /// response starts after that partition, so that a busy one cannot starve the others.
    pub fn served_up_to(&mut self, last: Option<usize>) {
        if self.id == 0 {
            self.wanted = Vec::new();
        } else if let Some(last) = last {
            self.wanted.rotate_left(last + 1);
        }
    }
}

#[cfg(test)]
mod tests;
