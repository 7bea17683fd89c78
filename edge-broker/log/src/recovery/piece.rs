//! One slice as recovery finds it: sealed and known by its summary, or read frame by frame.
//!
//! A `Piece` provides the facts that `judge` needs, and records which frames it accepted. It
//! changes nothing on the disk. `inventory` finds the pieces, and `rebuild` adds them to the log.

use super::chain::{Section, Write};
use crate::identity::Mark;
use crate::journal::Entries;
use crate::scan::{Found, Meta, Scanned};
use crate::slice_index::Summary;
use crate::{Disk, DiskError, LostRange, Seen};

/// One slice as found.
pub struct Piece {
    pub number: u64,
    pub content: Content,
    /// Set if the slice was abandoned after a failed write. It is valid up to this write sequence.
    pub poisoned_at: Option<u64>,
    /// Whether the slice has lost frames and must be salvaged.
    pub damaged: bool,
    /// The readable remainder, if this is a sealed slice that has lost frames.
    pub salvage: Option<Salvage>,
}

/// The readable rest of a sealed slice.
pub struct Salvage {
    pub scanned: Scanned,
    /// The slice's frames that are valid and readable.
    pub kept: Vec<Meta>,
}

/// What recovery knows about a slice's contents.
pub enum Content {
    /// A sealed slice, known by its stored summary.
    Sealed(Box<Summary>),
    /// A slice without a summary, which was scanned.
    Scanned {
        scanned: Box<Scanned>,
        /// The write sequences that `judge` has accepted.
        accepted: Vec<u64>,
        /// The last write sequence that the slice covers, even if that write is lost.
        covers: u64,
    },
}

impl Salvage {
    /// Reads one of the surviving frames.
    pub fn read<D: Disk>(&self, disk: &D, number: u64, frame: &Meta) -> Result<Found, DiskError> {
        self.scanned.read_with_retries(disk, number, frame.sequence)
    }
}

impl Piece {
    /// The write that was accepted before the slice's first write.
    pub fn continues(&self) -> u64 {
        match &self.content {
            Content::Sealed(summary) => summary.continues,
            Content::Scanned { scanned, .. } => {
                // Without a header, fall back to the durable mark stored in the first frame.
                let first = scanned.frames.first().map(|frame| frame.envelope.durable);
                scanned
                    .header
                    .as_ref()
                    .map(|h| h.continues)
                    .or(first)
                    .unwrap_or(0)
            }
        }
    }

    /// Whether nothing was found in the slice: it was created ahead and never written, or cannot be
    /// read at all.
    pub fn is_empty(&self) -> bool {
        matches!(&self.content, Content::Scanned { scanned, .. } if scanned.is_empty())
    }

    /// The slice's position in write order. An empty slice comes last.
    pub fn order(&self) -> u64 {
        match &self.content {
            Content::Sealed(summary) => summary.first_sequence,
            Content::Scanned { scanned, .. } if scanned.is_empty() => u64::MAX,
            Content::Scanned { scanned, .. } => scanned
                .frames
                .first()
                .map_or(self.continues() + 1, |frame| frame.sequence),
        }
    }

    /// The highest write that this slice proves to have been durable.
    pub fn proven_sequence(&self) -> u64 {
        match &self.content {
            Content::Sealed(summary) => summary.last_sequence,
            Content::Scanned { scanned, .. } => {
                let frames = scanned
                    .frames
                    .iter()
                    .map(|frame| frame.envelope.durable)
                    .max();
                self.continues().max(frames.unwrap_or(0))
            }
        }
    }

    /// The slice's writes, for `chain` to judge.
    pub fn section(&self) -> Section {
        match &self.content {
            Content::Sealed(summary) => Section::Closed {
                continues: summary.continues,
                last_sequence: summary.last_sequence,
                indexes: summary.first_index..=summary.last_index,
            },
            Content::Scanned { scanned, .. } => {
                let write = |frame: &Meta| Write {
                    sequence: frame.sequence,
                    previous: frame.envelope.previous,
                    index: frame.envelope.index,
                };
                let writes: Vec<Write> = scanned.frames.iter().map(write).collect();
                let header = scanned.header.as_ref();
                match (
                    header.filter(|header| !header.replaces.is_empty()),
                    writes.last(),
                ) {
                    (Some(copy), Some(last)) => Section::Closed {
                        continues: copy.continues,
                        last_sequence: last.sequence,
                        indexes: writes[0].index..=last.index,
                    },
                    _ => Section::Open {
                        continues: header.map(|h| h.continues),
                        writes,
                    },
                }
            }
        }
    }

    /// Whether the scan found this write in the slice.
    pub fn has_scanned(&self, sequence: u64) -> bool {
        let Content::Scanned { scanned, .. } = &self.content else {
            return false;
        };
        let found = scanned
            .frames
            .binary_search_by_key(&sequence, |frame| frame.sequence);
        found.is_ok()
    }

    /// Whether dead batches were left out of the slice.
    pub fn is_reduced(&self) -> bool {
        match &self.content {
            Content::Sealed(summary) => summary.reduced,
            Content::Scanned { scanned, .. } => scanned.is_reduced(),
        }
    }

