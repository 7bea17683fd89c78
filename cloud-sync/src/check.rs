//! Checks every step needed to forward to a Kafka cluster, without writing any record to it.
//!
//! The check needs no running site. This module connects and sends the requests, and [`topic`]
//! evaluates what central reports about each topic.

mod own;
mod topic;

use std::sync::Arc;

use base::background;
use edge_site::TopicConfig;
use kafka_wire::protocol::ErrorCode;
use uplink::{
    ConnectError, Guarantee, Label, Meter, Stage,
    check::{Check, Outcome, Step},
};

use self::topic::{Role, TopicCheck};
use crate::{
    call::CallError,
    config::{CentralConfig, split_host_port},
    connection::{Connection, Dialer},
    control::{self, turns::Address},
    describe::{Cluster, Grants, describe},
    forwarder::{
        outcome::forbids_idempotence,
        types::{CreateAnswer, NewTopic},
    },
    mapping::TopicTemplate,
};

/// The maximum number of concurrent connection attempts.
const DIALS_MAX: usize = 8;
/// The maximum number of topics in one CreateTopics request.
const CREATIONS_MAX: usize = 100;
/// The name of the step that requests a producer id.
const PRODUCER_ID: &str = "producer id";

/// A topic of the site that the uplink would forward.
#[derive(Debug, Clone)]
pub struct CheckedTopic {
    /// The topic's local name.
    pub name: String,
    /// The number of its partitions.
    pub partitions: u32,
    /// The topic's settings.
    pub config: TopicConfig,
    /// The size to which its `max.message.bytes` grows when a larger message arrives.
    pub grown_limit: u32,
}

impl CheckedTopic {
    /// A topic with these properties.
    pub fn new(name: &str, partitions: u32, config: TopicConfig) -> Self {
        let name = name.to_owned();
        Self {
            name,
            partitions,
            grown_limit: config.max_message_bytes,
            config,
        }
    }
}

/// Checks the Kafka uplink `name` of the site `site_name`, which would forward `topics`.
/// `referee` is set if the site uses `central` as its referee.
/// It is the outcome to report for a problem that would stop the referee from working.
pub async fn check(
    config: &CentralConfig,
    name: &str,
    site_name: &str,
    topics: &[CheckedTopic],
    referee: Option<Outcome>,
) -> Check {
    let label = Label::kafka(name);
    let dialer = Dialer::new(label.clone(), config, Arc::<Meter>::default());
    let mut checker = Checker {
        config,
        label,
        dialer: Arc::new(dialer),
        referee: referee.filter(|_| name == edge_site::CENTRAL),
        check: Check::default(),
    };
    if let Some(mut any_broker) = checker.bootstrap().await
        && let Err(error) = checker.cluster(&mut any_broker, site_name, topics).await
    {
        checker.push_metadata_failure(&error);
    }
    checker.check
}

struct Checker<'a> {
    config: &'a CentralConfig,
    label: Label,
    dialer: Arc<Dialer>,
    referee: Option<Outcome>,
    check: Check,
}

/// A topic that the gateway needs at central.
struct RequiredTopic {
    /// The topic's name at central.
    name: String,
    local: CheckedTopic,
    role: Role,
}

