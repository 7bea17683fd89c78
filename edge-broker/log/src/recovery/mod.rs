//! Recovery: opens a store, and rebuilds a usable log from whatever the disk holds.
//!
//! ```text
//! identity ──┐
//! checkpoint ├─> inventory ──> judge ──> rebuild ──> bounds, incarnation ──> Store, Recovery
//! slices ────┘   what is       what      catalog,    where the log
//!                there         is valid  salvage     continues
//! ```
//! Slices are processed in write order. A gap in the chain of writes is a torn tail if the missing
//! writes cannot have been reported as durable. Any other gap is a loss: the rest of the slice is
//! copied, the original is quarantined, and the store begins a new incarnation.
//!
//! In sealed slices, the frames after the checkpoint are verified (see `sealed`), because the
//! replay would stop at a lost one. Damage never prevents opening. The opened store writes the
//! frames again that are not proven to be durable.

mod bounds;
mod chain;
mod imports;
mod incarnation;
mod inventory;
mod judge;
mod piece;
mod rebuild;
mod sealed;
mod unknown;

use inventory::{Inventory, Unwanted};
use judge::{durable, infer_lost_offsets, judge, take_tail, with_commit_index};
use piece::Piece;

use crate::catalog::{self, Catalog, Imported};
use crate::identity::{Found as FoundIdentity, Identity, IdentityFile};
use crate::scan::Found;
use crate::secret::Secret;
use crate::store::{Names, Start, Store};
use crate::{Checkpoint, Disk, DiskError, LostRange, OpenError, Recovery, StoreConfig, checkpoint};

impl<D: Disk> Store<D> {
    /// Opens and recovers the store on `disk`, or creates one if the disk is empty.
    pub fn open(disk: D, config: StoreConfig) -> Result<(Store<D>, Recovery), OpenError> {
        open(disk, config)
    }
}

fn open<D: Disk>(disk: D, config: StoreConfig) -> Result<(Store<D>, Recovery), OpenError> {
    let (mut identity, found) = IdentityFile::load(&disk)?;
    identity.renew();
    let loaded = checkpoint::load(&disk)?;
    let (checkpoint, covered_index) = (loaded.newest, loaded.covered_index);
    let stored = match found {
        FoundIdentity::Slot(identity) => Some(identity),
        FoundIdentity::Missing | FoundIdentity::Damaged => None,
    };
    let secret = Secret::of(&disk, stored.map(|identity| identity.secret))?;
    let Inventory {
        mut pieces,
        mut unwanted,
        unsynced,
        next_number,
    } = inventory::take(&disk, secret)?;
    let checkpoint_index = checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.index);
    let imports = imports::take_out(&disk, checkpoint_index, &mut pieces, &mut unwanted);
    let stored = stored.map(|stored| with_commit_index(stored, &pieces));
    let durable = durable(stored, &pieces);
    let mut judged = judge(stored, checkpoint_index, durable, &mut pieces);
    infer_lost_offsets(&disk, &pieces, &mut judged.lost);
    let mut quarantined = Vec::new();
    let was_written = |piece: &Piece| piece.damaged || !piece.is_empty();
    let begun = pieces.iter().any(was_written) || checkpoint.is_some() || loaded.damaged > 0;
    let trimmed = may_be_trimmed(stored, &pieces);
    let unreadable = checkpoint.is_none() && (loaded.damaged > 0 || trimmed);
    if unreadable && !unknown::begins_at_first(&pieces) {
        let (moved, lost) = unknown::quarantine_log(&disk, &mut pieces, &mut unwanted);
        quarantined = moved;
        judged.lost = vec![lost];
    }
    let missed = sealed::check(&disk, secret, checkpoint_index, &mut pieces)?;
    judged.lost.extend(missed);
    let tail_after = if disk.is_view() { u64::MAX } else { durable };
    let (tail, unread) = take_tail(&disk, &mut pieces, tail_after)?;
    judged.lost.extend(unread);
    let recovering = Recovering {
        disk,
        config,
        identity,
        secret,
        known: stored,
        checkpoint,
        covered_index,
        lost: judged.lost,
        quarantined,
        last_durable: pieces
            .iter()
            .rev()
            .find_map(Piece::last_accepted)
            .unwrap_or(0),
        tail,
        highest: judged.highest.max(imports.last_sequence),
        imported: imports.unfinished,
        begun,
        unsynced,
        unwanted,
        next_number,
    };
    Ok(recovering.finish(pieces)?)
}

