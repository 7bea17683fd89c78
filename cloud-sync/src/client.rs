//! The Kafka client for everything except the forwarder, which has its own metadata and pipelines.
//!
//! The client lends out a connection to the leader of a partition, and the caller returns it after
//! a successful request. An error or a dropped future therefore closes the connection. Metadata is
//! refreshed for each new connection, because the leader, the topic or the whole cluster may have
//! changed.

use std::time::Duration;

use base::background::BoxFuture;
use kafka_wire::protocol::{ApiKey, ErrorCode};
use uplink::ConnectError;

use crate::{
    call::CallError,
    connection::{Connection, Dialer},
    control::{ControlLink, turns::Address},
    fetch::Partition,
    forwarder::{
        outcome::{
            LEADER_NOT_AVAILABLE, NONE, TOPIC_ALREADY_EXISTS, UNKNOWN_TOPIC_OR_PARTITION,
            not_created,
        },
        types::{Control, ControlAnswer, Metadata, NewTopic},
    },
};

/// How often, and at what interval, a new topic's metadata is polled until it has a leader.
const LEADER_TRIES: usize = 30;
const LEADER_PAUSE: Duration = Duration::from_millis(100);

/// The connections to one cluster.
pub(crate) struct Client {
    pub dialer: Dialer,
    control: ControlLink,
    /// The metadata of the brokers and of the most recently requested topic.
    metadata: Metadata,
    /// Connections that were given back, at most one for each broker.
    idle: Vec<(Address, Connection)>,
}

/// A connection to the broker that leads a partition.
pub(crate) struct Leader {
    pub connection: Connection,
    pub partition: Partition,
    /// The number of partitions of its topic.
    pub partitions: usize,
    address: Address,
}

impl Client {
    /// Creates a client without connecting.
    pub fn new(dialer: Dialer, bootstrap: &[String]) -> Self {
        Self {
            dialer,
            control: ControlLink::new(bootstrap),
            metadata: Metadata::default(),
            idle: Vec::new(),
        }
    }

    /// A connection to whichever broker answers.
    pub async fn any(&mut self) -> Result<&mut Connection, ConnectError> {
        self.control.connection(&self.dialer).await
    }

