//! Checks what the gateway needs at central besides forwarding: the command topic, the status topic
//! and the referee.

use std::time::Duration;

use edge_site::{CleanupPolicy, TopicConfig};
use kafka_wire::protocol::ErrorCode;
use uplink::check::{Outcome, Step};

use super::{CheckedTopic, Checker, RequiredTopic, topic::Role};
use crate::{
    call::{CallError, pause},
    connection::Connection,
    coordinator::{self, TransactionalProducer},
    describe::Grants,
    referee::{self, RefereeError},
};

/// The id has the prefix of the referee's ids and belongs to no site, so taking it fences no
/// gateway.
const TRANSACTIONAL_ID: &str = "edge.check.seat";
const TRANSACTION_MAX: Duration = Duration::from_secs(10);
/// A cluster that never had transactions takes a moment to choose their coordinators.
const TRIES_MAX: u32 = 4;
const PAUSE_MS_MIN: u64 = 250;
const PAUSE_MS_MAX: u64 = 1_000;

impl Checker<'_> {
    /// The topics that the gateway uses for itself.
    pub(super) fn own_topics(&mut self, site_name: &str) -> Vec<RequiredTopic> {
        let mut topics = Vec::new();
        let mut add = |name: &str, policy, role| {
            let mut local = CheckedTopic::new(name, 1, TopicConfig::default());
            local.config.cleanup_policy = policy;
            let name = name.to_owned();
            topics.push(RequiredTopic { name, local, role });
        };
        let commands = &self.config.commands;
        if commands.is_on() && site_name.is_empty() && commands.topic.contains("{site}") {
            let step = Step::warning("commands", "not checked: their topic needs the site's name");
            let fix = "set site.name, or check again while the gateway runs";
            self.check.push(step.fix(fix));
        } else if commands.is_on() {
            let name = commands.topic.replace("{site}", site_name);
            add(&name, CleanupPolicy::Delete, Role::Commands);
        }
        let status = &self.config.status_topic;
        if !status.is_empty() {
            add(status, CleanupPolicy::Compact, Role::Status);
        }
        if let Some(severity) = self.referee {
            add(
                referee::TOPIC,
                CleanupPolicy::Compact,
                Role::Referee(severity),
            );
        }
        topics
    }

    /// Checks that central allows our user the transactions that the referee needs. A failure is
    /// reported with the outcome `severity`.
    pub(super) async fn transactions(
        &self,
        any_broker: &mut Connection,
        grants: &Grants,
        severity: Outcome,
    ) -> Step {
        let mut failures = 0;
        let error = loop {
            let Err(error) = self.take_id(any_broker).await else {
                return Step::ok("referee", "the cluster allows the transactions of a pair");
            };
            failures += 1;
            let is_retriable = matches!(error, CallError::Refused(_, code) if code.retriable());
            if failures == TRIES_MAX || !is_retriable {
                break error;
            }
            pause(PAUSE_MS_MIN, PAUSE_MS_MAX, failures).await;
        };
        let lacks_right = error.code() == ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
        let grant = grants.for_referee().filter(|_| lacks_right);
        let error = RefereeError::from(error);
        let detail = format!("a pair of gateways cannot fail over: {error}");
        Step::new(severity, "referee", detail)
            .fix(grant.unwrap_or_else(|| error.hint()))
            .fix("or set site.referee to the address of an edge-broker referee, or to \"none\"")
    }

    async fn take_id(
        &self,
        any_broker: &mut Connection,
    ) -> Result<TransactionalProducer, CallError> {
        let (host, port) = coordinator::find(any_broker, TRANSACTIONAL_ID).await?;
        let coordinator = self.dialer.dial(&host, port).await?;
        TransactionalProducer::take_over(coordinator, TRANSACTIONAL_ID, TRANSACTION_MAX).await
    }
}
