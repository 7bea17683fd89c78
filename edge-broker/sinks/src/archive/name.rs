//! Builds and parses the names of archive objects. This module does no I/O.
//!
//! ```text
//! TOPIC/site=SITE/date=2026-12-28/TOPICID-PARTITION-FROM-NEXT-RUN.jsonl.gz
//! ```
//! Query engines turn `site` and `date` into columns. Offsets are padded to 20 digits, so that
//! names sort in offset order.

use base::percent_encode;
use edge_site::{TopicId, TopicPartition};
use host::times::parse_date;
use host::units::show_day;
use serde::{Deserialize, Serialize};

const DAY_MS: i64 = 86_400_000;
const LAST_DAY: i64 = 2_932_896;
const ENDING: &str = ".jsonl.gz";

/// Days since 1970 in UTC, up to the year 9999.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct Day(u32);

/// The file name of an object, without its folders. The format is stored on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FileName {
    pub tp: TopicPartition,
    /// The object has the committed records of the offsets `from..next`.
    pub from: i64,
    pub next: i64,
    /// A random number drawn at each start and leader change, so that a cloned gateway overwrites
    /// nothing.
    pub run: u64,
}

/// The full name of an object. The format is stored on disk.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Name {
    pub topic: String,
    pub site: String,
    /// The day of the first record. No record in the object has a later day.
    pub day: Day,
    pub file: FileName,
    /// An upper bound for the timestamps of the records. It is not part of the path.
    pub latest_ms: i64,
}

impl Day {
    pub const ALL: std::ops::RangeInclusive<Day> = Day(0)..=Day(LAST_DAY as u32);

    pub fn of(timestamp_ms: i64) -> Day {
        Day(timestamp_ms.div_euclid(DAY_MS).clamp(0, LAST_DAY) as u32)
    }

    pub fn last_ms(self) -> i64 {
        (i64::from(self.0) + 1) * DAY_MS - 1
    }

    /// Reads the name of a folder, such as `date=2026-12-28`.
    pub fn of_folder(name: &str) -> Option<Day> {
        let day = Day::of(parse_date(name.strip_prefix("date=")?)?);
        (day.folder() == name).then_some(day)
    }

    fn folder(self) -> String {
        format!("date={}", show_day(i64::from(self.0) * DAY_MS))
    }
}

/// The folder of a topic. A leading dot is escaped, because the folder would be hidden or could
/// collide with the marker file.
pub(crate) fn topic_folder(topic: &str) -> String {
    match topic.strip_prefix('.') {
        Some(rest) => format!("%2E{rest}/"),
        None => format!("{topic}/"),
    }
}

pub(crate) fn site_folder(topic: &str, site: &str) -> String {
    let site = percent_encode(site.as_bytes());
    format!("{}site={site}/", topic_folder(topic))
}

pub(crate) fn day_folder(topic: &str, site: &str, day: Day) -> String {
    format!("{}{}/", site_folder(topic, site), day.folder())
}

/// The prefix shared by all file names of a partition.
pub(crate) fn file_prefix(tp: TopicPartition) -> String {
    format!("{}-{}-", tp.topic.simple(), tp.partition)
}

impl FileName {
    /// Parses a file name. Returns `None` for any name that this program would not write.
    pub fn parse(text: &str) -> Option<FileName> {
        let parts: Vec<&str> = text.strip_suffix(ENDING)?.split('-').collect();
        let [topic, partition, from, next, run] = parts[..] else {
            return None;
        };
        let name = FileName {
            tp: TopicPartition {
                topic: TopicId::from_u128(u128::from_str_radix(topic, 16).ok()?),
                partition: partition.parse().ok()?,
            },
            from: from.parse().ok()?,
            next: next.parse().ok()?,
            run: u64::from_str_radix(run, 16).ok()?,
        };
        (name.from < name.next && name.text() == text).then_some(name)
    }

    pub fn text(&self) -> String {
        let FileName {
            from, next, run, ..
        } = self;
        let prefix = file_prefix(self.tp);
        format!("{prefix}{from:020}-{next:020}-{run:016x}{ENDING}")
    }
}

impl Name {
    /// The object's path relative to the archive's root.
    pub fn path(&self) -> String {
        day_folder(&self.topic, &self.site, self.day) + &self.file.text()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_within_its_folder_whatever_clients_chose() {
        let file = FileName {
            tp: TopicPartition {
                topic: TopicId::from_u128(0xab),
                partition: 3,
            },
            from: 7,
            next: 1 << 32,
            run: 0xc,
        };
        let text = "000000000000000000000000000000ab-3-00000000000000000007-\
                    00000000004294967296-000000000000000c.jsonl.gz";
        for (ms, date) in [(i64::MIN, "1970-01-01"), (i64::MAX, "9999-12-31")] {
            let name = Name {
                topic: ".edge-archive".into(),
                site: "../a b".into(),
                day: Day::of(ms),
                file,
                latest_ms: ms,
            };
            let folders = format!("%2Eedge-archive/site=..%2Fa%20b/date={date}/");
            assert_eq!(name.path(), folders + text);
            assert_eq!(Day::of_folder(&format!("date={date}")), Some(name.day));
        }
        assert_eq!(FileName::parse(text), Some(file));
        assert_eq!(FileName::parse(&format!(".{text}.5.tmp")), None);
        assert_eq!(FileName::parse(&text.replace("-3-", "-+3-")), None);
    }
}
