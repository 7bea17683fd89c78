//! Finds out whether the broker is still the same after a CONNECT that got no answer.
//!
//! That CONNECT may have created a session at a new broker, which the next CONNACK then reports as
//! present. So before it publishes, the uplink subscribes to one retained message that it sent
//! earlier, the *sample*. If the broker does not return it, all retained messages are sent again.

use bytes::Bytes;
use mqtt_door::codec::packet::Publish;
use uplink::Ms;

use super::Session;

/// The sample has to come within this time of its SUBACK.
const WAIT_MS: Ms = 5000;
/// The sample is requested on at most this many connections, since a broker may close for a
/// SUBSCRIBE that it denies.
const TRIES_MAX: u8 = 2;
const PAYLOAD_BYTES_MAX: usize = 4 << 10;

/// The last retained message that the broker received on a topic that no `in` line matches.
pub(super) struct Sample {
    topic: Bytes,
    payload: Bytes,
    tries: u8,
}

impl Session {
    /// Makes a retained message that the broker has received the new sample, if it is suitable.
    pub(super) fn note_sample(&mut self, publish: &Publish, expires: bool) {
        let fits = (1..=PAYLOAD_BYTES_MAX).contains(&publish.payload.len());
        if fits && !expires && !publish.topic.starts_with(b"$") {
            self.sample = Some(Sample {
                topic: publish.topic.clone(),
                payload: publish.payload.clone(),
                tries: 0,
            });
        } else {
            self.sample.take_if(|it| it.topic == publish.topic);
        }
    }

    pub(super) fn request_sample(&mut self, now: Ms) {
        match (&mut self.connection, &mut self.sample) {
            (Some(connection), Some(sample)) if sample.tries < TRIES_MAX => {
                sample.tries += 1;
                connection.awaits_sample = true;
                self.subscriptions
                    .request_retained(&sample.topic, connection, &mut self.window);
            }
            _ => self.end_sampling(false, now),
        }
    }

    /// The time at which the sample counts as missing.
    pub(super) fn sample_deadline(&self) -> Option<Ms> {
        let connection = self.connection.as_ref().filter(|it| it.awaits_sample)?;
        Some(connection.suback_at? + WAIT_MS)
    }

    /// Handles a message that no `in` line matches. Returns whether it has the topic of the sample.
    pub(super) fn handle_sample(&mut self, received: &Publish, now: Ms) -> bool {
        let Some(sample) = self.sample.as_mut().filter(|it| it.topic == received.topic) else {
            return false;
        };
        if received.retain && self.connection.as_ref().is_some_and(|it| it.awaits_sample) {
            sample.tries = 0;
            // The broker may have got a newer value, whose PUBACK was lost.
            let is_retained =
                sample.payload == received.payload || self.window.will_resend(received);
            self.end_sampling(is_retained, now);
        }
        true
    }

    pub(super) fn end_sampling(&mut self, is_retained: bool, now: Ms) {
        if !is_retained {
            self.begin_retained_pass();
        }
        self.subscribe(now);
        self.become_ready(now);
    }
}
