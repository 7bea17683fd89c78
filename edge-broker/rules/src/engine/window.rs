//! Time windows, of which there are two kinds.
//!
//! | Kind | For a rule | Stores |
//! |---|---|---|
//! | `by_partition` | whose input comes in the order of its times | mostly nothing |
//! | `by_key` | with `timestamp` or `increase` | the state of each key, with every step |

mod by_key;
mod by_partition;
mod group;
mod latest_rows;
mod periods;

use edge_site::{Now, Record, RecordView};
use kafka_wire::Bytes;
use routes::{Partial, View};

use self::by_key::ByKey;
use self::by_partition::ByPartition;
use self::group::{Extent, Group};
pub use self::periods::Periods;
use super::KeyHash;
use super::outlet::Outlet;
use super::steps::{Step, Steps};
use crate::expr::{Aggregate, Column, Expr, Row, Select};

/// How long a window waits after its end for messages that are still on their way to the log.
const GRACE_MS: u64 = 1000;

/// The memory allowed per key for keys, topics and the values of `first` and `last`. Windows close
/// early once the total exceeds `keys_max` times this, and [`GROUP_BYTES_MIN`].
const BYTES_PER_KEY_MAX: usize = 1024;
const GROUP_BYTES_MIN: usize = 4 << 20;

/// Takes the partition, offset and timestamp of a record, and returns its corrected timestamp.
pub type Correct<'c> = &'c dyn Fn(u32, i64, i64) -> i64;

/// What both kinds need to know of their rule.
pub struct Settings {
    pub select: Select,
    pub periods: Periods,
    pub keys_max: usize,
    pub rule: Bytes,
    /// The earliest timestamp with which other rules may still write input for this one.
    pub awaited_ms: i64,
    /// The outlet for the rows, if the rule publishes.
    pub outlet: Option<Outlet>,
}

/// A row on its way into a window.
pub struct Reading<'r> {
    pub now: Now,
    pub partition: u32,
    /// Whether it has waited in a spool, and so may have arrived long before the newest one.
    pub is_spooled: bool,
    pub view: &'r View<'r>,
    pub row: &'r Row<'r>,
}

/// The open windows of a rule.
pub trait Windows: Send + Sync {
    fn settings(&mut self) -> &mut Settings;

    /// Whether each key has windows of its own.
    fn is_by_key(&self) -> bool;

    /// The partition and the beginning of each period that has an open window.
    fn starts(&self) -> Vec<(u32, i64)>;

    /// Loads a stored state. States must be passed in log order.
    fn restore(&mut self, key: KeyHash, state: Option<&[u8]>);

    /// Reopens the stored windows. `marks` holds the cursor's offset in each partition.
    fn resume(&mut self, marks: &[i64], corrected_ms: Correct<'_>);

    /// Announces a record, before any of its rows.
    fn enter(&mut self, _: Now, _partition: u32, _: &RecordView<'_>, _: &mut Steps) {}

    /// Adds a row, and puts what has to be stored with it into `step`. Returns `false` if the row
    /// exceeds `keys_max` or a size limit.
    fn aggregate(&mut self, reading: &Reading<'_>, step: &mut Step, steps: &mut Steps) -> bool;

    /// Holds a step back until the partition's window is saved or closed. Returns the step if it
    /// should be queued right away.
    fn hold(&mut self, partition: u32, step: Step, steps: &mut Steps) -> Option<Step>;

    /// The size of the input that the log has to keep until the windows are saved or closed.
    fn unsaved_bytes(&self) -> u64 {
        0
    }

    /// Saves all open windows, so that the cursor can advance past their input.
    fn save_all(&mut self, _: &mut Steps) {}

    /// Closes the windows whose time is over, but only in partitions that were read to their end.
    fn close_overdue(&mut self, now: Now, is_at_end: &dyn Fn(u32) -> bool, steps: &mut Steps);

    /// Closes the open windows before their time.
    fn close_all(&mut self, steps: &mut Steps);
}

impl Settings {
    /// Creates the windows. Those with another `identity` do not find the counters of these.
    pub fn into_windows(self, identity: &str, has_own_times: bool) -> Box<dyn Windows> {
        let mut aggregates = self.select.aggregates.iter();
        if has_own_times || aggregates.any(|it| it.0 == Aggregate::Increase) {
            Box::new(ByKey::new(self, identity, has_own_times))
        } else {
            Box::new(ByPartition::new(self))
        }
    }

    /// Whether the payload of an output row contains a timestamp.
    pub fn shows_dates(&self) -> bool {
        let fields = self.select.fields.iter().map(|it| &it.1);
        let all = fields.chain(self.select.aggregates.iter().map(|it| &it.1));
        all.flat_map(Expr::parts).any(|it| {
            use Column::{Timestamp, WindowEnd, WindowStart};
            matches!(it, Expr::Column(Timestamp | WindowStart | WindowEnd))
        })
    }

    fn group_bytes_max(&self) -> usize {
        GROUP_BYTES_MIN.max(self.keys_max * BYTES_PER_KEY_MAX)
    }

    fn end_ms(&self, extent: &Extent) -> i64 {
        self.periods.around(extent.start_ms).end
    }

    /// Builds a row. It is late if its key has gone on to a later period.
    fn row(&self, (extent, is_late): (Extent, bool), key: &[u8], group: &Group) -> Record {
        let length_ms = self.end_ms(&extent).saturating_sub(extent.start_ms);
        let mut row = group.row(&self.select, &self.rule, (extent, length_ms), key);
        if is_late {
            row.headers.push(Partial::Late.header());
        } else if extent.is_partial {
            row.headers.push(Partial::Incomplete.header());
        }
        row
    }

    /// Whether a row's key or one of its values is too large for a window.
    pub fn is_too_large(&self, row: &Row<'_>) -> bool {
        group::Addition::of(&self.select, super::key_of(row), row).is_none()
    }

    /// Writes or publishes a row, whose age counts from `due_ms`.
    fn write(&self, row: Record, (extent, due_ms): (Extent, i64), step: &mut Step) {
        let Some(outlet) = &self.outlet else {
            return step.write(extent.partition, row);
        };
        let age_ms = outlet.age_ms(extent.partition, extent.last, due_ms);
        outlet.publish_row(&row, age_ms, step);
    }
}
