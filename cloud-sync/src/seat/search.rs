//! Finds the brokers that have a say in a site's line, and creates the topic where it is missing.
//!
//! Part of [`Seat`]; what it finds serves all questions until one fails.

use std::time::{Duration, Instant};

use edge_site::CleanupPolicy;
use kafka_wire::protocol::{ApiKey, ErrorCode};

use super::{Seat, SeatError, TOPIC};
use crate::{
    call::CallError,
    control::{ControlLink, turns::Address},
    coordinator,
    fetch::Partition,
    forwarder::{
        outcome::{NONE, TOPIC_ALREADY_EXISTS, UNKNOWN_TOPIC_OR_PARTITION, not_created},
        types::{Control, ControlAnswer, CreateAnswer, NewTopic},
    },
    remote_topic::first_partition,
};

/// Brokers that shall have the topic, whatever the cluster's default is: a line that is lost may
/// name two.
const COPIES: i16 = 3;
/// A new topic has a leader after so long.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(3);
const LEADER_PAUSE: Duration = Duration::from_millis(50);
const CREATE_IT: &str = "create it there, with one partition and cleanup.policy=compact";

/// The brokers that have a say in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Place {
    pub coordinator: Address,
    pub leader: Address,
    pub partition: Partition,
}

impl Seat {
    /// Asks the brokers of the configuration, beginning with another one each time: one that hangs
    /// takes all the time there is.
    pub(super) async fn search(&self, number: usize) -> Result<Place, SeatError> {
        let mut bootstrap = self.bootstrap.clone();
        let first = number % bootstrap.len().max(1);
        bootstrap.rotate_left(first);
        let mut control = ControlLink::new(&bootstrap);
        let (leader, partition) = self.leader(&mut control).await?;
        let any = control.connection(&self.dialer).await?;
        let coordinator = coordinator::find(any, &self.transactional_id).await?;
        Ok(Place {
            coordinator,
            leader,
            partition,
        })
    }

    /// The broker that leads the partition. A missing topic is created.
    async fn leader(&self, control: &mut ControlLink) -> Result<(Address, Partition), SeatError> {
        let mut found = self.locate(control).await?;
        if matches!(found, Err(UNKNOWN_TOPIC_OR_PARTITION)) {
            self.create(control).await?;
            let until = Instant::now() + LEADER_WAIT_MAX;
            while found.is_err() && Instant::now() < until {
                smol::Timer::after(LEADER_PAUSE).await;
                found = self.locate(control).await?;
            }
        }
        found.map_err(|code| CallError::Refused(ApiKey::Metadata, ErrorCode(code)).into())
    }

    async fn locate(
        &self,
        control: &mut ControlLink,
    ) -> Result<Result<(Address, Partition), i16>, SeatError> {
        let question = Control::Metadata {
            topics: vec![TOPIC.to_owned()],
            elsewhere: false,
            silent: Vec::new(),
        };
        match control.ask(&self.dialer, &question).await {
            ControlAnswer::Metadata(metadata) => Ok(first_partition(&metadata)),
            answer => Err(failed(answer)),
        }
    }

    async fn create(&self, control: &mut ControlLink) -> Result<(), SeatError> {
        if !self.creates_topics {
            let reason =
                format!("central has no topic {TOPIC}, and central.create_topics is false");
            return Err(SeatError::refused(reason, CREATE_IT));
        }
        let topic = NewTopic {
            copies: Some(COPIES),
            ..NewTopic::single(TOPIC, CleanupPolicy::Compact, &[])
        };
        let topics = vec![topic];
        let question = Control::CreateTopics { topics };
        match control.ask(&self.dialer, &question).await {
            ControlAnswer::Created(answers) => answers.iter().try_for_each(created),
            answer => Err(failed(answer)),
        }
    }
}

fn created(answer: &CreateAnswer) -> Result<(), SeatError> {
    match answer.error_code {
        // The other gateway may have been quicker.
        NONE | TOPIC_ALREADY_EXISTS => Ok(()),
        code => {
            let reason = not_created(code, answer.error_message.as_deref(), TOPIC);
            Err(SeatError::refused(reason, CREATE_IT))
        }
    }
}

fn failed(answer: ControlAnswer) -> SeatError {
    match answer {
        ControlAnswer::Failed(error) => error.into(),
        other => SeatError::ForNow(format!("central answers something else: {other:?}")),
    }
}

/// A topic that is not compacted forgets the line of a site where nothing changes for long.
pub(super) fn check_policy(policy: Option<&str>) -> Result<(), SeatError> {
    match policy {
        // Central need not tell it to everybody.
        None | Some("compact") => Ok(()),
        Some(other) => Err(SeatError::refused(
            format!("central would forget who goes on alone: {TOPIC} has cleanup.policy={other}"),
            "set cleanup.policy=compact for this topic there",
        )),
    }
}
