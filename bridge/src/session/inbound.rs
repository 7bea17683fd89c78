//! Handles incoming messages from the broker: maps their topics, drops echoes, and queues them for
//! storage. An *echo* is a message of this site that the broker sends back. A *replay* is the
//! broker's delivery of its retained messages after a SUBSCRIBE.

use edge_site::LossCause;
use mqtt_door::codec::client::Flaw;
use mqtt_door::codec::packet::{Publish, QoS};
use mqtt_door::message::name;
use uplink::Ms;

use super::Session;
use super::clearings::fingerprint;
use super::replay::{Queue, REPLAY_MS_MAX, can_be_marked, is_marked, unmark};
use super::types::{Arrival, Incoming, Outgoing, Output};
use crate::mapping::VIA;
use crate::settings::Dialect;

impl Session {
    pub(super) fn handle_publish(&mut self, received: &Publish, now: Ms) {
        if let Some(connection) = &mut self.connection {
            connection.queue.handle_publish(now - connection.began_at);
        }
        let (mut publish, mapping) = (received.unpinned(), &self.settings.mapping);
        unmark(&mut publish);
        let Some(line) = mapping.incoming(&mut publish) else {
            if self.handle_sample(received, now) {
                self.inbox.add((received.qos, received.pkid), None, now);
                return;
            }
            let why = "no in line matches it";
            return self.discard(received, LossCause::Unsubscribed, why, now);
        };
        let (may_echo, packet) = (line.echoes.is_some(), (received.qos, received.pkid));
        // A broker may ignore No Local. An echo is then recognised by this site's name in
        // `edge-via`.
        let is_own = may_echo && mapping.has_looped(&publish);
        let is_replaying = self.is_replaying(may_echo, now);
        if is_own && !(publish.retain && is_replaying) {
            self.inbox.add(packet, None, now);
            return self.warn_of_echo(received, now);
        }
        // A replay may bring the will of the last connection, which says that the uplink is down.
        let is_state = |state: Publish| state.topic == publish.topic;
        if publish.retain && self.settings.local_state(true).is_some_and(is_state) {
            self.inbox.add(packet, None, now);
            return;
        }
        publish.qos = publish.qos.min(QoS::AtLeastOnce);
        let mut arrival = self.apply_retain_flag(received, &mut publish, may_echo, now);
        if is_own {
            arrival = self.replay_of_own(&mut publish);
        }
        self.queue_incoming(received, Incoming { publish, arrival }, now);
    }

    fn warn_of_echo(&mut self, received: &Publish, now: Ms) {
        self.warn("echo", now, || {
            format!(
                "a message for {} from the broker is dropped as an echo, because it names this \
                     site in edge-via; if another site has sent it, give each its own site.name",
                name(&received.topic)
            )
        });
    }

    /// Clears a retain flag that cannot be trusted, and decides when a retained message is stored.
    fn apply_retain_flag(
        &mut self,
        received: &Publish,
        publish: &mut Publish,
        may_echo: bool,
        now: Ms,
    ) -> Arrival {
        let dialect = self.reconnect.dialect();
        // A replay never contains empty retained messages, so those cannot be stale.
        let may_be_old = may_echo && !publish.payload.is_empty();
        publish.retain &= !(may_be_old && self.subscriptions.distrusts_retained(dialect));
        match publish.retain {
            true => self.handle_retained_publish(received, publish, may_echo, now),
            false => Arrival::Always,
        }
    }

    /// Handles a retained message of this site that the broker replays.
    fn replay_of_own(&self, publish: &mut Publish) -> Arrival {
        // The `in` line may map the message to a different local topic than it came from.
        let if_cleared = self
            .settings
            .mapping
            .out_line(&publish.topic, b"")
            .is_some();
        pop_via_site(publish);
        Arrival::Own { if_cleared }
    }

    /// Queues a message for the log. If the inbox is full, it is lost unless the broker repeats it.
    fn queue_incoming(&mut self, received: &Publish, incoming: Incoming, now: Ms) {
        let packet = (received.qos, received.pkid);
        let is_redelivered = received.qos != QoS::AtMostOnce && !self.settings.config.clean_session;
        if !self.inbox.add(packet, Some(incoming), now) && !is_redelivered {
            let lost = Output::Dropped(LossCause::QueueLimit, None, 1);
            self.outputs.push_back(lost);
        }
    }

