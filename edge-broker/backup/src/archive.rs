//! Reads a backup part by part, and rejects one that is truncated, damaged or inconsistent.
//!
//! A backup is untrusted input. Only one part and the state are held in memory, and the size of the
//! state is limited according to the machine's memory.

use std::io::Read;

use bytes::Bytes;
use edge_log::Entry;
use edge_site::state::{PartitionState, State};
use edge_site::{CursorKind, is_internal};
use host::failure::{Exit, Failure};
use host::machine;
use host::units::show_bytes;
use serde::Serialize;

use crate::Progress;
use crate::coverage::Coverage;
use crate::files::{self, FILES_MAX};
use crate::format::{self, Fault, Kind, PartReader};
use crate::manifest::{Count, Manifest, Summary};
use crate::spool::SpoolCount;

/// The approximate maximum factor by which a state grows when it is decoded.
const STATE_GROWTH_MAX: u64 = 48;
/// The size limit of the state if the machine has plenty of memory, or the amount is unknown.
const STATE_BYTES_MAX: u64 = 256 << 20;
/// The upper bound for indexes, terms and offsets. It ensures that they cannot overflow when a
/// restore advances them.
const NUMBER_MAX: u64 = 1 << 61;
/// Kafka's limit for the name of a topic.
const TOPIC_BYTES_MAX: usize = 249;

const OUT_OF_PLACE: &str = "a part is out of place";

/// A description of a backup's contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Contents {
    /// The gateway that made the backup, and its totals.
    #[serde(flatten)]
    pub summary: Summary,
    /// The non-internal topics, sorted by name.
    pub topics: Vec<TopicCount>,
    /// The names of the files in the backup.
    pub files: Vec<String>,
    /// The messages that were waiting for an uplink when the backup was made.
    pub waiting: Vec<Waiting>,
}

/// A topic in a backup.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct TopicCount {
    /// The topic's name.
    pub name: String,
    /// The number of the topic's messages in the backup.
    pub messages: u64,
}

/// The messages of one partition that an uplink lacked.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Waiting {
    /// The name of the uplink.
    pub uplink: String,
    /// Whether the uplink sends to Kafka, which can be read back.
    pub is_kafka: bool,
    /// The local topic.
    pub topic: String,
    /// The partition of the local topic.
    pub partition: u32,
    /// The first offset that the uplink lacked.
    pub from_offset: i64,
    /// The number of messages from there on.
    pub messages: u64,
}

/// A decoded part of a backup that follows the state.
pub enum Piece {
    File(String, Bytes),
    Proposal(Bytes),
    Frames(Vec<Entry>),
    End(Box<Contents>),
}

/// A backup that is being read. Its manifest and state have already been decoded.
pub struct Archive<R> {
    parts: PartReader<R>,
    pub manifest: Manifest,
    pub state: State,
    pub coverage: Coverage,
    pub spool: SpoolCount,
    files: Vec<String>,
}

/// Validates a whole backup, and returns a description of its contents.
pub fn check(input: impl Read, progress: Progress<'_>) -> Result<Contents, Failure> {
    let mut archive = Archive::open(input)?;
    loop {
        if let Piece::End(contents) = archive.next(progress)? {
            return Ok(*contents);
        }
    }
}

impl<R: Read> Archive<R> {
    pub fn open(input: R) -> Result<Self, Failure> {
        let mut parts = PartReader::begin(input)?;
        let manifest = serde_json::from_slice(&expect(&mut parts, Kind::Manifest)?);
        let manifest: Manifest = manifest.or(Err(parts.damaged("the manifest is not valid")))?;
        check_memory(manifest.state_bytes)?;
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < manifest.state_bytes {
            bytes.extend_from_slice(&expect(&mut parts, Kind::State)?);
        }
        let newer = |_| Fault::Newer(format!("version {}", manifest.about.version));
        let state = State::decode(&bytes).map_err(newer)?;
        if manifest.store_id == 0 || !is_consistent(&state) {
            return Err(parts.damaged("the state is not valid").into());
        }
        Ok(Archive {
            coverage: Coverage::of(&state, manifest.about.state_only),
            spool: SpoolCount::of(&state, manifest.store_id),
            files: Vec::new(),
            parts,
            manifest,
            state,
        })
    }

    pub fn next(&mut self, progress: Progress<'_>) -> Result<Piece, Fault> {
        progress(self.parts.bytes, self.manifest.estimated_bytes);
        let (kind, content) = self.parts.next()?;
        let piece = match kind {
            Kind::File => self.file(content),
            Kind::Proposal if !self.manifest.about.state_only => self.proposal(content),
            Kind::Frames => self.frames(content),
            Kind::End => {
                self.parts.expect_end()?;
                self.end(&content)
            }
            _ => Err(OUT_OF_PLACE),
        };
        piece.map_err(|why| self.parts.damaged(why))
    }

