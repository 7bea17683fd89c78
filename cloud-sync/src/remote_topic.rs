//! Access to a single-partition topic at central that the gateways use for their own purposes.
//!
//! This module connects to the partition leader, and turns failures into messages for the operator.

use kafka_wire::protocol::ErrorCode;
use uplink::ConnectError;

use crate::{
    call::CallError,
    client::Client,
    connection::{Connection, Dialer},
    control,
    fetch::Partition,
    forwarder::types::NewTopic,
};

/// Why a topic at central cannot be read or written now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicFailure {
    /// A description of the cause.
    pub message: String,
    /// The remedy.
    pub hint: String,
    /// The alarm code if the connection failed, or `None` if central responded.
    pub code: Option<&'static str>,
    is_denied: bool,
    /// The error, if the connection failed.
    pub(crate) unanswered: Option<Box<ConnectError>>,
}

impl TopicFailure {
    pub(crate) fn new(message: impl Into<String>, hint: impl Into<String>) -> Self {
        let (message, hint) = (message.into(), hint.into());
        Self {
            message,
            hint,
            code: None,
            is_denied: false,
            unanswered: None,
        }
    }

    /// Whether a login, a right or a certificate was explicitly refused.
    pub fn is_denied(&self) -> bool {
        self.is_denied
    }
}

pub(crate) struct RemoteTopic {
    pub dialer: Dialer,
    pub bootstrap: Vec<String>,
    /// The topic's name, and its settings if it has to be created.
    pub topic: NewTopic,
    pub may_create: bool,
    /// The permissions that the Kafka user needs, as shown in hints.
    pub rights: &'static str,
    /// The hint to show if the topic does not exist.
    pub if_missing: &'static str,
}

impl RemoteTopic {
    /// Connects to the leader of the topic's partition.
    pub async fn connect(&self) -> Result<(Connection, Partition), TopicFailure> {
        let mut client = Client::new(self.dialer.clone(), &self.bootstrap);
        let new = self.may_create.then_some(&self.topic);
        let leader = client.leader(&self.topic.name, 0, new).await;
        let leader = leader.map_err(|error| self.failure(error))?;
        self.require_one_partition(leader.partitions)?;
        Ok((leader.connection, leader.partition))
    }

    /// Fails if partitions have been added to the topic since the connection was made.
    pub async fn check_partitions(&self, leader: &mut Connection) -> Result<(), TopicFailure> {
        let names = std::slice::from_ref(&self.topic.name);
        let answer = control::fetch_metadata(leader, names, false).await;
        let topics = answer.map_err(|error| self.connect_failure(&error))?.topics;
        self.require_one_partition(topics.first().map_or(0, |it| it.partitions.len()))
    }

    fn require_one_partition(&self, partitions: usize) -> Result<(), TopicFailure> {
        let name = &self.topic.name;
        match partitions {
            0 | 1 => Ok(()),
            count => Err(TopicFailure::new(
                format!("{name} has {count} partitions at central, and must have one"),
                "create it again with one partition, or name another topic",
            )),
        }
    }

    fn connect_failure(&self, error: &ConnectError) -> TopicFailure {
        let label = self.dialer.label();
        TopicFailure {
            code: Some(error.alarm_code()),
            is_denied: error.is_denied,
            unanswered: Some(Box::new(error.clone())),
            ..TopicFailure::new(error.describe(label), error.hint_for(label))
        }
    }

    pub fn failure(&self, error: CallError) -> TopicFailure {
        TopicFailure {
            is_denied: error.is_denied(),
            ..self.describe(error)
        }
    }

    fn describe(&self, error: CallError) -> TopicFailure {
        let name = &self.topic.name;
        match error {
            CallError::Connect(error) => self.connect_failure(&error),
            CallError::NotCreated(why, _) => TopicFailure::new(why, self.if_missing),
            CallError::Refused(_, ErrorCode::TOPIC_AUTHORIZATION_FAILED) => TopicFailure::new(
                format!("central refuses our user the topic {name}"),
                format!("grant it {} on this topic", self.rights),
            ),
            CallError::Refused(_, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                TopicFailure::new(format!("central has no topic {name}"), self.if_missing)
            }
            CallError::Refused(api, code) => TopicFailure::new(
                format!("central refuses {api:?} for {name}: {code}"),
                "look at the brokers and their logs",
            ),
        }
    }
}
