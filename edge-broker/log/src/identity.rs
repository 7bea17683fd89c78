//! The identity file, which holds the store's id, Raft's hard state, and the position up to which
//! the log is known to be durable.
//!
//! The file has two slots of 4 KiB, each with a counter and a checksum. The valid slot with the
//! higher counter is current. The slot that was synced last is never overwritten before the other
//! one is synced, so a torn write cannot destroy synced state. Only the store and recovery use this
//! file.

use bytes::{Buf, BufMut};

use crate::secret::{SECRET_BYTES, Secret};
use crate::value::NUMBER_MAX;
use crate::{Disk, DiskError, HardState, retry};

const FILE: &str = "identity";
const MAGIC: [u8; 8] = *b"edgelog1";
const SLOT_BYTES: usize = 4096;
const RECORD_BYTES: usize = 8 + 8 + 10 * 8 + 4 + 4 + SECRET_BYTES + 4;

/// The durable mark: the last frame that is known to be on the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// Write sequence of the last durable frame. 0 means none yet.
    pub sequence: u64,
    /// The frame's checksum.
    pub crc: u32,
    /// The frame's raft index.
    pub index: u64,
    /// The frame's term.
    pub term: u64,
}

/// The content of a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    pub store_id: u64,
    /// The store's secret, which stays the same when the store id changes.
    pub secret: Secret,
    pub boot_count: u64,
    pub hard_state: HardState,
    pub mark: Mark,
    /// Whether the store was shut down cleanly.
    pub clean: bool,
    /// Whether a checkpoint was ever written, in which case the log may have been trimmed.
    pub had_checkpoint: bool,
}

impl Identity {
    fn encode(&self, counter: u64) -> Vec<u8> {
        let mut to = Vec::with_capacity(RECORD_BYTES);
        to.put_slice(&MAGIC);
        to.put_u64_le(counter);
        let hard_state = self.hard_state;
        for number in [
            self.store_id,
            self.boot_count,
            hard_state.term,
            hard_state.vote,
            hard_state.commit,
            self.mark.sequence,
            self.mark.index,
            self.mark.term,
            u64::from(self.clean),
            u64::from(self.had_checkpoint),
        ] {
            to.put_u64_le(number);
        }
        to.put_u32_le(self.mark.crc);
        to.put_u32_le(0);
        self.secret.encode(&mut to);
        to.put_u32_le(crc32c::crc32c(&to));
        to
    }

    fn decode(slot: &[u8]) -> Option<(u64, Identity)> {
        let record = slot.get(..RECORD_BYTES)?;
        let (body, mut crc) = record.split_at(RECORD_BYTES - 4);
        if crc.get_u32_le() != crc32c::crc32c(body) {
            return None;
        }
        let mut rest = body.strip_prefix(&MAGIC)?;
        let counter = rest.get_u64_le();
        let store_id = rest.get_u64_le();
        let boot_count = rest.get_u64_le();
        let hard_state = HardState {
            term: rest.get_u64_le(),
            vote: rest.get_u64_le(),
            commit: rest.get_u64_le(),
        };
        let (sequence, index, term) = (rest.get_u64_le(), rest.get_u64_le(), rest.get_u64_le());
        let clean = rest.get_u64_le() == 1;
        let had_checkpoint = rest.get_u64_le() == 1;
        let mark = Mark {
            sequence,
            index,
            term,
            crc: rest.get_u32_le(),
        };
        rest.advance(4);
        let identity = Identity {
            store_id,
            secret: Secret::decode(&mut rest),
            boot_count,
            hard_state,
            mark,
            clean,
            had_checkpoint,
        };
        identity.is_plausible().then_some((counter, identity))
    }

    fn is_plausible(&self) -> bool {
        let (state, mark) = (self.hard_state, self.mark);
        let numbers = [self.boot_count, state.term, state.commit, mark.sequence];
        numbers.iter().all(|number| *number <= NUMBER_MAX)
    }
}

/// The file, open for as long as the store is.
#[derive(Debug)]
pub struct IdentityFile {
    counter: u64,
    synced_slot: usize,
    written: Identity,
    synced_at_ms: u64,
    dirty: bool,
    /// Whether the upkeep thread is syncing the file. No slot is written until it has finished.
    syncing: bool,
    /// Whether the identity changed during that sync, and must be written afterwards.
    write_pending: bool,
    /// Whether the next sync must recreate the file, for example because a write or sync failed.
    failed: bool,
    /// Whether the last commit went to a journal, which also records the durable mark and the
    /// commit index.
    pub is_journaled: bool,
}

/// The outcome of reading the file.
pub enum Found {
    /// The file does not exist.
    Missing,
    /// The file exists, but neither slot can be read.
    Damaged,
    /// The content of the newest valid slot.
    Slot(Identity),
}

