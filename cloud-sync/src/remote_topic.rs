//! A topic at central with one partition, which the gateways use for themselves.
//!
//! It finds the leader, creates the topic where that is allowed, and puts failures into words.

use std::time::Duration;

use kafka_wire::protocol::{ApiKey, ErrorCode};

use crate::{
    call::CallError,
    connection::{Connection, Dialer},
    control::{self, ControlLink, turns::Address},
    error::ConnectError,
    fetch::Partition,
    forwarder::{
        outcome::{
            LEADER_NOT_AVAILABLE, NONE, TOPIC_ALREADY_EXISTS, UNKNOWN_TOPIC_OR_PARTITION,
            not_created,
        },
        types::{Control, ControlAnswer, Metadata, NewTopic},
    },
};

/// A new topic is asked for so often, with this pause, until it has a leader.
const LEADER_TRIES: usize = 30;
const LEADER_PAUSE: Duration = Duration::from_millis(100);

/// Why a topic at central cannot be read or written now.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicFailure {
    /// The cause, with its values.
    pub message: String,
    /// The remedy.
    pub hint: String,
    /// The alarm of a connection that failed; none if central answered.
    pub code: Option<&'static str>,
}

impl TopicFailure {
    pub(crate) fn new(message: impl Into<String>, hint: impl Into<String>) -> Self {
        let (message, hint) = (message.into(), hint.into());
        Self {
            message,
            hint,
            code: None,
        }
    }
}

pub(crate) struct RemoteTopic {
    pub dialer: Dialer,
    pub bootstrap: Vec<String>,
    /// Its name, and its settings if it has to be created.
    pub topic: NewTopic,
    pub may_create: bool,
    /// The rights that its user needs, and the remedy for a missing topic.
    pub rights: &'static str,
    pub if_missing: &'static str,
}

impl RemoteTopic {
    /// A connection to the leader of its partition.
    pub async fn connect(&self) -> Result<(Connection, Partition), TopicFailure> {
        let mut control = ControlLink::new(&self.bootstrap);
        let mut found = self.locate(&mut control).await?;
        if found == Err(UNKNOWN_TOPIC_OR_PARTITION) && self.may_create {
            self.create(&mut control).await?;
            for _ in 0..LEADER_TRIES {
                smol::Timer::after(LEADER_PAUSE).await;
                found = self.locate(&mut control).await?;
                if found.is_ok() {
                    break;
                }
            }
        }
        let refused = |code| self.failure(CallError::Refused(ApiKey::Metadata, ErrorCode(code)));
        let ((host, port), partition) = found.map_err(refused)?;
        let dialed = self.dialer.dial(&host, port).await;
        Ok((
            dialed.map_err(|it| self.failure(it.advertised().into()))?,
            partition,
        ))
    }

    /// The leader and the partition, or the code that says why there are none.
    async fn locate(
        &self,
        control: &mut ControlLink,
    ) -> Result<Result<(Address, Partition), i16>, TopicFailure> {
        let question = Control::Metadata {
            topics: vec![self.topic.name.clone()],
            elsewhere: false,
            silent: Vec::new(),
        };
        let answer = control.ask(&self.dialer, &question).await;
        Ok(first_partition(&self.with_one_partition(answer)?))
    }

    /// Fails if partitions have been added to the topic since the connection was made.
    pub async fn check_partitions(&self, leader: &mut Connection) -> Result<(), TopicFailure> {
        let answer = control::metadata(leader, std::slice::from_ref(&self.topic.name)).await;
        self.with_one_partition(answer.unwrap_or_else(ControlAnswer::Failed))
            .map(drop)
    }

    fn with_one_partition(&self, answer: ControlAnswer) -> Result<Metadata, TopicFailure> {
        let ControlAnswer::Metadata(metadata) = answer else {
            return Err(self.unanswered(answer));
        };
        let name = &self.topic.name;
        match metadata.topics.first().map_or(0, |it| it.leaders.len()) {
            0 | 1 => Ok(metadata),
            count => Err(TopicFailure::new(
                format!("{name} has {count} partitions at central, and must have one"),
                "create it again with one partition, or name another topic",
            )),
        }
    }

    async fn create(&self, control: &mut ControlLink) -> Result<(), TopicFailure> {
        let topics = vec![self.topic.clone()];
        let answers = match control
            .ask(&self.dialer, &Control::CreateTopics { topics })
            .await
        {
            ControlAnswer::Created(answers) => answers,
            answer => return Err(self.unanswered(answer)),
        };
        // Another gateway may have been quicker.
        let mut answers = answers.into_iter();
        let refusal = answers.find(|it| ![NONE, TOPIC_ALREADY_EXISTS].contains(&it.error_code));
        refusal.map_or(Ok(()), |it| {
            let message = not_created(it.error_code, it.error_message.as_deref(), &it.name);
            Err(TopicFailure::new(message, self.if_missing))
        })
    }

    fn unanswered(&self, answer: ControlAnswer) -> TopicFailure {
        match answer {
            ControlAnswer::Failed(error) => self.of_connection(&error),
            _ => TopicFailure::new("central answers something else", "look at the brokers"),
        }
    }

    fn of_connection(&self, error: &ConnectError) -> TopicFailure {
        let label = self.dialer.label();
        TopicFailure {
            code: Some(error.alarm_code()),
            ..TopicFailure::new(error.describe(label), error.hint_for(label))
        }
    }

    pub fn failure(&self, error: CallError) -> TopicFailure {
        let name = &self.topic.name;
        match error {
            CallError::Connect(error) => self.of_connection(&error),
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

/// The leader of partition 0 of the first topic, or the code that says why there is none.
pub(crate) fn first_partition(metadata: &Metadata) -> Result<(Address, Partition), i16> {
    let topic = metadata.topics.first().ok_or(UNKNOWN_TOPIC_OR_PARTITION)?;
    if topic.error_code != NONE {
        return Err(topic.error_code);
    }
    let leader = topic.leaders.iter().find(|leader| leader.partition == 0);
    let node = leader.and_then(|leader| leader.node);
    let broker = metadata.brokers.iter().find(|it| Some(it.node) == node);
    let broker = broker.ok_or(LEADER_NOT_AVAILABLE)?;
    let partition = Partition {
        topic: topic.name.clone(),
        topic_id: topic.id,
        index: 0,
    };
    Ok(((broker.host.clone(), broker.port), partition))
}
