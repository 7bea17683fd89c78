//! Decides whether input is fresh enough to act on, and whether an output may be published.

use std::sync::Arc;

use edge_site::{Record, headers};
use kafka_wire::Bytes;
use routes::{
    Partial, Publisher, RULE_SENDER_PREFIX, RuleMessage, check_own_time, guarding_inputs,
};

use super::causes::Cause;
use super::steps::{STEP_BYTES_MAX, Step};
use super::timers::Delay;

/// The settings of a rule that publishes.
#[derive(Debug, Clone, Copy)]
pub struct Publishing {
    pub retain: bool,
    /// The age at which input expires. 0 means never.
    pub expiry_ms: u64,
    /// Whether the rule refers to a payload field. If not, it accepts any payload.
    pub reads_payload: bool,
    pub delay: Delay,
    pub delay_ms: u64,
}

/// The clock state from which the age of input is computed.
#[derive(Clone, Default)]
pub struct Clock {
    pub wall_ms: i64,
    /// The most by which the timestamp of an upstream rule's window row precedes the time at which
    /// it is written.
    pub windows_ms: i64,
    /// Set while the wall clock is unconfirmed. It holds the milliseconds since the gateway
    /// started, and the end offset of each partition at that time. Earlier input may be of any age,
    /// whatever its timestamp.
    pub unconfirmed: Option<(u64, Vec<i64>)>,
}

/// The MQTT topic, the payload and the `edge-via` of an output.
pub type Content<'a> = [&'a [u8]; 3];

/// How an output stands in time.
#[derive(Clone, Copy, Default)]
pub struct Dating {
    pub age_ms: u64,
    pub own_time_ms: Option<i64>,
    pub partial: Option<Partial>,
}

/// Turns the outputs of a publishing rule into MQTT messages.
#[derive(Clone)]
pub struct Outlet {
    pub settings: Publishing,
    pub clock: Clock,
    sender: Bytes,
    publisher: Arc<dyn Publisher>,
}

impl Outlet {
    pub fn new(rule: &str, settings: Publishing, publisher: Arc<dyn Publisher>) -> Outlet {
        Outlet {
            settings,
            clock: Clock::default(),
            sender: format!("{RULE_SENDER_PREFIX}{rule}").into(),
            publisher,
        }
    }

    /// Whether a message with this client id is one of the rule's own.
    pub fn is_sender(&self, client_id: &[u8]) -> bool {
        self.sender == client_id
    }

    /// The age of a record, or `None` if it has expired.
    pub fn age_ms(&self, partition: u32, offset: i64, timestamp_ms: i64) -> Option<u64> {
        let age_ms = self.clock.wall_ms.saturating_sub(timestamp_ms).max(0) as u64;
        let is_doubtful = |(running_ms, ends): &(u64, Vec<i64>)| {
            age_ms > *running_ms
                || ends
                    .get(partition as usize)
                    .is_some_and(|end| offset < *end)
        };
        let expiry_ms = self.settings.expiry_ms;
        let is_old = age_ms >= expiry_ms || self.clock.unconfirmed.iter().any(is_doubtful);
        (expiry_ms == 0 || !is_old).then_some(age_ms)
    }

    /// Builds the message for an output, with its size in a frame. It fails if the publisher
    /// refuses it, or if it does not fit into `step`. `inputs` are the MQTT topics that guard its
    /// input.
    pub fn message(
        &self,
        content: Content<'_>,
        inputs: Vec<&[u8]>,
        dating: Dating,
        step: &Step,
    ) -> Result<(RuleMessage, usize), Cause> {
        let retain = self.settings.retain && dating.partial != Some(Partial::Late);
        let expiry_ms = self.settings.expiry_ms;
        let left_s = expiry_ms.saturating_sub(dating.age_ms).div_ceil(1000) as u32;
        let [topic, payload, via] = content.map(Bytes::copy_from_slice);
        let inputs = guarding_inputs(&topic, inputs).into_iter();
        let message = RuleMessage {
            input_topics: inputs.map(Bytes::copy_from_slice).collect(),
            sender: self.sender.clone(),
            topic,
            payload,
            via,
            retain,
            timestamp_ms: self.clock.wall_ms,
            own_time_ms: dating.own_time_ms,
            partial: dating.partial,
            expiry_s: (expiry_ms > 0 && !retain).then_some(left_s),
        };
        match self.publisher.frame_bytes(&message) {
            Some(bytes) if step.bytes + bytes <= STEP_BYTES_MAX => Ok((message, bytes)),
            _ => Err(self.why_refused(message)),
        }
    }

    /// If a message is refused even without its payload, the topic is at fault.
    fn why_refused(&self, mut message: RuleMessage) -> Cause {
        message.payload.clear();
        match self.publisher.frame_bytes(&message) {
            Some(_) => Cause::LargeOutput,
            None => Cause::ForbiddenTopic,
        }
    }

    /// The beginning of a window as an own time, unless it is from a clock that was not set.
    pub fn plausible_ms(&self, start_ms: i64) -> Option<i64> {
        check_own_time(start_ms, self.clock.wall_ms).ok()
    }

    /// Publishes the row of a window, or counts it as skipped or expired. The caller splits a step
    /// that overflows.
    pub fn publish_row(&self, row: &Record, age_ms: Option<u64>, step: &mut Step) {
        let message = |age_ms| {
            let via = header(row, headers::VIA).unwrap_or_default();
            let topic = header(row, headers::TOPIC).ok_or(Cause::NoTopic)?;
            let content = [topic, row.value.as_deref().ok_or(Cause::NoPayload)?, via];
            let dating = Dating {
                age_ms,
                own_time_ms: own_time_ms(row).or(self.plausible_ms(row.timestamp_ms)),
                partial: header(row, headers::PARTIAL).map(Partial::of_value),
            };
            let named = row
                .headers
                .iter()
                .filter(|it| it.key == headers::INPUT_TOPIC);
            let inputs = named.filter_map(|it| it.value.as_deref()).collect();
            self.message(content, inputs, dating, &Step::default())
        };
        match age_ms.map(message) {
            Some(Ok(message)) => step.publish(message),
            Some(Err(cause)) => step.counts.skip(cause),
            None => step.counts.expired += 1,
        }
    }
}

/// The value of a header of an output.
pub fn header<'o>(output: &'o Record, name: &[u8]) -> Option<&'o [u8]> {
    let found = output.headers.iter().find(|it| it.key == name);
    found?.value.as_deref()
}

/// The own time in the headers of an output.
pub fn own_time_ms(output: &Record) -> Option<i64> {
    str::from_utf8(header(output, routes::OWN_TIME)?)
        .ok()?
        .parse()
        .ok()
}

#[cfg(test)]
#[cfg(feature = "sql")]
mod tests;