    /// Whether a retained message may be a replay in response to a SUBSCRIBE.
    fn is_replaying(&self, may_echo: bool, now: Ms) -> bool {
        let is_recent = self
            .connection
            .as_ref()
            .is_some_and(|it| it.replay_time.is_running(now));
        let is_requested = !(may_echo && self.subscriptions.is_deferred);
        is_requested && (is_recent || !self.subscriptions.is_settled())
    }

    fn handle_retained_publish(
        &mut self,
        received: &Publish,
        local: &Publish,
        may_echo: bool,
        now: Ms,
    ) -> Arrival {
        let is_replaying = self.is_replaying(may_echo, now);
        let Some(connection) = &mut self.connection else {
            return Arrival::Always;
        };
        if let Some(retained) = &mut self.retained
            && retained.exclude(&received.topic)
        {
            connection.handle_replayed(now);
        }
        let may_have_waited = connection.queue != Queue::Empty;
        let sent_at = may_echo.then(|| {
            self.newest
                .handle_incoming(local, fingerprint(received), self.outbox.has_backlog())
        });
        if connection.dialect == Dialect::V311 {
            // In plain MQTT 3.1.1 only a replayed message has the flag.
            return Arrival::IfChanged;
        }
        let has_marks = connection.granted.subscription_ids && can_be_marked(&received.topic);
        let is_new = has_marks && !is_marked(received);
        let is_behind_own = sent_at
            .flatten()
            .is_some_and(|at| at > connection.subscribed_at);
        if !is_replaying || is_new || is_behind_own {
            return Arrival::Always;
        }
        let (topic, profile) = (&received.topic, self.settings.config.profile);
        let subscriptions = self.subscriptions.count_replaying(topic, profile);
        if now < connection.subscribed_at + REPLAY_MS_MAX {
            (connection.replay_time).handle_retained(topic, subscriptions, now);
        }
        Arrival::InReplay {
            connection: connection.began_at,
            subscriptions,
            may_have_waited,
        }
    }

    /// Records that the broker has received a message. If it is retained, it may have crossed one
    /// from the broker in transit.
    pub(super) fn note_retained_at_broker(&mut self, message: &Outgoing) {
        let mapping = &self.settings.mapping;
        let Some(retention) = &message.retention else {
            return;
        };
        if !mapping.matches_in_line(&message.publish.topic) {
            return self.note_sample(&message.publish, message.expires_at.is_some());
        }
        let mut local = message.publish.clone();
        let echoes = mapping
            .incoming(&mut local)
            .is_some_and(|line| line.echoes.is_some());
        if echoes && local.topic == retention.topic {
            pop_via_site(&mut local);
            let offset = message.source.map_or(i64::MAX, |_| message.offset);
            self.newest.handle_pass(retention.frame, offset, local);
        }
    }

    pub(super) fn restore_retained(&mut self, now: Ms) {
        for incoming in self.newest.take_restores() {
            self.inbox.add((QoS::AtMostOnce, 0), Some(incoming), now);
        }
    }

    pub(super) fn handle_unusable(&mut self, head: &Publish, flaw: Flaw, now: Ms) {
        match flaw {
            Flaw::TooLarge(bytes) => {
                let bytes_max = self.incoming_bytes_max;
                let why = format!("it has {bytes} bytes, mqtt.packet_bytes_max is {bytes_max}");
                self.discard(head, LossCause::TooLarge, &why, now);
            }
            Flaw::Malformed(violation) => {
                self.discard(head, LossCause::Undecodable, violation.what, now)
            }
        }
    }

    /// Acknowledges a message that cannot be stored, so that it does not come again, and counts it.
    fn discard(&mut self, publish: &Publish, cause: LossCause, why: &str, now: Ms) {
        let is_queued = self.inbox.add((publish.qos, publish.pkid), None, now);
        if is_queued || publish.qos == QoS::AtMostOnce {
            self.outputs.push_back(Output::Dropped(cause, None, 1));
            let topic = &publish.topic;
            self.warn(cause.as_str(), now, || {
                format!(
                    "a message for {} from the broker is dropped: {why}",
                    name(topic)
                )
            });
        }
    }
}

/// Removes this site from `edge-via`, so that other uplinks may still send the message.
fn pop_via_site(publish: &mut Publish) {
    if let Some(properties) = &mut publish.properties {
        properties.user.retain_mut(|(name, sites)| {
            if name == VIA {
                sites.truncate(sites.iter().rposition(|byte| *byte == b',').unwrap_or(0));
            }
            name != VIA || !sites.is_empty()
        });
    }
}
