//! Feeds the committed records of a topic to an engine, with their timestamps corrected.
//!
//! Most rules read one partition at a time. A rule whose messages depend on earlier ones of other
//! MQTT topics, through `latest` or through births, reads all partitions in the order of the log.

mod births;
mod piece;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::background;
use edge_site::{Correction, LogPosition, Now, ReadError, Site, Topic, corrected_ms};
use history::History;
use routes::Routes;

pub use self::piece::Pieces;
use self::piece::{Decoded, INLINE_BYTES_MAX, Request};
use crate::engine::{Engine, Fed, Input, Rule};
use crate::expr::{Affixes, LastValues, Topics};
use crate::last_values::LastValueCache;

/// The size limit of one read, in bytes as stored in the log.
const READ_BYTES_MAX: usize = 128 << 10;
/// Records of up to this size together are fed inline. The way to a blocking thread and back costs
/// as much as a dozen of them.
const FED_INLINE_BYTES_MAX: u64 = 32 << 10;

/// The input topic of a rule, and how far it has been fed.
pub struct Source {
    history: History,
    topic: Arc<Topic>,
    pieces: Arc<Pieces>,
    /// For each partition, the next offset to read.
    pub next: Vec<i64>,
    is_in_log_order: bool,
    /// The only MQTT topics that concern the rule, if it names them.
    mqtt_topics: Option<Topics>,
    last_values: Option<Box<LastValueCache>>,
}

/// What a rule has to know of its input, and of the messages before it.
pub struct Needs {
    mqtt_topics: Option<Topics>,
    latest: Vec<Affixes>,
    reads_text: bool,
    births: bool,
}

impl Needs {
    pub fn of(rule: &Rule) -> Needs {
        Needs {
            mqtt_topics: rule.shape.topics.clone(),
            latest: rule.needs.latest.clone(),
            reads_text: rule.shape.reads_text,
            births: rule.shape.decodes_sparkplug,
        }
    }
}

/// The records of one read.
pub struct Read {
    topic: Arc<Topic>,
    routes: Arc<Routes>,
    /// The batches in the order of feeding.
    batches: Vec<Portion>,
    spans: BTreeMap<u32, Span>,
}

struct Portion {
    /// The frame of the batch, or 0 if its order in the log does not matter.
    frame: u64,
    partition: u32,
    batch: Arc<Decoded>,
    /// The numbers of the entries that concern the rule.
    wanted: Vec<u32>,
}

/// The offsets of one partition that a read covers.
struct Span {
    from: i64,
    to: i64,
    corrections: Arc<[Correction]>,
}

impl Source {
    /// Prepares the reading from an offset in each partition.
    pub async fn open(
        history: &History,
        (topic, next): (Arc<Topic>, Vec<i64>),
        pieces: Arc<Pieces>,
        needs: Needs,
    ) -> Result<Source, ReadError> {
        let has_latest = !needs.latest.is_empty();
        let mut source = Source {
            history: history.clone(),
            is_in_log_order: has_latest || needs.births && topic.partitions > 1,
            topic,
            pieces,
            next,
            mqtt_topics: needs.mqtt_topics,
            last_values: None,
        };
        if has_latest {
            let start = (source.topic.id, source.first_frame().await?);
            let wanted = (needs.latest, needs.reads_text);
            let cache = LastValueCache::load(history, wanted, start).await?;
            source.last_values = Some(Box::new(cache));
        }
        Ok(source)
    }

    fn site(&self) -> &Site {
        self.history.site()
    }

    /// The first frame that has input, or can get some.
    async fn first_frame(&self) -> Result<u64, ReadError> {
        let uncommitted = self.site().committed_index() + 1;
        let log = self.site().stored_log().ok_or(ReadError::Stopping)?;
        let partitions = (0..).map(|at| self.topic.partition(at));
        let offsets = Vec::from_iter(partitions.zip(self.next.iter().copied()));
        let first = background::unblock(move || log.first_frame(&offsets, i64::MIN)).await;
        let first = first.map_err(|error| ReadError::Storage(error.to_string()))?;
        Ok(first.map_or(uncommitted, |first| first.min(uncommitted)))
    }

    /// Gives an engine the last Sparkplug births from before its input.
    pub async fn load_births(&self, engine: &mut Engine) -> Result<(), ReadError> {
        let first_frame = self.first_frame().await?;
        let load = async {
            let snapshot = self.history.snapshot().await?.before(first_frame);
            births::load(&snapshot, self.site(), engine).await
        };
        load.await.map_err(|_| ReadError::Stopping)
    }

