//! Counts the messages that were not delivered or not stored, and reports them to the ledger each
//! second.

use std::collections::HashMap;

use base::lock;
use bytes::Bytes;
use door::filters_overlap;
use edge_site::{COMMANDS_SENDER, COMMANDS_TOPIC, LossCause, Refused, TopicPartition};

use super::Router;
use crate::codec::packet::{Publish, QoS, Reason};
use crate::message::{Message, name};

/// Loss counts by cause and partition. The number of partitions bounds the map's size.
pub(super) type Losses = HashMap<(LossCause, Option<TopicPartition>), u64>;

/// The loss cause for a refused message that will not be resent.
pub fn cause_of(refused: &Refused) -> LossCause {
    match refused {
        Refused::TooLarge { .. } => LossCause::TooLarge,
        Refused::Full { .. } | Refused::Poisoned { .. } | Refused::ReadOnly => {
            LossCause::StorageFull
        }
        Refused::UnknownTopic
        | Refused::OutOfOrder { .. }
        | Refused::Fenced
        | Refused::NoTransaction => LossCause::QueueLimit,
        Refused::NoLeader | Refused::Unknown | Refused::Stopping => LossCause::QosZeroOverload,
    }
}

impl Router {
    /// Counts messages that are gone and were never acknowledged, such as those at QoS 0.
    pub(crate) fn lost(&self, cause: LossCause, partition: Option<TopicPartition>, count: u64) {
        self.count_locally(cause, count);
        *lock(&self.shed).entry((cause, partition)).or_default() += count;
    }

    fn count_locally(&self, cause: LossCause, count: u64) {
        let counters = &self.monitor.counters;
        match cause {
            LossCause::TooLarge => counters.too_large.add(count),
            // The number of messages in a gap is unknown.
            LossCause::SubscriberGap => {}
            _ => counters.shed.add(count),
        }
    }

    /// Counts acknowledged messages that a subscriber does not get, or that are not retained.
    pub(crate) fn dropped(&self, cause: LossCause, partition: Option<TopicPartition>, count: u64) {
        self.count_locally(cause, count);
        let topic = partition.map(|partition| partition.topic);
        self.site.count_dropped(cause, topic, count);
    }

    /// Counts one lost message under the topic that it is routed to.
    pub(crate) fn lost_one(&self, cause: LossCause, publish: &Publish, client_id: &Bytes) {
        self.lost(cause, self.partition_of(publish, client_id), 1);
    }

    /// Counts one accepted message as dropped, or as lost if it had QoS 0 and so was never
    /// acknowledged.
    pub(crate) fn dropped_one(&self, cause: LossCause, publish: &Publish, client_id: &Bytes) {
        let partition = self.partition_of(publish, client_id);
        match publish.qos {
            QoS::AtMostOnce => self.lost(cause, partition, 1),
            _ => self.dropped(cause, partition, 1),
        }
    }

    fn partition_of(&self, publish: &Publish, client_id: &Bytes) -> Option<TopicPartition> {
        let (decision, _) = self.routes().decide(&publish.topic, client_id);
        let table = self.site.topics();
        let name = match client_id == COMMANDS_SENDER {
            true => COMMANDS_TOPIC,
            false => &decision.topic,
        };
        table.get(name).map(|topic| topic.partition(0))
    }

    /// Counts a QoS 0 message that was lost because a subscriber's mailbox was full.
    pub(crate) fn count_slow_loss(&self, message: &Message) {
        let cause = LossCause::SlowSubscriber;
        self.dropped_one(cause, &message.publish, &message.client_id);
    }

    /// Counts a message that a member of a group has rejected. No other member gets it
    /// (MQTT-4.8.2-6). A cause of its own would need a format that version 0.5 cannot read.
    pub(crate) fn count_rejected(&self, message: &Message, member: &[u8], Reason(code): Reason) {
        let cause = LossCause::Unsubscribed;
        self.dropped_one(cause, &message.publish, &message.client_id);
        if self.monitor.should_log(member, "rejected") {
            let (member, topic) = (name(member), name(&message.publish.topic));
            log::warn!(
                "client {member} has rejected a message on {topic} with {code:#x}, so its shared \
                 subscription drops it"
            );
        }
    }

    /// Logs a warning about a subscriber that has just missed QoS 0 messages.
    pub(crate) fn warn_slow_subscriber(&self, client_id: &[u8]) {
        if self.monitor.should_log(client_id, "slow") {
            let name = name(client_id);
            log::warn!("client {name} does not read fast enough, and misses messages at QoS 0");
        }
    }

    /// Counts a gap where retention removed records before a subscriber read them, once for each
    /// affected topic that can match its filters. Returns false if there is no such topic.
    pub(crate) fn count_gap<'a>(
        &self,
        filters: impl Iterator<Item = &'a Bytes>,
        gone: &[TopicPartition],
    ) -> bool {
        let filters: Vec<_> = filters.collect();
        let mut is_missed = false;
        let overlaps = |route_filter: &Bytes| {
            filters
                .iter()
                .any(|filter| filters_overlap(route_filter, filter))
        };
        for topic in self
            .site
            .topics()
            .iter()
            .filter(|topic| !topic.is_internal())
        {
            let routed = self.history.get().filters_of(&topic.name);
            if routed.is_none_or(|routed| routed.iter().any(overlaps))
                && gone.iter().any(|partition| partition.topic == topic.id)
            {
                self.site.count_gap(topic.id);
                is_missed = true;
            }
        }
        is_missed
    }

    /// Reports the accumulated counts to the site's ledger. Called once a second.
    pub(crate) async fn report_shed(&self) {
        let shed = std::mem::take(&mut *lock(&self.shed));
        for ((cause, partition), count) in shed {
            self.site.shed(cause, partition, count).await;
        }
    }
}
