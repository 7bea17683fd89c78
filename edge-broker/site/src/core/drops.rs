//! Drops of acknowledged messages that the operator did not choose, and their alarm.

use edge_log::TopicPartition;

use super::SiteCore;
use crate::model::{Control, Level, LossCause, Now};

const ALARM: &str = "messages.dropped";

const FIX: &str = "edge-broker ledger names each cause and its remedy; the alarm ends by itself 15 \
                   minutes after the last drop";

impl<T> SiteCore<T> {
    /// Raises the alarm while there are recent drops, and ends it.
    pub(super) fn drop_alarm(&mut self, now: Now) {
        let ran_ms = self.state.ages.ran_ms(self.moment(now));
        let in_log = self.state.ledger.recent.drops(ran_ms);
        let drops: Vec<_> = in_log
            .chain(self.unmarked_drops.drops(now.mono_ms))
            .collect();
        let Some(since_ms) = drops.iter().map(|(_, drops)| drops.first_ms).min() else {
            return self.clear(ALARM);
        };
        let counts = drops
            .iter()
            .map(|(cause, drops)| format!("{} by {cause}", drops.count));
        let counts = counts.collect::<Vec<_>>().join(", ");
        let since = Now {
            wall_ms: since_ms.min(now.wall_ms),
            ..now
        };
        let text = format!("acknowledged messages were dropped: {counts}");
        self.raise(since, ALARM, text, FIX);
    }

    /// Below level 7 only the gateway that dropped messages knows that they were acknowledged.
    pub(super) fn note_unmarked(&mut self, now: Now, cause: LossCause, count: u64) {
        if self.state.level < Level::SEVENTH {
            self.unmarked_drops
                .note_drops(cause, count, now.wall_ms, now.mono_ms);
        }
    }

    /// The entries that move starts to make room in a full store.
    pub(super) fn moves_of_full_store(
        &self,
        starts: Vec<(TopicPartition, i64)>,
        loss: Option<LossCause>,
    ) -> Vec<Control> {
        if self.state.level < Level::SEVENTH || loss == Some(LossCause::Retention) {
            return vec![Control::StartsMoved { starts, loss }];
        }
        let (awaited, others): (Vec<_>, Vec<_>) = starts.into_iter().partition(|(tp, _)| {
            self.state.topics.get(&tp.topic).is_some_and(|topic| {
                let is_forwarded = self.config.site.forwarding && topic.config.forward;
                is_forwarded || !topic.config.cleanup_policy.expires()
            })
        });
        let both = [(awaited, true), (others, false)].into_iter();
        both.filter(|(starts, _)| !starts.is_empty())
            .map(|(starts, is_awaited)| Control::Overwritten {
                starts,
                loss,
                is_awaited,
            })
            .collect()
    }
}
