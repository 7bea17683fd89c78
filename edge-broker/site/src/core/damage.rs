//! Records that the disk lost: found at a start or by upkeep, told by an alarm and the ledger.
//!
//! In a site the other gateways may have them, so this one copies the log anew. Several do it in
//! turn, the leader last. Only records that the copy lacks as well go into the ledger.

use edge_log::{LostRange, Maintained, Recovery, TopicPartition};

use super::{AWAY_MS, Lack, Output, SiteCore};
use crate::model::state::holes::{self, Span};
use crate::model::{Control, Now};

const QUARANTINED_FIX: &str = "see what was lost in status; copy quarantine/ away for a look, then \
                               delete it; check the card";

/// So many ranges stand in an alarm; the ledger has them all.
const SPANS_SHOWN: usize = 4;

/// A leader waits so long for a gateway that has its lost records. Then they count as lost: newer
/// ones wait behind them for central. The time begins anew with each start.
const PATIENCE_MS: u64 = 3_600_000;

/// A gateway leaves once it could be spared for so long: by then it knows who left before it.
const SPARED_MS: u64 = 2 * AWAY_MS;

/// Records that this disk lost, and that other gateways may have.
pub(super) struct Damage {
    since_ms: u64,
    /// Those that are not in the ledger.
    uncounted: Vec<Span>,
    /// When the site needed this gateway last, in time that this process lived.
    needed_ms: u64,
    /// The shell was told to copy.
    has_asked: bool,
}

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

    /// Whether this disk was looked at, and lacks nothing that the ledger does not name.
    pub(super) fn is_whole(&self) -> bool {
        self.disk.ends_at_start.is_none() && self.disk.damage.is_none()
    }

    /// Asks for a copy of what the disk lost, while the site goes on without this gateway.
    pub(super) fn ask_for_copy(&mut self, now: Now) {
        let is_running = self.halted.is_none();
        let Some(mut damage) = self.disk.damage.take_if(|_| is_running) else {
            return;
        };
        if !self.can_be_spared() {
            damage.needed_ms = self.elections.lived_ms;
        }
        let asks = self.elections.lived_ms >= damage.needed_ms + SPARED_MS && self.is_up_to_date();
        if std::mem::replace(&mut damage.has_asked, asks) != asks {
            let own_index = self.state.applied_index.min(self.durable_index);
            let lack = asks.then_some(Lack::Records { own_index });
            self.out.push_back(Output::Lacks(lack.unwrap_or_default()));
        }
        if self.leads {
            self.make_way(now, &mut damage);
        }
        self.disk.damage = (!self.leads || self.has_peers()).then_some(damage);
    }

    /// Gives the lead to a gateway with a whole disk. If none comes, the records are lost.
    fn make_way(&mut self, now: Now, damage: &mut Damage) {
        let whole = self.voters_in_sight().filter(|(_, is_whole)| *is_whole);
        let whole: Vec<u64> = whole.map(|(id, _)| id).collect();
        self.hand_over_to(self.state.applied_index, |id| whole.contains(&id));
        let gives_up = !self.has_peers() || now.mono_ms >= damage.since_ms + PATIENCE_MS;
        if gives_up && whole.is_empty() && !damage.uncounted.is_empty() {
            let lost = std::mem::take(&mut damage.uncounted);
            self.handle_note(now, Control::Lost { lost });
        }
    }

    /// Whether the site goes on without this follower. Damaged ones with a lower id leave first.
    fn can_be_spared(&self) -> bool {
        let (own, (voters, learners)) = (self.store_id, self.newest_members());
        let Some((leader, _)) = self.leader().filter(|(id, _)| *id != own) else {
            return false;
        };
        let stays = |&(id, is_whole): &(u64, bool)| is_whole || id == leader || id > own;
        match voters.len() {
            _ if !voters.contains(&own) => true,
            // One that copies knows the others by the stores that they have now.
            _ if !learners.is_empty() => false,
            2 => self.may_go_on(leader),
            count => 2 * self.voters_in_sight().filter(stays).count() > count,
        }
    }

    /// The other voters that run, each with whether its disk is whole.
    fn voters_in_sight(&self) -> impl Iterator<Item = (u64, bool)> {
        self.newest_members().0.into_iter().filter_map(|id| {
            let hello = &self.heard(id)?.hello;
            (self.silent_ms(id) < AWAY_MS && !hello.is_stuck).then_some((id, hello.is_whole))
        })
    }

    /// Raises the alarm. Records that no other gateway can have go into the ledger.
    fn lose(&mut self, now: Now, mut text: String, lost: Vec<Span>) {
        let (voters, learners) = self.newest_members();
        let mut members = voters.iter().chain(&learners);
        if members.any(|id| *id != self.store_id) && !self.disk.is_copy {
            text += "; they are copied from the other gateways";
            let damage = self.disk.damage.get_or_insert(Damage {
                since_ms: now.mono_ms,
                uncounted: Vec::new(),
                needed_ms: self.elections.lived_ms,
                has_asked: false,
            });
            damage.uncounted.retain(|span| !lost.contains(span));
            damage.uncounted.extend(lost);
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

    /// A reader did not find these records.
    pub fn handle_missing(&mut self, now: Now, span: Span) {
        let missing = holes::expected(&self.state, span);
        // Records may still be in rescue until the start has looked for holes.
        if self.disk.ends_at_start.is_none() && !missing.is_empty() {
            let text = self.words_of(&missing);
            self.lose(now, text, missing);
        }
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
