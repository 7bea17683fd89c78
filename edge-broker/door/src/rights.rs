//! The rights of one client, and the one function that decides about them for every door.
//!
//! ```text
//!  rules of its user, groups and files ──▶ Rights ──▶ allows(action, resource)
//!        dev/%u/#                       dev/press-7/#
//! ```
//! A topic is allowed if one rule allows it and none denies it, in whatever order they stand. Pure.
//! The rules of a client, and how it proved its name, are the business of [`crate::accounts`].

mod origin;
mod rules;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub(crate) use self::origin::Origin;
pub use self::origin::Realm;
use self::rules::{ALLOCATION_BYTES, KAFKA, Names, Side};
use crate::filter_matches;

/// The thing that a client does with a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Subscribe, receive or fetch. The rules of `subscribe` decide.
    Read,
    /// Publish or produce. The rules of `publish` decide.
    Write,
    /// Change or delete a Kafka topic, or delete its records.
    Manage,
    /// Know the partitions, offsets and settings of a Kafka topic. Any other right includes it.
    Describe,
}

/// Something that a client needs a right to.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub enum Resource<'a> {
    /// The messages of one MQTT topic.
    Topic(&'a [u8]),
    /// The MQTT topics of a filter, which one rule has to allow. A denial of a part of them does
    /// not forbid the filter: each message is checked when it is delivered.
    Filter(&'a [u8]),
    /// At least one of the MQTT topics of a filter.
    PartOf(&'a [u8]),
    /// Records that may be messages of the MQTT topics of a filter, in a Kafka topic that the
    /// client may use. The right to that topic covers them, unless a rule denies one of them.
    Records(&'a [u8]),
    /// Every topic, as for the dead letters, which are copies of any messages.
    Everything,
    /// A Kafka topic by its name, and a way to find the filters of the routes that lead to it.
    KafkaTopic(&'a str, &'a dyn Fn() -> Vec<Vec<u8>>),
    /// A consumer group. The right to read it is the right to do everything with it.
    KafkaGroup(&'a str),
    /// A transactional id. The right to write it is the right to do everything with it.
    KafkaTransaction(&'a str),
    /// A level of the dashboard, such as `$admin/view`. Only a user can have it, and only by a rule
    /// that begins with `$admin/`.
    Admin(&'a str),
}

/// Filters that somebody may use, and filters that he may not.
///
/// `%u` stands for the name of the user, `%c` for the client id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rules {
    /// Topics to publish to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub publish: Vec<String>,
    /// Topics to subscribe to; their messages may be read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subscribe: Vec<String>,
    /// Topics that may not be published to, whatever else is allowed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny_publish: Vec<String>,
    /// Topics whose messages may not be read, whatever else is allowed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny_subscribe: Vec<String>,
}

impl Rules {
    /// Every topic.
    pub fn everything() -> Rules {
        let all = vec!["#".to_owned()];
        Rules {
            publish: all.clone(),
            subscribe: all,
            ..Rules::default()
        }
    }
}

/// Whether `#`, or `+` at the first level, also stands for topics that begin with `$`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dollar {
    /// It does, as in routes. Only `#` allows the resources under `$kafka`, though.
    Included,
    /// Such topics are named, as in Mosquitto's files: `$SYS/#`.
    Named,
}

/// Rights of one client, made once from its rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    user: Option<Box<str>>,
    client_id: Box<str>,
    publish: Side,
    subscribe: Side,
    are_silent: bool,
    /// A filter of the topics to which only the gateway publishes.
    pub(crate) reserved: Option<Arc<str>>,
    /// The proof of its name, for [`crate::accounts`].
    pub(crate) proof: Proof,
    pub(crate) origin: Origin,
}

/// How a client proved its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Proof {
    /// It has none.
    #[default]
    Nothing,
    /// By a password; the hash of its stored form.
    Password(u64),
    /// By a certificate.
    Certificate,
}

impl Rights {
    /// A client that may do nothing yet. With `are_silent` it is told nothing of that: what it has
    /// no right to is acknowledged, and nothing comes of it.
    pub fn new(user: Option<&str>, client_id: &str, are_silent: bool) -> Rights {
        Rights {
            user: user.map(Into::into),
            client_id: client_id.into(),
            are_silent,
            ..Rights::default()
        }
    }

    /// Adds rules, with the names of this client in them.
    pub fn add(&mut self, rules: &Rules, dollar: Dollar) {
        let names = Names {
            user: self.user.as_deref(),
            client_id: &self.client_id,
            may_have_slashes: false,
        };
        let sides = [&mut self.publish, &mut self.subscribe];
        add_to(sides, rules, Some(names), dollar);
    }

    /// Adds rules in which `%u` and `%c` are plain letters, as in Mosquitto's `topic` lines.
    pub fn add_literal(&mut self, rules: &Rules, dollar: Dollar) {
        let sides = [&mut self.publish, &mut self.subscribe];
        add_to(sides, rules, None, dollar);
    }

    /// Adds Mosquitto's `pattern` lines, in which a name that was only claimed counts, too.
    pub(crate) fn add_patterns(&mut self, rules: &Rules, may_have_slashes: bool) {
        let names = Names {
            user: self.user.as_deref().or(self.origin.claimed.as_deref()),
            client_id: &self.client_id,
            may_have_slashes,
        };
        let sides = [&mut self.publish, &mut self.subscribe];
        add_to(sides, rules, Some(names), Dollar::Named);
    }

    /// Decides whether this client may do something. Every door asks here.
    #[inline(always)]
    pub fn allows(&self, action: Action, resource: Resource<'_>) -> bool {
        // Each message asks one of the first two questions, so they are answered without a call.
        let (side, topic) = match (action, resource) {
            (Action::Read, Resource::Topic(topic)) => (&self.subscribe, topic),
            (Action::Write, Resource::Topic(topic)) if self.is_reserved(topic) => return false,
            (Action::Write, Resource::Topic(topic)) => (&self.publish, topic),
            _ => return self.allows_other(action, resource),
        };
        is_for_clients(action, topic) && (side.is_all() || side.allows_topic(topic))
    }

    /// Whether only the gateway publishes to a topic.
    #[doc(hidden)]
    #[inline]
    pub fn is_reserved(&self, topic: &[u8]) -> bool {
        let fits = |filter: &str| crate::fits(filter.as_bytes(), topic, |_| ());
        self.reserved.as_deref().is_some_and(fits)
    }

    /// Whether some topics are closed to the client even if it may write to everything.
    #[doc(hidden)]
    pub fn has_reserved_topics(&self) -> bool {
        self.reserved.is_some()
    }

    fn allows_other(&self, action: Action, resource: Resource<'_>) -> bool {
        let side = match action {
            Action::Read => &self.subscribe,
            Action::Write => &self.publish,
            Action::Manage | Action::Describe => return self.allows_of_kafka(action, resource),
        };
        match resource {
            Resource::Filter(filter) => side.allows_filter(filter),
            Resource::PartOf(filter) => side.allows_part_of(filter),
            Resource::Records(filter) => !side.denies_part_of(filter),
            Resource::Everything => side.is_all(),
            Resource::Admin(name) => self.user.is_some() && side.allows_admin(name),
            _ => side.is_all() || self.allows_of_kafka(action, resource),
        }
    }

    /// A Kafka topic is no way around a denial of the MQTT topics that are routed into it. A writer
    /// is asked for each record instead, because its records are read anyway.
    fn allows_of_kafka(&self, action: Action, resource: Resource<'_>) -> bool {
        let (publish, subscribe) = (&self.publish, &self.subscribe);
        let (topic, routed) = match (action, resource) {
            (_, Resource::KafkaTopic(topic, routed)) => (topic, routed),
            (Action::Read, Resource::KafkaGroup(id)) => {
                return subscribe.allows_name(&format!("{KAFKA}group/{id}"));
            }
            (Action::Write, Resource::KafkaTransaction(id)) => {
                return publish.allows_name(&format!("{KAFKA}transaction/{id}"));
            }
            _ => return false,
        };
        let name = || format!("{KAFKA}topic/{topic}");
        let denies_routed = |side: &Side| routed().iter().any(|one| side.denies_part_of(one));
        match action {
            Action::Read => subscribe.allows_name(&name()) && !denies_routed(subscribe),
            Action::Write => publish.allows_name(&name()),
            Action::Manage => {
                let manages = publish.allows_name(&format!("{KAFKA}cluster"));
                manages && !publish.denies_name(&name()) && !denies_routed(publish)
            }
            Action::Describe => [Action::Read, Action::Write, Action::Manage]
                .into_iter()
                .any(|action| self.allows(action, resource)),
        }
    }

    /// The memory that they take. Every client has its own copy of its rules.
    pub fn held_bytes(&self) -> usize {
        let names = self.user.as_deref().map_or(0, str::len) + self.client_id.len();
        let claimed = self.origin.claimed.as_deref();
        let claimed = claimed.map_or(0, |name| name.len() + ALLOCATION_BYTES);
        let own = size_of::<Rights>() + names + claimed + 3 * ALLOCATION_BYTES;
        own + self.publish.held_bytes() + self.subscribe.held_bytes()
    }

    /// Name of the user; none for a client that gave none.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// The client id that it connected with.
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    /// Whether the client is told nothing of what it has no right to.
    pub fn are_silent(&self) -> bool {
        self.are_silent
    }

    /// Whether it may publish to a topic, also by a will.
    #[inline]
    pub fn may_publish(&self, topic: &[u8]) -> bool {
        self.allows(Action::Write, Resource::Topic(topic))
    }

    /// Whether it may get the messages of a topic.
    #[inline]
    pub fn may_read(&self, topic: &[u8]) -> bool {
        self.allows(Action::Read, Resource::Topic(topic))
    }

    /// Whether it may subscribe to a filter: one rule has to allow all that it can match.
    ///
    /// A rule that denies a part of it does not forbid it; the messages of that part are not for
    /// this client ([`Rights::may_read`]).
    pub fn may_subscribe(&self, filter: &[u8]) -> bool {
        self.are_silent || self.allows(Action::Read, Resource::Filter(filter))
    }

    /// Whether it may write to something that has a name and is no MQTT topic, such as
    /// `$kafka/topic/orders`. In the rules for that, `*` stands for any letters, too.
    pub fn may_write_name(&self, name: &str) -> bool {
        self.publish.allows_name(name)
    }

    /// Like `may_write_name`, but for reading.
    pub fn may_read_name(&self, name: &str) -> bool {
        self.subscribe.allows_name(name)
    }

    /// Whether a rule denies it some of the MQTT topics that a filter matches.
    pub fn hides_some_of(&self, filter: &[u8]) -> bool {
        !self.allows(Action::Read, Resource::Records(filter))
    }

    /// Whether it may read every topic that has messages for clients.
    pub fn reads_all(&self) -> bool {
        self.allows(Action::Read, Resource::Everything)
    }

    /// Whether it may publish to every topic that takes messages of clients.
    pub fn writes_all(&self) -> bool {
        self.allows(Action::Write, Resource::Everything)
    }
}

fn add_to(sides: [&mut Side; 2], rules: &Rules, names: Option<Names<'_>>, dollar: Dollar) {
    let [publish, subscribe] = sides;
    publish.add((&rules.publish, &rules.deny_publish), names, dollar);
    subscribe.add((&rules.subscribe, &rules.deny_subscribe), names, dollar);
}

/// Whether version 0.2 reserved this MQTT topic, as it did `_status`.
#[deprecated(note = "such MQTT topics are ordinary; for the log, use `edge_site::is_internal`")]
#[inline]
pub fn is_own(topic: &[u8]) -> bool {
    topic.first() == Some(&b'_') && !topic.contains(&b'/')
}

/// Whether any client may do this with a topic. Under `$SYS`, clients write only the states of
/// Mosquitto's bridges.
#[inline]
fn is_for_clients(action: Action, topic: &[u8]) -> bool {
    const BRIDGES: &[u8] = b"$SYS/broker/connection/+/state";
    let writes_sys = action == Action::Write && topic.starts_with(b"$SYS");
    !writes_sys || filter_matches(BRIDGES, topic)
}

#[cfg(test)]
mod tests;
