//! Fetches commands from the site's command topic at central, and turns them into messages for
//! devices.
//!
//! ```text
//! central ─ fetch ─▶ judge ─▶ one frame: the messages, their receipts, and the cursor's move
//! ```
//! Only the site's leader fetches, without a consumer group and on a dedicated connection. The log
//! accepts a frame only if it continues from the cursor's stored position, so each command is
//! stored once.

mod judge;
mod partition_check;
mod position;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::{Broadcast, background, date::machine_ms, date::steady_ms, lock, within};
use edge_site::{
    AckLevel, AppendRequest, COMMANDS_TOPIC, Change, CleanupPolicy, ClockTrust, Cursor, CursorMove,
    Refused, Site, Topic,
};
use kafka_wire::Bytes;
use kafka_wire::protocol::ErrorCode;
use serde::{Deserialize, Serialize};
use smol::Task;
use smol::future::FutureExt;
use uplink::clock::{Dates, ServerClock};
use uplink::{Backoff, Denial, Guard, leadership};

pub use self::judge::{Command, Encoder};
use self::judge::{Judge, Step};
use self::partition_check::PartitionCheck;
use self::position::ReadPosition;
use crate::{
    CentralConfig,
    call::CallError,
    config::CommandsConfig,
    connection::{Connection, Dialer},
    fetch::{self, FIRST, Partition, Polled},
    forwarder::types::NewTopic,
    remote_topic::{RemoteTopic, TopicFailure},
};

/// The long-poll time of a fetch. An empty fetch costs about 400 bytes, so this amounts to 40 MB a
/// month.
const FETCH_WAIT: Duration = Duration::from_secs(25);
/// The size limit of a fetch, which a 32 kbit/s link transfers in 16 s.
const FETCH_BYTES_MAX: usize = 64 << 10;

/// The local topics for commands and receipts, with the settings that they are created with.
const COMMANDS: (&str, [(&str, &str); 1]) = (COMMANDS_TOPIC, [("edge.forward", "false")]);
const REPLIES: (&str, [(&str, &str); 1]) = ("replies", [("edge.priority", "high")]);

/// Counts of the commands that this gateway has fetched since it started, by receipt status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandCounts {
    /// The number of commands that are in the log.
    pub stored: u64,
    /// The number of commands that came too late.
    pub expired: u64,
    /// The number of commands that were not allowed or were not valid messages.
    pub refused: u64,
}

/// Fetches the commands of one uplink until it is dropped.
pub struct Commands {
    shared: Arc<Shared>,
    _task: Task<()>,
}

struct Shared {
    site: Site,
    cursor: Cursor,
    topic: RemoteTopic,
    clock: Arc<ServerClock>,
    config: CommandsConfig,
    encoder: Encoder,
    /// The shortest and the longest wait after a failure.
    retry_ms: (u64, u64),
    denied_ms_max: u64,
    /// Ends the wait after a failure.
    retries: Broadcast,
    counts: Mutex<CommandCounts>,
    failure: Mutex<Option<TopicFailure>>,
    guard: Guard,
}

impl Commands {
    pub(crate) fn start(
        config: &CentralConfig,
        dialer: Dialer,
        clock: Arc<ServerClock>,
        site: &Site,
        encoder: Encoder,
    ) -> Self {
        let name = config.commands.topic.replace("{site}", &site.name());
        let shared = Arc::new(Shared {
            site: site.clone(),
            cursor: site.cursor(&CommandsConfig::cursor(dialer.label().name()).name),
            topic: RemoteTopic {
                dialer,
                bootstrap: config.bootstrap.clone(),
                topic: NewTopic::single(&name, CleanupPolicy::Delete, &[]),
                may_create: config.create_topics,
                rights: "Describe and Read",
                if_missing: "create it there, with one partition",
            },
            clock,
            config: config.commands.clone(),
            encoder,
            retry_ms: (config.retry_ms_min, config.retry_ms_max),
            denied_ms_max: config.refused_retry_ms_max,
            retries: Broadcast::default(),
            counts: Mutex::default(),
            failure: Mutex::default(),
            guard: Guard::default(),
        });
        let task = shared.clone();
        let _task =
            background::spawn(
                async move { task.guard.run("reader of commands", task.run()).await },
            );
        Self { shared, _task }
    }

