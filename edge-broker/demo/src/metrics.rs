//! The metrics of one gateway, summed over all its processes from their reports. Pure.

use admin::report::{Partition, Report};

use super::TOPIC;

/// A gateway that is killed and started again.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Process id, while one runs.
    pub pid: Option<u32>,
    /// The gateway's newest answer.
    pub report: Report,
    /// Most memory that any of the processes held.
    pub peak_bytes: u64,
    /// Commits, one fdatasync each, of the processes that are gone.
    pub commits_before: u64,
    /// Records in these.
    pub committed_before: u64,
    /// Bytes that these processes wrote to the device.
    pub written_before: u64,
}

impl Metrics {
    /// A gateway that was started first with this process.
    pub fn of(pid: u32) -> Metrics {
        Metrics {
            pid: Some(pid),
            ..Metrics::default()
        }
    }

    /// Takes an answer of the gateway.
    pub fn handle_report(&mut self, report: Report) {
        self.report = report;
        let held_bytes = self.report.memory.resident_bytes.unwrap_or(0);
        self.peak_bytes = self.peak_bytes.max(held_bytes);
    }

    /// Records that a process has ended. Its counters are kept.
    pub fn handle_end(&mut self) {
        self.pid = None;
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