/// Whether retention may have removed the beginning of the log. It does so only after a checkpoint,
/// so a missing checkpoint must then have been lost. If there never was a checkpoint, a missing
/// beginning is ordinary damage.
fn may_be_trimmed(stored: Option<Identity>, pieces: &[Piece]) -> bool {
    let had_checkpoint = stored.is_none_or(|identity| identity.had_checkpoint);
    had_checkpoint && pieces.first().is_some_and(Piece::is_trimmed)
}

const SYNC_ATTEMPTS: usize = 3;

/// The state of a store during recovery.
struct Recovering<D: Disk> {
    disk: D,
    config: StoreConfig,
    identity: IdentityFile,
    secret: Secret,
    /// The identity file, if it could be read.
    known: Option<Identity>,
    checkpoint: Option<Checkpoint>,
    covered_index: u64,
    lost: Vec<LostRange>,
    quarantined: Vec<String>,
    /// The last accepted write that is durable.
    last_durable: u64,
    /// The frames written after `last_durable`, which are not known to be durable.
    tail: Vec<Found>,
    /// The highest write sequence of which any trace was found.
    highest: u64,
    /// The slices of an unfinished import.
    imported: Imported,
    /// Whether the store had been written to before this start.
    begun: bool,
    unsynced: Option<Vec<u64>>,
    unwanted: Unwanted,
    /// The number of the first slice that this process creates.
    next_number: u64,
}

impl<D: Disk> Recovering<D> {
    fn finish(mut self, pieces: Vec<Piece>) -> Result<(Store<D>, Recovery), DiskError> {
        let slices = pieces.len();
        let mut built = self.rebuild(pieces)?;
        self.set_bounds(&mut built.catalog);
        built.catalog.imported = std::mem::take(&mut self.imported);
        self.note_hole(&built.catalog);
        let (identity, previous_store_id) = self.incarnation(&built.catalog, built.last_crc);
        self.identity.write(&self.disk, identity);
        let read_only = self.sync_identity();
        let mut recovery = self.report(slices, identity, previous_store_id, &built.catalog);
        let built_numbers = built.catalog.slices().map(|entry| entry.number).collect();
        let start = Start {
            disk: self.disk,
            catalog: built.catalog,
            identity: self.identity,
            // A new incarnation begins in a slice of its own.
            active: built.active.filter(|_| previous_store_id.is_none()),
            held: built.held,
            next_number: built.next_number,
            next_sequence: self.highest + 1,
            durable: identity.mark,
            checkpoint: self.checkpoint,
            covered_index: self.covered_index,
            names: Names::new(self.unsynced, built_numbers),
            read_only,
        };
        let mut store = Store::start(start, self.config);
        store.adopt_tail(self.tail, built.leftovers);
        store.dispose_later(&self.unwanted.to_remove, &self.unwanted.to_quarantine);
        recovery.proven_index = store.proven_index();
        recovery.read_only = read_only;
        Ok((store, recovery))
    }

    /// Builds the recovery report. The caller fills in `proven_index` once the tail is copied.
    fn report(
        &mut self,
        slices: usize,
        identity: Identity,
        previous_store_id: Option<u64>,
        catalog: &Catalog,
    ) -> Recovery {
        let tail_terms = self
            .tail
            .iter()
            .map(|frame| (frame.envelope.index, frame.envelope.term));
        Recovery {
            store_id: identity.store_id,
            previous_store_id,
            boot_count: identity.boot_count,
            hard_state: identity.hard_state,
            checkpoint: self.checkpoint.clone(),
            first_index: catalog.first_index,
            last_index: self.last_index(catalog),
            proven_index: 0,
            terms: catalog::join_terms(catalog.terms(), tail_terms),
            lost: std::mem::take(&mut self.lost),
            quarantined: std::mem::take(&mut self.quarantined),
            read_only: false,
            clean: self.known.is_some_and(|known| known.clean) || !self.begun,
            slices,
        }
    }
}

#[cfg(test)]
mod tests;