    /// Tries again at once if the last try has failed.
    pub fn retry(&self) {
        self.shared.retries.notify();
    }

    /// Returns the counts of the commands fetched so far.
    pub fn counts(&self) -> CommandCounts {
        *lock(&self.shared.counts)
    }

    /// Returns the failure that currently prevents commands from arriving, if any.
    pub fn failure(&self) -> Option<TopicFailure> {
        let Shared {
            guard,
            topic,
            failure,
            cursor,
            site,
            ..
        } = &*self.shared;
        let panicked = guard.failure(topic.dialer.label());
        let panicked = panicked.map(|it| TopicFailure::new(it.message, it.hint));
        let lacks_cursor =
            !cursor.is_ready() && site.lead().is_here && site.members().list.len() > 1;
        let too_old =
            || TopicFailure::new("a gateway of the site is too old", "update every gateway");
        panicked
            .or_else(|| lock(failure).clone())
            .or(lacks_cursor.then(too_old))
    }
}

impl Shared {
    async fn run(&self) {
        let mut backoff = Backoff::new(self.retry_ms.0, self.retry_ms.1, fastrand::u64(..));
        let (mut failures, mut denial) = (0, Denial::default());
        loop {
            leadership::gained(&self.site).await;
            let lost = async {
                leadership::lost(&self.site).await;
                Err(None)
            };
            let retried = self.retries.next();
            let Err(failure) = Box::pin(self.follow()).or(lost).await;
            let is_denied = failure.as_ref().is_some_and(TopicFailure::is_denied);
            if std::mem::replace(&mut *lock(&self.failure), failure).is_none() {
                (failures, denial) = (0, Denial::default());
            }
            failures += 1;
            denial.handle_failure(is_denied, steady_ms().unsigned_abs());
            let wait_ms = backoff.wait(failures);
            let wait_ms = wait_ms.max(denial.wait_ms(self.denied_ms_max));
            within(Duration::from_millis(wait_ms), retried).await;
        }
    }

    /// Fetches and stores commands until an error occurs. `Err(None)` only means that the cursor
    /// must be read again.
    async fn follow(&self) -> Result<Infallible, Option<TopicFailure>> {
        self.cursor.ready().await;
        self.cursor.plans().await.map_err(|_| None)?;
        let name = self.cursor.name().to_owned();
        let position = self.site.ask(move |state| state.cursor_place(&name));
        let mut stored = position.await.map_err(|_| None)?;
        let topics = [
            self.local_topic(COMMANDS).await?,
            self.local_topic(REPLIES).await?,
        ];
        let (mut leader, partition) = self.topic.connect().await?;
        let position = ReadPosition::from_bytes(&stored, &partition).unwrap_or_default();
        let position = resume(&mut leader, &partition, position).await;
        let mut position = position.map_err(|error| self.topic.failure(error))?;
        let mut wait = Duration::ZERO;
        let mut check = PartitionCheck::new(Instant::now());
        loop {
            if check.poll_due(Instant::now()) {
                self.topic.check_partitions(&mut leader).await?;
            }
            self.check_clock().await?;
            let polled = poll(&mut leader, &partition, &mut position, wait).await;
            let polled = polled.map_err(|error| self.topic.failure(error))?;
            for batch in &polled.batches {
                self.clock.handle_stamp(batch.max_timestamp_ms());
                check.handle_command();
            }
            let mut judge = Judge::new(&self.config, self.encoder, &topics, &self.site.name());
            while let Some(step) = judge.next_step(self.dates().await?, &polled, &mut position) {
                if let Some(ahead_ms) = step.future_ms {
                    self.clock.handle_future_command(ahead_ms);
                }
                let after = position.to_bytes(&partition);
                self.store(step, (std::mem::replace(&mut stored, after.clone()), after))
                    .await?;
            }
            (*lock(&self.failure), wait) = (None, FETCH_WAIT);
        }
    }

    /// Returns the clock readings against which expiry is checked, once the clock has been compared
    /// with central's. The clock may jump at any time, and a fast clock would make a fresh command
    /// look expired.
    async fn dates(&self) -> Result<Dates, TopicFailure> {
        loop {
            self.check_clock().await?;
            let dates = self.clock.dates();
            if self.clock.is_compared() {
                return Ok(dates);
            }
        }
    }

