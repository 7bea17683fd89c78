//! Determines the store's identity after recovery: its id, its hard state and its durable mark.
//!
//! If data was lost, or if there are slices but no identity file, the store starts a new
//! incarnation, with a new id, the next term and no vote. An incarnation begins in a slice of its
//! own. All writes of a slice therefore carry the same store id, and a write from another store can
//! be detected.
//!
//! This runs when a store is opened. The `identity` module reads and writes the file.

use super::{Recovering, SYNC_ATTEMPTS};
use crate::catalog::Catalog;
use crate::identity::{Identity, Mark};
use crate::{Disk, DiskError, HardState};

impl<D: Disk> Recovering<D> {
    /// Syncs the identity file, and returns whether the filesystem is read-only. If the sync fails
    /// now, it is retried before anything is reported as durable.
    pub(super) fn sync_identity(&mut self) -> bool {
        for _ in 0..SYNC_ATTEMPTS {
            match self.identity.sync(&self.disk) {
                Ok(()) => return false,
                Err(DiskError::ReadOnly) => return true,
                Err(DiskError::Full) => drop(crate::space::give_up_ballast_file(&self.disk)),
                Err(error) => log::error!("the identity file cannot be synced to disk: {error}"),
            }
        }
        false
    }

    /// Whether a new incarnation begins.
    pub(super) fn is_new_incarnation(&self) -> bool {
        self.begun && (self.known.is_none() || !self.lost.is_empty())
    }

    /// The identity to go on with, and the store id before it if this is a new incarnation.
    pub(super) fn incarnation(&self, catalog: &Catalog, last_crc: u32) -> (Identity, Option<u64>) {
        let stored = self.known.unwrap_or_default();
        let renewed = self.is_new_incarnation();
        let mut hard_state = self.hard_state(stored.hard_state, catalog);
        let mut store_id = stored.store_id;
        if renewed {
            hard_state.term += 1;
            hard_state.vote = 0;
        }
        if renewed || store_id == 0 {
            store_id = self.disk.random();
        }
        let identity = Identity {
            store_id,
            secret: self.secret,
            boot_count: stored.boot_count + 1,
            hard_state,
            mark: self.mark(&stored.mark, catalog, last_crc),
            clean: false,
            had_checkpoint: stored.had_checkpoint || self.checkpoint.is_some(),
        };
        (identity, renewed.then_some(stored.store_id))
    }

    /// Returns the stored hard state, with the term raised to the highest one in the log or
    /// checkpoint, and the commit index capped at the end of the log.
    fn hard_state(&self, stored: HardState, catalog: &Catalog) -> HardState {
        let in_slices = catalog.terms().into_iter().map(|(_, term)| term);
        let in_tail = self.tail.iter().map(|frame| frame.envelope.term);
        let in_checkpoint = self.checkpoint.iter().map(|checkpoint| checkpoint.term);
        let terms = in_slices.chain(in_tail).chain(in_checkpoint);
        HardState {
            term: terms.fold(stored.term, u64::max),
            commit: stored.commit.min(self.last_index(catalog)),
            ..stored
        }
    }

    /// Returns the durable mark: the last accepted write that is durable. The tail comes after it.
    fn mark(&self, stored: &Mark, catalog: &Catalog, last_crc: u32) -> Mark {
        let index = catalog.last_index;
        Mark {
            sequence: self.last_durable,
            crc: match stored.sequence == self.last_durable {
                true => stored.crc,
                false => last_crc,
            },
            index,
            term: catalog.term_at(index),
        }
    }
}
