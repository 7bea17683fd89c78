//! Reads records back from central and compares them with the local log, partition by partition.
//!
//! ```text
//!  survey: offsets here and there ─▶ estimate ─▶ for each partition:  local ───┐
//!                                                                     remote ──┴─▶ compare
//! ```
//! The matching logic is in `compare`, which does no I/O. Nothing is written to central. Memory use
//! does not grow with the verified period, because one partition is compared at a time, through a
//! window of fixed size.
//!
//! - A run takes about 20 MB of the gateway's memory, and only one runs at a time.
//! - The comparison looks 32,768 messages ahead. After a longer gap it rereads the rest of the
//!   partition. Rereading is limited to three times the range at central or the number of messages
//!   in the period, whichever is greater.
//! - Unmatched messages at central are reread up to 16 times, to find resent dead letters and
//!   messages that were resent far out of order. Without `central.source_headers`, the unmatched
//!   messages include those of other sites.
//! - If the first messages of the period are absent, central is read from further back, at most
//!   twice. With `LogAppendTime`, that allows for any error of the gateway's clock, and for a Kafka
//!   client's clock that is an hour ahead.
//! - Up to 50,000 keys of a compacted partition are tracked.

mod compare;
mod digest;
mod findings;
mod local;
mod remote;
mod renamed;
mod survey;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use base::{background::BoxFuture, wall_ms};
use edge_site::{Cursor, Site, Topic, TopicPartition};
use uplink::{Label, Meter};

pub use self::findings::{Counts, Findings, PartitionReport, Problem, Progress, Runs, Verified};
use self::{
    compare::{Comparison, Need, Scope},
    digest::Digester,
    local::{DeadLetters, LocalReader},
    remote::{Remote, RemoteReader},
    survey::{CLOCK_MARGINS_MS, Job},
};
use crate::{client::Client, config::CentralConfig, connection::Dialer, mapping::TopicTemplate};

/// The number of local records held on each side of the last match. They take about 15 MB.
const REACH: usize = 32_768;
/// The maximum number of offset ranges in each list of a report.
const REPORTED_RANGES_MAX: usize = 20;
/// The number of records after which the comparison yields to other tasks.
const STEPS_PER_TURN: u64 = 256;
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// The records to verify.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// One local topic. `None` means all topics that the uplink forwards.
    pub topic: Option<String>,
    /// The period begins at the first record of each partition that is not older than this.
    pub since_ms: i64,
    /// Whether to also search for the records that are still waiting, and mark those that central
    /// already has as forwarded. The uplink must not be running.
    pub adopt: bool,
    /// Restricts the run to one partition. Its report then lists all offsets that central lacks or
    /// may lack.
    pub(crate) partition: Option<u32>,
}

/// Verifies the Kafka uplink that has this configuration and this cursor.
///
/// Returns an error if central could not be queried at all. Dropping the future is safe.
pub async fn verify(
    config: &CentralConfig,
    site: &Site,
    cursor: &Cursor,
    selection: &Selection,
    progress: &(dyn Fn(Progress) + Sync),
) -> Result<Verified, Problem> {
    let meter = LinkMeter(Arc::default(), cursor.clone());
    let dialer = Dialer::new(Label::kafka(cursor.name()), config, meter.0.clone());
    let mut client = Client::new(dialer, &config.bootstrap);
    let mut verified = run(config, site, cursor, selection, &mut client, progress).await?;
    let link = meter.0.status(wall_ms());
    verified.link_bytes = link.sent_bytes + link.received_bytes;
    Ok(verified)
}

/// Does the work of [`verify`] on the connections of a client.
pub(crate) fn run<'a>(
    config: &'a CentralConfig,
    site: &'a Site,
    cursor: &'a Cursor,
    selection: &'a Selection,
    client: &'a mut Client,
    progress: &'a (dyn Fn(Progress) + Sync),
) -> BoxFuture<'a, Result<Verified, Problem>> {
    let mut run = Run {
        config,
        site,
        cursor,
        selection,
        remote: Remote::new(config, client),
        progress: ProgressReporter::new(progress),
    };
    Box::pin(async move { run.all().await })
}

/// Adds a run's traffic to the uplink's monthly usage when dropped, so cancelled runs count too.
struct LinkMeter(Arc<Meter>, Cursor);

impl Drop for LinkMeter {
    fn drop(&mut self) {
        if let Some(used) = self.0.take(wall_ms()) {
            self.1.record_link(used);
        }
    }
}

/// Reports progress at most once per `PROGRESS_EVERY`.
struct ProgressReporter<'a> {
    on_progress: &'a (dyn Fn(Progress) + Sync),
    reported_at: Instant,
    /// The number of offsets at central in the partitions that are finished.
    done: i64,
    /// The number of offsets at central in all partitions of the run.
    total: i64,
}

impl<'a> ProgressReporter<'a> {
    fn new(on_progress: &'a (dyn Fn(Progress) + Sync)) -> Self {
        Self {
            on_progress,
            reported_at: Instant::now(),
            done: 0,
            total: 0,
        }
    }

