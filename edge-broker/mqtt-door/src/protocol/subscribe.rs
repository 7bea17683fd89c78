//! SUBSCRIBE and UNSUBSCRIBE, within the client's limits.

use bytes::Bytes;
use door::rights::is_history_name;
use history::Replay;

use super::{Limits, MEMORY_BYTES_MAX, Protocol, RIGHTS, Step, TOPIC_LEVELS_MAX};
use crate::codec::packet::{Limit, QoS, Reason, Subscribe, SubscribeFilter, Violation};
use crate::codec::topic::{check_filter, level_count, shared};
use crate::protocol::{GROUP_QOS, Subscription};

impl Limits {
    /// Checks whether a session, live or imported, may add a filter. `count` and `bytes` are the
    /// number and total length of its filters, including the new one.
    pub(crate) fn check_filter(
        &self,
        filter: &[u8],
        count: usize,
        bytes: usize,
    ) -> Result<(), Violation> {
        let (levels, levels_max) = (level_count(filter), self.topic_levels_max);
        if levels > levels_max {
            let what = "a subscription is refused, its filter has too many levels";
            let limit = Limit::passed(TOPIC_LEVELS_MAX, levels, levels_max);
            return Err(Violation::new(Reason::TOPIC_FILTER_INVALID, what).by(limit));
        }
        if self.subscriptions_max > 0 && count > self.subscriptions_max {
            let what = "a subscription is refused, the client has too many";
            let limit = Limit::passed("mqtt.subscriptions_max", count, self.subscriptions_max);
            return Err(Violation::new(Reason::QUOTA_EXCEEDED, what).by(limit));
        }
        let bytes_max = self.subscription_bytes_max;
        if bytes > bytes_max {
            let what = "a subscription is refused, the client's filters take too many bytes";
            let limit = Limit::passed("mqtt.subscription_bytes_max", bytes, bytes_max);
            return Err(Violation::new(Reason::QUOTA_EXCEEDED, what).by(limit));
        }
        Ok(())
    }
}

impl Protocol {
    pub(super) fn handle_subscribe(&mut self, subscribe: Subscribe) -> Step {
        let mut reasons = Vec::with_capacity(subscribe.filters.len());
        let mut granted = Vec::new();
        for mut filter in subscribe.filters {
            if let Err(reason) = self.check_subscription(&filter) {
                reasons.push(reason);
                continue;
            }
            self.forget_postponed(&filter.filter);
            let is_shared = filter.filter.starts_with(b"$share/");
            if is_shared {
                filter.qos = filter.qos.min(GROUP_QOS);
            }
            if is_history_name(&filter.filter) {
                filter.qos = QoS::AtMostOnce;
            }
            filter.no_local |= self.is_bridge;
            filter.retain_as_published |= self.is_bridge;
            reasons.push(Reason(filter.qos as u8));
            // Copy the filter, because a slice would keep the whole read buffer alive.
            filter.filter = Bytes::copy_from_slice(&filter.filter);
            let subscription = Subscription {
                is_new: self.session.subscribe(&filter.filter),
                subscription_id: subscribe.subscription_id,
                filter,
            };
            if is_shared {
                self.session.share(&subscription);
            }
            granted.push(subscription);
        }
        self.answer_subscribe(subscribe.pkid, reasons, granted)
    }

    fn check_subscription(&mut self, filter: &SubscribeFilter) -> Result<(), Reason> {
        // Before MQTT 5, the codec does not check the syntax of shared filters.
        let text = std::str::from_utf8(&filter.filter).unwrap_or_default();
        if check_filter(text).is_err() {
            let what = "a shared subscription is refused, it is not $share/NAME/FILTER";
            self.refusals.add(what, &filter.filter, None);
            return Err(Reason::TOPIC_FILTER_INVALID);
        }
        let topics = shared(text).map_or(text, |(_, topics)| topics);
        if is_history_name(topics.as_bytes()) {
            self.check_replay(&filter.filter)?;
        } else if !self.session.may_subscribe(topics.as_bytes()) {
            let what = "not authorized to subscribe to this filter";
            let limit = Limit::of(RIGHTS);
            self.refusals.add(what, &filter.filter, Some(limit));
            return Err(Reason::UNSPECIFIED);
        }
        let (count, bytes) = self.session.filters_with(&filter.filter);
        if let Err(violation) = self.limits.check_filter(&filter.filter, count, bytes) {
            self.refusals
                .add(violation.what, &filter.filter, violation.limit);
            return Err(violation.reason);
        }
        let cost = self.session.cost_of(&filter.filter);
        let Some(budget) = self.budget.bytes.checked_sub(cost) else {
            let what = "a subscription is refused, the gateway has no memory for it";
            let limit = Limit::of(MEMORY_BYTES_MAX);
            self.refusals.add(what, &filter.filter, Some(limit));
            return Err(Reason::QUOTA_EXCEEDED);
        };
        self.budget.bytes = budget;
        Ok(())
    }

    /// Checks a subscription under `$history` or `$last`, and takes a place for its reader.
    fn check_replay(&mut self, filter: &Bytes) -> Result<(), Reason> {
        let session = &self.session;
        let has_place = session.filters().any(|known| known == filter)
            && !self.budget.waiting_replays.contains(filter);
        let (what, reason, limit) = match Replay::parse(filter, 0) {
            Err(_) if filter.starts_with(b"$share/") => {
                let what = "a subscription is refused, $history and $last cannot be shared";
                (what, Reason::TOPIC_FILTER_INVALID, None)
            }
            Err(usage) => (usage, Reason::TOPIC_FILTER_INVALID, None),
            Ok(it) if !session.may_replay(filter) || !session.may_read_part_of(&it.filter) => {
                let what = "not authorized to subscribe, which needs the right $history/# or \
                            $last/# besides that to the topics";
                (what, Reason::UNSPECIFIED, Some(Limit::of(RIGHTS)))
            }
            Ok(_) if has_place => return Ok(()),
            Ok(_) if self.budget.replays > 0 => {
                self.budget.replays -= 1;
                return Ok(());
            }
            Ok(_) => {
                let what = "a subscription is refused, the user has its share of those to $history \
                            and $last already: use fewer, with wildcards";
                (what, Reason::QUOTA_EXCEEDED, None)
            }
        };
        self.refusals.add(what, filter, limit);
        Err(reason)
    }

    pub(super) fn handle_unsubscribe(&mut self, pkid: u16, filters: Vec<Bytes>) -> Step {
        let mut reasons = Vec::with_capacity(filters.len());
        let mut removed = Vec::new();
        for filter in filters {
            let was_postponed = self.forget_postponed(&filter);
            if self.session.unsubscribe(&filter) || was_postponed {
                reasons.push(Reason::SUCCESS);
                removed.push(filter);
            } else {
                reasons.push(Reason::NO_SUBSCRIPTION_EXISTED);
            }
        }
        self.answer_unsubscribe(pkid, reasons, removed)
    }
}
