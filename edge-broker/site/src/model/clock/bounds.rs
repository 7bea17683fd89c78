//! Keeps the boots, stretches and spans within their limits.
//!
//! Beyond a limit, dates become less exact, but a timestamp from an unset clock always keeps a
//! correction. Such timestamps go into a **summary**: a synthetic boot whose stretches are the
//! ranges of dates that those clocks showed. Like any other boot, it ended when the next one began.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::{ALL_STRETCHES, Boot, ClockTrust, Clocks, Span, Stretch};

/// The most boots that are remembered individually.
pub(super) const BOOTS_MAX: usize = 256;
/// If all partitions together have more spans than this, as few as [`BOOTS_MIN`] boots are
/// remembered.
const ALL_SPANS_MAX: usize = 32_768;
const BOOTS_MIN: usize = 32;

/// The most stretches that one boot may have.
pub(super) const STRETCHES_MAX: usize = 32;

/// Whenever a partition's span count reaches a multiple of this, the spans of each boot are merged.
pub(super) const SPANS_STEP: usize = 64;

/// Periodically merges a partition's spans, because gateways that write in turn add a span with
/// every frame.
pub(super) fn make_room_for_span(spans: &mut Vec<Span>) {
    if !spans.is_empty() && spans.len().is_multiple_of(SPANS_STEP) {
        join_spans(spans, |_| true);
    }
}

/// Merges the spans of each boot that `joins` selects. A merged span may also cover records of
/// other boots.
fn join_spans(spans: &mut Vec<Span>, joins: impl Fn(u64) -> bool) {
    let mut joined = BTreeMap::new();
    for span in spans.extract_if(.., |span| joins(span.boot)) {
        let merged = joined.entry(span.boot).or_insert_with(|| span.clone());
        (merged.from, merged.to) = (merged.from.min(span.from), merged.to.max(span.to));
        if merged.stretch != span.stretch {
            merged.stretch = ALL_STRETCHES;
        }
    }
    spans.extend(joined.into_values());
    spans.sort_by_key(|span| span.to);
}

impl Boot {
    /// The ranges of dates that this boot's clock showed while it was unset.
    fn unset_dates(&self) -> impl Iterator<Item = RangeInclusive<i64>> {
        let stretches = self.stretches.iter().enumerate();
        let unset = stretches.filter(|(_, it)| it.trust == ClockTrust::Unset);
        unset.map(|(at, it)| {
            let end_ms = self.end_of(at).unwrap_or(self.last_ms).max(it.from_ms);
            let [from, to] =
                [it.from_ms, end_ms].map(|ms| it.offset_ms.saturating_add_unsigned(ms));
            from..=to
        })
    }

    /// Turns this boot into a summary of `dates`, which must not be empty.
    fn summarise(&mut self, mut dates: Vec<RangeInclusive<i64>>) {
        let end_ms = self.true_boot_time_ms(self.stretches.len() - 1);
        let end_ms = end_ms.map(|began_ms| began_ms.saturating_add_unsigned(self.last_ms));
        dates.sort_by_key(|range| *range.start());
        let gap =
            |dates: &[RangeInclusive<i64>], at: usize| dates[at].start() - dates[at - 1].end();
        while let Some(at) = (1..dates.len()).min_by_key(|at| gap(&dates, *at))
            && (gap(&dates, at) <= 0 || dates.len() > STRETCHES_MAX)
        {
            let later = dates.remove(at);
            dates[at - 1] = *dates[at - 1].start()..=*later.end().max(dates[at - 1].end());
        }
        (self.stretches, self.last_ms) = (Vec::new(), 0);
        for range in dates {
            self.stretches.push(Stretch {
                from_ms: self.last_ms,
                offset_ms: range.start().saturating_sub_unsigned(self.last_ms),
                trust: ClockTrust::Unset,
            });
            self.last_ms += range.end().abs_diff(*range.start());
        }
        self.bound_ms = end_ms.map(|end_ms| end_ms.saturating_sub_unsigned(self.last_ms));
    }
}