impl IdentityFile {
    /// Reads the file.
    pub fn load<D: Disk>(disk: &D) -> Result<(IdentityFile, Found), DiskError> {
        // Retry, because treating the file as lost forces the store to start a new incarnation.
        let read = retry::attempt_io(disk, || disk.read_file(FILE, 2 * SLOT_BYTES));
        let bytes = match DiskError::unless_denied(read)? {
            Ok(None) => return Ok((IdentityFile::new(0, true), Found::Missing)),
            Ok(Some(bytes)) => bytes,
            Err(_) => return Ok((IdentityFile::new(0, true), Found::Damaged)),
        };
        let slots = [0, 1].map(|slot| bytes.get(slot * SLOT_BYTES..).and_then(Identity::decode));
        let newest = (0..2).max_by_key(|slot| slots[*slot].map(|(counter, _)| counter));
        match newest.and_then(|slot| slots[slot].map(|found| (slot, found))) {
            None => Ok((IdentityFile::new(0, true), Found::Damaged)),
            Some((slot, (counter, identity))) => {
                let mut file = IdentityFile::new(counter, false);
                file.synced_slot = slot;
                file.written = identity;
                Ok((file, Found::Slot(identity)))
            }
        }
    }

    fn new(counter: u64, failed: bool) -> IdentityFile {
        IdentityFile {
            counter,
            synced_slot: 0,
            written: Identity::default(),
            synced_at_ms: 0,
            dirty: false,
            syncing: false,
            write_pending: false,
            failed,
            is_journaled: false,
        }
    }

    /// The identity as it was written last.
    pub fn current(&self) -> Identity {
        self.written
    }

    /// Writes `identity` without syncing it. If the write fails, the next [`sync`] recreates the
    /// file or returns an error.
    ///
    /// [`sync`]: IdentityFile::sync
    pub fn write<D: Disk>(&mut self, disk: &D, identity: Identity) {
        self.written = identity;
        self.counter += 1;
        self.dirty = true;
        if self.syncing {
            self.write_pending = true;
            return;
        }
        if self.failed {
            return;
        }
        let offset = (1 - self.synced_slot) * SLOT_BYTES;
        if disk
            .write_at(FILE, offset as u64, &identity.encode(self.counter))
            .is_err()
        {
            self.failed = true;
        }
    }

    /// Makes the written identity durable. A file whose sync failed is not trusted again, and is
    /// replaced by a new one. Must not be called while another thread is syncing the file.
    pub fn sync<D: Disk>(&mut self, disk: &D) -> Result<(), DiskError> {
        assert!(!self.syncing, "the identity file is being synced");
        if !self.failed && sync(disk).is_ok() {
            if self.dirty {
                self.synced_slot = 1 - self.synced_slot;
            }
        } else {
            self.failed = true;
            let mut bytes = vec![0; 2 * SLOT_BYTES];
            bytes[..RECORD_BYTES].copy_from_slice(&self.written.encode(self.counter));
            disk.replace_file(FILE, &bytes)?;
            self.failed = false;
            self.synced_slot = 0;
        }
        self.dirty = false;
        self.synced_at_ms = disk.now_ms();
        Ok(())
    }

    /// Notes that another thread starts to sync the file. Pass its result to
    /// [`end_sync`](IdentityFile::end_sync).
    pub fn begin_sync(&mut self) {
        self.syncing = true;
    }

    /// Records the result of another thread's sync, and writes any change that was deferred during
    /// it.
    pub fn end_sync<D: Disk>(&mut self, disk: &D, synced: &Result<(), DiskError>) {
        self.syncing = false;
        match synced {
            Ok(()) => {
                self.synced_slot = 1 - self.synced_slot;
                self.dirty = false;
                self.synced_at_ms = disk.now_ms();
            }
            Err(_) => self.failed = true,
        }
        if std::mem::take(&mut self.write_pending) {
            self.write(disk, self.written);
        }
    }

    /// Makes the next sync recreate the file.
    pub fn renew(&mut self) {
        self.failed = true;
    }

    /// Whether the file must be recreated before anything is reported as durable.
    pub fn is_failed(&self) -> bool {
        self.failed
    }

    /// Whether there are unsynced changes, and the sync interval has passed.
    pub fn sync_is_due(&self, now_ms: u64) -> bool {
        let interval_ms = match self.is_journaled && !self.failed {
            true => JOURNALED_SYNC_INTERVAL_MS,
            false => SYNC_INTERVAL_MS,
        };
        self.dirty && !self.syncing && now_ms.saturating_sub(self.synced_at_ms) >= interval_ms
    }
}

/// Syncs the identity file. May be called from any thread.
pub fn sync<D: Disk>(disk: &D) -> Result<(), DiskError> {
    disk.sync_file(FILE)
}

/// Changes that nobody waits for are synced this often.
const SYNC_INTERVAL_MS: u64 = 1000;

/// The sync interval while commits go to a journal. Linux writes back a dirty page after this time
/// anyway.
const JOURNALED_SYNC_INTERVAL_MS: u64 = 30_000;

#[cfg(test)]
mod tests;
