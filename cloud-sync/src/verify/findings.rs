//! The results of a verification, as plain data.

use serde::{Deserialize, Serialize};

/// The maximum number of ranges in one `Runs`.
const RANGES_MAX: usize = 100_000;

/// Record counts by outcome. Each local record is counted in exactly one of the first eight fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Records that central has exactly once.
    pub once: u64,
    /// Records that count as forwarded, but that central lacks.
    pub missing: u64,
    /// Records that central has more than once.
    pub twice: u64,
    /// Records that central rejected, and that are in `_dead_letter`.
    pub dead_letters: u64,
    /// Records that have not been forwarded yet.
    pub waiting: u64,
    /// Records whose absence at central is explained by its retention.
    pub expired: u64,
    /// Records whose absence at central is explained by its compaction.
    pub compacted: u64,
    /// Records that were skipped because the comparison reached a limit, or because they cannot be
    /// decoded locally.
    pub not_compared: u64,
    /// The records in `once` for which central has a further equal record, which another producer
    /// may have written.
    pub unsure: u64,
    /// The records in `twice` whose duplicate has a different timestamp.
    pub restamped: u64,
    /// The records in `once` and `twice` of which only key, value and headers match, but not the
    /// timestamp.
    pub by_content: u64,
    /// The records in `once` and `twice` that were waiting, and now count as forwarded.
    pub adopted: u64,
    /// Records that were read at central and are not in the log.
    pub others: u64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.once += other.once;
        self.missing += other.missing;
        self.twice += other.twice;
        self.dead_letters += other.dead_letters;
        self.waiting += other.waiting;
        self.expired += other.expired;
        self.compacted += other.compacted;
        self.not_compared += other.not_compared;
        self.unsure += other.unsure;
        self.restamped += other.restamped;
        self.by_content += other.by_content;
        self.adopted += other.adopted;
        self.others += other.others;
    }
}

/// A set of offsets, stored as sorted inclusive ranges.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runs(Vec<(i64, i64)>);

impl Runs {
    /// The ranges.
    pub fn ranges(&self) -> &[(i64, i64)] {
        &self.0
    }

    pub(super) fn contains(&self, offset: i64) -> bool {
        self.next_from(offset) == Some(offset)
    }

    /// Adds an offset. Returns false if that would exceed `RANGES_MAX`.
    pub(super) fn add(&mut self, offset: i64) -> bool {
        self.add_range(offset, offset)
    }

    /// Adds an offset. If that would exceed `RANGES_MAX`, extends a neighbouring range to cover it.
    pub(super) fn cover(&mut self, offset: i64) {
        if !self.add(offset) {
            let after = self.0.partition_point(|(_, last)| *last < offset);
            let (nearest, _) = self.0[after.saturating_sub(1)];
            self.add_range(nearest.min(offset), nearest.max(offset));
        }
    }

    /// Removes an offset, and returns whether it was present. The offset stays in the set if
    /// splitting its range would exceed `RANGES_MAX`.
    pub(super) fn remove(&mut self, offset: i64) -> bool {
        let at = self.0.partition_point(|(_, last)| *last < offset);
        match self.0.get(at).copied().filter(|it| it.0 <= offset) {
            None => return false,
            Some((first, last)) if first == last => _ = self.0.remove(at),
            Some((first, _)) if first == offset => self.0[at].0 += 1,
            Some((_, last)) if last == offset => self.0[at].1 -= 1,
            Some(_) if self.0.len() >= RANGES_MAX => {}
            Some((_, last)) => {
                self.0[at].1 = offset - 1;
                self.0.insert(at + 1, (offset + 1, last));
            }
        }
        true
    }

    /// The first offset in the set that is at or after `offset`.
    pub(super) fn next_from(&self, offset: i64) -> Option<i64> {
        let at = self.0.partition_point(|(_, last)| *last < offset);
        self.0.get(at).map(|(first, _)| offset.max(*first))
    }

    pub(super) fn extend(&mut self, other: &Self) {
        for (first, last) in &other.0 {
            self.add_range(*first, *last);
        }
    }

    pub(super) fn truncate(&mut self, ranges_max: usize) {
        self.0.truncate(ranges_max);
        self.0.shrink_to_fit();
    }

