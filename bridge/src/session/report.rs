//! The state of a session for `status`, the metrics and the alarms.

use alarm_codes::AlarmCode;
use mqtt_door::codec::client::explain;
use mqtt_door::codec::packet::Version;
use uplink::{Alarm, Ms, TopicState, TopicStatus, UplinkStatus};

use super::Session;
use super::persistence::SessionSupport;
use super::topic::Topic;
use crate::mapping::Subscription;

/// How long the throttling alarm stays raised after the broker's last busy response.
const THROTTLED_MS: Ms = 60_000;

impl Session {
    pub(crate) fn report(&self, now: Ms) -> UplinkStatus {
        let (reconnect, topics) = (&self.reconnect, self.outbox.topics.values());
        let mut topics: Vec<_> = topics.map(|topic| self.topic_status(topic, now)).collect();
        topics.sort_by(|one, other| one.topic.cmp(&other.topic));
        let next_try = reconnect
            .failure
            .as_ref()
            .map(|_| reconnect.next_at.unwrap_or(now))
            .max(self.paused_until(now));
        let lost_at = reconnect.lost_at.filter(|_| reconnect.is_reachable);
        let mut report = UplinkStatus {
            reachable: reconnect.is_reachable && lost_at.is_none(),
            since_ms: now.saturating_sub(lost_at.unwrap_or(reconnect.since)),
            failure: reconnect.failure.clone(),
            next_try_ms: next_try.map(|at| at.saturating_sub(now)),
            records_forwarded: self.outbox.forwarded,
            records_dead_lettered: self.outbox.dead_lettered,
            requests: self.published,
            held_bytes: self.held_bytes() as u64,
            topics,
            ..UplinkStatus::default()
        };
        let (id_conflict, throttling) = (self.taken(now), self.throttling(now));
        let stall_alarm = stall_alarm(&report);
        let alarms = [
            id_conflict,
            self.echoes(),
            self.refused(),
            throttling,
            stall_alarm,
        ];
        report.alarms.extend(alarms.into_iter().flatten());
        report.notes = self.notes();
        let blocked = self.outbox.topics.values().filter(|it| it.is_blocked());
        report.blocked = blocked.map(|it| it.name.clone()).collect();
        report
    }

    /// The end of the pause for a busy broker, unless it is over.
    fn paused_until(&self, now: Ms) -> Option<Ms> {
        Some(self.rate.next_send_at()).filter(|at| self.rate.busy_responses > 0 && *at > now)
    }

    fn topic_status(&self, topic: &Topic, now: Ms) -> TopicStatus {
        let partitions = || topic.partitions.values();
        let waiting = partitions()
            .map(|it| uplink::records_between(it.mark(), it.end))
            .sum();
        let last_error = partitions().find_map(|partition| partition.last_error.clone());
        let (state, reason) = match (topic.parked_at, topic.retry_at, &topic.refusal) {
            (Some(_), _, Some(last)) => (TopicState::Parked, Some(self.parking_reason(last))),
            (None, Some(_), Some(why)) => (TopicState::HeldUp, Some(suspect_reason(why))),
            _ if last_error.is_some() => (TopicState::HeldUp, last_error),
            _ if topic.taken > 0 && !self.window.is_empty() => (TopicState::Sending, None),
            _ if partitions().any(|it| it.mark() < it.first_unsent()) => {
                let why = "the records of an open Kafka transaction wait for its end, and later \
                           ones count as waiting until then";
                (TopicState::Waiting, Some(why.to_owned()))
            }
            _ if waiting > 0 => (TopicState::Waiting, None),
            _ => (TopicState::Idle, None),
        };
        TopicStatus {
            topic: topic.name.clone(),
            central_topic: topic.name.clone(),
            state,
            reason,
            parked_ms: topic.parked_at.map(|at| now.saturating_sub(at)),
            retry_in_ms: topic.retry_at.map(|at| at.saturating_sub(now)),
            waiting_records: waiting,
            forwarded_records: topic.forwarded,
            forwarded: topic
                .partitions
                .iter()
                .map(|(at, it)| (*at, it.mark()))
                .collect(),
        }
    }

    fn parking_reason(&self, last_refusal: &str) -> String {
        let out = self.settings.label.key("out");
        format!(
            "the broker takes none of its next messages (the last one: {last_refusal}); let the \
             client publish them there, or leave them out of {out}"
        )
    }

    /// Returns an alarm if another client seems to use the uplink's client id.
    fn taken(&self, now: Ms) -> Option<Alarm> {
        let age_ms = self
            .connection
            .as_ref()
            .map_or(0, |it| now.saturating_sub(it.began_at));
        let (id, key) = (&self.settings.client_id, |key| self.settings.label.key(key));
        self.reconnect.has_id_conflict(age_ms).then(|| {
            let message = format!(
                "{} closes one connection after another: probably a second client connects with \
                 the id {id:?}, such as a copy of this gateway",
                self.address()
            );
            let remedy = self.remedy_for_shared_id();
            let count = key("in_flight_max");
            let rate = key("messages_per_s_max");
            let hint = format!(
                "{remedy}; if there is no other client, see the broker's log, and lower {count} or \
                 {rate}"
            );
            Alarm::new(AlarmCode::UplinkTaken, message, hint)
        })
    }

