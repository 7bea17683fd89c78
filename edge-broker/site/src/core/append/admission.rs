//! Decides which appends are admitted to the queue.
//!
//! The `refusal` module notifies the senders of rejected appends.

use std::borrow::Cow;

use edge_log::{TopicId, TopicPartition};

use super::Appender;
use super::queue::QueuedAppend;
use super::uncommitted::Sender;
use crate::core::disk::NO_SPACE;
use crate::core::{Disk, FRAME_BYTES_MAX, Outbox, Output, Replica};
use crate::model::append::Urgency;
use crate::model::arrival::LATE_MS;
use crate::model::{
    AckLevel, AppendRequest, Appended, COMPACTED_PERCENT_MAX, Control, Now, Refused, RefusedRecord,
    Topic, WhenFull,
};

/// The error for a record that would exceed the share of compacted topics.
const NO_SHARE: Refused = Refused::Full {
    limit: Cow::Borrowed(COMPACTED_PERCENT_MAX),
};

/// The individually refused records of a request, or the reason to refuse the whole request.
type Verdict = Result<Vec<RefusedRecord>, Refused>;

impl<T> Appender<T> {
    /// Gives the next append its number.
    pub fn count_append(&mut self) {
        self.appends += 1;
    }

    /// Queues or refuses a request, given its size and the verdict of [`judge`](Self::judge).
    /// `seen` is the last frame that is applied.
    pub fn enqueue(
        &mut self,
        (now, mut seen): (Now, u64),
        ticket: T,
        mut request: AppendRequest,
        (bytes, verdict): (usize, Verdict),
        disk: &mut Disk,
        out: &mut Outbox<T>,
    ) {
        let refused = match verdict {
            Ok(refused) => refused,
            Err(refused) => return self.refuse(now, ticket, &request, bytes, refused, out),
        };
        self.count_refused(now, &request, &refused);
        let items: Vec<usize> = refused.iter().map(|one| one.item).collect();
        request.take_out(&items);
        disk.note_admitted(&request);
        self.withdrawn.handle_admitted(&request);
        let ticket = Some(ticket);
        let mut sender = Sender { ticket, refused };
        match request.level {
            AckLevel::Memory => self.answer_at_once(&mut sender, out),
            _ => self.linger.note_request(),
        }
        let waited_ms = request.waited_ms(now.mono_ms);
        if waited_ms > LATE_MS {
            let applied = (self.site_time).applied_by(now.mono_ms.saturating_sub(waited_ms));
            seen = applied.map_or(seen, |index| index.min(seen));
        }
        self.pending.push(QueuedAppend {
            number: self.appends,
            urgency: match request.relaxed {
                true => Urgency::Throttled,
                false => Urgency::Hurried,
            },
            request,
            sender,
            bytes,
            since_ms: now.mono_ms,
            seen,
        });
    }

    /// Answers a sender that waits only for its request to be accepted.
    fn answer_at_once(&mut self, sender: &mut Sender<T>, out: &mut Outbox<T>) {
        let outcome = Ok(Appended {
            level: AckLevel::Memory,
            offsets: Vec::new(),
            refused: sender.refused.clone(),
        });
        let ticket = sender.ticket.take();
        let spent = ticket.map(|ticket| Output::Spent { ticket, outcome });
        out.extend(spent);
    }

    /// Decides whether to admit a request. If `request.apart` is set, records are refused
    /// individually. Otherwise one bad record fails the whole request.
    pub fn judge(
        &self,
        request: &AppendRequest,
        bytes: usize,
        deleting: &[TopicId],
        replica: &Replica,
        disk: &Disk,
    ) -> Verdict {
        request_refusal(request, bytes, replica, disk).map_or(Ok(()), Err)?;
        self.withdrawn.check(request, &replica.state)?;

        let (mut last, mut refused) = (None, Vec::new());
        let beyond_share = disk.beyond_share(request, replica);
        let is_full = disk.is_full() && !may_use_reserve(request, replica, disk);
        for (item, (tp, bytes)) in request.sizes().enumerate() {
            // Consecutive records usually have the same topic, so reuse the last lookup.
            let topic = match last {
                Some((last_id, topic)) if last_id == tp.topic => topic,
                _ if deleting.contains(&tp.topic) => None,
                _ => self.topic_for_records(tp.topic, replica),
            };
            last = Some((tp.topic, topic));
            let no_share = || beyond_share.binary_search(&item).ok().map(|_| NO_SHARE);
            let why = partition_refusal(topic, *tp, bytes, replica, is_full);
            match why.or_else(no_share) {
                Some(why) if !request.apart => return Err(why),
                Some(why) => refused.push(RefusedRecord::of(item, *tp, why)),
                None => {}
            }
        }
        verdict_of(request, refused)
    }

    fn topic_for_records<'a>(&'a self, id: TopicId, replica: &'a Replica) -> Option<&'a Topic> {
        let topic = replica.table.by_id(id);
        Some(topic.or_else(|| self.provisional.by_id(id))?)
    }
}

/// Refuses the request as a whole if every one of its records is refused.
fn verdict_of(request: &AppendRequest, refused: Vec<RefusedRecord>) -> Verdict {
    let total = request.items.len() + request.batches.len();
    match refused.first() {
        Some(first) if refused.len() == total => Err(first.why.clone()),
        _ => Ok(refused),
    }
}

/// The reason to refuse a request, whatever its topics.
fn request_refusal(
    request: &AppendRequest,
    bytes: usize,
    replica: &Replica,
    disk: &Disk,
) -> Option<Refused> {
    if replica.stopping {
        return Some(Refused::Stopping);
    }
    if let Some(refused) = disk.refusal(replica) {
        return Some(refused);
    }
    let parts = request.items.len() + request.batches.len();
    if bytes > FRAME_BYTES_MAX && parts > 1 {
        return Some(Refused::TooLarge {
            bytes,
            bytes_max: FRAME_BYTES_MAX,
        });
    }
    None
}

/// The reason to refuse a record or batch of this size for a partition.
fn partition_refusal(
    topic: Option<&Topic>,
    tp: TopicPartition,
    bytes: usize,
    replica: &Replica,
    is_full: bool,
) -> Option<Refused> {
    let topic = match topic {
        Some(topic) if tp.partition < topic.partitions => topic,
        _ => return Some(Refused::UnknownTopic),
    };

    let bytes_max = topic.config.max_message_bytes as usize;
    if bytes > bytes_max {
        return Some(Refused::TooLarge { bytes, bytes_max });
    }
    (is_full && refuses(topic, replica)).then_some(NO_SPACE)
}

/// Whether a topic refuses records while the store is full.
fn refuses(topic: &Topic, replica: &Replica) -> bool {
    let when_full = topic.config.when_full(replica.config.site.when_full);
    when_full == WhenFull::Refuse && !topic.is_internal()
}

/// Whether a request may use the reserve of a full store. A rule's output may, because its input
/// can only be deleted once that output is stored. If the input topic keeps accepting records, the
/// output never ends, so it must leave half of the reserve to the topics that drop their oldest
/// records.
fn may_use_reserve(request: &AppendRequest, replica: &Replica, disk: &Disk) -> bool {
    let input = request
        .changes
        .iter()
        .find_map(|change| match &change.entry {
            Control::Moved(step) => replica.table.by_id(step.marks.first()?.0.topic),
            _ => None,
        });
    let has_half = disk.usage().append_bytes_left > replica.config.site.store.wanted_bytes() / 2;
    input.is_some_and(|input| has_half || refuses(input, replica))
}
