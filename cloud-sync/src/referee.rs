//! Central as referee of a site of two gateways: it keeps the line that says who goes on alone.
//!
//! ```text
//! A  takes the id over ─▶ reads the line: 7 both ─▶ writes 8 alone A ─▶ commits
//! B          takes the id over ─▶ …  and A's commit is refused, or B reads 8 alone A
//! ```
//! The line is a record in the topic `edge-site`, its key the site. The rule is
//! [`Line::asked`]; the transactional id `edge.<site>.seat` makes it a compare-and-set, since only
//! the last one who took it over can write. An error says nothing about the line: ask again.
//!
//! It has connections of its own, new ones for each change. So a backlog on its way to central
//! delays nothing, and no change waits on a connection that a modem has forgotten. Reads come twice
//! a minute and keep their connection, because handshakes would cost megabytes a day. Called by the
//! gateways of a pair.

mod error;
mod value;

use std::{sync::Arc, time::Duration};

use door::within;
use edge_site::{
    CleanupPolicy, Compression, Record, RecordBatch,
    referee::{Line, Question},
};
use kafka_wire::{BatchBuilder, protocol::ErrorCode};
use smol::{future::zip, lock::Mutex};

pub use self::error::SeatError;
use self::error::check_policy;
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

/// The topic of all sites' lines. Only its first partition is used: one chosen by the key would be
/// another one after partitions are added.
pub(crate) const TOPIC: &str = "edge-site";
const PARTITION: i32 = 0;
/// Brokers that shall have the topic, whatever the cluster's default is: a line that is lost may
/// name two.
const COPIES: i16 = 3;
const POLICY: &str = "cleanup.policy";
/// How long a request may take.
const DEADLINE: Duration = Duration::from_secs(5);
/// Pause before a broker is searched that has given its part to another one, or not yet got it.
const MOVED_PAUSE: Duration = Duration::from_millis(50);

/// The referee of one site, as one of its gateways asks it.
///
/// All calls end within the deadline. Dropping one midway is safe; as after an error, nothing is
/// known then. What they send is not in the figures of the link: a few kilobytes each.
pub struct Seat {
    creates_topics: bool,
    dialer: Dialer,
    /// The site, as text.
    key: String,
    transactional_id: String,
    deadline: Duration,
    cache: Mutex<Cache>,
}

/// Knowledge that one request leaves to the next.
struct Cache {
    /// This client has no connection but that of the last request.
    client: Client,
    /// Taken out by each request, and put back if it succeeded.
    coordinator: Option<Address>,
    /// The partition, and its records as far as they were read.
    partition: Option<Partition>,
    table: Table,
}

/// The brokers that have a say in the line.
struct Brokers {
    leader: Leader,
    coordinator: Address,
}

/// The right to write, until somebody else takes it.
struct Taken {
    brokers: Brokers,
    producer: TransactionalProducer,
}