    /// Whether retention deleted some or all of what came before the slice.
    pub fn is_trimmed(&self) -> bool {
        match &self.content {
            _ if self.is_reduced() => true,
            Content::Sealed(summary) => summary.continues > 0,
            Content::Scanned { scanned, .. } => {
                let header = scanned.header.as_ref();
                header.is_some_and(|header| header.continues > 0)
            }
        }
    }

    /// The lowest accepted Raft index in the slice. It overwrites earlier slices from there on.
    pub fn voids_from(&self) -> u64 {
        match &self.content {
            Content::Sealed(summary) => summary.voids_from,
            Content::Scanned {
                scanned, accepted, ..
            } => {
                let frames = scanned.among(accepted);
                let indexes = frames.map(|frame| frame.envelope.index);
                indexes.min().unwrap_or(u64::MAX)
            }
        }
    }

    /// Whether a part of the slice, whose contents are unknown, could not be read.
    pub fn is_read_in_part(&self) -> bool {
        matches!(&self.content, Content::Scanned { scanned, .. } if scanned.seen == Seen::Part)
    }

    /// Returns the slice's journal, unless the slice is known to be complete without it.
    pub fn journal(&self) -> Option<&Entries> {
        match &self.content {
            Content::Sealed(_) => None,
            Content::Scanned { scanned, .. } => Some(&scanned.journal).filter(|it| !it.is_empty()),
        }
    }

    /// The last accepted write in the slice.
    pub fn last_accepted(&self) -> Option<u64> {
        if self
            .salvage
            .as_ref()
            .is_some_and(|salvage| salvage.kept.is_empty())
        {
            return None;
        }
        match &self.content {
            Content::Sealed(summary) => Some(summary.last_sequence),
            Content::Scanned { accepted, .. } => accepted.last().copied(),
        }
    }

    /// The last Raft index in the slice.
    pub fn last_index(&self) -> u64 {
        match &self.content {
            Content::Sealed(summary) => summary.last_index,
            Content::Scanned { scanned, .. } => {
                let indexes = scanned.frames.iter().map(|frame| frame.envelope.index);
                indexes.max().unwrap_or(0)
            }
        }
    }

    /// The total size of the frames that the scan found.
    pub fn data_bytes(&self) -> u64 {
        let Content::Scanned { scanned, .. } = &self.content else {
            return 0;
        };
        let frames = scanned.frames.iter();
        frames.map(|it| u64::from(it.envelope.data_bytes)).sum()
    }

    /// The highest write sequence of which the slice has any trace.
    pub fn last_sequence(&self) -> u64 {
        match &self.content {
            Content::Sealed(summary) => summary.last_sequence,
            Content::Scanned { scanned, .. } => scanned.last_sequence,
        }
    }

    /// Records which writes are accepted. In a copy, all writes are accepted.
    pub fn accept(&mut self, sequences: &[u64]) {
        let closed = matches!(self.section(), Section::Closed { .. });
        if let Content::Scanned {
            scanned,
            accepted,
            covers,
        } = &mut self.content
        {
            *accepted = match closed {
                true => scanned.frames.iter().map(|frame| frame.sequence).collect(),
                false => sequences.to_vec(),
            };
            *covers = accepted.last().copied().unwrap_or(0);
        }
    }

    /// Returns a loss if the slice has the write of the durable mark, but with a different
    /// checksum.
    pub fn misses_mark(&self, mark: &Mark) -> Option<LostRange> {
        let Content::Scanned {
            accepted, scanned, ..
        } = &self.content
        else {
            return None;
        };
        if scanned.is_reduced() {
            // The checksum in the mark does not apply to a rewritten or imported frame.
            return None;
        }
        accepted.binary_search(&mark.sequence).ok()?;
        let frame = scanned
            .frames
            .iter()
            .find(|frame| frame.sequence == mark.sequence)?;
        (frame.crc != mark.crc).then(|| LostRange {
            first_index: mark.index,
            last_index: mark.index,
            partitions: Vec::new(),
            cause: format!("write {} is not the one that was durable", mark.sequence),
        })
    }

    /// Makes the slice cover the writes up to `sequence`, including lost ones.
    pub fn cover(&mut self, sequence: u64) {
        if let Content::Scanned { covers, .. } = &mut self.content {
            *covers = sequence.max(*covers);
            self.damaged = true;
        }
    }

    /// Reads the slice's valid frames one by one.
    pub fn frames<'a, D: Disk>(
        &'a self,
        disk: &'a D,
    ) -> impl Iterator<Item = Result<Found, DiskError>> + 'a {
        let found = match &self.content {
            Content::Sealed(_) => None,
            Content::Scanned {
                scanned, accepted, ..
            } => Some((scanned, accepted)),
        };
        found.into_iter().flat_map(move |(scanned, accepted)| {
            let read =
                move |sequence: &u64| scanned.read_with_retries(disk, self.number, *sequence);
            accepted.iter().map(read)
        })
    }
}
