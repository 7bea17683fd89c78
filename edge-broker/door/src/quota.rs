//! The quota limits of users and groups, and the token bucket that enforces them. This module does
//! no I/O.
//!
//! A client waits until its user's earlier charges are paid off. Its own charge delays only those
//! who come later. Clients are thus served in order, and a message of any size gets through.

use serde::{Deserialize, Serialize};

use crate::limits::Pace;

/// An MQTT connection is charged for at most `1 / QUANTA_PER_S` seconds' worth of messages at a
/// time.
const QUANTA_PER_S: u64 = 50;

/// One of the limits of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Limit {
    /// Messages that are published or produced in a second.
    MessagesPerS,
    /// The published bytes per second.
    PublishBytesPerS,
    /// Bytes that Kafka clients fetch in a second.
    FetchBytesPerS,
    /// Open connections.
    Connections,
}

impl Limit {
    /// All kinds of limit.
    pub const ALL: [Limit; 4] = [
        Limit::MessagesPerS,
        Limit::PublishBytesPerS,
        Limit::FetchBytesPerS,
        Limit::Connections,
    ];

    /// The command-line flag that sets this limit.
    pub fn flag(self) -> &'static str {
        match self {
            Limit::MessagesPerS => "--messages-per-s",
            Limit::PublishBytesPerS => "--publish-bytes-per-s",
            Limit::FetchBytesPerS => "--fetch-bytes-per-s",
            Limit::Connections => "--connections",
        }
    }

    /// Returns the largest value that this limit can have.
    pub fn value_max(self) -> u64 {
        match self {
            Limit::MessagesPerS => 10_000_000,
            Limit::PublishBytesPerS | Limit::FetchBytesPerS => 16 << 30,
            Limit::Connections => 1_000_000,
        }
    }
}

/// The limits of a user or a group. 0 means unlimited, and a missing value is inherited. The
/// serialised form is persisted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Quota {
    #[serde(skip_serializing_if = "Option::is_none")]
    messages_per_s: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    publish_bytes_per_s: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fetch_bytes_per_s: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    connections: Option<u64>,
}

/// New values for some limits. `None` removes a value.
pub type QuotaChange = Vec<(Limit, Option<u64>)>;

impl Quota {
    /// The value of a limit.
    pub fn get(mut self, limit: Limit) -> Option<u64> {
        *self.slot(limit)
    }

    /// Sets or removes the value of a limit.
    pub fn set(&mut self, limit: Limit, value: Option<u64>) {
        *self.slot(limit) = value;
    }

    fn slot(&mut self, limit: Limit) -> &mut Option<u64> {
        match limit {
            Limit::MessagesPerS => &mut self.messages_per_s,
            Limit::PublishBytesPerS => &mut self.publish_bytes_per_s,
            Limit::FetchBytesPerS => &mut self.fetch_bytes_per_s,
            Limit::Connections => &mut self.connections,
        }
    }

    /// Whether the quota has no value at all.
    pub fn is_empty(&self) -> bool {
        *self == Quota::default()
    }

    /// Computes a user's effective limits. Each is the user's own value, or else the largest of its
    /// groups, or else the default. Unlimited values become `None`.
    pub(crate) fn effective(own: Quota, groups: &[Quota], default: Quota) -> Quota {
        let mut effective = Quota::default();
        for limit in Limit::ALL {
            let group_values = groups.iter().filter_map(|group| group.get(limit));
            // Wrapping makes 0, which means unlimited, the largest value.
            let largest = group_values.max_by_key(|value| value.wrapping_sub(1));
            let value = own.get(limit).or(largest).or(default.get(limit));
            effective.set(limit, value.filter(|value| *value > 0));
        }
        effective
    }
}

/// The user or group that a quota belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder<'a> {
    /// A user by its name.
    User(&'a str),
    /// A group by its name.
    Group(&'a str),
}

impl<'a> Holder<'a> {
    /// The holder's key in the table of quotas.
    pub fn key(self) -> String {
        match self {
            Holder::User(name) => format!("user/{name}"),
            Holder::Group(name) => format!("group/{name}"),
        }
    }

    /// Parses the output of [`Holder::key`].
    pub fn parse(key: &'a str) -> Option<Holder<'a>> {
        let user = key.strip_prefix("user/").map(Holder::User);
        user.or(key.strip_prefix("group/").map(Holder::Group))
    }
}

/// The amount that some messages are charged to a quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// The number of messages.
    pub messages: u64,
    /// The size of the messages on the wire.
    pub bytes: u64,
}

/// The direction in which messages go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// From a client.
    Publish,
    /// To a Kafka consumer.
    Fetch,
}

/// The time at which a throttled connection may continue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Turn {
    at_ms: u64,
    /// The version of the limits. The turn no longer applies once they have changed.
    version: u64,
}

/// One user's quota usage at this gateway.
#[derive(Debug)]
pub(crate) struct Bucket {
    limits: Quota,
    version: u64,
    messages: Pace,
    publish_bytes: Pace,
    fetch_bytes: Pace,
}

impl Bucket {
    pub(crate) fn new() -> Bucket {
        Bucket {
            limits: Quota::default(),
            version: 0,
            messages: Pace::new(0),
            publish_bytes: Pace::new(0),
            fetch_bytes: Pace::new(0),
        }
    }

    pub(crate) fn limits(&self) -> Quota {
        self.limits
    }

