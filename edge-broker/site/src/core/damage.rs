//! Records that the disk lost: found at a start or by upkeep, told by an alarm and the ledger.
//!
//! In a site the other gateways have them. Then nothing is lost, and this one copies the log anew.

use edge_log::{LostRange, Maintained, Recovery, TopicPartition};

use super::{Lack, Output, SiteCore};
use crate::append::Now;
use crate::control::Control;
use crate::holes::{self, Span};

const QUARANTINED_FIX: &str = "see what was lost in status; copy quarantine/ away for a look, then \
                               delete it; check the card";

/// So many ranges stand in an alarm; the ledger has them all.
const SPANS_SHOWN: usize = 4;

impl<T> SiteCore<T> {
    /// Stands while damaged files are aside, and until the next start after a loss.
    pub(super) fn damage_alarm(&mut self, now: Now) {
        let aside = self.disk.usage.quarantined;
        let aside = (aside > 0).then(|| format!("damaged files put aside: {aside}"));
        let parts: Vec<String> = self.disk.lost.iter().cloned().chain(aside).collect();
        match parts.is_empty() {
            true => self.clear("storage.quarantined"),
            false => self.raise(
                now,
                "storage.quarantined",
                parts.join("; "),
                QUARANTINED_FIX,
            ),
        }
    }

    /// Once after a start: records that the state names and no slice holds are lost, be it that
    /// somebody removed a slice. What is still being rescued is waited for.
    pub(super) fn look_for_holes(&mut self, now: Now) {
        let rescuing = self.disk.usage.slices.iter().any(|slice| slice.rescuing);
        if rescuing || !self.is_up_to_date() {
            return;
        }
        let Some(ends) = self.disk.ends_at_start.take() else {
            return;
        };
        let missing = holes::missing(&self.state, &ends, &self.disk.usage.slices);
        if !missing.is_empty() {
            let text = self.words_of(&missing);
            self.lose(now, text, missing);
        }
        self.disk.is_copy = false;
    }

    /// Whether the state knows all that was deleted on purpose before this start.
    fn is_up_to_date(&self) -> bool {
        let leader = self.leader();
        let leader = leader.filter(|(_, term)| *term == self.state.applied_term);
        let heard = leader.and_then(|(id, _)| self.heard(id));
        self.leads || heard.is_some_and(|it| it.hello.applied_index <= self.state.applied_index)
    }

    /// Whether this store was taken into its site, and has never run there.
    pub(super) fn is_newcomer(&self) -> bool {
        let has_run = self.state.members.reached.contains_key(&self.store_id);
        !has_run && self.state.learners().any(|id| id == self.store_id)
    }

    /// Asks for a copy of what the disk lost, once the site goes on without this gateway.
    pub(super) fn ask_for_copy(&mut self) {
        if !self.disk.wants_copy {
            return;
        }
        if self.leads {
            return self.hand_over(self.state.applied_index);
        }
        let (own, voters) = (self.store_id, self.newest_members().0);
        let goes_on = |(id, _)| id != own && (voters.len() > 2 || self.may_go_on(id));
        if !voters.contains(&own) || self.leader().is_some_and(goes_on) {
            self.disk.wants_copy = false;
            self.out.push_back(Output::Lacks(Lack::Place));
        }
    }

    /// Takes what is lost into the ledger and raises the alarm.
    fn lose(&mut self, now: Now, mut text: String, lost: Vec<Span>) {
        let voters = self.newest_members().0;
        if voters.iter().any(|id| *id != self.store_id) && !self.disk.is_copy {
            text += "; the other gateways have them, and they are copied";
            self.disk.wants_copy = true;
        } else if !lost.is_empty() {
            self.handle_note(now, Control::Lost { lost });
        }
        self.disk.lost = Some(text);
        self.damage_alarm(now);
    }

    fn words_of(&self, lost: &[Span]) -> String {
        let name = |tp: &TopicPartition| match self.state.topics.get(&tp.topic) {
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

    /// Findings of maintenance.
    pub fn handle_maintained(&mut self, now: Now, maintained: &Maintained) {
        for lost in &maintained.lost {
            let (text, spans) = (self.words_of_loss(lost), records_of(lost).collect());
            self.lose(now, text, spans);
        }
        self.advance(now);
    }

    /// Findings of the opening; lost records go into the ledger with the new incarnation.
    pub(super) fn report_damage(&mut self, now: Now, recovery: &Recovery) {
        for lost in &recovery.lost {
            let (text, spans) = (self.words_of_loss(lost), records_of(lost).collect());
            match recovery.previous_store_id {
                Some(_) => {
                    self.lost.extend::<Vec<Span>>(spans);
                    self.lose(now, text, Vec::new());
                }
                None => self.lose(now, text, spans),
            }
        }
    }

    fn words_of_loss(&self, lost: &LostRange) -> String {
        let spans: Vec<Span> = records_of(lost).collect();
        match spans.is_empty() {
            true => format!(
                "the disk lost log entries {} to {}: {}",
                lost.first_index, lost.last_index, lost.cause
            ),
            false => self.words_of(&spans),
        }
    }
}

/// (partition, first offset, offset after the last one).
fn records_of(lost: &LostRange) -> impl Iterator<Item = Span> + '_ {
    lost.partitions
        .iter()
        .map(|&(tp, first, last)| (tp, first, last + 1))
}