    /// Reports an estimate of how much will be read.
    fn announce(&mut self, jobs: &[&Job]) {
        self.total = jobs.iter().map(|job| job.central_offsets()).sum();
        (self.on_progress)(Progress::Estimated {
            records: self.total as u64,
            bytes: jobs.iter().map(|job| job.estimated_bytes()).sum(),
        });
    }

    fn offer(&mut self, progress: Progress) {
        if self.reported_at.elapsed() >= PROGRESS_EVERY {
            self.reported_at = Instant::now();
            (self.on_progress)(progress);
        }
    }

    /// Reports progress, if due, after reading `offsets` offsets of the current partition.
    fn offer_read(&mut self, offsets: i64, bytes: u64) {
        let share = (self.done + offsets.max(0)) as f64 / self.total.max(1) as f64;
        let percent = (share * 100.0) as u64;
        self.offer(Progress::Reading { percent, bytes });
    }
}

/// A partition's report, and the work that fills it in.
type Surveyed = (PartitionReport, Option<Job>);

/// A local topic, and its name at central.
type NamedTopic = (Arc<Topic>, String);

/// Lists every partition of `topics` with its mark, the first offset not yet forwarded.
fn marks<'t>(cursor: &Cursor, topics: &'t [NamedTopic]) -> Vec<(&'t NamedTopic, u32, i64)> {
    let partitions =
        |named: &'t NamedTopic| (0..named.0.partitions).map(move |index| (named, index));
    let with_mark = |(named, index): (&'t NamedTopic, u32)| {
        let marks = cursor.marks(named.0.partition(index))?;
        Some((named, index, marks.forwarded?))
    };
    topics
        .iter()
        .flat_map(partitions)
        .filter_map(with_mark)
        .collect()
}

struct Run<'a> {
    config: &'a CentralConfig,
    site: &'a Site,
    cursor: &'a Cursor,
    selection: &'a Selection,
    remote: Remote<'a>,
    progress: ProgressReporter<'a>,
}

