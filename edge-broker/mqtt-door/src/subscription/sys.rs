//! The `$SYS` topics: the gateway's metrics as messages, under the names that Mosquitto uses.
//!
//! Users graph these topics, and container health checks wait for any one of them. The messages are
//! not stored. A subscriber receives them immediately, and again every `mqtt.sys_interval_s`.

use std::sync::{Arc, Mutex};

use base::lock;
use door::filter_matches;

use crate::codec::packet::{Publish, QoS};
use crate::message::{Delivery, Message};
use crate::metrics::BrokerStats;
use crate::protocol::Subscription;
use crate::retained::Moment;
use crate::subscription::Subscriptions;
use crate::subscription::mailbox::{Mailbox, Source};

/// The prefix of all `$SYS` topics.
pub(crate) const PREFIX: &[u8] = b"$SYS";

/// The latest metrics and their `$SYS` messages.
#[derive(Default)]
pub(crate) struct Sys(Mutex<SysState>);

#[derive(Default)]
struct SysState {
    messages: Vec<Arc<Message>>,
    loads: [Load; 3],
    most_connected: u64,
    /// The time in milliseconds and the values of the last periodic sample, for computing rates.
    before: (u64, BrokerStats),
    /// The time in milliseconds and the values of the sample that `messages` shows.
    published: (u64, BrokerStats),
}

/// The maximum age of the sample that a new subscriber receives. Samples are reused because taking
/// one visits every session.
const AGE_MS_MAX: u64 = 1000;

/// Exponential moving averages of rates per minute.
#[derive(Clone, Copy, Default)]
struct Load {
    received: f64,
    sent: f64,
    connections: f64,
}

/// The names and lengths of Mosquitto's averaging periods.
const MINUTES: [(&str, f64); 3] = [("1min", 1.0), ("5min", 5.0), ("15min", 15.0)];

impl Load {
    fn add(&mut self, minutes: f64, elapsed_s: f64, rates: [f64; 3]) {
        let decay = (-elapsed_s / (60.0 * minutes)).exp();
        let all = [&mut self.received, &mut self.sent, &mut self.connections];
        for (average, rate) in all.into_iter().zip(rates) {
            *average = *average * decay + rate * (1.0 - decay);
        }
    }
}

impl Sys {
    /// Records a periodic sample and delivers it to the subscribers.
    pub(crate) fn refresh(&self, now_ms: u64, stats: &BrokerStats, subscriptions: &Subscriptions) {
        let messages = {
            let mut state = lock(&self.0);
            state.take(now_ms, stats);
            state.messages.clone()
        };
        if subscriptions.any_filter(|filter| filter.starts_with(PREFIX)) {
            for message in messages {
                let topic = message.publish.topic.clone();
                subscriptions.deliver_live(&topic, b"", Moment::MAX, || message);
            }
        }
    }

    /// Takes a new sample for a new subscriber if the last one is too old. The number of connected
    /// clients is always updated.
    pub(crate) fn update(&self, now_ms: u64, connected: u64, stats: impl FnOnce() -> BrokerStats) {
        let (mut sampled_ms, mut sample) = lock(&self.0).published;
        if now_ms >= sampled_ms + AGE_MS_MAX {
            (sampled_ms, sample) = (now_ms, stats());
        } else if connected == sample.connected {
            return;
        }
        sample.connected = connected;
        lock(&self.0).rebuild_messages(sampled_ms, &sample);
    }

    /// Sends the latest metrics to a new subscription.
    pub(crate) fn greet(&self, mailbox: &Mailbox, subscription: &Subscription) {
        let filter = &subscription.filter.filter;
        let messages = lock(&self.0).messages.clone();
        let matching = messages.into_iter();
        let matching = matching.filter(|message| filter_matches(filter, &message.publish.topic));
        let deliveries = matching.map(|message| {
            let delivery = Delivery {
                message,
                qos: QoS::AtMostOnce,
                retain: true,
                subscription_ids: subscription.subscription_id.into_iter().collect(),
                ..Delivery::default()
            };
            (Source::Live { after_frame: 0 }, delivery)
        });
        // Shed messages are not counted, because new values follow soon.
        let _ = mailbox.push_all(deliveries);
    }
}

