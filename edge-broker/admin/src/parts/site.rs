//! Implements `Part` for the log and for the links to the other gateways.

use std::sync::Arc;

use edge_site::{LossEntry, Marks, Site, SiteStatus, TopicStatus};
use host::machine;
use membership::{Membership, swap};
use smol::future::Boxed;

use super::{Part, Snapshot};
use crate::report::{Disk, Ledger, LedgerEntry, Log, Memory, Partition, Report, Topic};
use crate::status::rates::Rates;
use crate::status::{alarms, members, uplink_alarms};

/// The number of commits needed before sync time percentiles are reported.
const SYNCS_MIN: u64 = 1;

/// The uptime needed before the daily write rate is reported. Earlier values are distorted by
/// startup.
const WEAR_S_MIN: u64 = 60;

impl Part for Site {
    fn status(&self, snapshot: &Snapshot<'_>, report: &mut Report) {
        let (site, rates, facts) = (snapshot.site, snapshot.rates, snapshot.facts);
        report.site.clone_from(&site.name);
        report.log = log(site);
        report.disk = disk(snapshot, report.up_s);
        report.memory = Memory {
            resident_bytes: machine::resident_bytes(),
            buffers_bytes: self.memory().bytes() as u64,
            bytes_max: facts.memory_bytes_max,
        };
        report.members = members::of(site);
        report.topics = site.topics.iter().map(|one| topic(one, rates)).collect();
        report.ledger = ledger(site);
        report
            .alarms
            .extend(site.alarms.iter().map(alarms::of_site));
        report
            .alarms
            .extend(alarms::of_memory(report, self.memory()));
    }

    fn stop(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move { Site::stop(&self).await })
    }
}

impl Part for Membership {
    fn status(&self, &Snapshot { facts, current, .. }: &Snapshot<'_>, report: &mut Report) {
        report.joining = self.joining();
        report.before_left = self.left();
        report.brings = self.brings();
        members::add_alarms(report, self.link_state());
        report
            .alarms
            .extend(members::missing(report, current.site_ack_filter.as_deref()));
        for duplicates in self.duplicates() {
            let alarm = uplink_alarms::of_join(&duplicates, report.time_ms);
            report.alarms.push(alarm);
        }
        let former_log = swap::before(&facts.data);
        if former_log.exists() {
            report
                .alarms
                .push(alarms::of_former_log(report, &former_log));
        }
    }

    fn stop(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move { Membership::stop(&self).await })
    }
}

fn log(site: &SiteStatus) -> Log {
    let synced = site.sync.commits >= SYNCS_MIN;
    Log {
        end: site.last_index,
        durable: site.durable_index,
        committed: site.committed_index,
        bytes_used: site.storage.bytes_used,
        bytes_max: site.storage.bytes_max,
        bytes_kept: site.storage.bytes_kept,
        slices: site.storage.slices as u64,
        oldest_age_ms: site.storage.oldest_age_ms,
        sync_us_p50: synced.then_some(site.sync.sync_us_p50),
        sync_us_p99: synced.then_some(site.sync.sync_us_p99),
        commits: site.sync.commits,
        records: site.sync.records,
        queue_bytes: site.queue.bytes as u64,
        queue_bytes_max: site.queue.bytes_max as u64,
        opened_clean: site.open.clean,
        opened_in_ms: site.open.opened_in_ms,
    }
}

fn disk(snapshot: &Snapshot<'_>, up_s: u64) -> Disk {
    let (site, rates, facts) = (snapshot.site, snapshot.rates, snapshot.facts);
    let (bytes, free_bytes) = machine::filesystem(&facts.data).unwrap_or_default();
    let storage = &site.storage;
    let quota_left = storage.bytes_max.saturating_sub(storage.bytes_kept);
    let reclaimable = storage.bytes_used.saturating_sub(storage.bytes_kept);
    let disk_left = free_bytes.saturating_sub(storage.free_bytes_min) + reclaimable;
    let per_day = (site.wear.gb_per_day * 1e9) as u64;
    Disk {
        free_bytes,
        bytes,
        free_bytes_min: site.storage.free_bytes_min,
        written_bytes: site.wear.bytes_written,
        payload_bytes: site.wear.bytes_payload,
        written_bytes_per_day: (up_s >= WEAR_S_MIN).then_some(per_day),
        written_bytes_per_day_max: (site.wear.gb_per_day_max * 1e9) as u64,
        wear_budget: snapshot.current.wear_budget.clone(),
        wear_left_bytes: site.wear.left_bytes,
        room_s: rates.until_full_s(quota_left.min(disk_left)),
        retention_s: None,
    }
}

/// Describes a topic as local. If an uplink forwards it, the uplinks' part updates the state later.
fn topic(status: &TopicStatus, rates: &Rates) -> Topic {
    Topic {
        name: status.topic.name.to_string(),
        in_per_s: rates.topic_per_s(&status.topic.name),
        stored_bytes: status.bytes_stored,
        state: "local".to_owned(),
        partitions: partitions(&status.partitions),
        ..Topic::default()
    }
}

/// Converts each partition's offsets to the report's format.
pub fn partitions(marks: &[Marks]) -> Vec<Partition> {
    let convert = |(number, marks): (usize, &Marks)| Partition {
        partition: number as u32,
        start: marks.start,
        committed_end: marks.committed_end,
        end: marks.end,
        forwarded: marks.forwarded,
        archive_start: None,
    };
    marks.iter().enumerate().map(convert).collect()
}

fn ledger(site: &SiteStatus) -> Ledger {
    let mut ledger = Ledger {
        lost_offsets: site.lost.clone(),
        ..Ledger::default()
    };
    add_losses(&mut ledger, &site.ledger, "");
    ledger
}

/// Adds `entries` to the ledger. `uplink` names the uplink that they concern, or is empty for the
/// whole site.
pub(super) fn add_losses(ledger: &mut Ledger, entries: &[LossEntry], uplink: &str) {
    for entry in entries {
        ledger.push(LedgerEntry {
            cause: entry.cause.to_string(),
            words: entry.cause.words().to_owned(),
            chosen: entry.cause.is_chosen(),
            topic: entry.topic_name.clone(),
            uplink: uplink.to_owned(),
            count: entry.count,
            first_ms: entry.first_ms,
            last_ms: entry.last_ms,
        });
    }
}