impl Run<'_> {
    async fn all(&mut self) -> Result<Verified, Problem> {
        if !self.cursor.is_ready() {
            let message = "the uplink has not begun to forward";
            return Err(Problem::new(message, "to see why: edge-broker status"));
        }
        let surveyed = self.survey().await?;
        let jobs: Vec<_> = surveyed.iter().filter_map(|it| it.1.as_ref()).collect();
        self.progress.announce(&jobs);
        let mut dead_letters = DeadLetters::read(self.site, self.cursor.name(), jobs).await?;
        let (mut verified, mut adopted) = (Verified::default(), Vec::new());
        for (mut report, job) in surveyed {
            if let Some(job) = job {
                let (tp, offsets) = (job.tp, job.central_offsets());
                let may_be_renamed = self.may_be_renamed(&job).await;
                match Box::pin(self.partition(job, &mut dead_letters)).await {
                    Ok(findings) => report.findings = findings,
                    Err(problem) => report.problem = Some(problem),
                }
                if may_be_renamed {
                    renamed::doubt_earlier_records(&mut report);
                }
                self.progress.done += offsets;
                let (records, mark) = report.findings.adoptable;
                if self.selection.adopt && records > 0 {
                    report.findings.counts.adopted = records;
                    adopted.push((tp, mark));
                }
            }
            verified.counts += report.findings.counts;
            verified.partitions.push(report);
        }
        adopt(self.cursor, adopted).await?;
        Ok(verified)
    }

    /// The selected topics, with their names at central.
    fn topics(&self) -> Vec<NamedTopic> {
        let template = TopicTemplate::parse(&self.config.topic).ok();
        let (table, site_name) = (self.site.topics(), self.site.name());
        let wanted = self.selection.topic.as_deref();
        let forwarded = table.iter().filter(|topic| self.cursor.takes(topic));
        let selected = forwarded.filter(|topic| wanted.is_none_or(|name| *topic.name == *name));
        // A topic without a valid name at central is parked, so none of it has been forwarded.
        let named = |topic: &Arc<Topic>| {
            let name = template.as_ref()?.fill(&topic.name, &site_name).ok()?;
            Some((topic.clone(), name))
        };
        selected.filter_map(named).collect()
    }

    /// Finds the partitions that have records in the period, and their offsets.
    async fn survey(&mut self) -> Result<Vec<Surveyed>, Problem> {
        let topics = self.topics();
        let mut partitions = marks(self.cursor, &topics);
        partitions.retain(|it| self.selection.partition.is_none_or(|index| index == it.1));
        let names: Vec<_> = topics.iter().map(|(_, name)| name.clone()).collect();
        self.remote.describe(&names).await?;
        let (mut surveyed, total) = (Vec::new(), partitions.len());
        for (done, ((topic, name), index, mark)) in partitions.into_iter().enumerate() {
            self.progress.offer(Progress::Surveying { done, of: total });
            let partition = self.remote.partition(name, index);
            if let Some(job) = self.job(topic, partition, mark).await.transpose() {
                let report = PartitionReport {
                    topic: topic.name.to_string(),
                    central_topic: name.clone(),
                    partition: index,
                    findings: Findings::default(),
                    problem: job.as_ref().err().cloned(),
                };
                surveyed.push((report, job.ok()));
            }
        }
        Ok(surveyed)
    }

    /// Compares one partition. The comparison is repeated in two cases:
    ///
    /// - It counted records as expired, although the partition is too small to have reached
    ///   central's size limit.
    /// - The very first records are missing. Their timestamps at central may be older than the
    ///   local ones, so central is read from further back.
    async fn partition(
        &mut self,
        job: Job,
        letters: &mut DeadLetters,
    ) -> Result<Findings, Problem> {
        let Some(job) = &mut self.renew(job).await? else {
            return Ok(Findings::default());
        };
        let letters = letters.take(job.tp)?;
        let mut from = job.central.start;
        let mut margins = CLOCK_MARGINS_MS.into_iter();
        let mut findings = 'compare: loop {
            let (findings, bytes) = self.compare(job, job.scope(from, letters.clone())).await?;
            if findings.counts.expired > 0 && job.rule_out_size_limit(bytes) {
                continue;
            }
            for ahead_ms in margins.by_ref() {
                let earlier = self.earlier_start(job, &findings, ahead_ms).await?;
                if let Some(earlier) = earlier.filter(|it| *it < from) {
                    from = earlier;
                    continue 'compare;
                }
            }
            break findings;
        };
        let unproven = std::mem::take(&mut findings.unproven);
        match self.selection.partition {
            Some(_) => findings.missing_offsets.extend(&unproven),
            None => findings.missing_offsets.truncate(REPORTED_RANGES_MAX),
        }
        findings.twice_offsets.truncate(REPORTED_RANGES_MAX);
        findings.copies_at_central.truncate(REPORTED_RANGES_MAX);
        Ok(findings)
    }

    /// Runs one comparison. Returns the findings and the size of the compared records at central.
    async fn compare(&mut self, job: &Job, scope: Scope) -> Result<(Findings, u64), Problem> {
        let digester = Digester::new(&self.site.name(), &job.topic.name, job.tp.partition);
        let offsets = job.earlier_from(scope.central.start)..job.local.end;
        let with_ids = self.config.source_headers.then_some(job.tp);
        let mut local = LocalReader::new(self.site, job.tp, offsets, digester.local(with_ids));
        let mut central = RemoteReader::new(job.partition.clone(), job.central.end, digester);
        let mut comparison = Comparison::new(scope);
        for step in 0_u64.. {
            match comparison.poll_need() {
                Need::Local => comparison.handle_local(local.next().await?),
                Need::Central(from) => {
                    comparison.handle_central(central.next(&mut self.remote, from).await?);
                    let bytes = self.remote.fetched_bytes;
                    self.progress.offer_read(from - job.central.start, bytes);
                }
                Need::Rewind(to) => local.rewind(to),
                Need::Nothing => break,
            }
            if step % STEPS_PER_TURN == 0 {
                smol::future::yield_now().await;
            }
        }
        let mut findings = comparison.finish();
        findings.counts.not_compared += local.undecodable;
        Ok((findings, central.stored_bytes))
    }
}

/// Advances the cursor's forwarded offsets to `marks`. The forwarder's plans are left in place,
/// because their batches may extend beyond the adopted records, and the forwarder can find those
/// batches at central only by their sequence numbers.
async fn adopt(cursor: &Cursor, marks: Vec<(TopicPartition, i64)>) -> Result<(), Problem> {
    if marks.is_empty() {
        return Ok(());
    }
    let to_problem = |error| {
        let message = format!("the forwarded offsets cannot be stored: {error}");
        Problem::new(
            message,
            "check that the disk takes writes, and run it again",
        )
    };
    let term = cursor.plans().await.map_err(to_problem)?.term;
    let moved = cursor.plan(term, marks, Vec::new(), true);
    moved.await.map_err(to_problem)
}

#[cfg(test)]
mod tests {
    use edge_site::{AckLevel, AppendRequest, CENTRAL, PartitionPlan, Record, SiteConfig};
    use test_support::site::Gateways;

    #[test]
    fn adoption_keeps_the_plan_of_a_partition() {
        let gateways = Gateways::open(1, &SiteConfig::default());
        let site = &gateways.sites[gateways.leader()];
        smol::block_on(async {
            let tp = site.ensure_topic("t").await.unwrap().partition(0);
            let records = AppendRequest::records(vec![(tp, Record::default()); 4], AckLevel::Disk);
            site.append(records).await.unwrap().await.unwrap();
            let cursor = site.cursor(CENTRAL);
            let plan = PartitionPlan::new(vec![(0, 2), (2, 4)], "p".into());
            let (term, plans) = (cursor.plans().await.unwrap().term, vec![(tp, Some(plan))]);
            cursor.plan(term, vec![], plans, true).await.unwrap();
            assert!(super::adopt(&cursor, vec![(tp, 2)]).await.is_ok());
            assert!(cursor.plans().await.unwrap().plans.contains_key(&tp));
        });
    }
}