impl Checker<'_> {
    /// Connects to every bootstrap address. One that answers is enough.
    async fn bootstrap(&mut self) -> Option<Connection> {
        let addresses = self.config.bootstrap.iter();
        let addresses: Vec<_> = addresses
            .filter_map(|at| split_host_port(at).ok())
            .collect();
        let dialed = self.dial_all(&addresses).await;
        let is_reachable = dialed.iter().any(Result::is_ok);
        let (transport, login) = (self.dialer.transport(), self.config.sasl.describe());
        let (label, login) = (&self.label, login.as_deref());
        let mut first = None;
        for ((host, port), dialed) in addresses.iter().zip(dialed) {
            match dialed {
                Ok(_) if first.is_some() => {}
                Ok(connection) => {
                    self.check.push_dial(transport, (host, *port), login, None);
                    first = Some(connection);
                }
                Err(error) if is_reachable => {
                    let mut step = Step::of_error("bootstrap", &error, label);
                    step.outcome = Outcome::Warning;
                    self.check.push(step);
                }
                Err(error) => (self.check).push_dial(transport, (host, *port), login, Some(&error)),
            }
        }
        first
    }

    async fn dial_all(&self, addresses: &[Address]) -> Vec<Result<Connection, ConnectError>> {
        let dial = |(host, port): Address| {
            let dialer = self.dialer.clone();
            background::spawn(async move { dialer.dial(&host, port).await })
        };
        let mut dialed = Vec::new();
        for chunk in addresses.chunks(DIALS_MAX) {
            let tasks: Vec<_> = chunk.iter().cloned().map(dial).collect();
            for task in tasks {
                dialed.push(task.await);
            }
        }
        dialed
    }

    /// Runs the steps that follow the login.
    async fn cluster(
        &mut self,
        any_broker: &mut Connection,
        site_name: &str,
        topics: &[CheckedTopic],
    ) -> Result<(), ConnectError> {
        let mut topics = self.central_names(site_name, topics);
        topics.append(&mut self.own_topics(site_name));
        let names: Vec<_> = topics.iter().map(|it| it.name.clone()).collect();
        let cluster = describe(any_broker, &names).await?;
        let grants = Grants::learn(any_broker, self.config).await?;
        let mut brokers = self.brokers(&cluster).await;
        let producer = self.producer_id(any_broker, &grants).await?;
        let can_send = !brokers.is_empty() && producer != Outcome::Failed;
        let controller = brokers.iter_mut().find(|it| it.0 == cluster.controller);
        let controller = controller.map_or(&mut *any_broker, |it| &mut it.1);
        let creations = self.creations(controller, &cluster, &topics).await?;
        let mut checks = Vec::new();
        for RequiredTopic { name, local, role } in &topics {
            let central = cluster.topics.get(name).cloned().unwrap_or_default();
            let mut check = TopicCheck::new(self.config, &self.label, &grants, local, name);
            check.role = *role;
            check.judge(&central, creations.iter().find(|it| it.name == *name));
            if *role == Role::Forwarded {
                checks.push((check.is_blocked, check.lacks_read));
            }
            self.check.steps.extend(check.steps);
        }
        let is_blocked = !checks.is_empty() && checks.iter().all(|(is_blocked, _)| *is_blocked);
        let lacks_read = checks.iter().any(|(_, lacks_read)| *lacks_read);
        let guarantee = self.guarantee(producer == Outcome::Ok, lacks_read);
        self.check.guarantee = (can_send && !is_blocked).then_some(guarantee);
        if let Some(severity) = self.referee.filter(|_| can_send) {
            let step = self.transactions(any_broker, &grants, severity).await;
            self.check.push(step);
        }
        Ok(())
    }

    /// Resolves each topic's name at central. Adds a failed step for a topic that has no valid
    /// name.
    fn central_names(&mut self, site_name: &str, topics: &[CheckedTopic]) -> Vec<RequiredTopic> {
        let template = TopicTemplate::parse(&self.config.topic).map_err(|error| error.reason);
        let mut named = Vec::new();
        for topic in topics {
            match (template.clone()).and_then(|it| it.fill(&topic.name, site_name)) {
                Ok(name) => named.push(RequiredTopic {
                    name,
                    local: topic.clone(),
                    role: Role::Forwarded,
                }),
                Err(why) => {
                    let step = Step::failed(format!("topic {}", topic.name), why);
                    let fix = format!("change {} or site.name", self.label.key("topic"));
                    self.check.push(step.fix(fix));
                }
            }
        }
        named
    }

    /// Connects to each broker at the address that it advertises; returns those that answer.
    async fn brokers(&mut self, cluster: &Cluster) -> Vec<(i32, Connection)> {
        if cluster.brokers.is_empty() {
            let step = Step::failed("brokers", "the cluster names no brokers");
            self.check
                .push(step.fix("look at the brokers and their logs"));
        }
        let addresses: Vec<_> = cluster.brokers.values().cloned().collect();
        let mut connections = Vec::new();
        for (node, dialed) in cluster.brokers.keys().zip(self.dial_all(&addresses).await) {
            let name = format!("broker {node}");
            match dialed {
                Ok(connection) => {
                    let detail = format!("answers at its advertised {}", connection.address);
                    self.check.push(Step::ok(name, detail));
                    connections.push((*node, connection));
                }
                Err(error) => {
                    let step = Step::of_error(name, &error.advertised(), &self.label);
                    self.check.push(step);
                }
            }
        }
        connections
    }

    /// Requests a producer id. A warning means that the forwarder would send without one, and a
    /// failure means that it could not send at all.
    async fn producer_id(
        &mut self,
        any_broker: &mut Connection,
        grants: &Grants,
    ) -> Result<Outcome, ConnectError> {
        let step = match control::producer_id(any_broker, None).await {
            Ok(_) => Step::ok(PRODUCER_ID, "the cluster allows idempotent producers"),
            Err(CallError::Connect(error)) => return Err(error),
            Err(refusal) => {
                let code = refusal.code();
                let fixes = grants.for_producer_id(code);
                fixes.into_iter().fold(without_producer_id(code), Step::fix)
            }
        };
        let outcome = step.outcome;
        self.check.push(step);
        Ok(outcome)
    }

    /// Checks whether central would create the missing topics, using validate-only requests.
    async fn creations(
        &self,
        controller: &mut Connection,
        cluster: &Cluster,
        topics: &[RequiredTopic],
    ) -> Result<Vec<CreateAnswer>, ConnectError> {
        let mut absent = Vec::new();
        for RequiredTopic { name, local, .. } in topics.iter().filter(|_| self.config.create_topics)
        {
            let error = cluster.topics.get(name).map(|topic| topic.error());
            if error == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
                absent.push(NewTopic {
                    partitions: local.partitions,
                    ..NewTopic::single(name, local.config.cleanup_policy, &[])
                });
            }
        }
        let mut creations = Vec::new();
        for chunk in absent.chunks(CREATIONS_MAX) {
            creations.extend(control::validate(controller, chunk, cluster.brokers.len()).await?);
        }
        Ok(creations)
    }

    fn guarantee(&self, is_idempotent: bool, lacks_read: bool) -> String {
        match self.config.guarantee {
            _ if !is_idempotent => Guarantee::AtLeastOnceWithoutIdempotence.to_string(),
            Guarantee::ExactlyOnce if lacks_read => {
                "exactly-once, but without Read a crash can store the newest batches twice".into()
            }
            delivery => delivery.to_string(),
        }
    }

    /// Adds a failed metadata step. A broker that wants a login answers ApiVersions, and closes at
    /// the next request.
    fn push_metadata_failure(&mut self, error: &ConnectError) {
        let mut step = Step::of_error("metadata", error, &self.label);
        if error.stage == Stage::Broken && self.config.sasl.user.is_empty() {
            let key = self.label.key("sasl.mechanism");
            let fix = format!("if this listener needs a login, set {key}, user and password_file");
            step.fixes.insert(0, fix);
        }
        self.check.push(step);
    }
}

/// Classifies the refusal of a producer id in the same way as the forwarder.
fn without_producer_id(code: ErrorCode) -> Step {
    match forbids_idempotence(code.0) {
        true => Step::warning(
            PRODUCER_ID,
            format!("refused, so retries can repeat: {code}"),
        ),
        false => Step::failed(
            PRODUCER_ID,
            format!("the cluster cannot give one now: {code}"),
        )
        .fix("look at the brokers and their logs, and check again"),
    }
}

#[cfg(test)]
mod tests {
    use super::{ErrorCode, Outcome, without_producer_id};

    #[test]
    fn only_a_refusal_after_which_the_forwarder_goes_on_is_a_warning() {
        for (code, outcome) in [
            (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, Outcome::Warning),
            (ErrorCode::UNSUPPORTED_VERSION, Outcome::Warning),
            (ErrorCode::COORDINATOR_NOT_AVAILABLE, Outcome::Failed),
            (ErrorCode::UNKNOWN_SERVER_ERROR, Outcome::Failed),
        ] {
            assert_eq!(without_producer_id(code).outcome, outcome, "{code}");
        }
    }
}