    /// Connects to the leader of a partition. If central lacks the topic and `new` is given, the
    /// topic is created first.
    pub fn leader<'a>(
        &'a mut self,
        topic: &'a str,
        index: u32,
        new: Option<&'a NewTopic>,
    ) -> BoxFuture<'a, Result<Leader, CallError>> {
        Box::pin(async move {
            let cached_address = locate(&self.metadata, topic, index).ok().map(|it| it.0);
            if !self
                .idle
                .iter()
                .any(|(address, _)| Some(address) == cached_address.as_ref())
            {
                self.refresh_metadata(topic, index, new).await?;
            }
            let refused = |code| CallError::Refused(ApiKey::Metadata, ErrorCode(code));
            let (address, partition) = locate(&self.metadata, topic, index).map_err(refused)?;
            let connection = match self.idle.iter().position(|it| it.0 == address) {
                Some(idle_index) => self.idle.remove(idle_index).1,
                None => (self.dialer.dial(&address.0, address.1).await)
                    .map_err(ConnectError::advertised)?,
            };
            Ok(Leader {
                connection,
                partition,
                partitions: self.metadata.topics.iter().map(|it| it.leaders.len()).sum(),
                address,
            })
        })
    }

    /// Returns a working connection to the pool. Its broker is asked first from now on.
    pub fn keep(&mut self, leader: Leader) {
        self.control.turns.handle_success(&leader.address);
        self.idle.push((leader.address, leader.connection));
    }

    /// Closes all connections.
    pub fn close(&mut self) {
        self.control.connection = None;
        self.idle.clear();
    }

    async fn refresh_metadata(
        &mut self,
        topic: &str,
        index: u32,
        new: Option<&NewTopic>,
    ) -> Result<(), CallError> {
        let query = Control::Metadata {
            topics: vec![topic.to_owned()],
            switch_broker: false,
            silent: Vec::new(),
        };
        for tries in 0..=LEADER_TRIES {
            self.ask(&query).await?;
            match (locate(&self.metadata, topic, index), new) {
                (Err(_), _) if tries > 0 => {}
                (Err(UNKNOWN_TOPIC_OR_PARTITION), Some(new)) => {
                    let topics = vec![new.clone()];
                    self.ask(&Control::CreateTopics { topics }).await?;
                }
                _ => break,
            }
            smol::Timer::after(LEADER_PAUSE).await;
        }
        Ok(())
    }

    /// Sends a Metadata or CreateTopics request to any broker, on an idle connection if there is
    /// one.
    async fn ask(&mut self, query: &Control) -> Result<(), CallError> {
        let control = &mut self.control;
        control.connection = control.connection.take().or_else(|| self.idle.pop());
        let answer = control.ask(&self.dialer, query).await;
        if let Some((address, connection)) = control.connection.take() {
            // Count the broker as failed until a leader has proved to work. A broker that is cut
            // off from its cluster keeps naming a leader that no longer works.
            control.turns.handle_failure(&address);
            self.idle.retain(|it| it.0 != address);
            self.idle.push((address, connection));
        }
        match answer {
            ControlAnswer::Failed(error) => return Err(error.into()),
            ControlAnswer::Metadata(metadata) => self.metadata = metadata,
            ControlAnswer::Created(answers) => {
                // Another gateway may have been quicker.
                let exists = |code| [NONE, TOPIC_ALREADY_EXISTS].contains(&code);
                if let Some(it) = answers.iter().find(|it| !exists(it.error_code)) {
                    let why = not_created(it.error_code, it.error_message.as_deref(), &it.name);
                    return Err(CallError::NotCreated(why, ErrorCode(it.error_code)));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// The leader of a partition, or the code that says why there is none.
fn locate(metadata: &Metadata, topic: &str, index: u32) -> Result<(Address, Partition), i16> {
    let topic = metadata.topics.iter().find(|it| it.name == topic);
    let topic = topic.ok_or(UNKNOWN_TOPIC_OR_PARTITION)?;
    if topic.error_code != NONE {
        return Err(topic.error_code);
    }
    let leader = topic.leaders.iter().find(|it| it.partition == index);
    let node = leader.ok_or(UNKNOWN_TOPIC_OR_PARTITION)?.node;
    let broker = metadata.brokers.iter().find(|it| Some(it.node) == node);
    let broker = broker.ok_or(LEADER_NOT_AVAILABLE)?;
    let partition = Partition {
        topic: topic.name.clone(),
        topic_id: topic.id,
        index: index as i32,
        cluster_id: metadata.cluster_id.clone(),
    };
    Ok(((broker.host.clone(), broker.port), partition))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::forwarder::types::{self, Broker, TopicMetadata};

    #[test]
    fn a_leader_is_a_broker_that_the_cluster_names() {
        let found = |error_code, node, index| {
            let mut metadata = Metadata::default();
            metadata.brokers.push(Broker {
                node: 4,
                host: "b4".into(),
                port: 9092,
            });
            metadata.topics.push(TopicMetadata {
                name: "t".into(),
                id: Default::default(),
                error_code,
                leaders: vec![types::Leader {
                    partition: 0,
                    node,
                    in_sync: 1,
                    missing: Vec::new(),
                }],
            });
            locate(&metadata, "t", index).map(|it| it.0)
        };
        assert_eq!(found(0, Some(4), 0), Ok(("b4".into(), 9092)));
        assert_eq!(found(0, Some(4), 1), Err(UNKNOWN_TOPIC_OR_PARTITION));
        assert_eq!(found(0, None, 0), Err(LEADER_NOT_AVAILABLE));
        assert_eq!(found(0, Some(5), 0), Err(LEADER_NOT_AVAILABLE));
        assert_eq!(found(29, None, 0), Err(29));
    }
}
