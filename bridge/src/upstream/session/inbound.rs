//! Decides what becomes of a message from the broker.

use edge_site::LossCause;
use uplink::Ms;

use super::Session;
use super::types::Output;
use crate::codec::client::Flaw;
use crate::codec::packet::{Publish, QoS};
use crate::message::name;

impl Session {
    pub(super) fn handle_publish(&mut self, received: &Publish, now: Ms) {
        let (mut publish, mapping) = (received.unpinned(), &self.settings.mapping);
        let Some(line) = mapping.incoming(&mut publish) else {
            let why = "no in line matches it";
            return self.discard(received, LossCause::Unsubscribed, why, now);
        };
        let (may_echo, packet) = (line.echoes.is_some(), (received.qos, received.pkid));
        // A broker may ignore No Local. The message itself then says that it is from here.
        if may_echo && mapping.has_circled(&publish) {
            self.inbox.add(packet, None, now);
            return self.warn("echo", now, || {
                format!(
                    "a message for {} from the broker is dropped as an echo, because it names this \
                     site in edge-via; if another site has sent it, give each its own site.name",
                    name(&received.topic)
                )
            });
        }
        publish.qos = publish.qos.min(QoS::AtLeastOnce);
        let dialect = self.reconnect.dialect();
        publish.retain &= !(may_echo && self.subscriptions.distrusts_retained(dialect));
        if let Some(retained) = self.retained.as_mut().filter(|_| publish.retain) {
            retained.leave_out(&received.topic);
        }
        let comes_again = received.qos != QoS::AtMostOnce && !self.settings.config.clean_session;
        if !self.inbox.add(packet, Some(publish), now) && !comes_again {
            let lost = Output::Dropped(LossCause::QueueLimit, None, 1);
            self.outputs.push_back(lost);
        }
    }

    pub(super) fn handle_unusable(&mut self, head: &Publish, flaw: Flaw, now: Ms) {
        match flaw {
            Flaw::TooLarge(bytes) => {
                let most = self.incoming_bytes_max;
                let why = format!("it has {bytes} bytes, mqtt.packet_bytes_max is {most}");
                self.discard(head, LossCause::TooLarge, &why, now);
            }
            Flaw::Malformed(violation) => {
                self.discard(head, LossCause::Undecodable, violation.what, now)
            }
        }
    }

    /// Acknowledges a message that cannot be stored, so that it does not come again, and counts it.
    fn discard(&mut self, publish: &Publish, cause: LossCause, why: &str, now: Ms) {
        let is_taken = self.inbox.add((publish.qos, publish.pkid), None, now);
        if is_taken || publish.qos == QoS::AtMostOnce {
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