    /// Adds `first..=last`. Returns false if that would exceed the limit on the number of ranges.
    pub fn add_range(&mut self, first: i64, last: i64) -> bool {
        let from = self.0.partition_point(|it| it.1.saturating_add(1) < first);
        let to = self.0.partition_point(|it| it.0 <= last.saturating_add(1));
        if from == to && self.0.len() >= RANGES_MAX {
            return false;
        }
        let touched = self.0[from..to].iter();
        let joined = touched.fold((first, last), |all, it| (all.0.min(it.0), all.1.max(it.1)));
        self.0.splice(from..to, [joined]);
        true
    }
}

/// The outcome of comparing one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The numbers of records.
    #[serde(flatten)]
    pub counts: Counts,
    /// Local offsets of missing records.
    pub missing_offsets: Runs,
    /// Local offsets of records that central has more than once.
    pub twice_offsets: Runs,
    /// Offsets at central of the duplicates.
    pub copies_at_central: Runs,
    /// Whether `counts.twice` is only a lower bound, because duplicates lie so far from their
    /// originals that only a sample of them was recognised.
    pub is_twice_a_minimum: bool,
    /// The number of waiting records that central certainly has, and the offset after them. Only
    /// the unbroken run that starts at the first unforwarded offset counts.
    #[serde(skip)]
    pub(super) adoptable: (u64, i64),
    /// Whether the first local record was not found at central.
    #[serde(skip)]
    pub(super) lacks_first: bool,
    /// The lowest local offset that was found at central.
    #[serde(skip)]
    pub(super) first_present: Option<i64>,
    /// Local offsets of records that were not found before a limit of the comparison was reached.
    #[serde(skip)]
    pub(super) unproven: Runs,
}

impl Findings {
    /// Counts the missing records that precede all present ones as not compared, and returns their
    /// number.
    pub(super) fn doubt_leading_missing(&mut self) -> u64 {
        let ranges = &mut self.missing_offsets.0;
        let leading = ranges.partition_point(|it| self.first_present.is_none_or(|at| it.1 < at));
        let offsets: i64 = ranges.drain(..leading).map(|it| it.1 - it.0 + 1).sum();
        let records = self.counts.missing.min(offsets as u64);
        self.counts.missing -= records;
        self.counts.not_compared += records;
        records
    }
}

/// A reason why something could not be compared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Problem {
    /// The cause.
    pub message: String,
    /// The remedy.
    pub fix: String,
}

impl Problem {
    /// A problem with its remedy.
    pub fn new(message: impl Into<String>, fix: impl Into<String>) -> Self {
        let (message, fix) = (message.into(), fix.into());
        Self { message, fix }
    }
}

/// One partition that has records in the period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionReport {
    /// The local name of the topic.
    pub topic: String,
    /// The topic's name at central.
    pub central_topic: String,
    /// The partition index, which is the same locally and at central.
    pub partition: u32,
    /// The outcome; empty if a problem has prevented the whole comparison.
    #[serde(flatten)]
    pub findings: Findings,
    /// The reason why the partition, or its beginning, was not compared.
    pub problem: Option<Problem>,
}

impl PartitionReport {
    /// The report of a partition whose topic has the same name at the server.
    pub fn new(topic: &str, partition: u32, findings: Findings) -> Self {
        Self {
            topic: topic.to_owned(),
            central_topic: topic.to_owned(),
            partition,
            findings,
            problem: None,
        }
    }
}

/// The result for one uplink.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    /// The sums over all partitions.
    #[serde(flatten)]
    pub counts: Counts,
    /// The bytes that crossed the link.
    pub link_bytes: u64,
    /// The partitions that have records in the period.
    pub partitions: Vec<PartitionReport>,
}

/// A progress report from a running verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The offsets of the partitions are being looked up.
    Surveying {
        /// The number of partitions that are done.
        done: usize,
        /// The total number of partitions.
        of: usize,
    },
    /// The amount that will be read from central. Reported once, before the first Fetch.
    Estimated {
        /// The number of records.
        records: u64,
        /// The size of the records, assuming that they are as large as the local ones.
        bytes: u64,
    },
    /// Central is being read.
    Reading {
        /// The share of the records that is done.
        percent: u64,
        /// The size of the batches fetched so far.
        bytes: u64,
    },
}
