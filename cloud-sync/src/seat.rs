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
mod search;
mod value;

use std::{sync::Arc, time::Duration};

use door::within;
use edge_site::{
    Compression, Record, RecordBatch,
    referee::{Line, Question},
};
use kafka_wire::{BatchBuilder, protocol::KafkaUuid};
use smol::{future::try_zip, lock::Mutex};

pub use self::error::SeatError;
use self::search::{Place, check_policy};
use crate::{
    call::CallError,
    config::CentralConfig,
    connection::{Connection, Dialer},
    control::{self, turns::Address},
    coordinator::TransactionalProducer,
    error::ConnectError,
    fetch::{catch_up::catch_up, table::Table},
    producer::append,
};

/// The topic of all sites' lines. Only its first partition is used: one chosen by the key would be
/// another one after partitions are added.
const TOPIC: &str = "edge-site";
const PARTITION: i32 = 0;
/// How long a question may take.
const DEADLINE: Duration = Duration::from_secs(5);
/// Pause before a broker is searched that has given its part to another one, or not yet got it.
const MOVED_PAUSE: Duration = Duration::from_millis(50);

/// The referee of one site, as one of its gateways asks it.
///
/// All calls end within the deadline. Dropping one midway is safe; as after an error, nothing is
/// known then. What they send is not in the figures of the link: a few kilobytes each.
pub struct Seat {
    bootstrap: Vec<String>,
    creates_topics: bool,
    dialer: Dialer,
    /// The site, as text.
    key: String,
    transactional_id: String,
    deadline: Duration,
    kept: Mutex<Kept>,
}

/// Knowledge that one question leaves to the next.
struct Kept {
    /// Taken out by each question, and put back if it succeeded.
    place: Option<Place>,
    /// The connection of the last read, to the leader of `place`.
    reader: Option<Connection>,
    /// As far as the topic of that id was read.
    table: Table,
    topic_id: KafkaUuid,
    searches: usize,
}

/// The right to write, until somebody else takes it.
struct Taken {
    place: Place,
    producer: TransactionalProducer,
    leader: Connection,
}

impl Seat {
    /// Connects to nothing yet.
    pub fn new(config: &CentralConfig, site_id: u128) -> Self {
        let key = site_id.to_string();
        Self {
            bootstrap: config.bootstrap.clone(),
            creates_topics: config.create_topics,
            dialer: Dialer::new(uplink::Label::central(), config, Arc::default()),
            transactional_id: format!("edge.{key}.seat"),
            deadline: DEADLINE,
            kept: Mutex::new(Kept {
                place: None,
                reader: None,
                table: Table::new(&key),
                topic_id: KafkaUuid::default(),
                searches: 0,
            }),
            key,
        }
    }

    /// The same with another deadline than 5 s, for links of long round trips.
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// The line as it is now. Waits for a change that the other gateway is about to write.
    pub async fn read(&self) -> Result<Line, SeatError> {
        self.in_time(self.try_read()).await
    }

    /// Asks for a change; the answer is the line after it, as [`Line::asked`] has it.
    pub async fn ask(&self, question: Question) -> Result<Line, SeatError> {
        self.in_time(self.try_ask(question)).await
    }

    /// Tries everything that a question needs, without changing the line. Creates the topic.
    ///
    /// A question of the other gateway at the same time may fail by it, and is asked again.
    pub async fn probe(&self) -> Result<(), SeatError> {
        self.in_time(self.try_probe()).await
    }

