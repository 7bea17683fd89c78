//! Uses central as the referee of a site of two gateways. Central stores the site's *line*: a
//! generation number, and the gateway that may continue alone, if any.
//!
//! ```text
//! A  takes the id over ─▶ reads the line: 7 both ─▶ writes 8 alone A ─▶ commits
//! B          takes the id over ─▶ …  and A's commit is refused, or B reads 8 alone A
//! ```
//! The line is a record in the topic `edge-site`, keyed by the site id. [`Line::asked`] computes
//! its next value. The transactional id `edge.<site>.seat` makes each update a compare-and-set,
//! because only the last producer to take over that id can commit. After an error the state of the
//! line is unknown, and the caller must retry.
//!
//! The referee client opens new connections for each change, so that a change is neither delayed by
//! the uplink's backlog nor sent over a connection that a modem has silently dropped. Reads happen
//! twice a minute and reuse their connection, because the handshakes would cost megabytes a day.

mod denied;
mod error;
mod value;

use std::{sync::Arc, time::Duration};

use base::within;
use edge_site::{
    CleanupPolicy, Compression, Record, RecordBatch,
    referee::{Line, RefereeRequest},
};
use kafka_wire::{BatchBuilder, protocol::ErrorCode};
use smol::{future::zip, lock::Mutex};

pub use self::error::RefereeError;
use self::{denied::DeniedReads, error::check_policy};
use crate::{
    call::CallError,
    client::{Client, Leader},
    config::CentralConfig,
    connection::Dialer,
    control::{self, turns::Address},
    coordinator::{self, TransactionalProducer},
    fetch::{Partition, catch_up::catch_up, table::Table},
    forwarder::types::NewTopic,
    producer::append,
};

/// The topic that stores the lines of all sites. Only its first partition is used, because
/// partitioning by key would move a line when partitions are added.
pub(crate) const TOPIC: &str = "edge-site";
const PARTITION: i32 = 0;
/// The topic's replication factor, regardless of the cluster's default. If a line were lost, both
/// gateways could be allowed to continue alone.
const REPLICATION_FACTOR: i16 = 3;
const POLICY: &str = "cleanup.policy";
/// How long a request may take.
const DEADLINE: Duration = Duration::from_secs(5);
/// The delay before looking up the brokers again while the leader or the coordinator is changing.
const MOVED_PAUSE: Duration = Duration::from_millis(50);

/// The client through which a gateway uses central as its site's referee.
///
/// All calls return within the deadline. Cancelling a call is safe, but leaves its outcome unknown,
/// as an error does. The traffic, a few kilobytes per call, is not counted in the link statistics.
pub struct CentralReferee {
    creates_topics: bool,
    dialer: Dialer,
    /// The record key: the site id as text.
    key: String,
    transactional_id: String,
    deadline: Duration,
    cache: Mutex<Cache>,
    denied: std::sync::Mutex<DeniedReads>,
}

/// State that is reused from one request to the next.
struct Cache {
    /// Holds only the connection that the last request used.
    client: Client,
    /// The transaction coordinator. Each request takes it out, and puts it back on success.
    coordinator: Option<Address>,
    /// The partition from which `table` was read.
    partition: Option<Partition>,
    /// The records read so far.
    table: Table,
    /// Whether the last read lacked a login, a right or a certificate.
    is_denied: bool,
}

/// The brokers involved in updating the line.
struct Brokers {
    leader: Leader,
    coordinator: Address,
}

/// Exclusive write access to the line, until another producer takes over the transactional id.
struct WriteAccess {
    brokers: Brokers,
    producer: TransactionalProducer,
}

impl CentralReferee {
    /// Creates the client without connecting.
    pub fn new(config: &CentralConfig, site_id: u128) -> Self {
        let key = site_id.to_string();
        let dialer = Dialer::new(uplink::Label::central(), config, Arc::default());
        Self {
            creates_topics: config.create_topics,
            transactional_id: format!("edge.{key}.seat"),
            deadline: DEADLINE,
            cache: Mutex::new(Cache {
                client: Client::new(dialer.clone(), &config.bootstrap),
                coordinator: None,
                partition: None,
                table: Table::new(&key),
                is_denied: false,
            }),
            denied: DeniedReads::new(config.refused_retry_ms_max).into(),
            dialer,
            key,
        }
    }

    /// Replaces the default deadline of 5 s, for links with long round trips.
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// Reads the current line. If the other gateway is writing a change, waits for that change.
    pub async fn read(&self) -> Result<Line, RefereeError> {
        self.within_deadline(Box::pin(self.try_read())).await
    }