    pub fn is_at_end(&self, partition: u32) -> bool {
        let marks = self.site().marks(self.topic.partition(partition));
        let both = marks.zip(self.next.get(partition as usize));
        both.is_none_or(|(marks, next)| *next >= marks.stable_end)
    }

    /// Whether any of these partitions has input before its offset in `ends`.
    pub fn is_before(&self, partitions: &[u32], ends: &[i64]) -> bool {
        let is_before = |at: usize| self.next[at] < ends[at];
        (partitions.iter()).any(|it| is_before(*it as usize) && !self.is_at_end(*it))
    }

    /// Divides partitions that have input into those that are read together.
    pub fn groups(&self, partitions: impl IntoIterator<Item = u32>) -> Vec<Vec<u32>> {
        let groups = Vec::from_iter(partitions.into_iter().map(|partition| vec![partition]));
        if self.is_in_log_order && !groups.is_empty() {
            return vec![(0..self.topic.partitions).collect()];
        }
        groups
    }

    /// Whether the source has to follow the log even while the rule has no input.
    pub fn follows_log(&self) -> bool {
        self.last_values.is_some()
    }

    /// Brings the last values up to a frame that was committed, unless input is waiting.
    pub async fn follow_log(&mut self, frame: u64) -> Result<(), ReadError> {
        if self.follows_log()
            && (0..self.topic.partitions).all(|partition| self.is_at_end(partition))
            && let Some(cache) = &mut self.last_values
        {
            cache.read_ahead(frame + 1..=frame).await?;
        }
        Ok(())
    }

    /// Reads once from a group of partitions. Returns `None` if they are all at their end.
    pub async fn read(
        &mut self,
        routes: Arc<Routes>,
        partitions: &[u32],
    ) -> Result<Option<Read>, ReadError> {
        // Beyond this frame, a partition that is read early may lack what a later one has.
        let mut last_frame = self.site().committed_index();
        let mut read = Read {
            topic: self.topic.clone(),
            routes,
            batches: Vec::new(),
            spans: BTreeMap::new(),
        };
        let unread = Vec::from_iter(partitions.iter().filter(|it| !self.is_at_end(**it)));
        for &&partition in &unread {
            let bytes_max = INLINE_BYTES_MAX.max(READ_BYTES_MAX / unread.len());
            self.read_piece(partition, bytes_max, &mut read).await?;
        }
        if self.is_in_log_order && !read.batches.is_empty() {
            let site = self.site().clone();
            (read, last_frame) = background::unblock(move || {
                let complete_to = read.sort(&site)?;
                Ok::<_, ReadError>((read, complete_to.min(last_frame)))
            })
            .await?;
            if let Some(cache) = &mut self.last_values {
                last_frame = cache.read_ahead(read.batches[0].frame..=last_frame).await?;
            }
            read.cut(read.batches.partition_point(|it| it.frame <= last_frame));
        }
        Ok((!unread.is_empty()).then_some(read))
    }

    async fn read_piece(
        &self,
        partition: u32,
        bytes_max: usize,
        read: &mut Read,
    ) -> Result<(), ReadError> {
        let from = self.next[partition as usize];
        let request = Request {
            topic: &self.topic,
            routes: &read.routes,
            partition,
            from,
            bytes_max,
        };
        let piece = self.pieces.read(self.site(), &request).await?;
        let batches = piece.batches.iter().filter(|it| it.offsets.end > from);
        read.batches.extend(batches.map(|batch| Portion {
            frame: 0,
            partition,
            batch: batch.clone(),
            wanted: batch.select(from, self.mqtt_topics.as_ref()),
        }));
        let span = Span {
            from,
            to: piece.offsets.end,
            corrections: self.site().corrections(self.topic.partition(partition)),
        };
        read.spans.insert(partition, span);
        Ok(())
    }

    /// Feeds a read to an engine, and returns the number of records that could not be decoded. It
    /// stops early if the engine is full, because a small read can produce a large output.
    pub async fn feed(
        &mut self,
        mut read: Read,
        now: Now,
        mut engine: Box<Engine>,
    ) -> (Box<Engine>, u64) {
        let bytes: u64 = read.batches.iter().map(Portion::wanted_bytes).sum();
        let mut cache = self.last_values.take();
        // A value that the cache lacks is read from the disk.
        let is_quick = bytes <= FED_INLINE_BYTES_MAX && cache.is_none();
        let feed = move || {
            let undecodable = read.feed(now, &mut engine, cache.as_deref_mut());
            (read.spans, engine, cache, undecodable)
        };
        let (spans, engine, cache, undecodable) = if is_quick {
            feed()
        } else {
            background::unblock(feed).await
        };
        self.last_values = cache;
        for (partition, span) in spans {
            self.next[partition as usize] = span.to;
        }
        (engine, undecodable)
    }
}

