//! Copies the last values that rules can ask for into a compacted topic, so that they outlast
//! retention.
//!
//! ```text
//! mqtt         setpoint 20 │ … │ deleted by retention
//! _edge_last               │ setpoint 20, as of its frame
//! ```
//! A value is copied long before it can be deleted, and a change only removes its old copy. So a
//! busy topic costs few writes. Readers order a copy as they would its message.

mod plan;

use std::collections::{BTreeMap, HashSet};
use std::error::Error;
use std::time::{Duration, Instant};

use bytes::Bytes;
use edge_site::{AckLevel, AppendRequest, Held, OnDamage, Site, Topic, TopicId, TopicPartition};

use self::plan::{Growth, Plan};
use crate::kept_copy::KEPT;
use crate::{Filter, History, Update, Updates};

/// The most that is kept, or a quarter of the share of compacted topics if that is less.
const BYTES_MAX: u64 = 8 << 20;
/// One append has about this size.
const APPEND_BYTES: usize = 512 << 10;
const READ_BYTES: usize = 256 << 10;

/// While the log grows, it is read at this interval, so that its frames are still in memory.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);
/// How long a value stays that no rule names any more. An edit may bring the rule back.
const UNNAMED_MAX: Duration = Duration::from_hours(24);
const LEVEL_POLL: Duration = Duration::from_secs(10);

type Failure = Box<dyn Error + Send + Sync>;

/// The MQTT topics that rules can ask for.
#[derive(Clone)]
pub struct Named {
    /// All of them, or `None` if there are none.
    pub all: Option<Filter>,
    /// Those that a rule names in full. No limit keeps them out.
    pub in_full: Filter,
}

impl Named {
    fn has(&self, topic: &[u8]) -> bool {
        self.all.as_ref().is_some_and(|it| it.matches(topic))
    }
}

struct Keeper<'h> {
    history: &'h History,
    plan: Plan,
    updates: Updates,
    started: Instant,
    held: Held,
}

impl History {
    /// Keeps the last values of some topics. Only the leader may run this. It returns if there is
    /// nothing to keep, or if the log cannot be read or written.
    pub async fn keep(&self, named: Named) -> Result<(), Failure> {
        let site = self.site();
        if named.all.is_none() && site.topics().get(KEPT).is_none() {
            return Ok(());
        }
        // An older leader would not bring the copies up to date.
        while !site.ask(|state| state.keeps_last_values()).await? {
            smol::Timer::after(LEVEL_POLL).await;
        }
        let mut keeper = Keeper::open(self, named.clone()).await?;
        keeper.store(|_, _| true).await?;
        while named.all.is_some() || !keeper.plan.is_empty() {
            match keeper.follow().await? {
                true => drop(smol::Timer::after(FOLLOW_INTERVAL).await),
                false => base::tick::next().await,
            }
            if keeper.started.elapsed() > UNNAMED_MAX {
                keeper.plan.drop_unnamed();
            }
            keeper.store_due().await?;
        }
        Ok(())
    }
}

impl<'h> Keeper<'h> {
    /// Compares the copies with the last values of now.
    async fn open(history: &'h History, named: Named) -> Result<Keeper<'h>, Failure> {
        let site = history.site();
        let config = site.current_config();
        let share = config.store.bytes_max / 100 * config.compacted_percent_max / 4;
        let mut plan = Plan::new(named.clone(), BYTES_MAX.min(share) as usize);
        if let Some(topic) = site.topics().get(KEPT) {
            load(site, topic.partition(0), &mut plan).await?;
        }
        let copied: HashSet<Bytes> = plan.topics().cloned().collect();
        let mut without_value = copied.clone();
        let filter = Filter::new(move |topic| copied.contains(topic) || named.has(topic));
        let snapshot = history.snapshot().await?;
        let next_frame = snapshot.frame + 1;
        let mut values = (snapshot.before(next_frame)).last_values(filter.clone(), Bytes::new());
        while !values.is_done() {
            let site = site.clone();
            for update in values.next(move |found| Update::of(found, &site)).await? {
                without_value.remove(&update.topic);
                plan.handle_value(update);
            }
        }
        if values.take_gaps().is_empty() {
            without_value.iter().for_each(|it| plan.handle_no_value(it));
        }
        Ok(Keeper {
            history,
            plan,
            updates: history.updates(filter, next_frame),
            started: Instant::now(),
            held: Held::of(site.memory().kept()),
        })
    }

    fn growth(&self) -> Growth {
        Growth {
            ms: self.started.elapsed().as_millis() as u64,
            bytes: self.history.site().committed_bytes(),
        }
    }

    /// Reads what has been committed, and returns whether that was anything.
    async fn follow(&mut self) -> Result<bool, Failure> {
        let (committed, mut has_read) = (self.history.site().committed_index(), false);
        while let Some(updates) = self.updates.read(committed).await? {
            let now = self.growth();
            (updates.into_iter()).for_each(|it| self.plan.handle_update(it, now));
            has_read = true;
            smol::future::yield_now().await;
        }
        self.held.set(self.plan.held_bytes());
        if self.plan.poll_overflow() {
            log::warn!(
                "latest() will forget some values when retention deletes them, because they are \
                 too many or too large to keep; publish them retained, or name fewer topics"
            );
        }
        Ok(has_read)
    }

    /// Copies the values that have used up a quarter of their time or of their room in the log.
    async fn store_due(&mut self) -> Result<(), Failure> {
        let (site, now) = (self.history.site(), self.growth());
        let (topics, free_bytes) = (site.topics(), site.current_config().store.wanted_bytes());
        let is_due = |id: TopicId, since: Growth| {
            topics.by_id(id).is_some_and(|topic| {
                let limit = |value: i64| u64::try_from(value).unwrap_or(u64::MAX);
                let bytes_max = limit(topic.config.retention_bytes).min(free_bytes);
                now.ms - since.ms >= limit(topic.config.retention_ms) / 4
                    || now.bytes.saturating_sub(since.bytes) >= bytes_max / 4
            })
        };
        self.store(is_due).await
    }

    async fn store(&mut self, is_due: impl Fn(TopicId, Growth) -> bool) -> Result<(), Failure> {
        let site = self.history.site();
        loop {
            let records = self
                .plan
                .poll_records(&is_due, APPEND_BYTES, base::wall_ms());
            if records.is_empty() {
                return Ok(());
            }
            let partition = ensure_topic(site).await?.partition(0);
            let items = records.into_iter().map(|record| (partition, record));
            let mut request = AppendRequest::records(items.collect(), AckLevel::Disk);
            (request.in_log, request.relaxed) = (true, true);
            site.append(request).await?.await?;
        }
    }
}

async fn ensure_topic(site: &Site) -> Result<std::sync::Arc<Topic>, Failure> {
    let settings = BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
    Ok(site.ensure_topic_with(KEPT, &settings).await?)
}

/// Tells a plan which copies there are.
async fn load(site: &Site, partition: TopicPartition, plan: &mut Plan) -> Result<(), Failure> {
    let marks = site.marks(partition).unwrap_or_default();
    let (reader, mut from) = (
        site.partition_reader(partition, OnDamage::Skip),
        marks.start,
    );
    while from < marks.committed_end {
        let piece = reader.read(from..marks.committed_end, READ_BYTES).await?;
        piece.each_record(&mut |record| plan.handle_copy(&record));
        from = piece.offsets.end;
    }
    Ok(())
}
