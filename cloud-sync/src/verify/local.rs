//! Reads the local side of a comparison: the committed records, and the dead letters.
//!
//! The *period* is the time span being verified (`--since`). It covers one range of offsets in each
//! partition.

use std::{
    collections::{HashMap, VecDeque},
    ops::Range,
    sync::Arc,
};

use base::background;
use edge_site::{
    CENTRAL, LETTERS, OnDamage, Piece, ReadError, RecordBatch, RecordView, Site, TopicPartition,
    Unpacked,
};
use uplink::dead_letter::{SOURCE_HEADER, UPLINK_HEADER};

use super::{
    compare::Digest,
    digest::Digester,
    findings::{Problem, Runs},
    survey::Job,
};

/// The size limit of one read.
const READ_BYTES_MAX: usize = 256 << 10;
/// How many bytes are read to estimate the average record size.
const SAMPLE_BYTES_MAX: usize = 16 << 10;

pub(super) fn unreadable(error: &ReadError) -> Problem {
    match error {
        ReadError::OffsetOutOfRange { .. } => Problem::new(
            "retention removed local records before they were compared",
            "run it again with a shorter --since",
        ),
        _ => Problem::new(
            format!("the log cannot be read: {error}"),
            "see edge-broker status, and run it again",
        ),
    }
}

/// Reads the next batches of committed records within `offsets`, and advances `offsets.start` past
/// them.
async fn read_next(
    site: &Site,
    tp: TopicPartition,
    offsets: &mut Range<i64>,
    bytes_max: usize,
) -> Result<Vec<RecordBatch>, Problem> {
    while !offsets.is_empty() {
        let reader = site.partition_reader(tp, OnDamage::AwaitCopy);
        let read = reader.read(offsets.start..i64::MAX, bytes_max).await;
        let piece = read.and_then(Piece::whole).map_err(|it| unreadable(&it))?;
        let next = piece.offsets.end;
        offsets.start = if next > offsets.start {
            next
        } else {
            offsets.end
        };
        if !piece.batches.is_empty() {
            return Ok(piece.batches);
        }
    }
    Ok(Vec::new())
}

/// A partition's first record in the period.
#[derive(Debug)]
pub(super) struct FirstRecord {
    pub offset: i64,
    pub timestamp_ms: i64,
    /// The average stored size of the period's first few records.
    pub record_bytes: u64,
}

impl FirstRecord {
    pub async fn read(
        site: &Site,
        tp: TopicPartition,
        offsets: Range<i64>,
    ) -> Result<Option<Self>, Problem> {
        let mut reader = LocalReader::new(site, tp, offsets, Digester::new("", "", 0));
        reader.bytes_max = SAMPLE_BYTES_MAX;
        Ok(reader.next().await?.map(|record| Self {
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            record_bytes: reader.record_bytes,
        }))
    }
}

/// The committed records of a range of offsets, one by one, as the forwarder would send them.
pub(super) struct LocalReader<'a> {
    site: &'a Site,
    tp: TopicPartition,
    offsets: Range<i64>,
    unread: Range<i64>,
    bytes_max: usize,
    digester: Digester,
    batches: VecDeque<RecordBatch>,
    records: VecDeque<Digest>,
    /// The average stored size of a record in the last read.
    record_bytes: u64,
    /// The number of records that were skipped because they could not be decoded.
    pub undecodable: u64,
    is_rewound: bool,
}

impl<'a> LocalReader<'a> {
    pub fn new(
        site: &'a Site,
        tp: TopicPartition,
        offsets: Range<i64>,
        digester: Digester,
    ) -> Self {
        Self {
            site,
            tp,
            unread: offsets.clone(),
            offsets,
            bytes_max: READ_BYTES_MAX,
            digester,
            batches: VecDeque::new(),
            records: VecDeque::new(),
            record_bytes: 0,
            undecodable: 0,
            is_rewound: false,
        }
    }

    pub async fn next(&mut self) -> Result<Option<Digest>, Problem> {
        while self.records.is_empty() {
            if self.batches.is_empty() && !self.read().await? {
                return Ok(None);
            }
            let (offsets, corrections) = (self.offsets.clone(), self.site.corrections(self.tp));
            let digests = self
                .digester
                .take(&mut self.batches, offsets, corrections)
                .await;
            self.records = digests.records;
            if !self.is_rewound {
                self.undecodable += digests.undecodable;
            }
        }
        Ok(self.records.pop_front())
    }

