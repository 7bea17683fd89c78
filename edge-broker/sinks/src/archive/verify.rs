//! Reads the archive back, and compares it with the log, one partition at a time.
//!
//! Both sides are read in offset order. A record counts as archived if an object has the same key,
//! value and headers at its offset. Timestamps are ignored, because they may have been corrected
//! since.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::sync::Arc;

use alarm_codes::AlarmCode;
use base::{background, wall_ms};
use edge_site::{Cursor, OnDamage, RecordParts, Site, Topic, TopicPartition};
use uplink::{Kind, Label, Meter, Problem};

use super::History;
use super::config::ArchiveConfig;
use super::index::Index;
use super::name::{Day, Name};
use super::object;
use super::store::{Listed, Store};
use crate::schedule::Fault;
use crate::sort::sort;

const READ_BYTES_MAX: usize = 64 << 10;
/// The maximum number of offset ranges reported for missing records, and likewise for duplicates.
const RANGES_MAX: usize = 10_000;

/// The findings for one partition.
#[derive(Debug, Default)]
pub struct Compared {
    /// Records that the archive has once.
    pub once: u64,
    /// Records that the uplink's cursor has passed, but that the archive lacks.
    pub missing: Offsets,
    /// Records that the archive has more than once.
    pub twice: Offsets,
    /// Records that have not been written yet.
    pub waiting: u64,
    /// Records before the first object of a folder with `folder_bytes_max`, presumably deleted by
    /// that limit.
    pub expired: u64,
    /// Pending records that were found in the archive, and now count as written.
    pub adopted: u64,
}

/// A set of records, identified by their offsets.
#[derive(Debug, Default)]
pub struct Offsets {
    /// The number of records.
    pub count: u64,
    /// The records' offsets. If there are too many ranges, the last one is extended and includes
    /// records outside the set.
    pub ranges: Vec<Range<i64>>,
}

/// The comparison of one archive with the log.
pub struct Verifier {
    site: Site,
    cursor: Cursor,
    store: Store,
    index: Arc<Index>,
    meter: Arc<Meter>,
    deletes_oldest: bool,
    serves_reads: bool,
}

/// The offsets of a partition to compare, and the objects that may have them.
pub struct Survey {
    topic: Arc<Topic>,
    tp: TopicPartition,
    offsets: Range<i64>,
    /// The offset up to which the uplink has forwarded the partition.
    mark: i64,
    /// The objects in reverse order, each with the name of its site.
    objects: Vec<(Listed, Arc<str>)>,
    adopts: bool,
}

impl Offsets {
    fn add(&mut self, offset: i64, previous: Option<i64>) {
        self.count += 1;
        let is_full = self.ranges.len() >= RANGES_MAX;
        match self.ranges.last_mut() {
            Some(last) if is_full || previous == Some(last.end - 1) => last.end = offset + 1,
            _ => self.ranges.push(offset..offset + 1),
        }
    }
}

impl Survey {
    /// Returns the approximate number of records, and the total size of the objects.
    pub fn size(&self) -> (u64, u64) {
        let records = uplink::records_between(self.offsets.start, self.offsets.end);
        (records, self.objects.iter().map(|it| it.0.bytes).sum())
    }
}

fn problem(message: impl std::fmt::Display) -> Problem {
    let remedy = "try again; edge-broker status shows the state of the log";
    Problem::new(AlarmCode::CentralDegraded, message.to_string(), remedy)
}

fn into_problem(fault: Fault) -> Problem {
    fault.problem
}

impl Verifier {
    /// Creates a verifier without sending any request.
    pub fn new(config: &ArchiveConfig, site: &Site, uplink: &str) -> Verifier {
        let (label, meter) = (Label::new(uplink, config.protocol()), Arc::default());
        Verifier {
            site: site.clone(),
            cursor: site.cursor(uplink),
            store: Store::new(config, &label, &meter),
            index: History::new(site).index,
            deletes_oldest: config.archive.folder_bytes_max > 0,
            serves_reads: config.archive.serve_reads,
            meter,
        }
    }

    /// Checks that the archive is reachable.
    pub async fn probe(&self) -> Result<(), Problem> {
        self.store.probe().await.map_err(into_problem)
    }

