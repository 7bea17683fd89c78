//! Logs the `Note` events that the forwarder's core emits, one line each.

use uplink::Label;

use crate::forwarder::types::{Note, PartitionNote};

/// Logs a note, with the remedy where there is one.
pub(super) fn log_note(label: &Label, note: &Note) {
    match note {
        Note::Parked {
            topic,
            reason,
            retry_in_ms,
        } => log::warn!(
            "{topic} is parked: {reason}; tried again in {} s, or now by: \
             edge-broker uplink retry {topic}",
            retry_in_ms / 1000
        ),
        Note::Resumed { topic } => log::info!("{topic} is forwarded again"),
        Note::Created { central_topic } => log::info!("created at central: {central_topic}"),
        Note::SimplerCodec {
            topic,
            refused,
            simpler,
        } => log::warn!(
            "central refuses {topic} in {refused}, so {simpler} is tried; set {} to a codec that \
             it takes",
            label.key("compression")
        ),
        Note::Alarm(alarm) => log::warn!("{}; {}", alarm.message, alarm.hint),
        Note::Deleted {
            central_topic,
            recreate_in_ms,
        } => log::warn!(
            "central has no {central_topic} any more; it is created again in {} s, unless somebody \
             creates it there before",
            recreate_in_ms / 1000
        ),
        // An alarm already reports this, so individual attempts are logged only for debugging.
        Note::Unreachable(error) => {
            log::debug!("{}: {error}; {}", label.name(), error.hint_for(label))
        }
        Note::Reachable {
            after_ms,
            waiting_records,
        } => log::info!(
            "central answers after {} s; records waiting: {waiting_records}",
            after_ms / 1000
        ),
        Note::NoIdempotence => log::warn!(
            "central refuses idempotent producers: a lost answer repeats records; grant \
             IdempotentWrite on the cluster"
        ),
        Note::AwaitsClock { seconds } => log::info!(
            "no time service has set the clock yet: records with doubtful timestamps wait up \
             to {seconds} s for the right time"
        ),
        Note::StampsRefused => log::warn!(
            "central refuses the timestamps of this gateway's clock: records wait until the clock \
             is set, or until central accepts their timestamps"
        ),
        Note::NewProducer { identity } => {
            log::debug!(
                "producer id {} epoch {}",
                identity.producer_id,
                identity.epoch
            );
        }
        Note::Partition(topic, at, note) => {
            log_partition_note(label, &format!("{topic}[{at}]"), note)
        }
    }
}

/// Like `log_note`, but for the notes about records of one partition.
fn log_partition_note(label: &Label, partition: &str, note: &PartitionNote) {
    match note {
        PartitionNote::Found(offsets) => log::info!(
            "{partition}: offsets {} to {} were found at {} and are not sent again",
            offsets.start,
            offsets.end - 1,
            label.name()
        ),
        PartitionNote::Unchecked(offsets) => log::warn!(
            "{partition}: offsets {} to {} are sent again without a check, because {} \
             cannot be read; grant the user Read on the topic",
            offsets.start,
            offsets.end - 1,
            label.name()
        ),
        PartitionNote::Unreadable(reason) => log::warn!("{partition} cannot be read: {reason}"),
        PartitionNote::Rewound(reason) => {
            log::info!("{partition} begins a new sequence: {reason}");
        }
        PartitionNote::Undecodable(range) => log::warn!(
            "{partition}: records {} to {} cannot be decoded: {}",
            range.from,
            range.next - 1,
            range.reason
        ),
        PartitionNote::LettersWait(reason) => {
            log::warn!("{partition}: _dead_letter cannot be written: {reason}")
        }
        PartitionNote::Rejected(offset, reason) => {
            log::warn!("{partition}@{offset} is refused by central: {reason}");
        }
        // The driver logs these records when it counts them.
        PartitionNote::PerhapsTwice(_) => {}
    }
}
