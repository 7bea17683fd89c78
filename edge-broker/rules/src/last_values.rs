//! Keeps the values for `latest` as they were before the message that a rule is working on.
//!
//! ```text
//! the log      setpoint 20 │ temp │ setpoint 22 │ temp │ temp │ setpoint 18
//!                 in the table ▲     pending, up to the end of the read ▲    not read yet
//! ```
//! The table begins with all topics that the rule can ask for, so a topic without a value costs no
//! read either. Only if they outgrow its memory does it search the log for the evicted ones.

mod table;

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};

use base::{background, lock};
use edge_site::{Held, LogPosition, ReadError, TopicId};
use history::{Filter, History, Update, Updates};
use kafka_wire::Bytes;

use self::table::{Answer, Order, Table};
use crate::expr::{Affixes, LastValue, LastValues};

/// The most memory for the values of one rule. It takes at most half of what the budget has left.
const BYTES_MAX: usize = 8 << 20;
const BYTES_MIN: usize = 256 << 10;
/// A read of the input ends where the updates within it reach this size.
const PENDING_BYTES_MAX: usize = 1 << 20;

pub struct LastValueCache {
    history: History,
    /// The topic of the rule's input.
    from: TopicId,
    updates: Updates,
    pending: VecDeque<(Order, Update)>,
    table: Mutex<Table>,
    /// The message that the rule is working on.
    position: LogPosition,
    held: Held,
}

impl LastValueCache {
    /// Loads the values as they were before the first frame of the input.
    pub async fn load(
        history: &History,
        (topics, reads_text): (Vec<Affixes>, bool),
        (from, first_frame): (TopicId, u64),
    ) -> Result<LastValueCache, ReadError> {
        let filter = Filter::new(move |topic| topics.iter().any(|it| it.matches(topic)));
        let mut cache = LastValueCache {
            history: history.clone(),
            from,
            updates: history.updates(filter.clone(), first_frame),
            pending: VecDeque::new(),
            table: Mutex::new(Table::new(reads_text)),
            position: LogPosition::start_of(first_frame),
            held: Held::of(history.site().memory().kept()),
        };
        let snapshot = history.snapshot().await.map_err(|_| ReadError::Stopping)?;
        let mut values =
            (snapshot.clone().before(first_frame)).last_values(filter.clone(), Bytes::new());
        while !values.is_done() {
            cache.charge();
            let site = history.site().clone();
            let updates = values.next(move |found| Update::of(found, &site)).await;
            for update in updates.map_err(|_| ReadError::Stopping)? {
                let order = cache.order_of(&update);
                lock(&cache.table).insert(update.topic.clone(), Some((order, update)));
            }
        }
        let kept = background::unblock(move || snapshot.kept_from(first_frame, filter)).await;
        let in_place = |(frame, update)| ((frame, 2, 0, 0), update);
        cache.pending.extend(kept.into_iter().map(in_place));
        cache.pending.make_contiguous().sort_by_key(|it| it.0);
        cache.charge();
        Ok(cache)
    }

    /// Counts the table towards the memory budget, and sets its limit by what that has left.
    fn charge(&mut self) {
        let mut table = lock(&self.table);
        self.held.set(table.bytes);
        let room = self.history.site().memory().kept_room() + table.bytes;
        table.bytes_max = (room / 2).clamp(BYTES_MIN, BYTES_MAX);
    }

    /// Reads the updates for input in these frames. Returns the last frame for which it has them
    /// all, which is at least the first.
    pub async fn read_ahead(&mut self, frames: RangeInclusive<u64>) -> Result<u64, ReadError> {
        let (first, last) = frames.into_inner();
        loop {
            self.apply_before((first, 0, 0, i64::MIN));
            self.charge();
            let next_frame = self.updates.next_frame();
            let sizes = self
                .pending
                .iter()
                .map(|it| size_of_val(it) + it.1.payload.len());
            if next_frame > first && sizes.sum::<usize>() > PENDING_BYTES_MAX {
                return Ok(last.min(next_frame - 1));
            }
            let read = self.updates.read(last).await;
            let Some(updates) = read.map_err(|error| ReadError::Storage(error.to_string()))? else {
                return Ok(last);
            };
            for update in updates {
                self.pending.push_back((self.order_of(&update), update));
            }
            self.pending.make_contiguous().sort_by_key(|it| it.0);
            smol::future::yield_now().await;
        }
    }

    /// Within a frame, only the records of one partition have an order. Those of other topics count
    /// as earlier than the input, and the copy of a retained message as later than the message.
    fn order_of(&self, update: &Update) -> Order {
        let rank = match update.position.partition.topic {
            _ if update.is_retained_copy => 2,
            topic => u8::from(topic == self.from),
        };
        order(update.position, rank)
    }

    /// Moves on to the next message of the input.
    pub fn advance_to(&mut self, position: LogPosition) {
        self.position = position;
        self.apply_before(order(position, 1));
    }

    fn apply_before(&mut self, end: Order) {
        while let Some((order, update)) = self.pending.pop_front_if(|it| it.0 < end) {
            lock(&self.table).apply(order, update);
        }
    }

    fn search_log(&self, topic: &str) -> Option<Update> {
        let snapshot = smol::block_on(self.history.snapshot()).ok()?;
        snapshot.last_value_before(topic.as_bytes(), self.position)
    }
}

fn order(position: LogPosition, rank: u8) -> Order {
    (
        position.frame,
        rank,
        position.partition.partition,
        position.offset,
    )
}

impl LastValues for LastValueCache {
    /// It may block.
    fn get(&self, topic: &str) -> Option<Arc<LastValue>> {
        let (mut table, before) = (lock(&self.table), order(self.position, 1));
        match table.get(topic, before) {
            Answer::Known(value) => value,
            Answer::TooNew => table::parse(&self.search_log(topic)?, table.reads_text),
            Answer::Evicted => {
                let found = self.search_log(topic).map(|it| (order(it.position, 0), it));
                table.insert(Bytes::copy_from_slice(topic.as_bytes()), found);
                match table.get(topic, before) {
                    Answer::Known(value) => value,
                    Answer::TooNew | Answer::Evicted => None,
                }
            }
        }
    }
}
