//! Passes records to the running session to be sent again, and waits for their outcomes.

use std::sync::Arc;
use std::time::Duration;

use edge_site::{Compression, Topic, Unpacked};
use kafka_wire::BatchBuilder;
use mqtt_door::message::MqttRecord;
use routes::{Kind, View};
use uplink::Client;
use uplink::resend::{Answer, Chunk, Outcome, Resender, Setback, Stored};

use super::age::Place;
use super::{Bridge, freshness, reader};

/// How often the session is polled for the completion of a chunk.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct SessionResender(pub(crate) Arc<Bridge>);

/// A guard that ends the resending of a chunk when dropped.
struct InFlight<'s> {
    bridge: &'s Bridge,
    number: u64,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.bridge
            .with_session(|session, _| session.end_resend(self.number));
    }
}

/// Calls `act` with the same `View` of a stored record that a read of the log would give.
fn view(bridge: &Bridge, topic: &Topic, stored: &Stored, act: &mut dyn FnMut(View<'_>)) {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&stored.record);
    let batch = builder.build(stored.offset, 0);
    let routes = bridge.local.routes();
    let unpacked = Unpacked::new(&batch, stored.offset);
    for record in unpacked.records().filter_map(|(_, record)| record.ok()) {
        let viewer = match &stored.batch {
            Some(batch) => routes.viewer_of(&topic.name, batch),
            // A dead letter has lost its batch, so only its headers show who wrote it.
            None => {
                let is_of_client = View::of_own(record).kind() == Kind::Other;
                routes.viewer(&topic.name, is_of_client.then(Default::default))
            }
        };
        act(viewer.view(record));
    }
}

async fn send(bridge: &Bridge, chunk: &Chunk) -> Result<Vec<Outcome>, Setback> {
    let tp = chunk.topic.partition(chunk.partition);
    let mut messages = Vec::new();
    for (position, stored) in (0..).zip(&chunk.records) {
        let (offset, batch) = (stored.offset, stored.batch.as_ref());
        let place = Place { tp, offset, batch };
        view(bridge, &chunk.topic, stored, &mut |view| {
            if let Some(mut message) = reader::convert_with_age_limit(bridge, view, &place) {
                message.offset = position;
                messages.push(message);
            }
        });
    }
    freshness::find(bridge, &mut messages, true).await;
    let resend_id = fastrand::u64(1..);
    let _in_flight = InFlight {
        bridge,
        number: resend_id,
    };
    bridge
        .with_session(|session, _| session.begin_resend(resend_id, chunk.records.len(), messages));
    loop {
        let polled = bridge.with_session(|session, _| session.poll_resend(resend_id));
        let elsewhere = || Some(Err("the uplink does not run at this gateway".to_owned()));
        if let Some(result) = polled.unwrap_or_else(elsewhere) {
            // A job opens no connection. The session decides when the broker is tried again.
            return result.map_err(|why| Setback {
                is_early: !bridge.status().reachable,
                ..why.into()
            });
        }
        bridge.wake();
        smol::Timer::after(POLL_INTERVAL).await;
    }
}

impl Resender for SessionResender {
    fn send<'a>(&'a mut self, chunk: &'a Chunk) -> Answer<'a, Vec<Outcome>> {
        Box::pin(send(&self.0, chunk))
    }

    fn is_retained(&self, topic: &Topic, stored: &Stored) -> bool {
        let mut is_retained = false;
        view(&self.0, topic, stored, &mut |view| {
            let message = reader::mqtt_record(view).and_then(|it| it.message());
            is_retained = message.is_some_and(|it| it.publish.retain);
        });
        is_retained && self.0.settings.broker_may_retain()
    }

    fn mqtt_topic(&self, topic: &Topic, stored: &Stored) -> Option<Vec<u8>> {
        let mut mqtt_topic = None;
        view(&self.0, topic, stored, &mut |view| {
            let record = reader::mqtt_record(view);
            let is_sendable = |it: &MqttRecord| {
                self.0.settings.mapping.sends_from(it.client_id)
                    && reader::is_for_uplink(&self.0, it)
            };
            mqtt_topic = record.filter(is_sendable).map(|it| it.topic.to_vec());
        });
        mqtt_topic
    }
}