    /// Like [`Self::read`], but asks central less and less often while it refuses the login or a
    /// right, and repeats the last error meanwhile. `is_retry` ends such a wait.
    pub async fn read_unless_denied(&self, is_retry: bool) -> Result<Line, RefereeError> {
        let now = || base::date::steady_ms().unsigned_abs();
        let denied = || base::lock(&self.denied);
        if is_retry {
            denied().retry();
        }
        if let Some(error) = denied().handle_read(now()) {
            return Err(error);
        }
        let line = self.read().await;
        let is_denied = std::mem::take(&mut self.cache.lock().await.is_denied);
        match &line {
            Ok(_) => denied().handle_success(),
            Err(error) => denied().handle_failure(error.clone(), is_denied, now()),
        }
        line
    }

    /// Requests a change, and returns the resulting line as computed by [`Line::asked`].
    pub async fn ask(&self, request: RefereeRequest) -> Result<Line, RefereeError> {
        let line = self
            .within_deadline(Box::pin(self.try_ask(request)))
            .await?;
        base::lock(&self.denied).handle_success();
        Ok(line)
    }

    /// Checks that a request could succeed, without changing the line. Creates the topic if needed.
    ///
    /// A probe may cause a concurrent request from the other gateway to fail and be retried.
    pub async fn probe(&self) -> Result<(), RefereeError> {
        self.within_deadline(Box::pin(self.try_probe())).await
    }

    async fn within_deadline<T>(
        &self,
        work: impl Future<Output = Result<T, RefereeError>>,
    ) -> Result<T, RefereeError> {
        let answer = within(self.deadline, work).await;
        answer.unwrap_or(Err(RefereeError::Late(self.deadline)))
    }

    async fn try_read(&self) -> Result<Line, RefereeError> {
        let cache = &mut *self.cache.lock().await;
        // The cached connection may be dead, so leave enough time to retry on a new one.
        let is_read = cache.coordinator.is_some()
            && within(self.deadline / 4, self.refresh_table(cache)).await == Some(Ok(()));
        if !is_read {
            cache.client.close();
            let refreshed = self.refresh_table(cache).await;
            cache.is_denied = refreshed.as_ref().is_err_and(CallError::is_denied);
            refreshed?;
        }
        self.line(&cache.table)
    }

    async fn refresh_table(&self, cache: &mut Cache) -> Result<(), CallError> {
        let mut brokers = self.brokers(cache).await?;
        cache.catch_up(&mut brokers.leader).await?;
        cache.keep(brokers);
        Ok(())
    }

    async fn try_ask(&self, request: RefereeRequest) -> Result<Line, RefereeError> {
        let cache = &mut *self.cache.lock().await;
        let mut access = self.take(cache).await?;
        let line = self.line(&cache.table)?;
        if line.generation < request.generation {
            return Err(self.stale_line_error(line.generation, request.generation));
        }
        let next = line.asked(request);
        if next != line {
            access.write(self.record(next)).await?;
        }
        cache.keep(access.brokers);
        Ok(next)
    }

    async fn try_probe(&self) -> Result<(), RefereeError> {
        let cache = &mut *self.cache.lock().await;
        cache.coordinator = None; // somebody may have changed something at central
        let mut access = self.take(cache).await?;
        self.line(&cache.table)?;
        let leader = &mut access.brokers.leader.connection;
        let topic_settings = control::settings(leader, &[TOPIC.into()], &[POLICY]).await?;
        let policy = topic_settings.get(TOPIC).and_then(|it| it.get(POLICY));
        check_policy(policy.map(String::as_str))?;
        access.begin().await?;
        access.producer.abort().await?;
        cache.keep(access.brokers);
        Ok(())
    }

    /// Takes over the transactional id, which fences off other writers, and reads the current line
    /// into `cache.table`.
    async fn take(&self, cache: &mut Cache) -> Result<WriteAccess, RefereeError> {
        loop {
            match Box::pin(self.try_take(cache)).await {
                Err(error) if error.is_moved() => smol::Timer::after(MOVED_PAUSE).await,
                outcome => return Ok(outcome?),
            };
        }
    }