    /// Adds the verifier's traffic to the uplink's usage, and returns the bytes sent and received.
    pub fn finish(self) -> u64 {
        let link = self.meter.status(wall_ms());
        if let Some(used) = self.meter.take(wall_ms()) {
            self.cursor.record_link(used);
        }
        link.sent_bytes + link.received_bytes
    }

    /// Lists the objects for the records from `since_ms` on.
    ///
    /// With `adopts`, it lists all objects and rebuilds their index rows, and `compare` then
    /// advances the cursor past the records that are already archived. The uplink must not be
    /// running in that case.
    pub async fn survey(
        &self,
        topic: &Arc<Topic>,
        partition: u32,
        (since_ms, adopts): (i64, bool),
    ) -> Result<Survey, Problem> {
        let (tp, uplink) = (topic.partition(partition), self.cursor.name());
        let marks = self.cursor.marks(tp);
        let marks = marks.ok_or_else(|| problem("the uplink has not begun"))?;
        let mark = marks.forwarded.unwrap_or(marks.start);
        let name = uplink.to_owned();
        let origin = self.site.ask(move |state| state.cursor_origin(&name, tp));
        let origin = origin.await.map_err(problem)?;
        let first = self.site.offset_for_timestamp(tp, since_ms).await;
        let first = first.map_err(problem)?.unwrap_or(marks.stable_end);
        let from = if adopts { first.min(mark) } else { first };
        let offsets = from.max(origin)..marks.stable_end;
        let mut objects = match offsets.is_empty() && !adopts {
            true => Vec::new(),
            false => (self.objects(topic, tp, &offsets, (!adopts).then_some(since_ms))).await?,
        };
        if adopts {
            let name = |(listed, site): &(Listed, Arc<str>)| listed.name(&topic.name, site);
            let names: Vec<Name> = objects.iter().map(name).collect();
            let rows = self.index.rows().await.map_err(problem)?;
            let entries = rows.entries_to_replace((uplink, tp), self.store.id(), &names);
            let end = rows.of(uplink, tp).iter().map(|row| row.next).max();
            let end = names.iter().map(|it| it.file.from).chain(end).min();
            let given_up = rows.start(uplink, tp).zip(end);
            drop(rows);
            self.index.write(entries).await.map_err(problem)?;
            if let Some((start, end)) = given_up.filter(|_| self.serves_reads) {
                self.index
                    .count_unread(tp, start..end.min(marks.start))
                    .await;
            }
        }
        objects.retain(|(it, _)| it.file.from < offsets.end && offsets.start < it.file.next);
        objects.reverse();
        Ok(Survey {
            topic: topic.clone(),
            tp,
            offsets,
            mark,
            objects,
            adopts,
        })
    }

    /// Lists the objects of the days from `since_ms` on, and of the index rows that end after
    /// `offsets.start`. Without `since_ms`, lists all objects.
    async fn objects(
        &self,
        topic: &Topic,
        tp: TopicPartition,
        offsets: &Range<i64>,
        since_ms: Option<i64>,
    ) -> Result<Vec<(Listed, Arc<str>)>, Problem> {
        let rows = self.index.rows().await.map_err(problem)?;
        let relevant = rows.of(self.cursor.name(), tp).iter();
        let relevant = relevant.filter(|row| since_ms.is_none() || row.next > offsets.start);
        let mut folders = Vec::from_iter(relevant.map(|row| (row.site.clone(), row.day)));
        drop(rows);
        let site: Arc<str> = self.site.name().into();
        let first_day = since_ms.map(Day::of).unwrap_or_default();
        let days = self
            .store
            .days(&topic.name, &site)
            .await
            .map_err(into_problem)?;
        let days = days.into_iter().filter(|day| *day >= first_day);
        folders.extend(days.map(|day| (site.clone(), day)));
        sort(&mut folders);
        folders.dedup();
        let mut objects = Vec::new();
        for (site, day) in folders {
            let listed = self
                .store
                .objects((&topic.name, &site, day), Some(tp))
                .await;
            objects
                .extend((listed.map_err(into_problem)?.into_iter()).map(|it| (it, site.clone())));
        }
        sort(&mut objects);
        Ok(objects)
    }

