//! Publishes the output of rules, in the same append as their cursors and states.

use std::sync::Arc;

use bytes::Bytes;
use edge_site::headers::{INPUT_TOPIC, VIA};
use edge_site::{AppendRequest, TopicError};
use routes::{Appending, Partial, Publisher, RuleMessage};

use super::RETAINED_HEADERS_BYTES;
use super::batch::Batch;
use crate::Broker;
use crate::codec::packet::{Publish, PublishProperties, QoS};
use crate::codec::text::is_accepted;
use crate::codec::topic::level_count;
use crate::hub::Hub;
use crate::message::AsRecord;

impl Broker {
    /// The interface by which rules publish.
    pub fn rule_publisher(&self) -> Arc<dyn Publisher> {
        self.hub.clone()
    }
}

impl Publisher for Hub {
    fn frame_bytes(&self, message: &RuleMessage) -> Option<usize> {
        let RuleMessage { topic, sender, .. } = message;
        let config = self.config.get();
        if self.presence.reserves(topic)
            || level_count(topic) > config.mqtt.topic_levels_max
            || !is_accepted(topic)
        {
            return None;
        }
        let (decision, _) = self.router.routes().decide(topic, sender);
        let (topics, site) = (self.site.topics(), self.site.current_config());
        let target = topics.get(&decision.topic);
        let settings = target.map_or(&site.topic_defaults, |it| &it.config);
        let bytes = AsRecord::new(&packet(message), sender, &decision.key, settings).bytes();
        // A route's key may be shorter than the MQTT topic, which is the key of other records.
        let each = bytes + topic.len() + RETAINED_HEADERS_BYTES;
        let records = 1 + usize::from(message.retain);
        (bytes <= settings.max_message_bytes as usize).then_some(records * each)
    }

    fn append(&self, messages: Vec<RuleMessage>, request: AppendRequest) -> Appending<'_> {
        Box::pin(async move {
            let mut batch = Batch::new(request);
            for message in messages {
                let (mut publish, sender) = (packet(&message), &message.sender);
                self.retained.limit(&mut publish, sender);
                let added = batch.add(self, &publish, sender, message.timestamp_ms, None);
                added.await?;
            }
            let outcome = batch.submit(self).await.outcome().await;
            outcome.map(drop).map_err(TopicError::Refused)
        })
    }
}

/// Whether MQTT can carry a value. The header of a Kafka client may hold any bytes.
fn is_property(value: &[u8]) -> bool {
    (1..=usize::from(u16::MAX)).contains(&value.len()) && is_accepted(value)
}

fn packet(message: &RuleMessage) -> Publish {
    let mut user = Vec::new();
    if is_property(&message.via) {
        user.push((Bytes::from_static(VIA), message.via.clone()));
    }
    for topic in &message.input_topics {
        // Every denial covers the filter `#`.
        let guard = if is_property(topic) {
            topic.clone()
        } else {
            Bytes::from_static(b"#")
        };
        user.push((Bytes::from_static(INPUT_TOPIC), guard));
    }
    let own_time = message.own_time_ms.map(|ms| ms.to_string().into());
    user.extend(own_time.map(|ms| (Bytes::from_static(routes::OWN_TIME), ms)));
    user.extend(message.partial.map(Partial::property));
    let properties = PublishProperties {
        expiry_s: message.expiry_s,
        user,
        ..PublishProperties::default()
    };
    Publish {
        qos: QoS::AtLeastOnce,
        retain: message.retain,
        topic: message.topic.clone(),
        payload: message.payload.clone(),
        properties: Some(Box::new(properties)),
        ..Publish::default()
    }
}