    /// Makes one attempt at `take`. To save time, it contacts the cached coordinator while the
    /// leader is still being looked up.
    async fn try_take(&self, cache: &mut Cache) -> Result<WriteAccess, CallError> {
        cache.client.close();
        let cached = cache.coordinator.clone();
        let early = async { Some(self.take_over(cached.as_ref()?).await) };
        let (brokers, early) = zip(self.brokers(cache), early).await;
        let mut brokers = brokers?;
        let producer = match early.filter(|_| cached.as_ref() == Some(&brokers.coordinator)) {
            Some(producer) => producer?,
            None => self.take_over(&brokers.coordinator).await?,
        };
        cache.catch_up(&mut brokers.leader).await?;
        Ok(WriteAccess { brokers, producer })
    }

    async fn take_over(&self, (host, port): &Address) -> Result<TransactionalProducer, CallError> {
        let coordinator = self.dialer.dial(host, *port).await?;
        let id = &self.transactional_id;
        TransactionalProducer::take_over(coordinator, id, self.deadline * 2).await
    }

    /// Finds the brokers, and creates the topic if it is missing. The cache is discarded if the
    /// topic or the cluster has been replaced, even by one with the same address and number of
    /// records.
    async fn brokers(&self, cache: &mut Cache) -> Result<Brokers, CallError> {
        let mut cached = cache.coordinator.take();
        let new = self.creates_topics.then(new_topic);
        let found = cache.client.leader(TOPIC, PARTITION as u32, new.as_ref());
        let mut leader = found.await.map_err(|error| match error.code() {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION if new.is_none() => CallError::NotCreated(
                format!("central has no topic {TOPIC}, and central.create_topics is false"),
                error.code(),
            ),
            _ => error,
        })?;
        if cache.partition.as_ref() != Some(&leader.partition) {
            cache.partition = Some(leader.partition.clone());
            cache.table.clear();
            cached = None;
        }
        let coordinator = match cached {
            Some(address) => address,
            None => coordinator::find(&mut leader.connection, &self.transactional_id).await?,
        };
        Ok(Brokers {
            leader,
            coordinator,
        })
    }

    fn line(&self, table: &Table) -> Result<Line, RefereeError> {
        let Some(value) = table.get(&self.key) else {
            return Ok(Line::default());
        };
        let text = String::from_utf8_lossy(value);
        value::read(value).ok_or_else(|| {
            let reason = format!("the line of this site in {TOPIC} is not known here: {text}");
            RefereeError::refused(reason, "a newer gateway wrote it: update this one")
        })
    }

    /// The error for a line at central that is older than the generation this gateway knows. Such a
    /// stale line could name a gateway that is no longer allowed to continue alone.
    fn stale_line_error(&self, stored: u64, known: u64) -> RefereeError {
        let both = Line {
            generation: known,
            alone: None,
        };
        let reason =
            format!("{TOPIC} shows change {stored} of this site's line, and there were {known}");
        let remedy = format!(
            "if it stays so, the topic was deleted or restored: where both gateways run, write a \
             record there with the key {} and the value {}",
            self.key,
            value::write(both)
        );
        RefereeError::refused(reason, remedy)
    }

    /// Encodes the line as a record. The record has no timestamp, because the local clock may be
    /// wrong and central rejects timestamps in the future.
    fn record(&self, line: Line) -> RecordBatch {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record {
            timestamp_ms: -1,
            key: Some(self.key.clone().into()),
            value: Some(value::write(line).into()),
            headers: Vec::new(),
        });
        builder.build(0, -1)
    }
}

fn new_topic() -> NewTopic {
    NewTopic {
        copies: Some(REPLICATION_FACTOR),
        ..NewTopic::single(TOPIC, CleanupPolicy::Compact, &[])
    }
}

impl Cache {
    async fn catch_up(&mut self, leader: &mut Leader) -> Result<(), CallError> {
        catch_up(&mut self.table, &leader.partition, &mut leader.connection).await
    }

    /// Caches the leader's connection and the coordinator's address for the next request.
    fn keep(&mut self, brokers: Brokers) {
        self.client.close();
        self.client.keep(brokers.leader);
        self.coordinator = Some(brokers.coordinator);
    }
}

impl WriteAccess {
    async fn begin(&mut self) -> Result<(), RefereeError> {
        let partitions = vec![(TOPIC.to_owned(), vec![PARTITION])];
        Ok(self.producer.add(partitions).await?)
    }

    async fn write(&mut self, batch: RecordBatch) -> Result<(), RefereeError> {
        self.begin().await?;
        let leader = &mut self.brokers.leader.connection;
        append(leader, Some(&self.producer), (TOPIC, PARTITION), batch).await?;
        Ok(self.producer.commit().await?)
    }
}

#[cfg(test)]
mod tests;