impl Seat {
    /// Connects to nothing yet.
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
            }),
            dialer,
            key,
        }
    }

    /// Replaces the default deadline of 5 s, for links with long round trips.
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// The line as it is now. Waits for a change that the other gateway is about to write.
    pub async fn read(&self) -> Result<Line, SeatError> {
        self.in_time(Box::pin(self.try_read())).await
    }

    /// Asks for a change; the answer is the line after it, as [`Line::asked`] has it.
    pub async fn ask(&self, request: Question) -> Result<Line, SeatError> {
        self.in_time(Box::pin(self.try_ask(request))).await
    }

    /// Tries everything that a request needs, without changing the line. Creates the topic.
    ///
    /// A request of the other gateway at the same time may fail by it, and is sent again.
    pub async fn probe(&self) -> Result<(), SeatError> {
        self.in_time(Box::pin(self.try_probe())).await
    }

    async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, SeatError>>,
    ) -> Result<T, SeatError> {
        let answer = within(self.deadline, work).await;
        answer.unwrap_or(Err(SeatError::Late(self.deadline)))
    }

    async fn try_read(&self) -> Result<Line, SeatError> {
        let cache = &mut *self.cache.lock().await;
        // If the connection of the last request is dead, time is left for a new one.
        let is_read = cache.coordinator.is_some()
            && within(self.deadline / 4, self.read_on(cache)).await == Some(Ok(()));
        if !is_read {
            cache.client.close();
            self.read_on(cache).await?;
        }
        self.line(&cache.table)
    }

    async fn read_on(&self, cache: &mut Cache) -> Result<(), CallError> {
        let mut brokers = self.brokers(cache).await?;
        cache.catch_up(&mut brokers.leader).await?;
        cache.keep(brokers);
        Ok(())
    }

    async fn try_ask(&self, request: Question) -> Result<Line, SeatError> {
        let cache = &mut *self.cache.lock().await;
        let mut taken = self.take(cache).await?;
        let line = self.line(&cache.table)?;
        if line.generation < request.generation {
            return Err(self.forgotten(line.generation, request.generation));
        }
        let next = line.asked(request);
        if next != line {
            taken.write(self.record(next)).await?;
        }
        cache.keep(taken.brokers);
        Ok(next)
    }

    async fn try_probe(&self) -> Result<(), SeatError> {
        let cache = &mut *self.cache.lock().await;
        cache.coordinator = None; // somebody may have changed something at central
        let mut taken = self.take(cache).await?;
        self.line(&cache.table)?;
        let leader = &mut taken.brokers.leader.connection;
        let told = control::settings(leader, &[TOPIC.into()], &[POLICY]).await?;
        let policy = told.get(TOPIC).and_then(|it| it.get(POLICY));
        check_policy(policy.map(String::as_str))?;
        taken.begin().await?;
        taken.producer.abort().await?;
        cache.keep(taken.brokers);
        Ok(())
    }

    /// From now on nobody else's request changes the line, and the table has it.
    async fn take(&self, cache: &mut Cache) -> Result<Taken, SeatError> {
        loop {
            match Box::pin(self.try_take(cache)).await {
                Err(error) if error.is_moved() => smol::Timer::after(MOVED_PAUSE).await,
                outcome => return Ok(outcome?),
            };
        }
    }

    /// The coordinator of the last request is asked while the leader is found, to save time.
    async fn try_take(&self, cache: &mut Cache) -> Result<Taken, CallError> {
        cache.client.close();
        let known = cache.coordinator.clone();
        let early = async { Some(self.take_over(known.as_ref()?).await) };
        let (brokers, early) = zip(self.brokers(cache), early).await;
        let mut brokers = brokers?;
        let producer = match early.filter(|_| known.as_ref() == Some(&brokers.coordinator)) {
            Some(producer) => producer?,
            None => self.take_over(&brokers.coordinator).await?,
        };
        cache.catch_up(&mut brokers.leader).await?;
        Ok(Taken { brokers, producer })
    }

    async fn take_over(&self, (host, port): &Address) -> Result<TransactionalProducer, CallError> {
        let coordinator = self.dialer.dial(host, *port).await?;
        let id = &self.transactional_id;
        TransactionalProducer::take_over(coordinator, id, self.deadline * 2).await
    }

    /// Finds the brokers, and creates a missing topic. Nothing that was learned of another topic or
    /// cluster counts, even if that had the same address and as many records.
    async fn brokers(&self, cache: &mut Cache) -> Result<Brokers, CallError> {
        let mut known = cache.coordinator.take();
        let new = self.creates_topics.then(new_topic);
        let found = cache.client.leader(TOPIC, PARTITION as u32, new.as_ref());
        let mut leader = found.await.map_err(|error| match error.code() {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION if new.is_none() => CallError::NotCreated(
                format!("central has no topic {TOPIC}, and central.create_topics is false"),
            ),
            _ => error,
        })?;
        if cache.partition.as_ref() != Some(&leader.partition) {
            cache.partition = Some(leader.partition.clone());
            cache.table.clear();
            known = None;
        }
        let coordinator = match known {
            Some(address) => address,
            None => coordinator::find(&mut leader.connection, &self.transactional_id).await?,
        };
        Ok(Brokers {
            leader,
            coordinator,
        })
    }

    fn line(&self, table: &Table) -> Result<Line, SeatError> {
        let Some(value) = table.get(&self.key) else {
            return Ok(Line::default());
        };
        let text = String::from_utf8_lossy(value);
        value::read(value).ok_or_else(|| {
            let reason = format!("the line of this site in {TOPIC} is not known here: {text}");
            SeatError::refused(reason, "a newer gateway wrote it: update this one")
        })
    }

    /// The gateway knows of more changes than central shows. Were that an answer, it might name a
    /// gateway that has lost its turn since.
    fn forgotten(&self, shown: u64, known: u64) -> SeatError {
        let both = Line {
            generation: known,
            alone: None,
        };
        let reason =
            format!("{TOPIC} shows change {shown} of this site's line, and there were {known}");
        let remedy = format!(
            "if it stays so, the topic was deleted or restored: where both gateways run, write a \
             record there with the key {} and the value {}",
            self.key,
            value::write(both)
        );
        SeatError::refused(reason, remedy)
    }

    /// The line as a record. It has no time: the clock here may be wrong, and central refuses
    /// records that are ahead.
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
        copies: Some(COPIES),
        ..NewTopic::single(TOPIC, CleanupPolicy::Compact, &[])
    }
}

impl Cache {
    async fn catch_up(&mut self, leader: &mut Leader) -> Result<(), CallError> {
        catch_up(&mut self.table, &leader.partition, &mut leader.connection).await
    }

    fn keep(&mut self, brokers: Brokers) {
        self.client.close();
        self.client.keep(brokers.leader);
        self.coordinator = Some(brokers.coordinator);
    }
}

impl Taken {
    async fn begin(&mut self) -> Result<(), SeatError> {
        let partitions = vec![(TOPIC.to_owned(), vec![PARTITION])];
        Ok(self.producer.add(partitions).await?)
    }

    async fn write(&mut self, batch: RecordBatch) -> Result<(), SeatError> {
        self.begin().await?;
        let leader = &mut self.brokers.leader.connection;
        append(leader, Some(&self.producer), (TOPIC, PARTITION), batch).await?;
        Ok(self.producer.commit().await?)
    }
}

#[cfg(test)]
mod tests;
