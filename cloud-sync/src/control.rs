//! Sends control queries to the cluster over one connection to any reachable broker.
//!
//! This module translates a [`Control`] query from the forwarder's core into Kafka requests, and
//! translates the responses back. Error codes are passed to the core unchanged, and [`turns`]
//! chooses the broker.

mod configs;
mod create;
pub(crate) mod turns;

use std::time::Duration;

use base::background::BoxFuture;
use kafka_wire::protocol::{
    InitProducerIdRequest, KafkaString, MetadataRequest, MetadataRequestTopic, MetadataResponse,
    MetadataResponsePartition,
};
use uplink::{ConnectError, Stage};

pub(crate) use self::{configs::settings, create::validate};
use crate::{
    call::{CallError, call},
    config::split_host_port,
    connection::{Connection, Dialer},
    control::turns::{Address, BrokerOrder},
    forwarder::{
        outcome::NOT_CONTROLLER,
        types::{Broker, Control, ControlAnswer, Identity, Leader, Metadata, TopicMetadata},
    },
};

/// The connection for queries.
pub(crate) struct ControlLink {
    pub turns: BrokerOrder,
    pub connection: Option<(Address, Connection)>,
}

impl ControlLink {
    pub fn new(bootstrap: &[String]) -> Self {
        // An invalid address was already rejected when the configuration was loaded.
        let addresses = bootstrap.iter().filter_map(|at| split_host_port(at).ok());
        Self {
            turns: BrokerOrder::new(addresses.collect()),
            connection: None,
        }
    }

    /// Sends a query. If a reused connection turns out to be broken, reconnects and retries once.
    pub async fn ask(&mut self, dialer: &Dialer, query: &Control) -> ControlAnswer {
        let at = self.connection.as_ref().map(|(at, _)| at);
        if !self.turns.handle_query(query, at) {
            self.connection = None;
        }
        let reused = self.connection.is_some();
        let mut answer = self.try_ask(dialer, query).await;
        if reused && matches!(&answer, Err(error) if error.stage == Stage::Broken) {
            answer = self.try_ask(dialer, query).await;
        }
        if let Ok(ControlAnswer::Created(created)) = &answer
            && created
                .iter()
                .any(|topic| topic.error_code == NOT_CONTROLLER)
            && let Some(at) = self.turns.controller()
            && let Ok(connection) = dialer.dial(&at.0, at.1).await
        {
            self.connection = Some((at, connection));
            answer = self.try_ask(dialer, query).await;
        }
        answer.unwrap_or_else(ControlAnswer::Failed)
    }

    /// Returns the open connection, or a new one, for requests that `Control` does not cover.
    pub async fn connection(&mut self, dialer: &Dialer) -> Result<&mut Connection, ConnectError> {
        let connected = match self.connection.take() {
            Some(connected) => connected,
            None => self.dial(dialer).await?,
        };
        Ok(&mut self.connection.insert(connected).1)
    }

    fn try_ask<'a>(
        &'a mut self,
        dialer: &'a Dialer,
        query: &'a Control,
    ) -> BoxFuture<'a, Result<ControlAnswer, ConnectError>> {
        Box::pin(async move {
            let (at, mut connection) = match self.connection.take() {
                Some(connected) => connected,
                None => self.dial(dialer).await?,
            };
            let answer = send_query(&mut connection, query, self.turns.brokers()).await;
            match &answer {
                Ok(answer) => {
                    self.turns.handle_answer(&at, answer);
                    self.connection = Some((at, connection));
                }
                Err(_) => self.turns.handle_failure(&at),
            }
            answer
        })
    }

    /// Connects to the first broker that responds. If none does, returns the error of the attempt
    /// that got furthest. A refused login ends the round, because each try costs kilobytes and the
    /// brokers of a cluster share their users. The next round begins with the next broker.
    async fn dial(&mut self, dialer: &Dialer) -> Result<(Address, Connection), ConnectError> {
        let mut failure: Option<ConnectError> = None;
        for at in self.turns.order() {
            // Mark the broker as failed in advance, because a timeout may cancel this future while
            // the broker hangs.
            self.turns.handle_failure(&at);
            let error = match dialer.dial(&at.0, at.1).await {
                Ok(connection) => return Ok((at, connection)),
                Err(error) if self.turns.is_advertised(&at) => error.advertised(),
                Err(error) => error,
            };
            if error.is_denied {
                return Err(error);
            }
            if failure
                .as_ref()
                .is_none_or(|best| best.is_early() && !error.is_early())
            {
                failure = Some(error);
            }
        }
        Err(failure.unwrap_or_else(|| ConnectError::new(Stage::Dns, "", "no bootstrap address")))
    }
}