    /// Restarts reading at an earlier offset.
    pub fn rewind(&mut self, to: i64) {
        self.offsets.start = to;
        self.unread = self.offsets.clone();
        self.batches.clear();
        self.records.clear();
        self.is_rewound = true;
    }

    /// Reads the next batches. Returns false at the end.
    async fn read(&mut self) -> Result<bool, Problem> {
        let batches = read_next(self.site, self.tp, &mut self.unread, self.bytes_max).await?;
        let bytes: u64 = batches.iter().map(|it| it.bytes().len() as u64).sum();
        let records: u64 = batches.iter().map(|it| u64::from(it.record_count())).sum();
        self.record_bytes = bytes.div_ceil(records.max(1));
        self.batches = batches.into();
        Ok(!self.batches.is_empty())
    }
}

/// The local offsets of one uplink's dead letters, by partition. `None` marks a partition that has
/// too many to track.
#[derive(Debug, Default)]
pub(super) struct DeadLetters(HashMap<TopicPartition, Option<Runs>>);

/// Each partition and its first offset in the period, keyed by `topic/partition`.
type Periods = HashMap<String, (TopicPartition, i64)>;

impl DeadLetters {
    /// Reads `_dead_letter` once, for all jobs.
    pub async fn read(site: &Site, uplink: &str, jobs: Vec<&Job>) -> Result<Self, Problem> {
        let mut letters = Self::default();
        let tp = site.topics().get(LETTERS).map(|topic| topic.partition(0));
        let Some((tp, marks)) = tp.and_then(|tp| Some((tp, site.marks(tp)?))) else {
            return Ok(letters);
        };
        let period = |job: &Job| {
            let name = format!("{}/{}", job.topic.name, job.tp.partition);
            (name, (job.tp, job.local.start))
        };
        let periods: Arc<Periods> = Arc::new(jobs.into_iter().map(period).collect());
        let mut unread = marks.start..marks.stable_end;
        while !unread.is_empty() && !periods.is_empty() {
            let batches = read_next(site, tp, &mut unread, READ_BYTES_MAX).await?;
            let (periods, uplink) = (periods.clone(), uplink.to_owned());
            letters =
                background::unblock(move || letters.with_batches(&batches, &uplink, &periods))
                    .await;
        }
        Ok(letters)
    }

    fn with_batches(mut self, batches: &[RecordBatch], uplink: &str, periods: &Periods) -> Self {
        for batch in batches {
            let unpacked = Unpacked::new(batch, 0);
            let letters = unpacked.records().filter_map(|(_, letter)| letter.ok());
            for (tp, offset) in letters.filter_map(|it| origin(&it, uplink, periods)) {
                let runs = self.0.entry(tp).or_insert_with(|| Some(Runs::default()));
                runs.take_if(|runs| !runs.add(offset));
            }
        }
        self
    }

    pub fn take(&mut self, tp: TopicPartition) -> Result<Runs, Problem> {
        let runs = self.0.remove(&tp).unwrap_or_else(|| Some(Runs::default()));
        let message = "it has too many dead letters in this period";
        runs.ok_or_else(|| Problem::new(message, "run it again with a shorter --since"))
    }
}

/// The original partition and offset of a dead letter, if it belongs to `uplink` and that offset is
/// not before the partition's first offset in `periods`.
fn origin(
    letter: &RecordView<'_>,
    uplink: &str,
    periods: &Periods,
) -> Option<(TopicPartition, i64)> {
    let header = |wanted: &str| {
        let (_, value) = letter
            .headers()
            .filter(|(name, _)| *name == wanted.as_bytes())
            .last()?;
        str::from_utf8(value?).ok()
    };
    let (source, offset) = header(SOURCE_HEADER)?.rsplit_once('/')?;
    // The header is `site/topic/partition/offset`. Ignore the site, which may have been renamed.
    let (slash, _) = source.rmatch_indices('/').nth(1)?;
    let (tp, from) = periods.get(&source[slash + 1..])?;
    let offset = offset.parse().ok().filter(|offset| offset >= from)?;
    (header(UPLINK_HEADER).unwrap_or(CENTRAL) == uplink).then_some((*tp, offset))
}
