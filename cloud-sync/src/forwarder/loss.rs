//! Applies the check of [`super::continuity`] to whole topics, and raises `central.lost`.
//!
//! A loss is stored with the plan of its partition, so the alarm outlives a restart and a takeover.

use alarm_codes::AlarmCode;
use edge_site::{TopicId, TopicPartition};
use uplink::Alarm;

use super::{
    Forwarder, Producer,
    partition::Partition,
    partitions_of,
    stored::Loss,
    types::{LinkId, Ms, Query, TopicIds, fingerprint},
};

/// A topic that is retried within this time of clearing a loss is assumed to have been resent by
/// the same job.
const CLEARING_MS: Ms = 10_000;

impl Forwarder {
    /// Records the cluster id from a response. If the cluster has changed, missing topics were not
    /// deleted by an operator, so they are created immediately.
    pub(super) fn apply_cluster(&mut self, cluster: Option<u32>) {
        if self.cluster.zip(cluster).is_some_and(|(a, b)| a != b) {
            for topic in self.topics.values_mut().filter(|it| it.has_existed) {
                topic.has_existed = false;
                topic.resume();
            }
        }
        self.cluster = cluster.or(self.cluster);
    }

    /// Applies the cluster and topic ids to a topic's partitions. If the ids arrived over `link`,
    /// that link's partitions continue their continuity check.
    pub(super) fn apply_ids(&mut self, id: TopicId, ids: TopicIds, link: Option<LinkId>) {
        let Some(topic) = self.topics.get(&id) else {
            return;
        };
        let name = fingerprint(topic.central_name());
        let mut updated = Vec::new();
        for partition in partitions_of(&mut self.partitions, id) {
            let history = &mut partition.continuity.history;
            if std::mem::replace(&mut history.name, name) != name {
                // The operator has chosen another topic, which never had the earlier records.
                history.receipt = None;
            }
            partition.apply_ids(ids.cluster, ids.topic);
            let uses_link =
                link.is_some() && link == Self::link_of(topic.local.class, partition.leader);
            if uses_link && partition.continuity.query() == Some(Query::Topic) {
                partition.proof.asked = None;
                partition.note_ids_compared();
            }
            updated.push(partition.tp);
        }
        for tp in updated {
            self.settle(tp);
        }
    }

    /// Requests a new producer id if a partition is about to start a sequence with a stale one, and
    /// returns whether it did. An id from before the latest connection may belong to a cluster that
    /// no longer exists.
    pub(super) fn renew_stale_producer(&mut self, tp: TopicPartition) -> bool {
        let starts_sequence = |p: &Partition| p.identity.is_none() || p.is_inherited;
        let renews = self.is_producer_stale
            && self.idempotent()
            && self.partitions.get(&tp).is_some_and(starts_sequence);
        if renews {
            self.producer = Producer::Wanted;
        }
        renews
    }

    /// Clears the alarm for a topic. Its idle partitions have not noticed the loss yet, and must
    /// not raise the alarm again once their records were sent again.
    pub(super) fn clear_loss(&mut self, id: TopicId, now: Ms) {
        if self.losses().next().is_some() {
            self.clearing_until = now + CLEARING_MS;
        }
        if now >= self.clearing_until {
            return;
        }
        for partition in partitions_of(&mut self.partitions, id) {
            let history = &mut partition.continuity.history;
            let is_changed = history.loss.take().is_some() || history.receipt.take().is_some();
            if is_changed && partition.is_exactly_once {
                self.plans.note_outdated(partition.tp);
            }
        }
    }

    fn losses(&self) -> impl Iterator<Item = (TopicPartition, Loss)> {
        let partitions = self.partitions.values();
        partitions.filter_map(|p| Some((p.tp, p.continuity.history.loss?)))
    }

    /// Returns the alarm `central.lost` if any partition has a loss.
    pub(super) fn loss_alarm(&self) -> Option<Alarm> {
        let mut losses = self.losses();
        let (tp, loss) = losses.next()?;
        let topic = self.topics.get(&tp.topic)?;
        let cause = match loss {
            Loss::OtherCluster => "another cluster has taken its place",
            Loss::OtherTopic => "the topic was created anew",
            Loss::Truncated => "its log was truncated or replaced",
        };
        let others = match losses.count() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let name = self.settings.label.name();
        let message = format!(
            "{name} lacks messages that it had acknowledged, in partition {} of {}{others}: \
             {cause}",
            tp.partition,
            topic.central_name()
        );
        let hint = format!(
            "send them again with `edge-broker uplink resend {name} --missing`, or accept the loss \
             with `edge-broker uplink retry {}`",
            topic.local.name
        );
        Some(Alarm::new(AlarmCode::CentralLost, message, hint))
    }
}