    async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, SeatError>>,
    ) -> Result<T, SeatError> {
        let answer = within(self.deadline, work).await;
        answer.unwrap_or(Err(SeatError::Late(self.deadline)))
    }

    async fn try_read(&self) -> Result<Line, SeatError> {
        let kept = &mut *self.kept.lock().await;
        if !self.read_again(kept).await {
            let place = self.place(kept).await?;
            let mut leader = self.dial(&place.leader).await?;
            catch_up(&mut kept.table, &place.partition, &mut leader).await?;
            (kept.place, kept.reader) = (Some(place), Some(leader));
        }
        self.line(&kept.table)
    }

    /// Reads on the connection of the last read. If that fails, time is left for a new one.
    async fn read_again(&self, kept: &mut Kept) -> bool {
        let (Some(place), Some(mut reader)) = (&kept.place, kept.reader.take()) else {
            return false;
        };
        let read = catch_up(&mut kept.table, &place.partition, &mut reader);
        let read = within(self.deadline / 4, read).await;
        kept.reader = matches!(read, Some(Ok(()))).then_some(reader);
        kept.reader.is_some()
    }

    async fn try_ask(&self, question: Question) -> Result<Line, SeatError> {
        let kept = &mut *self.kept.lock().await;
        let mut taken = self.take(kept).await?;
        let line = self.line(&kept.table)?;
        if line.generation < question.generation {
            return Err(self.forgotten(line.generation, question.generation));
        }
        let next = line.asked(question);
        if next != line {
            taken.write(self.record(next)).await?;
        }
        kept.place = Some(taken.place);
        Ok(next)
    }

    async fn try_probe(&self) -> Result<(), SeatError> {
        let kept = &mut *self.kept.lock().await;
        kept.place = None; // somebody may have changed something at central
        let mut taken = self.take(kept).await?;
        self.line(&kept.table)?;
        let policy = control::setting(&mut taken.leader, &[TOPIC.into()], "cleanup.policy").await?;
        check_policy(policy.iter().find_map(|(_, policy)| policy.as_deref()))?;
        taken.begin().await?;
        taken.producer.abort().await?;
        kept.place = Some(taken.place);
        Ok(())
    }

    /// From now on nobody else's question changes the line, and the table has it.
    async fn take(&self, kept: &mut Kept) -> Result<Taken, SeatError> {
        loop {
            let place = self.place(kept).await?;
            match self.take_at(&place, &mut kept.table).await {
                Ok((producer, leader)) => {
                    return Ok(Taken {
                        place,
                        producer,
                        leader,
                    });
                }
                Err(error) if error.is_moved() => {
                    smol::Timer::after(MOVED_PAUSE).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn take_at(
        &self,
        place: &Place,
        table: &mut Table,
    ) -> Result<(TransactionalProducer, Connection), CallError> {
        let both = try_zip(self.dial(&place.coordinator), self.dial(&place.leader));
        let (coordinator, mut leader) = both.await?;
        let id = &self.transactional_id;
        let producer = TransactionalProducer::take_over(coordinator, id, self.deadline * 2).await?;
        catch_up(table, &place.partition, &mut leader).await?;
        Ok((producer, leader))
    }

    /// The brokers to ask. A question that fails leaves none to the next one, which searches anew.
    async fn place(&self, kept: &mut Kept) -> Result<Place, SeatError> {
        if let Some(place) = kept.place.take() {
            return Ok(place);
        }
        kept.reader = None;
        let number = kept.searches;
        kept.searches += 1;
        let place = Box::pin(self.search(number)).await?;
        if place.partition.topic_id != kept.topic_id {
            kept.topic_id = place.partition.topic_id;
            kept.table.clear();
        }
        Ok(place)
    }

    async fn dial(&self, (host, port): &Address) -> Result<Connection, ConnectError> {
        Box::pin(self.dialer.dial(host, *port)).await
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

impl Taken {
    async fn begin(&mut self) -> Result<(), SeatError> {
        let partitions = vec![(TOPIC.to_owned(), vec![PARTITION])];
        Ok(self.producer.add(partitions).await?)
    }

    async fn write(&mut self, batch: RecordBatch) -> Result<(), SeatError> {
        self.begin().await?;
        append(
            &mut self.leader,
            Some(&self.producer),
            (TOPIC, PARTITION),
            batch,
        )
        .await?;
        Ok(self.producer.commit().await?)
    }
}

#[cfg(test)]
mod tests;
