//! Counts the records that may have reached central twice, and reports them in the log and by an
//! alarm.
//!
//! The count outlives a term, because a gateway whose disk fails gives up leadership but must still
//! report what it sent without a stored plan.

use alarm_codes::AlarmCode;
use uplink::{Alarm, Label};

use crate::forwarder::{
    outcome,
    types::{Cause, Ms, PerhapsTwice},
};

/// How long the alarm stays raised after the last records were counted.
const ALARM_MS: Ms = 900_000;

/// The total number of possible duplicates since the start, and the most recent run of them.
#[derive(Debug, Default)]
pub(super) struct DuplicateCount {
    pub records: u64,
    newest: Option<LatestRun>,
}

#[derive(Debug)]
struct LatestRun {
    at: Ms,
    partition_name: String,
    records: PerhapsTwice,
}

impl DuplicateCount {
    /// Counts possible duplicates in the partition named `partition_name`. A run with the same
    /// cause logs only one warning.
    pub fn add(
        &mut self,
        label: &Label,
        partition_name: String,
        mut records: PerhapsTwice,
        now: Ms,
    ) {
        self.records += records.records;
        let level = match records.continues {
            true => log::Level::Debug,
            false => log::Level::Warn,
        };
        let (text, remedy) = (
            describe(label, &partition_name, &records),
            remedy(label, records.cause),
        );
        let suffix = match records.cause {
            Cause::NoWrites | Cause::UnknownCursor | Cause::PlanTooLarge => {
                ", and so may those that follow"
            }
            _ => "",
        };
        log::log!(level, "{text}{suffix}; {remedy}");
        let previous = self.newest.take();
        if let Some(previous) =
            previous.filter(|one| records.continues && one.partition_name == partition_name)
        {
            records.offsets.start = previous.records.offsets.start;
            records.records += previous.records.records;
        }
        self.newest = Some(LatestRun {
            at: now,
            partition_name,
            records,
        });
    }

    pub fn alarm(&self, label: &Label, now: Ms) -> Option<Alarm> {
        let newest = self.newest.as_ref();
        let newest = newest.filter(|one| now.saturating_sub(one.at) < ALARM_MS)?;
        let text = describe(label, &newest.partition_name, &newest.records);
        Some(Alarm::new(
            AlarmCode::CentralPerhapsTwice,
            format!("{text} ({} since the start)", self.records),
            remedy(label, newest.records.cause),
        ))
    }
}

fn describe(label: &Label, partition_name: &str, records: &PerhapsTwice) -> String {
    let plural = if records.records == 1 { "" } else { "s" };
    format!(
        "{}, so {} record{plural} of {partition_name} at offsets {} to {} may arrive twice at {}",
        reason(records.cause),
        records.records,
        records.offsets.start,
        records.offsets.end - 1,
        label.name(),
    )
}

fn reason(cause: Cause) -> String {
    let text = match cause {
        Cause::Refused(code) => {
            let code = outcome::name(code);
            return format!("the cluster answers {code} when the topic is read back");
        }
        Cause::Budget => "other producers have written more to the partition than may be read back",
        Cause::Removed => "the cluster has removed the part of its log that would show a batch",
        Cause::Uncommitted => "the partition's leader has counted a batch that it does not show",
        Cause::Unanswered => "the cluster does not answer when the topic is read back",
        Cause::OtherTopic => "the topic was replaced or restored while a batch had no answer",
        Cause::Expired => "the cluster forgot the producer while a batch was sent again",
        Cause::Reordered => "the cluster stored a batch behind one that it refused",
        Cause::NoIdempotence => "the cluster refuses idempotent producers and an answer is missing",
        Cause::NoWrites => "the disk takes no writes",
        Cause::UnknownCursor => "the site's log does not know this uplink",
        Cause::PlanTooLarge => "the batches in flight are too many to be written down",
        Cause::PlanUnreadable => "a later version has written down the batches that were in flight",
    };
    text.to_owned()
}

fn remedy(label: &Label, cause: Cause) -> String {
    let text = match cause {
        Cause::Refused(outcome::TOPIC_AUTHORIZATION_FAILED) => "grant the user Read on the topic",
        Cause::Budget => return format!("raise {}", label.key("read_back_bytes_max")),
        Cause::Expired => "raise producer.id.expiration.ms at the cluster",
        Cause::NoIdempotence => "grant the user IdempotentWrite on the cluster",
        Cause::NoWrites => "free space on the disk, or replace the SD card",
        Cause::PlanUnreadable => "update all gateways of the site",
        _ => "nothing is lost, and `edge-broker verify` shows whether any are there twice",
    };
    text.to_owned()
}