    /// Sets the limits. A rate that changes begins without debt.
    pub(crate) fn set_limits(&mut self, limits: Quota) {
        let paces = [
            (Limit::MessagesPerS, &mut self.messages),
            (Limit::PublishBytesPerS, &mut self.publish_bytes),
            (Limit::FetchBytesPerS, &mut self.fetch_bytes),
        ];
        for (limit, pace) in paces {
            if limits.get(limit) != self.limits.get(limit) {
                *pace = Pace::new(limits.get(limit).unwrap_or(0));
                self.version += 1;
            }
        }
        self.limits = limits;
    }

    pub(crate) fn limits_publishing(&self) -> bool {
        self.limits.messages_per_s.is_some() || self.limits.publish_bytes_per_s.is_some()
    }

    /// The most that one connection should be charged for at once, beyond one message.
    pub(crate) fn quantum(&self) -> Cost {
        let part = |rate: Option<u64>| rate.map_or(u64::MAX, |rate| rate / QUANTA_PER_S);
        Cost {
            messages: part(self.limits.messages_per_s),
            bytes: part(self.limits.publish_bytes_per_s),
        }
    }

    /// Returns the turn that comes once everything charged so far is paid for.
    pub(crate) fn turn(&mut self, now_ms: u64, flow: Flow) -> Turn {
        let wait_ms = match flow {
            Flow::Publish => {
                (self.messages.take(now_ms, 0)).max(self.publish_bytes.take(now_ms, 0))
            }
            Flow::Fetch => self.fetch_bytes.take(now_ms, 0),
        };
        Turn {
            at_ms: now_ms + wait_ms,
            version: self.version,
        }
    }

    /// Charges messages, and returns the turn in which they may pass.
    pub(crate) fn charge(&mut self, now_ms: u64, flow: Flow, cost: Cost) -> Turn {
        let turn = self.turn(now_ms, flow);
        match flow {
            Flow::Publish => {
                self.messages.take(now_ms, cost.messages);
                self.publish_bytes.take(now_ms, cost.bytes);
            }
            Flow::Fetch => drop(self.fetch_bytes.take(now_ms, cost.bytes)),
        }
        turn
    }

    /// Refunds messages that were charged in this turn but will not be published after all.
    pub(crate) fn refund(&mut self, turn: Turn, cost: Cost) {
        if turn.version == self.version {
            self.messages.give_back(cost.messages);
            self.publish_bytes.give_back(cost.bytes);
        }
    }

    /// The time until `turn`, or `None` if the limits have changed since it was issued.
    pub(crate) fn wait_ms(&self, now_ms: u64, turn: Turn) -> Option<u64> {
        (turn.version == self.version).then(|| turn.at_ms.saturating_sub(now_ms))
    }

    /// Whether the bucket has fully refilled, and so is equivalent to a new one.
    pub(crate) fn is_full(&self, now_ms: u64) -> bool {
        let paces = [self.messages, self.publish_bytes, self.fetch_bytes];
        paces.iter().all(|pace| pace.is_full(now_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota(limit: Limit, value: u64) -> Quota {
        let mut quota = Quota::default();
        quota.set(limit, Some(value));
        quota
    }

    fn bucket(limit: Limit, value: u64) -> Bucket {
        let mut bucket = Bucket::new();
        bucket.set_limits(quota(limit, value));
        bucket
    }

    const ONE: Cost = Cost {
        messages: 1,
        bytes: 100,
    };

    #[test]
    fn its_own_value_wins_then_the_largest_of_its_groups_then_the_default() {
        let of = |value| quota(Limit::Connections, value);
        let none = Quota::default();
        assert_eq!(Quota::effective(of(1), &[of(5)], of(9)), of(1));
        assert_eq!(Quota::effective(none, &[of(5), none, of(3)], of(9)), of(5));
        assert_eq!(Quota::effective(none, &[none], of(9)), of(9));
        assert_eq!(Quota::effective(none, &[of(5), of(0)], of(9)), none);
        assert_eq!(Quota::effective(of(0), &[of(5)], of(9)), none);
    }

    #[test]
    fn ten_connections_share_the_rate_evenly() {
        let mut bucket = bucket(Limit::MessagesPerS, 50);
        let mut turns = [(); 10].map(|()| bucket.charge(0, Flow::Publish, ONE));
        let mut passed = [0; 10];
        for now_ms in 0..=60_000 {
            for (turn, passed) in turns.iter_mut().zip(&mut passed) {
                if bucket.wait_ms(now_ms, *turn) == Some(0) {
                    *turn = bucket.charge(now_ms, Flow::Publish, ONE);
                    *passed += 1;
                }
            }
        }
        // The quota of one second may come at once.
        assert_eq!(passed.iter().sum::<u64>(), 50 * 61 + 1);
        assert!(
            passed.iter().all(|it| (304..=307).contains(it)),
            "{passed:?}"
        );
    }

    #[test]
    fn a_large_message_passes_and_the_next_one_waits_for_it() {
        let mut bucket = bucket(Limit::PublishBytesPerS, 1000);
        let large = Cost {
            bytes: 60_000,
            ..ONE
        };
        assert_eq!(bucket.charge(5, Flow::Publish, large).at_ms, 5);
        let next = bucket.charge(5, Flow::Publish, ONE);
        assert_eq!(bucket.wait_ms(5, next), Some(59_000));
        assert_eq!(bucket.turn(5, Flow::Fetch).at_ms, 5);
        bucket.refund(next, ONE);
        assert_eq!(bucket.turn(5, Flow::Publish), next);
        assert!(!bucket.is_full(60_004) && bucket.is_full(60_005));

        bucket.set_limits(quota(Limit::PublishBytesPerS, 2000));
        assert_eq!(bucket.wait_ms(5, next), None);
        assert_eq!(bucket.turn(5, Flow::Publish).at_ms, 5);
    }
}