impl Portion {
    fn wanted_bytes(&self) -> u64 {
        let each = self.wanted.iter().map(|it| *it as usize);
        each.map(|it| self.batch.bytes_of(it..it + 1)).sum()
    }
}

impl Read {
    /// Puts the batches into the order of the log. Returns the last frame up to which no partition
    /// lacks any. It blocks.
    fn sort(&mut self, site: &Site) -> Result<u64, ReadError> {
        let log = site.stored_log().ok_or(ReadError::Stopping)?;
        let mut last_frames = BTreeMap::new();
        for portion in &mut self.batches {
            let place = (
                self.topic.partition(portion.partition),
                portion.batch.offsets.start,
            );
            let frame = log.first_frame(&[place], i64::MIN);
            let frame = frame.map_err(|error| ReadError::Storage(error.to_string()))?;
            // A disk that takes no write leaves the end of the log in memory.
            portion.frame = frame.unwrap_or_else(|| site.committed_index());
            last_frames.insert(portion.partition, portion.frame);
        }
        self.batches.sort_by_key(|it| it.frame);
        last_frames.retain(|partition, _| {
            let marks = site.marks(self.topic.partition(*partition));
            marks.is_some_and(|marks| self.spans[partition].to < marks.stable_end)
        });
        Ok(last_frames.into_values().min().unwrap_or(u64::MAX))
    }

    /// Leaves the batches from this one on to a later read.
    fn cut(&mut self, count: usize) {
        for portion in self.batches.drain(count..) {
            if let Some(span) = self.spans.get_mut(&portion.partition) {
                span.to = span.to.min(portion.batch.offsets.start).max(span.from);
            }
        }
    }

    /// Feeds the batches, and ends each span where its records were fed.
    fn feed(
        &mut self,
        now: Now,
        engine: &mut Engine,
        mut cache: Option<&mut LastValueCache>,
    ) -> u64 {
        let mut undecodable = 0;
        for at in 0..self.batches.len() {
            let portion = &self.batches[at];
            let (partition, lost) = (portion.partition, &portion.batch.undecodable);
            if let Some(offset) = self.feed_batch(now, portion, engine, cache.as_deref_mut()) {
                self.cut(at);
                self.spans
                    .entry(partition)
                    .and_modify(|span| span.to = offset);
                break;
            }
            undecodable += (lost.end - lost.start.max(self.spans[&partition].from)).max(0) as u64;
        }
        for (partition, span) in &self.spans {
            engine.handle_read_to(*partition, span.to);
        }
        undecodable
    }

    /// Feeds one batch. If the engine fills up, returns the offset at which to go on.
    fn feed_batch(
        &self,
        now: Now,
        &Portion {
            frame,
            partition,
            ref batch,
            ref wanted,
        }: &Portion,
        engine: &mut Engine,
        mut cache: Option<&mut LastValueCache>,
    ) -> Option<i64> {
        let (span, records) = (&self.spans[&partition], batch.records.as_ref()?);
        let corrections = if batch.has_gateway_time {
            &*span.corrections
        } else {
            &[]
        };
        let viewer = self.routes.viewer(&self.topic.name, batch.client_marks);
        let (mut excluded, mut excluded_bytes, mut stop) = (0, 0, None);
        let (mut next, end) = (batch.entry_at(span.from), batch.entries.len());
        for number in wanted.iter().map(|it| *it as usize).chain([end]) {
            excluded += (number - next) as u64;
            excluded_bytes += batch.bytes_of(next..number);
            next = number + 1;
            let Some(entry) = batch.entries.get(number) else {
                break;
            };
            let Some(mut record) = records.view_at(entry.place) else {
                continue;
            };
            record.timestamp_ms = corrected_ms(corrections, entry.offset, record.timestamp_ms);
            let view = viewer.view(record);
            engine.set_spool_clock(view.spool_clock_behind_ms().or(batch.spool_clock_behind_ms));
            if let Some(cache) = &mut cache {
                cache.advance_to(LogPosition {
                    frame,
                    partition: self.topic.partition(partition),
                    offset: entry.offset,
                });
            }
            let input = Input {
                now,
                partition,
                last_values: cache.as_deref().map(|it| it as &dyn LastValues),
            };
            if engine.is_full() || engine.handle_record(input, &view) == Fed::InPart {
                stop = Some(entry.offset);
                break;
            }
        }
        if excluded > 0 {
            engine.handle_excluded(partition, excluded, excluded_bytes);
        }
        stop
    }
}
