//! One append with many of the gateway's own messages, each followed by its retained record.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use edge_site::{AppendRequest, Refused, Ticket, TopicError};

use crate::codec::packet::Publish;
use crate::hub::Hub;
use crate::message::{AsRecord, Outcome};
use crate::order::OrderGuard;

/// An append that is being filled.
pub(super) struct Batch {
    pub(super) request: AppendRequest,
    /// Each MQTT topic's position in the ordering. A topic is registered only once, or the batch
    /// could wait for a QoS 0 message that is itself waiting for the batch.
    guards: BTreeMap<Bytes, OrderGuard>,
}

/// An append that the site has accepted or refused.
pub(super) struct Submitted {
    ticket: Result<Ticket, Refused>,
    guards: BTreeMap<Bytes, OrderGuard>,
}

impl Batch {
    pub(super) fn new(request: AppendRequest) -> Batch {
        let guards = BTreeMap::new();
        Batch { request, guards }
    }

    /// Adds the records of a message, and returns the number of the first.
    pub(super) async fn add(
        &mut self,
        hub: &Hub,
        publish: &Publish,
        sender: &Bytes,
        timestamp_ms: i64,
        presence_mark: Option<&str>,
    ) -> Result<usize, TopicError> {
        let target = hub
            .router
            .ensure_target(&publish.topic, sender, self.request.in_log);
        let target = target.await?;
        let retained_topic = match publish.retain {
            true => Some(hub.retained.create_topic().await?),
            false => None,
        };
        let guard = match self.guards.entry(publish.topic.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(hub.sequencer.reserve_order(&publish.topic).await),
        };
        let items = &mut self.request.items;
        let item = items.len();
        let record = AsRecord::new(publish, sender, &target.key, &target.topic.config);
        items.push(target.partition, timestamp_ms, record.parts());
        if let Some(retained_topic) = retained_topic {
            hub.sequencer
                .begin_retained(publish, sender, guard.number());
            let retained = hub.retained.record(&retained_topic, publish, sender);
            let retained = retained.marked(presence_mark);
            items.push(retained_topic.partition(0), timestamp_ms, retained.parts());
        }
        Ok(item)
    }

    /// Gives the append to the site, and waits while its queue is full.
    pub(super) async fn submit(self, hub: &Hub) -> Submitted {
        let Batch {
            request,
            mut guards,
        } = self;
        let ticket = match guards.is_empty() && request.changes.is_empty() {
            true => Err(Refused::Unknown),
            false => hub.site.append(request).await,
        };
        if let Ok(ticket) = &ticket {
            (guards.values_mut()).for_each(|guard| guard.submitted(ticket.number()));
        }
        Submitted { ticket, guards }
    }
}

impl Submitted {
    /// Waits until the append is stored or refused.
    pub(super) async fn outcome(self) -> Outcome {
        let appended = async { self.ticket?.await }.await;
        if appended.is_err() {
            self.guards.values().for_each(OrderGuard::refused);
        }
        appended
    }
}