    /// Compares a partition. `progress` gets the size of each object that has been read.
    pub async fn compare(
        &self,
        mut survey: Survey,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<Compared, Problem> {
        let mut tally = Tally {
            mark: survey.mark,
            expires_below: match survey.objects.last() {
                _ if !self.deletes_oldest => 0,
                first => first.map_or(i64::MAX, |(it, _)| it.file.from),
            },
            adopted_below: survey.adopts.then_some(survey.mark),
            ..Tally::default()
        };
        let reader = self.site.partition_reader(survey.tp, OnDamage::Skip);
        let Range { mut start, end } = survey.offsets;
        while start < end {
            let piece = reader.read(start..end, READ_BYTES_MAX).await;
            let piece = piece.map_err(problem)?;
            start = piece.offsets.end.max(start + 1);
            let local = background::unblock(move || {
                let (mut local, mut bytes) = (Vec::new(), Vec::new());
                piece
                    .each_record(&mut |it| local.push((it.offset, digest(it.parts(), &mut bytes))));
                local
            });
            for record in local.await {
                while let Some((listed, site)) =
                    survey.objects.pop_if(|it| it.0.file.from <= record.0)
                {
                    let name = listed.name(&survey.topic.name, &site);
                    if record.0 < listed.file.next {
                        tally.archived.extend(self.digests(&name).await?);
                    }
                    progress(listed.bytes);
                }
                tally.handle_record(record);
            }
        }
        if let Some(below) = tally.adopted_below.filter(|it| *it > survey.mark) {
            let term = self.cursor.plans().await.map_err(problem)?.term;
            let marks = vec![(survey.tp, below)];
            let moved = self.cursor.plan(term, marks, Vec::new(), true).await;
            moved.map_err(problem)?;
        }
        Ok(tally.found)
    }

    /// Returns the offset and digest of each record in an object. A damaged object yields none, so
    /// its records count as missing.
    async fn digests(&self, name: &Name) -> Result<Vec<Reverse<(i64, u32)>>, Problem> {
        let body = self.store.get(name).await.map_err(into_problem)?;
        let file = name.file;
        let read = background::unblock(move || {
            let (mut records, mut bytes) = (Vec::new(), Vec::new());
            let mut add = |line: crate::line::Line| {
                records.push(Reverse((
                    line.offset,
                    digest(line.record.parts(), &mut bytes),
                )));
            };
            object::read(&file, &body.unwrap_or_default(), &mut add).map(|()| records)
        });
        let warn = |why: &String| log::warn!("{} cannot be used: {why}", name.path());
        Ok(read.await.inspect_err(warn).unwrap_or_default())
    }
}

fn digest<'r>(
    parts: RecordParts<'r, impl Iterator<Item = (&'r [u8], Option<&'r [u8]>)>>,
    bytes: &mut Vec<u8>,
) -> u32 {
    bytes.clear();
    parts.put(bytes);
    crc32c::crc32c(bytes)
}

/// Classifies and counts the records of the log, which must be passed in offset order.
#[derive(Default)]
struct Tally {
    found: Compared,
    /// The offsets and digests of archived records that the scan of the log has not reached yet.
    archived: BinaryHeap<Reverse<(i64, u32)>>,
    mark: i64,
    expires_below: i64,
    /// When adopting, the archive has all records from `mark` up to this offset.
    adopted_below: Option<i64>,
    previous: Option<i64>,
}

impl Tally {
    fn handle_record(&mut self, record: (i64, u32)) {
        let (offset, found, mut copies) = (record.0, &mut self.found, 0);
        while self.archived.peek().is_some_and(|it| it.0.0 <= offset) {
            copies += u32::from(self.archived.pop() == Some(Reverse(record)));
        }
        match copies {
            0 if offset >= self.mark => found.waiting += 1,
            0 if offset < self.expires_below => found.expired += 1,
            0 => found.missing.add(offset, self.previous),
            1 => found.once += 1,
            _ => found.twice.add(offset, self.previous),
        }
        let is_next = offset >= self.mark && found.waiting == 0;
        if let Some(below) = self.adopted_below.as_mut().filter(|_| is_next) {
            (*below, found.adopted) = (offset + 1, found.adopted + 1);
        }
        self.previous = Some(offset);
    }
}
