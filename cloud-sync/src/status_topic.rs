//! The compacted topic at central to which each gateway writes its status, and which `fleet` reads.
//!
//! Records are sent from memory and without a producer id, so a gateway whose SD card has failed
//! can still report. Duplicates are harmless.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::wall_ms;
use edge_site::{CleanupPolicy, Compression, Record, RecordView, Unpacked};
use kafka_wire::BatchBuilder;
use smol::channel::Sender;
use uplink::{Label, clock::ServerClock};

use crate::{
    CentralConfig,
    call::CallError,
    connection::{Connection, Dialer},
    event::Event,
    fetch::{self, END, FIRST, Partition},
    forwarder::types::NewTopic,
    producer,
    remote_topic::{RemoteTopic, TopicFailure},
};

/// The topic's settings. Central sets the timestamps, because a gateway's clock may be wrong. Kafka
/// never compacts the newest segment, so small segments keep the topic short.
const SETTINGS: &[(&str, &str)] = &[
    ("message.timestamp.type", "LogAppendTime"),
    ("segment.bytes", "4194304"),
    ("min.cleanable.dirty.ratio", "0.1"),
];

const FETCH_BYTES_MAX: usize = 4 << 20;
/// How long a Fetch waits at the broker for new records.
const FETCH_WAIT: Duration = Duration::from_secs(5);

/// The status topic of one cluster.
pub struct StatusTopic {
    topic: RemoteTopic,
    leader: Option<(Connection, Partition)>,
    /// Tracks central's clock, using the append times of the records written.
    clock: Arc<ServerClock>,
    /// The forwarder, which learns from this connection whether an idle central still runs.
    pub(crate) forwarder: Option<Sender<Event>>,
}

/// An event for a reader of the topic.
pub enum StatusEvent<'a> {
    /// The next record.
    Record(RecordView<'a>),
    /// The number of offsets that remain to be read.
    Behind(u64),
}

impl StatusTopic {
    /// Creates an instance for a program that is not a gateway, which never creates the topic.
    pub fn new(config: &CentralConfig, uplink: &str) -> Self {
        let mut status = Self::of(
            config,
            Dialer::new(Label::kafka(uplink), config, Arc::default()),
            Arc::default(),
        );
        status.topic.may_create = false;
        status.topic.rights = "Describe and Read, and Write to forget a gateway,";
        status.topic.if_missing = "no gateway has reported yet: see edge-broker status there";
        status
    }

    pub(crate) fn of(config: &CentralConfig, dialer: Dialer, clock: Arc<ServerClock>) -> Self {
        let topic = RemoteTopic {
            dialer,
            bootstrap: config.bootstrap.clone(),
            topic: NewTopic::single(&config.status_topic, CleanupPolicy::Compact, SETTINGS),
            may_create: config.create_topics,
            rights: "Describe and Write",
            if_missing: "create it there, with one partition and cleanup.policy=compact",
        };
        Self {
            topic,
            leader: None,
            clock,
            forwarder: None,
        }
    }

    /// Watches the idle connection between two records, and never returns. Cancel-safe.
    pub async fn watch(&mut self) -> Infallible {
        if let Some((leader, _)) = &mut self.leader {
            let idle_ms = leader.closed().await;
            self.leader = None;
            if let Some(forwarder) = &self.forwarder {
                let _ = forwarder.try_send(Event::IdleClosed(idle_ms));
            }
        }
        std::future::pending().await
    }

    /// Writes a gateway's status record, or deletes it if `value` is `None`.
    pub async fn write(&mut self, key: &str, value: Option<Vec<u8>>) -> Result<(), TopicFailure> {
        let began = Instant::now();
        let outcome = self.append(key, value).await;
        if let Some(forwarder) = &self.forwarder {
            let error = outcome
                .as_ref()
                .err()
                .and_then(|it| it.unanswered.as_deref().cloned());
            let took_ms = began.elapsed().as_millis() as u64;
            let _ = forwarder.send(Event::Reported(error, took_ms)).await;
        }
        outcome
    }

    async fn append(&mut self, key: &str, value: Option<Vec<u8>>) -> Result<(), TopicFailure> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record {
            timestamp_ms: wall_ms(),
            key: Some(key.to_owned().into()),
            value: value.map(Into::into),
            headers: Vec::new(),
        });
        let batch = builder.build(0, 0);
        loop {
            let is_reused = self.leader.is_some();
            let (mut leader, partition) = match self.leader.take() {
                Some(connected) => connected,
                None => self.topic.connect().await?,
            };
            let destination = (&*partition.topic, partition.index);
            let sent_ms = base::date::steady_ms();
            match producer::append(&mut leader, None, destination, batch.clone()).await {
                Ok(appended_ms) => {
                    if let Some(appended_ms) = appended_ms {
                        self.clock.handle_time(appended_ms, sent_ms);
                    }
                    break self.leader = Some((leader, partition));
                }
                // The cached connection may be stale, so retry on a new one.
                Err(_) if is_reused => {}
                Err(error) => return Err(self.topic.failure(error)),
            }
        }
        Ok(())
    }

    /// Reads the topic from its start, and then follows it until something fails.
    pub async fn follow(&self, on_event: impl FnMut(StatusEvent<'_>)) -> TopicFailure {
        match self.topic.connect().await {
            Ok((mut leader, partition)) => {
                let Err(error) = read(&mut leader, &partition, on_event).await;
                self.topic.failure(error)
            }
            Err(failure) => failure,
        }
    }
}

async fn read(
    leader: &mut Connection,
    partition: &Partition,
    mut on_event: impl FnMut(StatusEvent<'_>),
) -> Result<Infallible, CallError> {
    let mut next = fetch::offset(leader, partition, FIRST).await?;
    let end = fetch::offset(leader, partition, END).await?;
    loop {
        on_event(StatusEvent::Behind((end - next).max(0) as u64));
        let fetched = fetch::poll(leader, partition, next, FETCH_BYTES_MAX, FETCH_WAIT).await?;
        for batch in &fetched.batches {
            let unpacked = Unpacked::new(batch, next);
            let records = unpacked.records().filter_map(|(_, record)| record.ok());
            records.for_each(|record| on_event(StatusEvent::Record(record)));
        }
        next = fetched.next;
    }
}