impl Clocks {
    /// Removes old stretches until the boot can take the two that a clock step adds.
    pub(super) fn make_room_for_step(&mut self, boot_id: u64) {
        let is_full = |it: &Boot| it.id == boot_id && it.stretches.len() + 2 > STRETCHES_MAX;
        while let Some(at) = self.boots.iter().position(is_full) {
            let stretches = &self.boots[at].stretches;
            let (older, _) = stretches.split_at(stretches.len() - STRETCHES_MAX / 4);
            let is_spare = |pair: &[Stretch]| {
                pair[0].trust != ClockTrust::Unset || pair[0].from_ms == pair[1].from_ms
            };
            let removed = match older.windows(2).position(is_spare) {
                Some(spare) => spare..spare + 1,
                None => {
                    let count = older.len();
                    self.summarise_stretches(at, count);
                    0..count
                }
            };
            self.forget_stretches(boot_id, removed);
        }
    }

    /// Inserts a summary of a boot's first `count` stretches before that boot.
    fn summarise_stretches(&mut self, at: usize, count: usize) {
        let mut summary = self.boots[at].clone();
        let (boot_id, began_ms) = (summary.id, summary.true_boot_time_ms(0));
        summary.last_ms = summary.stretches[count].from_ms;
        summary.stretches.truncate(count);
        summary.id = boot_id.rotate_left(32).wrapping_add(summary.last_ms);
        summary.bound_ms = began_ms;
        summary.summarise(summary.unset_dates().collect());
        for spans in self.spans.values_mut() {
            let is_older = |it: &&Span| it.stretch == ALL_STRETCHES || it.stretch as usize <= count;
            let older = spans
                .iter()
                .filter(|it| it.boot == boot_id)
                .filter(is_older);
            let copies = older.map(|span| Span {
                boot: summary.id,
                stretch: ALL_STRETCHES,
                ..*span
            });
            let copies: Vec<Span> = copies.collect();
            spans.splice(..0, copies);
            join_spans(spans, |boot| boot == summary.id);
        }
        self.boots.insert(at, summary);
    }

    /// Removes a range of stretches. Their spans then refer to all remaining stretches of the boot.
    fn forget_stretches(&mut self, boot_id: u64, removed: std::ops::Range<usize>) {
        let spans = self.spans.values_mut().flatten();
        for span in spans.filter(|it| it.boot == boot_id && it.stretch != ALL_STRETCHES) {
            if removed.contains(&(span.stretch as usize)) {
                span.stretch = ALL_STRETCHES;
            } else if span.stretch as usize >= removed.end {
                span.stretch -= removed.len() as u32;
            }
        }
        if let Some(boot) = self.boots.iter_mut().find(|it| it.id == boot_id) {
            boot.stretches.drain(removed);
        }
    }

    /// Removes or summarises the oldest boots while there are too many.
    pub(super) fn limit_boots(&mut self) {
        let all_spans = |clocks: &Clocks| clocks.spans.values().map(Vec::len).sum::<usize>();
        while self.boots.len() > BOOTS_MAX
            || self.boots.len() > BOOTS_MIN && all_spans(self) > ALL_SPANS_MAX
        {
            if !(0..self.boots.len()).any(|at| self.evict_boot(at)) {
                // No boot can be merged, for example because each belongs to a different gateway.
                self.forget_boot(0);
            }
        }
    }

    /// Removes a boot whose dates were plausible, or else merges it with its gateway's next boot
    /// into a summary. Returns false if the boot has to stay.
    fn evict_boot(&mut self, at: usize) -> bool {
        let boot = &self.boots[at];
        let was_unset = |boot: &Boot| boot.unset_dates().next().is_some();
        if self.is_newest(boot) {
            return false;
        } else if !was_unset(boot) {
            self.forget_boot(at);
            return true;
        }
        let is_next = |it: &Boot| it.store_id == boot.store_id;
        let next = (at + 1..self.boots.len()).find(|next| is_next(&self.boots[*next]));
        let can_merge = |it: &Boot| was_unset(it) && !self.is_newest(it);
        let Some(next) = next.filter(|next| can_merge(&self.boots[*next])) else {
            return false;
        };
        let dates = boot.unset_dates().chain(self.boots[next].unset_dates());
        let (dates, ids) = (dates.collect(), [boot.id, self.boots[next].id]);
        self.boots[next].summarise(dates);
        self.boots.remove(at);
        for spans in self.spans.values_mut() {
            for span in spans.iter_mut().filter(|it| ids.contains(&it.boot)) {
                (span.boot, span.stretch) = (ids[1], ALL_STRETCHES);
            }
            join_spans(spans, |boot| boot == ids[1]);
        }
        true
    }

    fn forget_boot(&mut self, at: usize) {
        let removed_id = self.boots.remove(at).id;
        self.spans.retain(|_, spans| {
            spans.retain(|span| span.boot != removed_id);
            !spans.is_empty()
        });
    }
}
