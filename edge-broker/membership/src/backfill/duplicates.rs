//! The messages of a backfill that an uplink may have sent before the join.
//!
//! ```text
//! the old mqtt[0]   a b c d e f     the backfill begins at b, which the slowest uplink lacks
//! central           a b c ? ?       b and c arrive twice, and perhaps the unanswered d and e
//! ```
//! In the site's log they are new records, which no server can recognise. They are therefore
//! counted for the alarm `central.perhaps_twice`.

use std::fmt;
use std::time::{Duration, Instant};

use base::lock;
use edge_site::state::State;
use edge_site::{Site, TopicPartition};
use host::failure::Failure;
use host::table::counted;

use super::{StartOffsets, partitions, rest};
use crate::Membership;

/// How long the alarm stays raised after the duplicates are counted.
const ALARM_TIME: Duration = Duration::from_mins(15);

/// The records that may arrive twice through one uplink.
#[derive(Clone)]
pub struct Duplicates {
    /// The name of the uplink.
    pub uplink: String,
    records: u64,
    counted_at: Instant,
}

impl fmt::Display for Duplicates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "this gateway joined the site while a batch had no answer or another uplink was \
             behind, so {} may arrive twice at {}",
            counted(self.records, "record"),
            self.uplink
        )
    }
}

impl Membership {
    /// The duplicates that a join may have caused in the last 15 minutes.
    pub fn duplicates(&self) -> Vec<Duplicates> {
        let mut all = lock(&self.duplicates);
        all.retain(|it| it.counted_at.elapsed() < ALARM_TIME);
        all.clone()
    }

    /// Counts and logs the duplicates among the messages that the old log is about to submit.
    pub(super) async fn count_duplicates(
        &self,
        old: &Site,
        begins: &StartOffsets,
    ) -> Result<(), Failure> {
        // Fetch the status first, because that refreshes the list of cursors.
        old.status().await;
        let topics = old.topics();
        for uplink in old.cursors().into_iter().map(|it| it.name) {
            let (cursor, name) = (old.cursor(&uplink), uplink.clone());
            let taken = topics.iter().filter(|topic| cursor.takes(topic));
            let taken = taken.flat_map(|topic| partitions(topic));
            let firsts =
                Vec::from_iter(taken.filter_map(|tp| Some((tp, rest(old, begins, tp)?.0))));
            let records = old.ask(move |state| {
                let sent = |&(tp, first): &_| sent_from(state, &name, tp, first);
                firsts.iter().filter_map(sent).sum()
            });
            let duplicates = Duplicates {
                uplink,
                records: records.await.map_err(Failure::io)?,
                counted_at: Instant::now(),
            };
            if duplicates.records > 0 {
                log::warn!("{duplicates}");
                lock(&self.duplicates).push(duplicates);
            }
        }
        Ok(())
    }
}

/// The number of records from an offset on that an uplink has delivered, or has in a planned batch.
fn sent_from(state: &State, uplink: &str, tp: TopicPartition, first: i64) -> Option<u64> {
    let first = first.max(state.cursor_origin(uplink, tp));
    let plan = state.cursor_plan(uplink, tp);
    let planned = plan.iter().flat_map(|it| &it.batches).map(|batch| batch.1);
    let end = planned.fold(state.cursor_mark(uplink, tp)?, i64::max);
    Some(state.partition(tp)?.records_between(first, end))
}
