//! Verifies an archive, and converts the findings to the format used for Kafka clusters.

use std::sync::atomic::{AtomicU64, Ordering};

use cloud_sync::verify::{Findings, PartitionReport, Problem, Progress, Runs, Selection, Verified};
use edge_site::{Cursor, Site};
use sinks::archive::ArchiveConfig;
use sinks::archive::verify::{Compared, Offsets, Verifier};

/// The maximum number of offset ranges in each list of a report.
const RANGES_MAX: usize = 20;

/// Compares an archive with the log. Returns an error if the archive cannot be read.
pub(super) async fn verify(
    config: &ArchiveConfig,
    site: &Site,
    cursor: &Cursor,
    selection: &Selection,
    progress: &(dyn Fn(Progress) + Sync),
) -> Result<Verified, Problem> {
    let verifier = Verifier::new(config, site, cursor.name());
    let compared = compare(&verifier, site, cursor, selection, progress).await;
    let link_bytes = verifier.finish();
    let mut verified = compared.map_err(|it| Problem::new(&it.message, it.remedy()))?;
    verified.link_bytes = link_bytes;
    Ok(verified)
}

async fn compare(
    verifier: &Verifier,
    site: &Site,
    cursor: &Cursor,
    selection: &Selection,
    progress: &(dyn Fn(Progress) + Sync),
) -> Result<Verified, uplink::Problem> {
    verifier.probe().await?;
    let (table, mut surveys) = (site.topics(), Vec::new());
    let is_named = |name: &str| selection.topic.as_ref().is_none_or(|it| it == name);
    let topics = table
        .iter()
        .filter(|it| cursor.takes(it) && is_named(&it.name));
    let topics: Vec<_> = topics.collect();
    let total = topics.iter().map(|it| it.partitions as usize).sum();
    for topic in topics {
        for partition in 0..topic.partitions {
            let survey = verifier.survey(topic, partition, (selection.since_ms, selection.adopt));
            surveys.push((&topic.name, partition, survey.await?));
            let done = surveys.len();
            progress(Progress::Surveying { done, of: total });
        }
    }
    let sizes = surveys.iter().map(|(.., survey)| survey.size());
    let (records, all_bytes) = sizes.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
    progress(Progress::Estimated {
        records,
        bytes: all_bytes,
    });
    let (mut verified, read) = (Verified::default(), AtomicU64::new(0));
    let on_progress = |more| {
        let bytes = read.fetch_add(more, Ordering::Relaxed) + more;
        let percent = bytes * 100 / all_bytes.max(1);
        progress(Progress::Reading { percent, bytes });
    };
    for (topic, partition, survey) in surveys {
        let findings = findings(&verifier.compare(survey, &on_progress).await?);
        if findings != Findings::default() {
            verified.counts += findings.counts;
            (verified.partitions).push(PartitionReport::new(topic, partition, findings));
        }
    }
    Ok(verified)
}

fn findings(compared: &Compared) -> Findings {
    let runs = |offsets: &Offsets| {
        let mut runs = Runs::default();
        for range in offsets.ranges.iter().take(RANGES_MAX) {
            runs.add_range(range.start, range.end - 1);
        }
        runs
    };
    let mut findings = Findings::default();
    let counts = &mut findings.counts;
    counts.once = compared.once;
    counts.missing = compared.missing.count;
    counts.twice = compared.twice.count;
    counts.waiting = compared.waiting;
    counts.expired = compared.expired;
    counts.adopted = compared.adopted;
    findings.missing_offsets = runs(&compared.missing);
    findings.twice_offsets = runs(&compared.twice);
    findings
}