async fn send_query(
    connection: &mut Connection,
    query: &Control,
    brokers: usize,
) -> Result<ControlAnswer, ConnectError> {
    match query {
        Control::Metadata { topics, .. } => metadata(connection, topics).await,
        Control::InitProducerId => match producer_id(connection, None).await {
            Ok(identity) => Ok(ControlAnswer::ProducerId(Ok(identity))),
            Err(CallError::Connect(error)) => Err(error),
            Err(refusal) => Ok(ControlAnswer::ProducerId(Err(refusal.code().0))),
        },
        Control::CreateTopics { topics } => create::create(connection, topics, brokers)
            .await
            .map(ControlAnswer::Created),
        Control::DescribeConfigs { topics } => configs::limits(connection, topics)
            .await
            .map(ControlAnswer::Configs),
    }
}

/// Asks for the brokers and these topics, and creates none.
pub(crate) async fn fetch_metadata(
    connection: &mut Connection,
    topics: &[String],
    with_rights: bool,
) -> Result<MetadataResponse, ConnectError> {
    let version = connection.version::<MetadataRequest>(12)?;
    let mut request = metadata_request(topics);
    request.include_topic_authorized_operations = with_rights && version >= 8;
    connection.call(version, &request).await
}

pub(crate) fn metadata_request(topics: &[String]) -> MetadataRequest {
    let named = topics
        .iter()
        .map(|name| MetadataRequestTopic::default().with_name(Some(name.clone().into())));
    MetadataRequest::default()
        .with_topics(Some(named.collect()))
        .with_allow_auto_topic_creation(false)
}

async fn metadata(
    connection: &mut Connection,
    topics: &[String],
) -> Result<ControlAnswer, ConnectError> {
    let answer = fetch_metadata(connection, topics, false).await?;
    // Top-level errors are rare (version 13 on); a cluster without brokers cannot be used.
    if answer.brokers.is_empty() {
        let reason = "the cluster names no brokers".to_owned();
        return Err(ConnectError::new(
            Stage::Protocol,
            &connection.address,
            reason,
        ));
    }
    Ok(ControlAnswer::Metadata(convert_metadata(answer)))
}

fn convert_metadata(answer: MetadataResponse) -> Metadata {
    let broker = |b: kafka_wire::protocol::MetadataResponseBroker| {
        Some(Broker {
            node: b.node_id,
            host: b.host.to_string(),
            port: u16::try_from(b.port).ok()?,
        })
    };
    let alive: Vec<i32> = answer.brokers.iter().map(|b| b.node_id).collect();
    let topic = |t: kafka_wire::protocol::MetadataResponseTopic| {
        let leaders = t.partitions.iter().filter_map(|p| {
            Some(Leader {
                partition: u32::try_from(p.partition_index).ok()?,
                node: (p.leader_id >= 0).then_some(p.leader_id),
                in_sync: p.isr_nodes.len(),
                missing: missing(p, &alive),
            })
        });
        Some(TopicMetadata {
            name: t.name?.to_string(),
            id: t.topic_id,
            error_code: t.error_code,
            leaders: leaders.collect(),
        })
    };
    Metadata {
        cluster_id: answer.cluster_id.map(|id| id.to_string()),
        brokers: answer.brokers.into_iter().filter_map(broker).collect(),
        controller: (answer.controller_id >= 0).then_some(answer.controller_id),
        topics: answer.topics.into_iter().filter_map(topic).collect(),
    }
}

/// Returns the brokers whose replicas are out of sync or offline. The ISR alone is not enough,
/// because a partition's last replica stays in it even when its broker is down.
fn missing(partition: &MetadataResponsePartition, alive: &[i32]) -> Vec<i32> {
    let serves = |node: &i32| partition.isr_nodes.contains(node) && alive.contains(node);
    let replicas = partition.replica_nodes.iter().copied();
    replicas.filter(|node| !serves(node)).collect()
}

/// Requests a producer id. A transactional producer passes its transactional id and transaction
/// timeout.
pub(crate) async fn producer_id(
    connection: &mut Connection,
    transactions: Option<(&KafkaString, Duration)>,
) -> Result<Identity, CallError> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(transactions.map(|it| it.0.clone()))
        .with_transaction_timeout_ms(transactions.map_or(i32::MAX, |it| it.1.as_millis() as i32))
        .with_producer_id(-1)
        .with_producer_epoch(-1);
    let granted = call(connection, 4, &request, |answer| answer.error_code).await?;
    Ok(Identity {
        producer_id: granted.producer_id,
        epoch: granted.producer_epoch,
    })
}

#[cfg(test)]
mod tests;
