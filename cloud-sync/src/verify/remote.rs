//! Reads central's side of a comparison, retrying after broken connections and leader changes.

use std::{collections::VecDeque, sync::Arc};

use kafka_wire::{
    RecordBatch,
    protocol::{ApiKey, ErrorCode},
};
use uplink::{ConnectError, Label};

use super::{compare::Digest, digest::Digester, findings::Problem};
use crate::{
    call::{CallError, pause},
    client::{Client, Leader},
    config::CentralConfig,
    describe::{CentralTopic, Cluster, Grants, Operation, describe},
    fetch::{self, Partition},
};

/// The size limit of one Fetch. That much takes 8 s on a link of 256 kbit/s.
const FETCH_BYTES_MAX: usize = 256 << 10;
/// The maximum number of retries per request. The pauses between them add up to about 15 s.
const RETRIES_MAX: u32 = 5;
const PAUSE_MS_MIN: u64 = 700;
const PAUSE_MS_MAX: u64 = 10_000;
/// The number of consecutive empty Fetch responses, before the partition's end, at which reading
/// fails.
const EMPTY_FETCHES_MAX: u32 = 20;

/// The connections to central.
pub(super) struct Remote<'a> {
    config: &'a CentralConfig,
    label: Label,
    client: &'a mut Client,
    cluster: Cluster,
    /// Brokers that stayed unreachable after all retries. Their other partitions fail at once.
    failed_brokers: Vec<(i32, Problem)>,
    grants: Option<Grants>,
    /// The total size of the batches fetched so far.
    pub fetched_bytes: u64,
}

impl<'a> Remote<'a> {
    pub fn new(config: &'a CentralConfig, client: &'a mut Client) -> Self {
        let label = client.dialer.label().clone();
        Self {
            config,
            client,
            label,
            cluster: Cluster::default(),
            failed_brokers: Vec::new(),
            grants: None,
            fetched_bytes: 0,
        }
    }

    /// Fetches the settings of `topics`, and our user's permissions.
    pub async fn describe(&mut self, topics: &[String]) -> Result<(), Problem> {
        let query = async {
            let broker = self.client.any().await?;
            let cluster = describe(broker, topics).await?;
            Ok::<_, ConnectError>((cluster, Grants::learn(broker, self.config).await?))
        };
        let (cluster, grants) = query.await.map_err(|error| self.unreachable(&error))?;
        self.cluster = cluster;
        self.grants = Some(grants);
        Ok(())
    }

    /// Looks up a topic that was passed to `describe`. A topic that central lacks has no
    /// partitions.
    pub fn topic(&self, name: &str) -> Result<CentralTopic, Problem> {
        let topic = self.cluster.topics.get(name).cloned().unwrap_or_default();
        match topic.error() {
            _ if topic.allows(Operation::Read) == Some(false) => Err(self.lacks_read(name)),
            ErrorCode::NONE | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Ok(topic),
            code => Err(self.problem(name, &CallError::Refused(ApiKey::Metadata, code))),
        }
    }

    /// Identifies a partition of a topic that was passed to `describe`.
    pub fn partition(&self, name: &str, index: u32) -> Partition {
        let id = self.cluster.topics.get(name).map(|topic| topic.id);
        Partition {
            topic: name.to_owned(),
            topic_id: id.unwrap_or_default(),
            index: index as i32,
            cluster_id: None,
        }
    }

    /// See [`fetch::offset`].
    pub async fn offset(&mut self, partition: &Partition, time_ms: i64) -> Result<i64, Problem> {
        let mut failures = 0;
        loop {
            let mut leader = self.leader(partition, &mut failures).await?;
            match fetch::offset(&mut leader.connection, partition, time_ms).await {
                Ok(offset) => {
                    self.client.keep(leader);
                    return Ok(offset);
                }
                Err(error) => self.recover(partition, &error, &mut failures).await?,
            }
        }
    }

    /// The newest timestamp of the batch at an offset.
    pub async fn stamp_at(
        &mut self,
        partition: &Partition,
        offset: i64,
    ) -> Result<Option<i64>, Problem> {
        let batches = self.fetch(partition, offset).await?;
        Ok(batches.first().map(RecordBatch::max_timestamp_ms))
    }

    async fn fetch(
        &mut self,
        partition: &Partition,
        from: i64,
    ) -> Result<Vec<RecordBatch>, Problem> {
        let mut failures = 0;
        loop {
            let mut leader = self.leader(partition, &mut failures).await?;
            match fetch::fetch(&mut leader.connection, partition, from, FETCH_BYTES_MAX).await {
                Ok(fetched) => {
                    self.client.keep(leader);
                    self.fetched_bytes += fetched.bytes as u64;
                    return Ok(fetched.batches);
                }
                Err(error) => self.recover(partition, &error, &mut failures).await?,
            }
        }
    }

    async fn leader(
        &mut self,
        partition: &Partition,
        failures: &mut u32,
    ) -> Result<Leader, Problem> {
        loop {
            let node = self.node(partition);
            if let Some((_, problem)) = self.failed_brokers.iter().find(|it| it.0 == node) {
                return Err(problem.clone());
            }
            match self
                .client
                .leader(&partition.topic, partition.index as u32, None)
                .await
            {
                Ok(leader) => return Ok(leader),
                Err(error) => self.recover(partition, &error, failures).await?,
            }
        }
    }

