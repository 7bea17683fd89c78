//! Finds records that the disk has lost, and raises the alarm that lists them.
//!
//! Other gateways of the site may still have the records. `consensus::repair` recovers them from
//! there.

use alarm_codes::AlarmCode;
use edge_log::{LostRange, TopicPartition};

use super::Disk;
use crate::core::{Outbox, Replica};
use crate::model::holes::Span;
use crate::model::{Now, State, holes};

const QUARANTINED_FIX: &str = "see what was lost in status; check users, devices and rights, \
                               because a lost change is undone; save a copy of quarantine/ if you \
                               need it, then delete it; check the SD card";

/// The maximum number of ranges listed in the alarm. The ledger has all of them.
const SPANS_SHOWN: usize = 4;

/// Lost records, and their description for the alarm.
pub struct Loss {
    pub text: String,
    pub spans: Vec<Span>,
}

impl Loss {
    /// The loss of these records, if there are any.
    pub fn of_records(spans: Vec<Span>, state: &State) -> Option<Loss> {
        let text = (!spans.is_empty()).then(|| describe(&spans, state))?;
        Some(Loss { text, spans })
    }

    /// A loss that the store found.
    pub fn of_entries(lost: &LostRange, state: &State) -> Loss {
        let spans = lost.partitions.iter();
        let spans = spans.map(|&(tp, first, last)| (tp, first, last + 1));
        Loss::of_records(spans.collect(), state).unwrap_or_else(|| Loss {
            text: format!(
                "the disk lost log entries {} to {}: {}",
                lost.first_index, lost.last_index, lost.cause
            ),
            spans: Vec::new(),
        })
    }
}

impl Disk {
    /// Notes how far the slices must reach, for the check that follows each start.
    pub fn begin_hole_check(&mut self, replica: &Replica) {
        self.ends_at_start = Some(holes::ends(&replica.state));
        self.is_copy = replica.is_newcomer();
    }

    /// Finds the records that should exist according to the state, but are in no slice. They count
    /// as lost, even if a slice was deleted by hand. This runs once after start-up, when any rescue
    /// of damaged slices has finished.
    pub fn find_holes(&mut self, replica: &Replica) -> Option<Vec<Span>> {
        let rescuing = self.usage.slices.iter().any(|slice| slice.rescuing);
        let ends = self.ends_at_start.take_if(|_| !rescuing)?;
        Some(holes::missing(&replica.state, &ends, &self.usage.slices))
    }

    pub fn note_unnamed_loss(&mut self) {
        self.has_unnamed_loss = true;
    }

    pub fn has_unnamed_loss(&self) -> bool {
        self.has_unnamed_loss
    }

    /// Ends the check for holes. Losses found later are this disk's own, not inherited from a
    /// copy's source.
    pub fn end_hole_check(&mut self) {
        self.is_copy = false;
    }

    pub fn is_checked(&self) -> bool {
        self.ends_at_start.is_none()
    }

    pub fn is_fresh_copy(&self) -> bool {
        self.is_copy
    }

    pub fn note_loss<T>(&mut self, now: Now, text: String, out: &mut Outbox<T>) {
        self.lost = Some(text);
        self.damage_alarm(now, out);
    }

    /// Updates the alarm, which stays raised while files are in quarantine, and after a loss until
    /// the next restart.
    pub(super) fn damage_alarm<T>(&mut self, now: Now, out: &mut Outbox<T>) {
        let quarantined = self.usage.quarantined;
        let quarantined =
            (quarantined > 0).then(|| format!("damaged files moved to quarantine: {quarantined}"));
        let parts: Vec<String> = self.lost.iter().cloned().chain(quarantined).collect();
        let alarm = (!parts.is_empty()).then(|| (parts.join("; "), QUARANTINED_FIX));
        out.set_alarm(now, AlarmCode::StorageQuarantined, alarm);
    }
}

/// Describes lost records for the alarm.
fn describe(lost: &[Span], state: &State) -> String {
    let name = |tp: &TopicPartition| match state.topics.get(&tp.topic) {
        Some(topic) => format!("{}[{}]", topic.name, tp.partition),
        None => "a deleted topic".to_owned(),
    };
    let span = |(tp, from, to): &Span| format!("{} {from} to {}", name(tp), to - 1);
    let shown: Vec<String> = lost.iter().take(SPANS_SHOWN).map(span).collect();
    let more = match lost.len().saturating_sub(SPANS_SHOWN) {
        0 => String::new(),
        more => format!(" and {more} more ranges"),
    };
    format!("the disk lost records: {}{more}", shown.join(", "))
}
