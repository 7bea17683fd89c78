//! The rights of one client, and the single permission check that every door uses.
//!
//! ```text
//!  rules of its user, groups and files ──▶ Rights ──▶ allows(action, resource)
//!        dev/%u/#                       dev/press-7/#
//! ```
//! A topic is allowed if one rule allows it and none denies it, regardless of their order.
//! [`crate::accounts`] authenticates clients and selects their rules.

mod origin;
mod rules;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub(crate) use self::origin::Origin;
pub use self::origin::Realm;
use self::rules::{ALLOCATION_BYTES, CLUSTER, KAFKA, Names, RuleSet};
use crate::filter_matches;

/// An operation that a client performs on a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Subscribe, receive or fetch. The rules of `subscribe` decide.
    Read,
    /// Publish or produce. The rules of `publish` decide.
    Write,
    /// Change or delete a Kafka topic, or delete its records.
    Manage,
    /// See the partitions, offsets and settings of a Kafka topic. Any other right implies this one.
    Describe,
}

/// Something that a client needs a right to.
#[derive(Clone, Copy)]
pub enum Resource<'a> {
    /// The messages of one MQTT topic.
    Topic(&'a [u8]),
    /// The MQTT topics of a filter, which one rule has to allow. A denial of a part of them does
    /// not forbid the filter: each message is checked when it is delivered.
    Filter(&'a [u8]),
    /// At least one of the MQTT topics of a filter.
    PartOf(&'a [u8]),
    /// The records of a permitted Kafka topic that may hold MQTT messages matching this filter.
    /// They are allowed unless a rule denies one of those MQTT topics.
    Records(&'a [u8]),
    /// Every topic. Dead letters require this, because they can be copies of any message.
    Everything,
    /// A Kafka topic's name, and a function that returns the filters of the routes leading to it.
    KafkaTopic(&'a str, &'a dyn Fn() -> Vec<Vec<u8>>),
    /// A consumer group. The right to read it is the right to do everything with it.
    KafkaGroup(&'a str),
    /// A transactional id. The right to write it is the right to do everything with it.
    KafkaTransaction(&'a str),
    /// The right to write it is the right to change and delete topics, and to set quotas.
    KafkaCluster,
    /// An access level of the dashboard, such as `$admin/view`. It is granted only to users, and
    /// only by a rule that begins with `$admin/`.
    Admin(&'a str),
    /// A filter or a topic that begins with `$history/` or `$last/`. Only a rule that begins in the
    /// same way grants it.
    History(&'a [u8]),
}

/// The first level under which a subscriber gets the stored messages of a filter.
pub const HISTORY: &str = "$history";
/// The first level under which a subscriber gets the last message of each topic.
pub const LAST: &str = "$last";

/// Whether a topic or filter begins with the level `$history` or `$last`. Nobody publishes there.
#[inline]
pub fn is_history_name(name: &[u8]) -> bool {
    let first_level = || name.split(|byte| *byte == b'/').next().unwrap_or_default();
    name.starts_with(b"$") && [HISTORY, LAST].map(str::as_bytes).contains(&first_level())
}

/// The topic filters that a client is allowed and denied.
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
    /// Rules that allow publishing and subscribing to every topic.
    pub fn everything() -> Rules {
        let all = vec!["#".to_owned()];
        Rules {
            publish: all.clone(),
            subscribe: all,
            ..Rules::default()
        }
    }
}

/// Whether `#`, or `+` at the first level, also matches topics that begin with `$`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dollar {
    /// Wildcards match `$` topics, as in routes. Only `#` grants the resources under `$kafka`,
    /// though.
    Included,
    /// `$` topics must be named explicitly, such as `$SYS/#`, as in Mosquitto's files.
    Named,
}

/// The rights of one client, compiled from its rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    user: Option<Box<str>>,
    client_id: Box<str>,
    publish: RuleSet,
    subscribe: RuleSet,
    are_silent: bool,
    /// Whether `publish` allows `$kafka/cluster` only because nobody has set the user's rights.
    has_cluster_by_default: bool,
    /// A filter of the topics to which only the gateway publishes.
    pub(crate) reserved: Option<Arc<str>>,
    /// How the client authenticated, which [`crate::accounts`] needs to renew the rights.
    pub(crate) proof: Proof,
    pub(crate) origin: Origin,
}

/// How a client proved its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Proof {
    /// The client is not authenticated.
    #[default]
    Nothing,
    /// By a password. Holds a hash of its stored form, to detect a change of password.
    Password(u64),
    /// By a certificate.
    Certificate(crate::certified::Maker),
}

impl Rights {
    /// Creates rights that allow nothing yet. With `are_silent`, the client is not notified of
    /// denials: a forbidden operation is acknowledged but has no effect.
    pub fn new(user: Option<&str>, client_id: &str, are_silent: bool) -> Rights {
        Rights {
            user: user.map(Into::into),
            client_id: client_id.into(),
            are_silent,
            ..Rights::default()
        }
    }

    /// Adds rules, substituting this client's user name and client id for `%u` and `%c`.
    pub fn add(&mut self, rules: &Rules, dollar: Dollar) {
        let names = Names {
            user: self.user.as_deref(),
            client_id: &self.client_id,
            may_have_slashes: false,
        };
        let sides = [&mut self.publish, &mut self.subscribe];
        add_to(sides, rules, Some(names), dollar);
    }

    /// Adds the rights of a client for which nobody has set any: every topic. A user does not get
    /// the right to change or delete topics in this way. Call this after all other rules are added.
    pub(crate) fn add_default(&mut self) {
        self.has_cluster_by_default = self.user.is_some() && !self.publish.allows_name(CLUSTER);
        self.add(&Rules::everything(), Dollar::Included);
    }

    /// Adds rules in which `%u` and `%c` are literal text, as in Mosquitto's `topic` lines.
    pub fn add_literal(&mut self, rules: &Rules, dollar: Dollar) {
        let sides = [&mut self.publish, &mut self.subscribe];
        add_to(sides, rules, None, dollar);
    }

    /// Adds Mosquitto's `pattern` lines, in which `%u` may also be an unverified user name.
    pub(crate) fn add_patterns(&mut self, rules: &Rules, may_have_slashes: bool) {
        let names = Names {
            user: self.user.as_deref().or(self.origin.claimed.as_deref()),
            client_id: &self.client_id,
            may_have_slashes,
        };
        let sides = [&mut self.publish, &mut self.subscribe];
        add_to(sides, rules, Some(names), Dollar::Named);
    }

    /// Whether this client may perform `action` on `resource`. All doors use this check.
    #[inline(always)]
    pub fn allows(&self, action: Action, resource: Resource<'_>) -> bool {
        // Topic reads and writes are checked for every message, so they are handled inline.
        let (side, topic) = match (action, resource) {
            (Action::Read, Resource::Topic(topic)) => (&self.subscribe, topic),
            (Action::Write, Resource::Topic(topic)) if self.is_reserved(topic) => return false,
            (Action::Write, Resource::Topic(topic)) => (&self.publish, topic),
            _ => return self.allows_other(action, resource),
        };
        is_for_clients(action, topic) && (side.allows_all() || side.allows_topic(topic))
    }

    /// Whether only the gateway publishes to a topic.
    #[inline]
    pub fn is_reserved(&self, topic: &[u8]) -> bool {
        let fits = |filter: &str| crate::fits(filter.as_bytes(), topic, |_| ());
        self.reserved.as_deref().is_some_and(fits)
    }

    /// Whether some topics are closed to the client even if it may write to everything.
    pub fn has_reserved_topics(&self) -> bool {
        self.reserved.is_some()
    }

    fn allows_other(&self, action: Action, resource: Resource<'_>) -> bool {
        let side = match action {
            Action::Read => &self.subscribe,
            Action::Write => &self.publish,
            Action::Manage | Action::Describe => return self.allows_kafka(action, resource),
        };
        match resource {
            Resource::Filter(filter) => side.allows_filter(filter),
            Resource::PartOf(filter) => side.allows_part_of(filter),
            Resource::Records(filter) => !side.denies_part_of(filter),
            Resource::Everything => side.allows_all_topics(),
            Resource::KafkaCluster => !self.has_cluster_by_default && side.allows_name(CLUSTER),
            Resource::Admin(name) => self.user.is_some() && side.allows_admin(name),
            Resource::History(name) => action == Action::Read && side.allows_history(name),
            _ => side.allows_all() || self.allows_kafka(action, resource),
        }
    }

    /// Checks access to a Kafka resource. A Kafka topic must not bypass a denial of the MQTT topics
    /// that are routed into it. Writes are checked per record instead, because produced records are
    /// parsed anyway.
    fn allows_kafka(&self, action: Action, resource: Resource<'_>) -> bool {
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
        let denies_routed = |side: &RuleSet| routed().iter().any(|one| side.denies_part_of(one));
        match action {
            Action::Read => subscribe.allows_name(&name()) && !denies_routed(subscribe),
            Action::Write => publish.allows_name(&name()),
            Action::Manage => {
                let may_manage = self.allows(Action::Write, Resource::KafkaCluster);
                may_manage && !publish.denies_name(&name()) && !denies_routed(publish)
            }
            Action::Describe => [Action::Read, Action::Write, Action::Manage]
                .into_iter()
                .any(|action| self.allows(action, resource)),
        }
    }

    /// Whether a rule denies a name under `$history` or `$last`.
    pub(crate) fn denies_history(&self, name: &[u8]) -> bool {
        self.subscribe.denies_filter(name)
    }

    /// The memory that these rights use. Every client has its own copy of its rules.
    pub fn held_bytes(&self) -> usize {
        let names = self.user.as_deref().map_or(0, str::len) + self.client_id.len();
        let claimed = self.origin.claimed.as_deref();
        let claimed = claimed.map_or(0, |name| name.len() + ALLOCATION_BYTES);
        let own = size_of::<Rights>() + names + claimed + 3 * ALLOCATION_BYTES;
        own + self.publish.held_bytes() + self.subscribe.held_bytes()
    }

    /// The user's name, or `None` for an anonymous client.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// The id that the client connected with.
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    /// Whether denials are hidden from the client.
    pub fn are_silent(&self) -> bool {
        self.are_silent
    }

    /// Whether the client may read every topic that is open to clients.
    pub fn reads_all(&self) -> bool {
        self.allows(Action::Read, Resource::Everything)
    }

    /// Whether the client may publish to every topic that is open to clients.
    pub fn writes_all(&self) -> bool {
        self.allows(Action::Write, Resource::Everything)
    }
}

fn add_to(sides: [&mut RuleSet; 2], rules: &Rules, names: Option<Names<'_>>, dollar: Dollar) {
    let [publish, subscribe] = sides;
    publish.add((&rules.publish, &rules.deny_publish), names, dollar);
    subscribe.add((&rules.subscribe, &rules.deny_subscribe), names, dollar);
}

/// Whether any client may do this with a topic. Under `$SYS`, clients write only the states of
/// Mosquitto's bridges. A message that claims to be history is neither taken nor delivered.
#[inline]
fn is_for_clients(action: Action, topic: &[u8]) -> bool {
    const BRIDGES: &[u8] = b"$SYS/broker/connection/+/state";
    let writes_sys = action == Action::Write && topic.starts_with(b"$SYS");
    (!writes_sys || filter_matches(BRIDGES, topic)) && !is_history_name(topic)
}

#[cfg(test)]
mod tests;
