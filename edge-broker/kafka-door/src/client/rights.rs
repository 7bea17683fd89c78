//! Authorises Kafka clients with the same rules as MQTT clients, by giving each Kafka resource a
//! topic-like name.
//!
//! | resource | name | publish | subscribe |
//! |---|---|---|---|
//! | topic | `$kafka/topic/NAME` | write, create | read |
//! | group | `$kafka/group/ID` | | everything |
//! | transactional id | `$kafka/transaction/ID` | everything | |
//! | cluster | `$kafka/cluster` | change and delete topics, see and set quotas | |
//!
//! Kafka clients cannot bypass the rules for MQTT topics. If a topic holds messages that a rule
//! denies to the client, it cannot be read, changed or deleted. A record that could pass for an
//! MQTT message, or replace one, needs the right to publish that message.
//! [`rights::Rights::allows`] makes the decision.

use std::sync::Arc;

use door::rights;
pub use door::rights::Action;
use edge_site::{LETTERS, Topic, TopicId, TopicPartition, is_internal};
use kafka_wire::protocol::{ErrorCode, KafkaString};

use crate::client::Client;

/// A Kafka resource that requires authorisation.
#[derive(Clone, Copy, Debug)]
pub enum Resource<'a> {
    Topic(&'a str, Action),
    Group(&'a str),
    Transaction(&'a str),
    /// Quotas and the list of users.
    Cluster,
}

impl Client {
    /// Whether the client has a right at this moment.
    pub fn may(&self, resource: Resource<'_>) -> bool {
        let access = self.access.as_ref();
        let allows =
            |action, what: rights::Resource<'_>| access.is_some_and(|one| one.allows(action, what));
        match resource {
            // Dead letters can be copies of any message. Other internal topics hold secrets such as
            // passwords.
            Resource::Topic(name, action) if is_internal(name) => {
                let is_read = matches!(action, Action::Describe | Action::Read);
                name == LETTERS && is_read && allows(Action::Read, rights::Resource::Everything)
            }
            Resource::Topic(name, action) => {
                let routed = || {
                    let filters = self.door.config.get().routes.filters_into(name);
                    filters.into_iter().map(Vec::from).collect()
                };
                allows(action, rights::Resource::KafkaTopic(name, &routed))
            }
            Resource::Group(id) => allows(Action::Read, rights::Resource::KafkaGroup(id)),
            Resource::Transaction(id) => {
                allows(Action::Write, rights::Resource::KafkaTransaction(id))
            }
            Resource::Cluster => allows(Action::Write, rights::Resource::KafkaCluster),
        }
    }

    /// Like `may`, but returns Kafka's error code for a refusal, and logs it with its remedy.
    pub fn check(&self, resource: Resource<'_>) -> Result<(), ErrorCode> {
        if self.may(resource) {
            return Ok(());
        }
        let code = match resource {
            Resource::Topic(..) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Resource::Group(_) => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            Resource::Transaction(_) => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            Resource::Cluster => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        };
        self.log_refusal("it lacks a right, see edge-broker user set", resource);
        Err(code)
    }

    /// Looks up a topic by name, and checks that the client may perform `action` on it.
    pub fn topic(&self, name: &KafkaString, action: Action) -> Result<Arc<Topic>, ErrorCode> {
        self.check(Resource::Topic(name.as_str(), action))?;
        let topic = self.site().topics().get(name.as_str()).cloned();
        topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }

    /// Like `topic`, but by id.
    pub fn topic_by_id(&self, id: TopicId, action: Action) -> Result<Arc<Topic>, ErrorCode> {
        let topic = self.site().topics().by_id(id).cloned();
        let topic = topic.ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        self.check(Resource::Topic(&topic.name, action))?;
        Ok(topic)
    }

    /// All topics that the client may describe, ordered by name.
    pub fn topics(&self) -> Vec<Arc<Topic>> {
        let table = self.site().topics();
        let is_visible = |one: &&Arc<Topic>| self.may(Resource::Topic(&one.name, Action::Describe));
        table.iter().filter(is_visible).cloned().collect()
    }
}

/// Resolves a partition index against the result of a topic lookup.
pub fn partition(
    topic: &Result<Arc<Topic>, ErrorCode>,
    index: i32,
) -> Result<TopicPartition, ErrorCode> {
    let topic = topic.as_ref().map_err(|code| *code)?;
    let index = u32::try_from(index)
        .ok()
        .filter(|at| *at < topic.partitions);
    let tp = index.map(|index| topic.partition(index));
    tp.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

/// Shows the rule that would grant access to the resource.
impl std::fmt::Display for Resource<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (flag, kind, name) = match *self {
            Resource::Topic(name, _) if is_internal(name) => {
                return write!(out, "{name:.249} is one of the gateway's own topics");
            }
            Resource::Topic(name, Action::Manage) => {
                let name = name.escape_debug().to_string();
                return write!(
                    out,
                    "--publish '$kafka/cluster', and no denial for {name:.249}"
                );
            }
            Resource::Topic(name, Action::Write) => ("publish", "topic/", name),
            Resource::Topic(name, _) => ("subscribe", "topic/", name),
            Resource::Group(id) => ("subscribe", "group/", id),
            Resource::Transaction(id) => ("publish", "transaction/", id),
            Resource::Cluster => ("publish", "cluster", ""),
        };
        let right = settings::shell_word(format!("$kafka/{kind}{name:.249}"));
        write!(out, "--{flag} {right}")
    }
}