    /// Sites of one name also run each other's commands, so another client id alone would only hide
    /// that a card was cloned.
    fn remedy_for_shared_id(&self) -> String {
        let rename = format!(
            "if another site is also named {:?}, as on a cloned card, give each its own site.name",
            self.settings.site
        );
        if self.settings.config.client_id.contains("{site}") {
            return format!("{rename}, or else stop the other client");
        }
        let id = self.settings.label.key("client_id");
        format!("{rename}; stop the other client, or put {{site}} into {id}")
    }

    fn line_of(&self, subscription: &Subscription) -> String {
        let key = self
            .settings
            .label
            .key(&format!("in[{}]", subscription.line));
        format!("{key} ({})", String::from_utf8_lossy(&subscription.filter))
    }

    fn echoes(&self) -> Option<Alarm> {
        let all = self.subscriptions.all.iter();
        let off = all.filter(|one| one.echoes && self.subscriptions.skips_echoing);
        let lines: Vec<_> = off.map(|one| self.line_of(one)).collect();
        let message = format!(
            "nothing is taken in by {}: the broker speaks neither MQTT 5 nor the protocol of \
             bridges, so it would send back what the out lines send",
            lines.join(", ")
        );
        let hint = "give the in and out lines different topics at the broker, by remote_prefix";
        (!lines.is_empty()).then(|| Alarm::new(AlarmCode::UplinkLoop, message, hint))
    }

    fn refused(&self) -> Option<Alarm> {
        let (all, refused) = (&self.subscriptions.all, self.subscriptions.refused.iter());
        let lines =
            refused.map(|(at, code)| format!("{}: {}", self.line_of(&all[*at]), explain(*code)));
        let lines: Vec<_> = lines.collect();
        let message = format!(
            "the broker refuses the subscription of {}",
            lines.join(", and of ")
        );
        let hint = "let the client subscribe there, or change the line; it is tried each minute";
        (!lines.is_empty()).then(|| Alarm::new(AlarmCode::UplinkSubscription, message, hint))
    }

    fn throttling(&self, now: Ms) -> Option<Alarm> {
        let (_, why) = self
            .throttled
            .as_ref()
            .filter(|(at, _)| now < at + THROTTLED_MS || self.paused_until(now).is_some())?;
        let (per_s, key) = (
            self.rate.lowered?,
            self.settings.label.key("messages_per_s_max"),
        );
        let message =
            format!("the broker throttles, so {per_s} messages a second are sent at most: {why}");
        let hint = format!("raise the quota at the broker, or set {key} to what it allows");
        Some(Alarm::new(AlarmCode::CentralQuota, message, hint))
    }

    /// Returns notes for the operator about conditions that are not faults.
    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.reconnect.is_reachable && self.reconnect.dialect().version() == Version::V4 {
            notes.push(
                "with MQTT 3.1.1, the broker may acknowledge a message that it refuses".to_owned(),
            );
        }
        let per_s = self
            .rate
            .lowered
            .unwrap_or(self.settings.limits.messages_per_s_max);
        if per_s > 0 {
            notes.push(format!(
                "a backlog drains at {per_s} messages a second at most, less the new ones"
            ));
        }
        notes.extend(self.short_session_note());
        notes
    }

    /// Returns a note if the broker's session expires sooner than requested, which can lose
    /// incoming messages.
    fn short_session_note(&self) -> Option<String> {
        let requested_s = self.settings.limits.session_expiry_s;
        if self.subscriptions.all.is_empty() || self.settings.config.clean_session {
            return None;
        }
        let key = self.settings.label.key("session_expiry_s");
        let granted_s = self.granted_expiry_s.filter(|it| *it < requested_s);
        let granted_s = granted_s
            .or((self.persistence.session_support == SessionSupport::Nothing).then_some(0))?;
        Some(format!(
            "the broker keeps the session for {granted_s} s, although {key} is {requested_s}; a \
             longer outage loses the messages for the in lines"
        ))
    }
}

fn suspect_reason(why: &str) -> String {
    format!("a message is held back, and becomes a dead letter if only others pass: {why}")
}

/// Returns an alarm if a topic is stalled but not parked.
fn stall_alarm(status: &UplinkStatus) -> Option<Alarm> {
    let topic = status
        .topics
        .iter()
        .find(|topic| topic.state == TopicState::HeldUp)?;
    let (name, reason) = (&topic.topic, topic.reason.as_ref()?);
    let hint = format!("it is tried again by itself, or now by: edge-broker uplink retry {name}");
    Some(Alarm::new(
        AlarmCode::CentralDegraded,
        format!("topic {name}: {reason}"),
        hint,
    ))
}