    fn file(&mut self, part: Bytes) -> Result<Piece, &'static str> {
        let file = format::decode_file(part).filter(|(name, _)| files::is_allowed(name));
        let (name, content) = file.ok_or("a file has a name that no backup may have")?;
        // Requiring ascending order rules out duplicate names.
        if self.files.len() >= FILES_MAX || self.files.last().is_some_and(|last| *last >= name) {
            return Err("the files are too many, or out of order");
        }
        self.files.push(name.clone());
        Ok(Piece::File(name, content))
    }

    fn proposal(&mut self, part: Bytes) -> Result<Piece, &'static str> {
        match self.spool.handle_proposal(&part) {
            Some(true) if self.spool.last < NUMBER_MAX => Ok(Piece::Proposal(part)),
            _ => Err("a part of the spool is not valid, or out of order"),
        }
    }

    fn frames(&mut self, mut part: Bytes) -> Result<Piece, &'static str> {
        let mut entries = Vec::new();
        while !part.is_empty() {
            let entry = format::decode_frame(&mut part).ok_or("a frame is cut short")?;
            self.coverage.handle_frame(&entry)?;
            entries.push(entry);
        }
        Ok(Piece::Frames(entries))
    }

    fn end(&mut self, part: &[u8]) -> Result<Piece, &'static str> {
        let count: Count = serde_json::from_slice(part).or(Err("the end mark is not valid"))?;
        let mut found = self.coverage.finish(count.damaged_places);
        found.spooled_messages = match self.manifest.about.state_only {
            true => count.spooled_messages,
            false => self.spool.messages,
        };
        if count != found {
            return Err("it has other messages than its end mark says");
        }
        let (about, bytes) = (self.manifest.about.clone(), self.parts.bytes);
        Ok(Piece::End(Box::new(Contents {
            summary: Summary {
                about,
                count,
                bytes,
            },
            topics: self.topics(),
            files: std::mem::take(&mut self.files),
            waiting: self.waiting(),
        })))
    }

    fn topics(&self) -> Vec<TopicCount> {
        let counts = self.coverage.messages_by_topic();
        let topics = self.state.topics.iter();
        let ordinary = topics.filter(|(_, topic)| !is_internal(&topic.name));
        let counted = ordinary.map(|(id, topic)| TopicCount {
            name: topic.name.clone(),
            messages: counts.get(id).copied().unwrap_or(0),
        });
        sorted(counted.collect())
    }

    fn waiting(&self) -> Vec<Waiting> {
        let undelivered = self.state.undelivered(self.manifest.has_central);
        let named = undelivered.into_iter().filter_map(|it| {
            Some(Waiting {
                is_kafka: it.kind == CursorKind::Kafka,
                topic: self.state.topics.get(&it.partition.topic)?.name.clone(),
                partition: it.partition.partition,
                from_offset: it.from,
                messages: it.count,
                uplink: it.uplink,
            })
        });
        sorted(named.collect())
    }
}

fn expect(parts: &mut PartReader<impl Read>, wanted: Kind) -> Result<Bytes, Fault> {
    match parts.next()? {
        (kind, content) if kind == wanted => Ok(content),
        _ => Err(parts.damaged(OUT_OF_PLACE)),
    }
}

fn sorted<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort_unstable();
    items
}

fn check_memory(state_bytes: u64) -> Result<(), Failure> {
    let memory = machine::memory_limit().map_or(u64::MAX, |limit| limit.bytes);
    let bytes_max = STATE_BYTES_MAX.min(memory / STATE_GROWTH_MAX);
    if state_bytes <= bytes_max {
        return Ok(());
    }
    let (bytes, bytes_max) = (show_bytes(state_bytes), show_bytes(bytes_max));
    let text = format!("the backup's state has {bytes}, and the memory here allows {bytes_max}");
    Err(Failure::new(Exit::UNAVAILABLE, text).fix("use a machine with more memory"))
}

/// Checks the invariants of the state that a restore relies on. `intake` holds the number of each
/// gateway's next proposal.
fn is_consistent(state: &State) -> bool {
    let is_offset = |offset: i64| (0..NUMBER_MAX.cast_signed()).contains(&offset);
    let is_valid = |it: &PartitionState| {
        let mut gaps = it.gaps.iter();
        let is_ordered = it.gaps.is_sorted_by(|earlier, later| earlier.1 <= later.0);
        (is_offset(it.end) && (0..=it.end).contains(&it.start))
            && (is_ordered && gaps.all(|&(from, to)| is_offset(from) && is_offset(to) && from < to))
    };
    let mut topics = state.topics.values();
    (1..NUMBER_MAX).contains(&state.applied_index)
        && state.intake.values().all(|next| *next < NUMBER_MAX)
        && state.applied_term < NUMBER_MAX
        && topics.all(|it| it.name.len() <= TOPIC_BYTES_MAX && it.partitions.iter().all(is_valid))
}
