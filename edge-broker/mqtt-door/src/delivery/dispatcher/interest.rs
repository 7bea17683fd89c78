//! Remembers whether a subscription may match the messages of one topic of the log.
//!
//! Finding that out takes a walk over all filters, and any new filter can change the answer. The
//! walk only saves decoding, so it is put off until as much work has gone into decoding. The cost
//! of a new filter then does not grow with the number of the others.

/// About this many filters can be checked in the time that it takes to decode and match one record.
const FILTERS_PER_RECORD: usize = 4;

/// The interest of all subscribers in one topic.
#[derive(Default)]
pub(super) struct Interest {
    is_wanted: Option<bool>,
    /// The number of records decoded since the last walk while `is_wanted` was unknown.
    records: usize,
}

impl Interest {
    /// Forgets whether the topic is wanted, after the subscriptions or the routes have changed.
    pub(super) fn forget(&mut self) {
        self.is_wanted = None;
    }

    /// Whether a batch of `records` records has to be decoded. `walk` computes the answer by
    /// checking `filters` filters.
    pub(super) fn wants(
        &mut self,
        records: usize,
        filters: usize,
        walk: impl FnOnce() -> bool,
    ) -> bool {
        if self.is_wanted.is_none() {
            self.records += records;
            if self.records >= filters / FILTERS_PER_RECORD {
                self.records = 0;
                self.is_wanted = Some(walk());
            }
        }
        self.is_wanted.unwrap_or(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_filter_costs_the_same_among_few_and_many() {
        for filters in [20, 2000, 20_000] {
            let mut interest = Interest::default();
            let mut walked = 0;
            for _ in 0..10_000 {
                interest.forget();
                assert!(interest.wants(1, filters, || {
                    walked += filters;
                    true
                }));
            }
            assert_eq!(walked, 10_000 * FILTERS_PER_RECORD);
        }
    }

    #[test]
    fn a_topic_without_subscribers_is_soon_skipped_until_the_next_change() {
        let mut interest = Interest::default();
        let decoded = (0..1000).filter(|_| interest.wants(100, 20_000, || false));
        // The batch with which decoding would have cost as much as a walk is already skipped.
        let batches_for_a_walk = 20_000 / FILTERS_PER_RECORD / 100;
        assert_eq!(decoded.count(), batches_for_a_walk - 1);
        interest.forget();
        assert!(interest.wants(1, 20_000, || unreachable!()));
    }
}