    /// Fails unless the clock can be trusted. A slow clock would make an expired command look
    /// fresh.
    async fn check_clock(&self) -> Result<(), TopicFailure> {
        self.clock.compared().await;
        match self.site.clock_trust(machine_ms()) {
            ClockTrust::Right => Ok(()),
            _ => Err(TopicFailure::new(
                "the clock is not set, so nobody knows which of them have expired",
                "let a time service set the clock (timedatectl); until then commands wait",
            )),
        }
    }

    async fn local_topic(
        &self,
        (name, settings): (&str, [(&str, &str); 1]),
    ) -> Result<Arc<Topic>, TopicFailure> {
        let found = match self.site.topics().get(name) {
            Some(topic) => Ok(topic.clone()),
            None => {
                let settings = BTreeMap::from(settings.map(|(a, b)| (a.to_owned(), b.to_owned())));
                self.site.create_topic(name, Some(1), &settings).await
            }
        };
        let hint = "see the other alarms, and topics.count_max";
        found.map_err(|why| TopicFailure::new(format!("the topic {name} is missing: {why}"), hint))
    }

    async fn store(
        &self,
        step: Step,
        position: (Bytes, Bytes),
    ) -> Result<(), Option<TopicFailure>> {
        let mut request = AppendRequest::records(step.records, AckLevel::Disk);
        let mut moved = CursorMove::default();
        (moved.cursor, moved.place) = (self.cursor.name().to_owned(), Some(position));
        request.changes.push(Change::moved(moved));
        request.in_log = true;
        match async { self.site.append(request).await?.await }.await {
            Ok(_) => {
                let mut counts = lock(&self.counts);
                counts.stored += step.counts.stored;
                counts.expired += step.counts.expired;
                counts.refused += step.counts.refused;
                Ok(())
            }
            Err(Refused::Fenced | Refused::UnknownTopic) => Err(None),
            Err(why) => Err(Some(TopicFailure::new(
                format!("the log does not take them: {why}"),
                "see the other alarms; the commands wait at central",
            ))),
        }
    }
}

/// Returns the position from which to continue on a new connection. This is the start of the topic
/// if central was restored from an older disk and has reused offsets that were already read.
async fn resume(
    leader: &mut Connection,
    partition: &Partition,
    position: ReadPosition,
) -> Result<ReadPosition, CallError> {
    let Some((offset, ms)) = position.last else {
        return Ok(position);
    };
    // The last command may be large, so it is fetched only if a newer record is at or before it.
    match fetch::offset(leader, partition, ms.saturating_add(1).max(0)).await {
        Ok(newer) if (0..=offset).contains(&newer) => {}
        Err(error) if error.is_moved() || matches!(error, CallError::Connect(_)) => {
            return Err(error);
        }
        _ => return Ok(position),
    }
    let batches = match fetch::fetch(leader, partition, offset, 1).await {
        Err(CallError::Refused(_, ErrorCode::OFFSET_OUT_OF_RANGE)) => return Ok(position),
        fetched => fetched?.batches,
    };
    if !batches.iter().any(|batch| position.is_replaced_in(batch)) {
        return Ok(position);
    }
    let topic = &partition.topic;
    log::warn!(
        "the command at {topic}@{offset} at central is not the one that was there before, so the \
         gateway reads the whole topic again"
    );
    Ok(ReadPosition::default())
}

/// Fetches from `position`. If that is out of range, because retention has passed it or central has
/// lost records, it is reset to the start of the partition. Expiry limits which commands are then
/// repeated.
async fn poll(
    leader: &mut Connection,
    partition: &Partition,
    position: &mut ReadPosition,
    wait: Duration,
) -> Result<Polled, CallError> {
    let next = position.next;
    match fetch::poll(leader, partition, next, FETCH_BYTES_MAX, wait).await {
        Err(CallError::Refused(_, ErrorCode::OFFSET_OUT_OF_RANGE)) => {
            let (topic, first) = (
                &partition.topic,
                fetch::offset(leader, partition, FIRST).await?,
            );
            if next > 0 {
                log::warn!(
                    "central has no command at {topic}@{next}, so the gateway continues at offset \
                     {first}"
                );
            }
            *position = ReadPosition {
                next: first,
                last: None,
            };
            fetch::poll(leader, partition, first, FETCH_BYTES_MAX, wait).await
        }
        outcome => outcome,
    }
}