    /// Returns the broker that led a partition when it was described, or -1 if none did.
    fn node(&self, partition: &Partition) -> i32 {
        let topic = self.cluster.topics.get(&partition.topic);
        let found = topic.and_then(|topic| topic.partitions.get(&partition.index));
        found.map_or(-1, |(leader, _)| *leader)
    }

    /// Waits for another try after an error, or gives up.
    async fn recover(
        &mut self,
        partition: &Partition,
        error: &CallError,
        failures: &mut u32,
    ) -> Result<(), Problem> {
        if error.code().retriable() && *failures < RETRIES_MAX {
            *failures += 1;
            self.client.close();
            pause(PAUSE_MS_MIN, PAUSE_MS_MAX, *failures).await;
            return Ok(());
        }
        let problem = self.problem(&partition.topic, error);
        if let ErrorCode::NETWORK_EXCEPTION | ErrorCode::LEADER_NOT_AVAILABLE = error.code() {
            self.failed_brokers
                .push((self.node(partition), problem.clone()));
        }
        Err(problem)
    }

    fn problem(&self, topic: &str, error: &CallError) -> Problem {
        match error {
            CallError::Connect(error) => self.unreachable(error),
            CallError::NotCreated(why, _) => Problem::new(why, self.check_command()),
            CallError::Refused(_, ErrorCode::TOPIC_AUTHORIZATION_FAILED) => self.lacks_read(topic),
            CallError::Refused(_, ErrorCode::OFFSET_OUT_OF_RANGE) => Problem::new(
                "central removed records while they were being read",
                "run it again, with a shorter --since if this repeats",
            ),
            CallError::Refused(request, code) => Problem::new(
                format!("central answers {request:?} with {code}"),
                self.check_command(),
            ),
        }
    }

    fn unreachable(&self, error: &ConnectError) -> Problem {
        Problem::new(error.describe(&self.label), self.check_command())
    }

    /// The command to suggest as a remedy.
    fn check_command(&self) -> String {
        format!("edge-broker uplink check {}", self.label.name())
    }

    fn lacks_read(&self, topic: &str) -> Problem {
        let rights = [Operation::Describe, Operation::Read];
        let grant = self.grants.as_ref().map(|it| it.on_topic(topic, &rights));
        Problem::new(
            format!("the user may not read {topic} at central"),
            grant.unwrap_or_default(),
        )
    }
}

/// Reads the records of one partition at central, one by one.
pub(super) struct RemoteReader {
    partition: Partition,
    end: i64,
    digester: Digester,
    /// The offset after the last record that was returned.
    position: i64,
    /// The offset after the last batch that was fetched.
    fetched_to: i64,
    batches: VecDeque<RecordBatch>,
    records: VecDeque<Digest>,
    /// The offset after the furthest batch fetched in any pass.
    furthest: i64,
    /// The total size of the fetched batches, counting each only once.
    pub stored_bytes: u64,
}

impl RemoteReader {
    pub fn new(partition: Partition, end: i64, digester: Digester) -> Self {
        Self {
            partition,
            end,
            digester,
            position: 0,
            fetched_to: 0,
            batches: VecDeque::new(),
            records: VecDeque::new(),
            furthest: 0,
            stored_bytes: 0,
        }
    }

    /// Returns the first record at or after `from`, or `None` at the end.
    pub async fn next(
        &mut self,
        remote: &mut Remote<'_>,
        from: i64,
    ) -> Result<Option<Digest>, Problem> {
        if !(self.position..=self.fetched_to).contains(&from) {
            self.fetched_to = from;
            self.batches.clear();
            self.records.clear();
        }
        self.position = from;
        while self.records.front().is_some_and(|it| it.offset < from) {
            self.records.pop_front();
        }
        while self.records.is_empty() {
            if self.batches.is_empty() && self.fetched_to >= self.end {
                return Ok(None);
            }
            if self.batches.is_empty() {
                Box::pin(self.fetch(remote)).await?;
            }
            let digests = self
                .digester
                .take(&mut self.batches, from..self.end, Arc::default());
            self.records = digests.await.records;
        }
        let record = self.records.pop_front();
        self.position = record.map_or(from, |record| record.offset + 1);
        Ok(record)
    }

    /// Fetches the next batches. The uplink does not use transactions, so all transactional batches
    /// are skipped, whether open, aborted or committed.
    async fn fetch(&mut self, remote: &mut Remote<'_>) -> Result<(), Problem> {
        for _ in 0..EMPTY_FETCHES_MAX {
            let batches = remote.fetch(&self.partition, self.fetched_to).await?;
            let next = batches.last().map(RecordBatch::next_offset);
            if let Some(next) = next.filter(|next| *next > self.fetched_to) {
                self.fetched_to = next;
                let new = batches.iter().filter(|it| it.next_offset() > self.furthest);
                self.stored_bytes += new.map(|it| it.bytes().len() as u64).sum::<u64>();
                self.furthest = self.furthest.max(next);
                let plain = batches
                    .into_iter()
                    .filter(|it| !it.header().is_transactional());
                self.batches = plain.collect();
                return Ok(());
            }
        }
        let (from, end) = (self.fetched_to, self.end);
        let message = format!("central returns nothing from offset {from}, but ends at {end}");
        Err(Problem::new(
            message,
            "look at the broker's log, and run it again",
        ))
    }
}