impl SysState {
    /// Updates the averages and the messages from a periodic sample.
    fn take(&mut self, now_ms: u64, stats: &BrokerStats) {
        let (before_ms, before) = std::mem::replace(&mut self.before, (now_ms, *stats));
        let elapsed_s = (now_ms - before_ms).max(1) as f64 / 1000.0;
        let per_minute = |now: u64, then: u64| (now - then) as f64 * 60.0 / elapsed_s;
        let rates = [
            per_minute(stats.publishes_in, before.publishes_in),
            per_minute(stats.publishes_out, before.publishes_out),
            per_minute(stats.connections, before.connections),
        ];
        for (load, (_, minutes)) in self.loads.iter_mut().zip(MINUTES) {
            load.add(minutes, elapsed_s, rates);
        }
        self.rebuild_messages(now_ms, stats);
    }

    /// Rebuilds the messages from `stats`. The averages do not change until the next interval.
    fn rebuild_messages(&mut self, now_ms: u64, stats: &BrokerStats) {
        self.published = (now_ms, *stats);
        self.most_connected = self.most_connected.max(stats.connected);
        self.messages = self.figures(now_ms, stats);
        self.messages.extend(self.averages());
    }

    fn figures(&self, now_ms: u64, stats: &BrokerStats) -> Vec<Arc<Message>> {
        let version = concat!("edge-broker ", env!("CARGO_PKG_VERSION"));
        let figures = [
            ("clients/connected", stats.connected),
            ("clients/active", stats.connected),
            ("clients/disconnected", stats.sessions_away),
            ("clients/inactive", stats.sessions_away),
            ("clients/total", stats.connected + stats.sessions_away),
            ("clients/maximum", self.most_connected),
            ("messages/received", stats.publishes_in),
            ("messages/sent", stats.publishes_out),
            ("publish/messages/received", stats.publishes_in),
            ("publish/messages/sent", stats.publishes_out),
            ("publish/messages/dropped", stats.shed + stats.too_large),
            ("publish/bytes/received", stats.payload_bytes_in),
            ("retained messages/count", stats.retained),
            ("subscriptions/count", stats.subscriptions),
        ];
        let uptime = format!("{} seconds", now_ms / 1000);
        let mut all = vec![message("version", version), message("uptime", &uptime)];
        all.extend(figures.map(|(name, value)| message(name, &value.to_string())));
        all
    }

    fn averages(&self) -> Vec<Arc<Message>> {
        let mut all = Vec::new();
        for (load, (span, _)) in self.loads.iter().zip(MINUTES) {
            let named = [
                ("messages/received", load.received),
                ("messages/sent", load.sent),
                ("publish/received", load.received),
                ("publish/sent", load.sent),
                ("connections", load.connections),
            ];
            for (name, value) in named {
                let name = format!("load/{name}/{span}");
                all.push(message(&name, &format!("{value:.2}")));
            }
        }
        all
    }
}

fn message(name: &str, value: &str) -> Arc<Message> {
    Arc::new(Message {
        publish: Publish {
            topic: format!("$SYS/broker/{name}").into(),
            payload: value.to_owned().into(),
            retain: true,
            ..Publish::default()
        },
        ..Message::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_subscribers_trigger_at_most_one_sample_a_second() {
        let (sys, mut counts) = (Sys::default(), 0);
        for connected in 1..=100 {
            sys.update(AGE_MS_MAX + connected, connected, || {
                counts += 1;
                BrokerStats::default()
            });
        }
        assert_eq!(counts, 1);
        assert_eq!(lock(&sys.0).messages[2].publish.payload, "100");
    }

    #[test]
    fn longer_averages_follow_the_traffic_more_slowly() {
        let mut known = SysState::default();
        let mut stats = BrokerStats::default();
        for ten_s in 1..=6 {
            stats.publishes_in += 100;
            known.take(ten_s * 10_000, &stats);
        }
        let [one, five, fifteen] = known.loads.map(|load| load.received);
        assert!((370.0..390.0).contains(&one), "{one}");
        assert!(one > five && five > fifteen && fifteen > 30.0);
    }
}
