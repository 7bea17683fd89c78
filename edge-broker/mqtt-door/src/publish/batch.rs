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
    guards: Guards,
}

/// Each MQTT topic's position in the ordering. A topic is registered only once, or the append could
/// wait for a QoS 0 message that is itself waiting for the append.
#[derive(Default)]
pub(super) struct Guards(BTreeMap<Bytes, OrderGuard>);

impl Guards {
    pub(super) async fn reserve(&mut self, hub: &Hub, topic: &Bytes) -> &mut OrderGuard {
        match self.0.entry(topic.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(hub.sequencer.reserve_order(topic).await),
        }
    }

    pub(super) fn submitted(&mut self, ticket: &Ticket) {
        for guard in self.0.values_mut() {
            guard.submitted(ticket.number());
        }
    }

    pub(super) fn refused(&self) {
        self.0.values().for_each(OrderGuard::refused);
    }
}

/// An append that the site has accepted or refused.
pub(super) struct Submitted {
    ticket: Result<Ticket, Refused>,
    guards: Guards,
}

impl Batch {
    pub(super) fn new(request: AppendRequest) -> Batch {
        let guards = Guards::default();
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
        let (topic, in_log) = (&publish.topic, self.request.in_log);
        let target = hub.router.ensure_target(topic, sender, in_log).await?;
        let retained_topic = match publish.retain {
            true => Some(hub.retained.create_topic().await?),
            false => None,
        };
        let guard = self.guards.reserve(hub, topic).await;
        let items = &mut self.request.items;
        let item = items.len();
        let record = AsRecord::new(publish, sender, &target.key, &target.topic.config);
        items.push(target.partition, timestamp_ms, record.parts());
        if let Some(retained_topic) = retained_topic {
            hub.sequencer
                .begin_retained(publish, sender, guard.number());
            let mut retained = hub.retained.record(&retained_topic, publish, sender);
            retained.presence_mark = presence_mark;
            items.push(retained_topic.partition(0), timestamp_ms, retained.parts());
        }
        Ok(item)
    }

    /// Gives the append to the site, and waits while its queue is full.
    pub(super) async fn submit(self, hub: &Hub) -> Submitted {
        let mut guards = self.guards;
        let ticket = match guards.0.is_empty() && self.request.changes.is_empty() {
            true => Err(Refused::Unknown),
            false => hub.site.append(self.request).await,
        };
        if let Ok(ticket) = &ticket {
            guards.submitted(ticket);
        }
        Submitted { ticket, guards }
    }
}

impl Submitted {
    /// Waits until the append is stored or refused.
    pub(super) async fn outcome(self) -> Outcome {
        let appended = async { self.ticket?.await }.await;
        appended.inspect_err(|_| self.guards.refused())
    }
}
