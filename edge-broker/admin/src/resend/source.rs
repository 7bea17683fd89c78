//! Selects the next records of a job, one page of the log at a time.

use std::ops::Range;
use std::sync::Arc;

use edge_site::resend::Span;
use edge_site::{LossCause, Site, Topic, TopicPartition};
use uplink::resend::{Resender, Setback, Stored};

use super::job::{Job, offsets_between};
use super::letters::{Letter, Originals};
use super::read::{self, Page};
use crate::api::{ResendMode, Resent};

/// The maximum number of reads of original records per page of dead letters. Each read holds a
/// batch in memory.
const ORIGINAL_READS_MAX: usize = 4;

/// A record that is to be sent.
#[derive(Debug)]
pub struct Item {
    /// The item's offset in the job's span. For a dead letter, that is its offset in
    /// `_dead_letter`.
    pub span_offset: i64,
    pub topic: Arc<Topic>,
    pub partition: u32,
    pub stored: Stored,
}

impl Item {
    pub fn tp(&self) -> TopicPartition {
        self.topic.partition(self.partition)
    }
}

/// The records that were read and are not sent yet.
#[derive(Debug, Default)]
pub struct Source {
    pub items: Vec<Item>,
    /// The uplink's current MQTT filters.
    filters: Option<Vec<String>>,
    read_to: i64,
    /// The offsets of one partition that the server lacks. They are not stored, so a new runner
    /// repeats the comparison.
    missing: Option<(TopicPartition, Vec<Range<i64>>)>,
}

impl Source {
    pub fn new(filters: Option<Vec<String>>) -> Source {
        Source {
            filters,
            ..Source::default()
        }
    }

    /// The offset up to which the job's span is done.
    pub fn position(&self) -> i64 {
        self.items
            .first()
            .map_or(self.read_to, |item| item.span_offset)
    }

    /// Reads the next page of the job's span, which may have nothing to send.
    pub async fn fill(
        &mut self,
        site: &Site,
        resender: &mut dyn Resender,
        topic: &Arc<Topic>,
        job: &mut Job,
    ) -> Result<(), Setback> {
        let Some((tp, mut span)) = job.next_span() else {
            return Ok(());
        };
        let mode = job.report.mode;
        if mode == ResendMode::Missing {
            if self
                .missing
                .as_ref()
                .is_none_or(|(cached_tp, _)| *cached_tp != tp)
            {
                self.compare(site, resender, topic, span, &mut job.report)
                    .await?;
            }
            span.from = self.next_missing(span.from).unwrap_or(span.to);
        }
        if span.from >= span.to {
            self.read_to = span.to;
            return Ok(());
        }
        let mut page = read::page(site, tp, span.from..span.to).await?;
        self.read_to = page.next;
        job.report.gone += match &self.missing {
            Some((_, missing)) if page.gone > 0 => {
                let within = |it: &Range<i64>| {
                    offsets_between(it.start.max(span.from), it.end.min(page.next))
                };
                page.gone.min(missing.iter().map(within).sum())
            }
            _ => page.gone,
        };
        match mode {
            ResendMode::DeadLetters => {
                self.items = self.originals_of(site, page, job).await?;
                return Ok(());
            }
            ResendMode::Missing => {
                let is_missing = |offset| self.next_missing(offset) == Some(offset);
                page.records.retain(|stored| is_missing(stored.offset));
            }
            // The ledger has not counted these deleted records, because the cursor had already
            // passed them.
            ResendMode::Trial => {
                let cursor = site.cursor(&job.report.uplink);
                cursor.count_dropped(LossCause::Retention, Some(topic.id), page.gone);
            }
            ResendMode::Since | ResendMode::Abandoned => {}
        }
        if let Some((filters, part)) = self.filters.as_deref().zip(job.parts.first()) {
            page.keep_matching(site, resender, topic, part.only.as_deref(), &part.except);
            let wanted = page.records.len();
            page.keep_matching(site, resender, topic, Some(filters), &[]);
            if mode != ResendMode::Since {
                job.report.skipped += (wanted - page.records.len()) as u64;
            }
        }
        self.items
            .extend(page.records.into_iter().map(|stored| Item {
                span_offset: stored.offset,
                topic: topic.clone(),
                partition: tp.partition,
                stored,
            }));
        Ok(())
    }

    /// Finds the offsets of a span that the server lacks. If the oldest record of the log is among
    /// them, the server probably lacks earlier ones as well.
    async fn compare(
        &mut self,
        site: &Site,
        resender: &mut dyn Resender,
        topic: &Topic,
        span: Span,
        report: &mut Resent,
    ) -> Result<(), Setback> {
        let tp = topic.partition(span.partition);
        let start = || site.marks(tp).map_or(0, |marks| marks.start);
        let mut missing = Vec::new();
        // Skip the comparison once the whole span is deleted. Otherwise a full log that keeps
        // deleting records could make it fail and be retried for ever.
        if start() < span.to {
            let compared = resender.missing(tp, report.since_ms.unwrap_or(0));
            missing = compared.ok_or("the server cannot be read back")?.await?;
        }
        let uplink = report.uplink.clone();
        let origin = site.ask(move |state| state.cursor_origin(&uplink, tp));
        let origin = origin.await.map_err(|error| error.to_string())?;
        let first = missing.first().map_or(span.to, |range| range.start);
        if offsets_between(origin, start()) > 0 && offsets_between(start(), first) == 0 {
            report.may_lack_earlier = Some(topic.name.to_string());
        }
        self.missing = Some((tp, missing));
        Ok(())
    }

    /// The first offset at or after `from` that the server lacks.
    fn next_missing(&self, from: i64) -> Option<i64> {
        let (_, ranges) = self.missing.as_ref()?;
        let range = ranges.get(ranges.partition_point(|it| it.end <= from))?;
        Some(range.start.max(from))
    }

    /// Returns the original records of the dead letters in `page` that the job selects.
    async fn originals_of(
        &mut self,
        site: &Site,
        page: Page,
        job: &mut Job,
    ) -> Result<Vec<Item>, Setback> {
        let report = &mut job.report;
        let topics = site.topics();
        let mut originals = Originals::default();
        let mut items = Vec::new();
        for Stored { offset, record, .. } in page.records {
            if originals.reads >= ORIGINAL_READS_MAX {
                self.read_to = offset;
                break;
            }
            let is_too_old = report.since_ms.is_some_and(|ms| record.timestamp_ms < ms);
            let Some(letter) = Letter::parse(record).filter(|it| it.uplink == report.uplink) else {
                // Marking other uplinks' dead letters as settled keeps the number of ranges small.
                job.settled_letters.insert(offset);
                continue;
            };
            let is_other_topic = report.topic.as_ref().is_some_and(|it| *it != letter.topic);
            if is_too_old || is_other_topic || job.settled_letters.contains(offset) {
                continue;
            }
            let topic = topics.get(&letter.topic);
            let Some(topic) = topic.filter(|it| site.cursor(&report.uplink).takes(it)) else {
                report.skipped += 1;
                continue;
            };
            // The topic may have been created anew with fewer partitions.
            let partition = letter.partition % topic.partitions;
            let found = originals.record_of(site, topic.partition(partition), letter);
            match found.await? {
                Some(stored) => items.push(Item {
                    span_offset: offset,
                    topic: topic.clone(),
                    partition,
                    stored,
                }),
                None => {
                    report.gone += 1;
                    job.settled_letters.insert(offset);
                }
            }
        }
        Ok(items)
    }
}
