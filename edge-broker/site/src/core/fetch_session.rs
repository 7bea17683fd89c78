//! A fetch session (KIP-227): a consumer names its partitions once, and then only what changed.
//!
//! ```text
//! epoch 0   a[0] at 7, a[1] at 3, b[0] at 9   ─▶ all three, and the id of the session
//! epoch 1   a[0] at 12                        ─▶ only those with records or other marks
//! ```
//! Pure. A session belongs to one connection and ends with it: a client that comes again begins a
//! new one, as it does when Kafka has evicted its own.

use std::collections::BTreeMap;

use kafka_wire::protocol::ErrorCode;

use crate::model::collect::CollectTree;

/// Partitions of one session. A client with more gets none, and names them all each time.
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
    /// The most bytes of it in one answer.
    pub bytes_max: usize,
    /// Start, stable end and end, as the consumer was told them last.
    pub told: Option<[i64; 3]>,
}

/// The partitions of one consumer, in the order in which they are served.
#[derive(Debug)]
pub struct FetchSession<K> {
    /// 0 means that there is none: the partitions count for one request.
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
    /// Takes a request, with its session id and epoch. A new session gets `fresh_id`.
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
        let places = self.wanted.iter().enumerate();
        let mut places: BTreeMap<K, usize> =
            places.map(|(at, w)| (w.key.clone(), at)).collect_tree();
        for new in changed {
            let at = *places.entry(new.key.clone()).or_insert(self.wanted.len());
            match self.wanted.get_mut(at) {
                Some(known) => (known.offset, known.bytes_max) = (new.offset, new.bytes_max),
                None => self.wanted.push(new),
            }
        }
        if !forgotten.is_empty() {
            for key in forgotten {
                places.remove(key);
            }
            self.wanted.retain(|one| places.contains_key(&one.key));
        }
    }

    /// The session ends with this answer.
    pub fn close(&mut self) {
        self.id = 0;
    }

    /// The id that the answer names. 0 means no session.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// Whether the answer has to name a partition without records, which has these marks now.
    pub fn tells(&mut self, at: usize, marks: [i64; 3]) -> bool {
        let told = self.wanted[at].told.replace(marks);
        self.is_full || told != Some(marks)
    }

    /// The answer is made, and its last records were of this partition. The next one begins after
    /// it, so that a busy partition starves no other.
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
