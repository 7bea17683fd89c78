//! The handle through which the bridge to another broker uses this one. It gives the site, the
//! routes and the retained messages, and publishes.

use std::sync::Arc;

use bytes::Bytes;
use edge_site::{
    AckLevel, LogPosition, ReadError, RecordBatch, Site, Topic, TopicError, TopicPartition,
};
use routes::Routes;

use crate::codec::packet::{Publish, QoS};
use crate::config::BrokerConfig;
use crate::hub::Hub;
use crate::message::{Delivery, Message};
use crate::publish::{Audience, Submitted, is_from_disk, submit, unstored, without_disk};
use crate::retained::{Moment, PAGE};

/// The MQTT broker of this gateway. Cheap to clone.
#[derive(Clone)]
pub struct LocalBroker {
    hub: Arc<Hub>,
}

/// Some of the topics with a retained message.
pub struct RetainedTopics {
    /// The last frame that the index of retained messages had applied.
    pub frame: u64,
    /// Each topic, with the offset of its message in `_retained`.
    pub found: Vec<(Bytes, i64)>,
    /// The topic after which the next page begins, unless this is the last one.
    pub rest_after: Option<Bytes>,
}

/// What the index knows of the retained message of one topic.
pub struct RetainedEntry {
    /// The last frame that the index had applied.
    pub frame: u64,
    /// The offset in `_retained`, the timestamp and the payload's size, if the log has a message.
    pub logged: Option<(i64, i64, usize)>,
}

impl LocalBroker {
    pub(crate) fn new(hub: Arc<Hub>) -> LocalBroker {
        LocalBroker { hub }
    }

    /// The site whose log has the messages.
    pub fn site(&self) -> &Site {
        &self.hub.site
    }

    /// The present settings.
    pub fn config(&self) -> Arc<BrokerConfig> {
        self.hub.config.get()
    }

    /// The present routes.
    pub fn routes(&self) -> Arc<Routes> {
        self.hub.router.routes()
    }

    /// The topic of the log into which a sender's message goes, if that exists.
    pub fn topic_for(&self, mqtt_topic: &Bytes, sender: &Bytes) -> Option<Arc<Topic>> {
        Some(self.hub.router.target(mqtt_topic, sender)?.topic)
    }

    /// Whether an MQTT topic is one of presence, to which only the gateway publishes.
    pub fn is_presence_topic(&self, mqtt_topic: &[u8]) -> bool {
        self.hub.presence.reserves(mqtt_topic)
    }

    /// Whether a warning of this kind about a sender is due, because none was logged lately.
    pub fn should_log(&self, sender: &[u8], kind: &'static str) -> bool {
        self.hub.monitor.should_log(sender, kind)
    }

    /// The time until a stored message expires, if it does.
    pub fn seconds_left(&self, message: &Message, position: LogPosition) -> Option<u32> {
        message.publish.properties.as_ref()?.expiry_s?;
        let mut delivery = Delivery {
            message: Arc::new(message.clone()),
            position: Some(position),
            ..Delivery::default()
        };
        let hub = &self.hub;
        let is_alive = hub.expiry.apply(&hub.site, &hub.monitor, &mut delivery);
        if is_alive { delivery.expiry_s } else { Some(0) }
    }

    /// The present moment, as of which the retained messages can be listed later.
    pub fn now(&self) -> Moment {
        self.hub.retained.now()
    }

    /// Waits until the index has the retained messages that were committed by `moment`.
    pub async fn await_retained(&self, moment: Moment) {
        self.hub.retained.caught_up(moment).await;
    }

    /// The next page of the topics that had a retained message at `moment`, in their order.
    pub fn retained_topics(&self, moment: Moment, after: Option<&Bytes>) -> RetainedTopics {
        let index = self.hub.retained.index();
        let page = index.page(b"#", moment, after, &PAGE);
        let found = page.found.into_iter();
        RetainedTopics {
            frame: index.frame,
            found: found.filter_map(|(topic, at)| Some((topic, at?))).collect(),
            rest_after: page.rest_after,
        }
    }

