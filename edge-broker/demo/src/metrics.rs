//! Accumulates the metrics of one gateway across its restarts.

use admin::report::{Partition, Report};

use super::TOPIC;
use super::recording::Recording;

/// The metrics of a gateway that may be killed and restarted.
#[derive(Debug, Default)]
pub struct Metrics {
    /// The process id, while the gateway is running.
    pub pid: Option<u32>,
    /// The latest status report.
    pub report: Report,
    /// The peak resident memory over all of the gateway's processes.
    pub peak_bytes: u64,
    /// The number of commits, one fdatasync each, by the processes that have ended.
    pub commits_before: u64,
    /// The number of records in those commits.
    pub committed_before: u64,
    /// The bytes written to disk by the processes that have ended.
    pub written_before: u64,
    /// The points for the charts of `--dashboard`.
    pub recording: Recording,
}

impl Metrics {
    /// Creates the metrics for a gateway whose first process is `pid`.
    pub fn of(pid: u32) -> Metrics {
        Metrics {
            pid: Some(pid),
            ..Metrics::default()
        }
    }

    /// Records a new status report.
    pub fn handle_report(&mut self, report: Report) {
        self.report = report;
        let resident_bytes = self.report.memory.resident_bytes.unwrap_or(0);
        self.peak_bytes = self.peak_bytes.max(resident_bytes);
        self.recording.handle_report(&self.report, self.on_disk());
    }

    /// Records that a process has ended. Its counters are kept.
    pub fn handle_end(&mut self) {
        self.pid = None;
        self.recording.handle_end();
        self.commits_before += std::mem::take(&mut self.report.log.commits);
        self.committed_before += std::mem::take(&mut self.report.log.records);
        self.written_before += std::mem::take(&mut self.report.disk.written_bytes);
    }

    /// Records in the log.
    pub fn on_disk(&self) -> u64 {
        self.sum(|marks| marks.committed_end - marks.start)
    }

    /// Records that central does not have.
    pub fn backlog(&self) -> u64 {
        self.sum(|marks| marks.committed_end - marks.forwarded.unwrap_or(marks.start))
    }

    fn sum(&self, count: fn(&Partition) -> i64) -> u64 {
        let mut topics = self.report.topics.iter();
        let topic = topics.find(|topic| topic.name == TOPIC);
        let partitions = topic.into_iter().flat_map(|topic| &topic.partitions);
        partitions.map(|marks| count(marks).max(0) as u64).sum()
    }
}