    /// Looks a topic up in the index of retained messages.
    pub fn retained_entry(&self, mqtt_topic: &[u8]) -> RetainedEntry {
        let index = self.hub.retained.index();
        RetainedEntry {
            frame: index.frame,
            logged: index.logged(mqtt_topic),
        }
    }

    /// Whether the index may lack a retained message of this size although nobody has cleared it.
    pub fn may_lack_retained(&self, bytes: usize) -> bool {
        self.hub.retained.may_lack(bytes)
    }

    /// The retained message of a topic, if it has one that can be read now.
    pub async fn retained_message(&self, mqtt_topic: &[u8]) -> Option<Message> {
        self.hub.retained.current(mqtt_topic).await
    }

    /// The message at an offset of `_retained`.
    pub async fn retained_message_at(&self, offset: i64) -> Option<Message> {
        self.hub.retained.message_at(offset).await
    }

    /// Reads the batch of `_retained` with this offset, or else the next one.
    pub async fn read_retained(&self, offset: i64) -> Result<Vec<RecordBatch>, ReadError> {
        self.hub.retained.read(offset, 1).await
    }

    /// The only partition of `_retained`, once that topic exists.
    pub fn retained_partition(&self) -> Option<TopicPartition> {
        Some(self.hub.retained.topic()?.partition(0))
    }

    /// Clears the retain flag of a message for which the index has no capacity, and reports that.
    pub fn limit_retained(&self, publish: &mut Publish, sender: &Bytes) {
        if !self.is_unstored(publish, sender) {
            self.hub.retained.limit(publish, sender);
        }
    }

    fn is_unstored(&self, publish: &Publish, sender: &Bytes) -> bool {
        let hub = &self.hub;
        hub.router.is_unstored(&publish.topic) && unstored::applies(hub, publish, sender)
    }

    /// Publishes the messages of an uplink, and returns when they have reached the ack levels of
    /// their routes. All are submitted before one is awaited, so that they share a commit.
    pub async fn publish(&self, all: &[Publish], sender: &Bytes) -> Vec<Result<(), TopicError>> {
        let mut submitted = Vec::with_capacity(all.len());
        for publish in all {
            if self.is_unstored(publish, sender) {
                unstored::deliver(&self.hub, vec![publish.clone()], sender);
                submitted.push(None);
            } else {
                submitted.push(Some(self.deliver_and_submit(publish, sender).await));
            }
        }
        let mut outcomes = Vec::with_capacity(all.len());
        let mut goals = Vec::new();
        for (at, submitted) in submitted.into_iter().enumerate() {
            let Some(submitted) = submitted else {
                outcomes.push(Ok(()));
                continue;
            };
            let level = submitted.as_ref().map_or(AckLevel::Disk, |it| it.level);
            let stored = async { submitted?.stored().await }.await;
            outcomes.push(stored.map(|stored| {
                if level > AckLevel::Disk {
                    let mut goal = self.site().goal();
                    goal.add(0, stored.topic.partition(stored.partition), level);
                    goals.push((at, self.site().reach(goal, stored.appended)));
                }
            }));
        }
        for (at, reached) in goals {
            outcomes[at] = reached.await.map(drop).map_err(TopicError::Refused);
        }
        outcomes
    }

    /// Submits a message to the log. A QoS 0 message is also delivered to subscribers from memory,
    /// which for a retained message happens when it enters the index.
    async fn deliver_and_submit(
        &self,
        publish: &Publish,
        sender: &Bytes,
    ) -> Result<Submitted, TopicError> {
        let hub = &self.hub;
        let is_live = publish.qos == QoS::AtMostOnce;
        if is_live && !publish.retain {
            hub.sequencer.deliver(publish, sender);
        }
        let mut is_indexed = false;
        let submitted = submit(hub, publish, sender, Audience::OfUplink, &mut is_indexed).await;
        if is_live && publish.retain && !is_indexed {
            let by_disk = submitted.as_ref().is_err_and(is_from_disk);
            without_disk::deliver_unappended(hub, publish, sender, by_disk);
        }
        submitted
    }
}
