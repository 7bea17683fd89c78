//! Resends records that the uplink's cursor has already passed, and finds out which of them central
//! lacks.
//!
//! Batches are sent one at a time, on separate connections and without a producer id, so the
//! forwarder's plans and sequence numbers are unaffected. [`batching`] decides what a batch holds.

mod batching;

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use base::background;
use edge_site::{Record, RecordBatch, Topic, TopicPartition};
use kafka_wire::{
    BatchBuilder,
    protocol::{ApiKey, ErrorCode},
};
use uplink::Shell;
use uplink::resend::{Answer, Chunk, Compaction, Outcome, Resender, Setback, Stored};

use self::batching::Batching;
use crate::{
    call::CallError,
    client::Client,
    describe::{Grants, Operation, describe},
    driver::CloudSync,
    fetch,
    forwarder::{
        outcome::{MESSAGE_TOO_LARGE, refusal},
        types::{Accepts, NewTopic, PartAnswer},
    },
    mapping::TopicTemplate,
    packing::{Withheld, source_headers},
    producer,
    verify::{self, Problem, Selection},
};

/// The size limit of one Fetch.
const FETCH_BYTES_MAX: usize = 64 << 10;

/// The Kafka side of `uplink resend`.
pub(crate) struct KafkaResender {
    shared: Arc<CloudSync>,
    client: Client,
    batching: Batching,
    /// When sending of the last batch began, and the uplink's count of sent bytes at that time.
    last_sent: Option<(Instant, u64)>,
    /// Whether the last batch was sent but got no response.
    is_unanswered: bool,
}

impl KafkaResender {
    pub fn new(shared: Arc<CloudSync>) -> Self {
        Self {
            client: Client::new(shared.dialer.clone(), &shared.config.bootstrap),
            batching: Batching::new(&shared.config),
            shared,
            last_sent: None,
            is_unanswered: false,
        }
    }

    fn central_name(&self, topic: &Topic) -> Result<String, String> {
        let template =
            TopicTemplate::parse(&self.shared.config.topic).map_err(|error| error.reason)?;
        template.fill(&topic.name, &self.shared.shell.site.name())
    }

    /// Sends a prefix of the chunk's records, and returns one outcome for each record in it.
    async fn send_prefix(&mut self, chunk: &Chunk) -> Result<Vec<Outcome>, Setback> {
        self.is_unanswered = false;
        let name = self.central_name(&chunk.topic)?;
        let config = &chunk.topic.config;
        let grown_limit = (self.shared.grown_limit)(config);
        let topic = NewTopic {
            partitions: chunk.topic.partitions,
            accepts: Some(Accepts::of(
                config,
                grown_limit,
                self.shared.config.source_headers,
            )),
            ..NewTopic::single(&name, config.cleanup_policy, &[])
        };
        loop {
            let (count, bytes) = self.batching.next(&chunk.records);
            let batch = self.build(chunk, count).await;
            let answer = self.produce(&topic, chunk.partition, batch, bytes).await;
            let answer = answer.map_err(|error| self.explain(&name, error))?;
            let destination = (&*name, chunk.partition);
            match (self.batching).handle_answer(
                &answer,
                count,
                destination,
                self.shared.dialer.label(),
            ) {
                Ok(outcomes) if outcomes.is_empty() => {}
                Ok(outcomes) => return Ok(outcomes),
                Err(why) => {
                    self.client.close();
                    let code = ErrorCode(answer.error_code);
                    let is_denied = CallError::Refused(ApiKey::Produce, code).is_denied();
                    return Err(Setback {
                        is_denied,
                        ..why.into()
                    });
                }
            }
        }
    }

    /// Builds a batch of the first `count` records, with the headers that the forwarder would add.
    async fn build(&self, chunk: &Chunk, count: usize) -> RecordBatch {
        let source = format!("{}/{}", self.shared.shell.site.name(), chunk.topic.name);
        let source = self.shared.config.source_headers.then_some(source);
        let tp = chunk.topic.partition(chunk.partition);
        let records = chunk.records[..count].to_vec();
        let (codec, withheld) = (self.batching.codec, self.shared.withheld(&chunk.topic));
        let built = background::unblock(move || {
            let mut builder = BatchBuilder::new(codec);
            for stored in records {
                builder.push(&as_sent(stored, &withheld, source.as_deref(), tp));
            }
            builder.build(0, -1)
        });
        built.await
    }

    /// Sends a batch. `bytes` is the size of its records before compression.
    async fn produce(
        &mut self,
        topic: &NewTopic,
        partition: u32,
        batch: RecordBatch,
        bytes: usize,
    ) -> Result<PartAnswer, CallError> {
        let limit = self.shared.config.message_bytes_max;
        if limit > 0 && batch.bytes().len() as u64 > limit {
            let key = self.shared.dialer.label().key("message_bytes_max");
            return Ok(PartAnswer {
                error_code: MESSAGE_TOO_LARGE,
                error_message: Some(format!("{key} is {limit}")),
                ..PartAnswer::default()
            });
        }
        self.throttle().await;
        let new = self.shared.config.create_topics.then_some(topic);
        let mut leader = self.client.leader(&topic.name, partition, new).await?;
        // An expired connection is replaced here, so that the option is set on the right socket.
        leader.connection.expect_wait(Duration::ZERO).await?;
        leader.connection.traffic.set_discard_at_close(true);
        let began = Instant::now();
        let answer = producer::offer(&mut leader.connection, &topic.name, partition, batch).await;
        let round_trip_ms = began.elapsed().as_millis() as u64;
        self.batching
            .handle_round_trip(bytes, answer.is_ok().then_some(round_trip_ms));
        self.is_unanswered = answer.is_err();
        let answer = answer?;
        leader.connection.traffic.set_discard_at_close(false);
        self.client.keep(leader);
        Ok(answer)
    }

    /// Waits as long as needed to stay within `bytes_per_s_max`. Live forwarding counts towards the
    /// limit too, which gives it priority over resending.
    async fn throttle(&mut self) {
        let rate = self.shared.config.bytes_per_s_max;
        if rate == 0 {
            return;
        }
        let now = (
            Instant::now(),
            self.shared.shell.meter.status(base::wall_ms()).sent_bytes,
        );
        if let Some((then, sent_then)) = self.last_sent {
            let ms = now.1.saturating_sub(sent_then) * 1000 / rate;
            smol::Timer::at(then + Duration::from_millis(ms)).await;
        }
        self.last_sent = Some((Instant::now(), now.1));
    }

    /// Closes the connections, and turns `error` into a message for the operator.
    fn explain(&mut self, topic: &str, error: CallError) -> Setback {
        self.client.close();
        let label = self.shared.dialer.label();
        let is_early = matches!(&error, CallError::Connect(error) if error.is_early());
        let is_denied = error.is_denied();
        let message = match error {
            CallError::Connect(error) => error.describe(label),
            CallError::NotCreated(why, _) => why,
            CallError::Refused(request @ (ApiKey::Fetch | ApiKey::ListOffsets), code) => format!(
                "{topic} cannot be searched for newer values, which --force would skip: the answer \
                 to {request:?} is {code}"
            ),
            CallError::Refused(_, code) => refusal(code.0, None, topic, label),
        };
        Setback {
            message,
            is_early,
            is_denied,
        }
    }

    async fn query_compaction(
        &mut self,
        name: &str,
        compacts_locally: bool,
    ) -> Result<Compaction, CallError> {
        let broker = self.client.any().await?;
        let cluster = describe(broker, &[name.to_owned()]).await?;
        let remote = cluster.topics.get(name).cloned().unwrap_or_default();
        let central_compacts = match remote.error() {
            ErrorCode::NONE => remote.has_policy("compact"),
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Some(false),
            code => return Err(CallError::Refused(ApiKey::Metadata, code)),
        };
        let is_on = compacts_locally || central_compacts == Some(true);
        let (fault, right) = if is_on && remote.allows(Operation::Read) == Some(false) {
            ("the user may not read", Operation::Read)
        } else if !is_on && central_compacts.is_none() {
            (
                "the server does not tell whether it compacts",
                Operation::DescribeConfigs,
            )
        } else {
            return Ok(Compaction { is_on, doubt: None });
        };
        let grant = Grants::learn(broker, &self.shared.config)
            .await?
            .on_topic(name, &[right]);
        let doubt = Some(format!("{fault} {name}; allow it there: {grant}"));
        Ok(Compaction { is_on, doubt })
    }

    async fn query_offsets(
        &mut self,
        name: &str,
        partition: u32,
        since_ms: i64,
    ) -> Result<Range<i64>, CallError> {
        let mut leader = match self.client.leader(name, partition, None).await {
            Err(error) if error.code() == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => return Ok(0..0),
            leader => leader?,
        };
        let end = fetch::offset(&mut leader.connection, &leader.partition, fetch::END).await?;
        let from =
            fetch::offset(&mut leader.connection, &leader.partition, since_ms.max(0)).await?;
        self.client.keep(leader);
        Ok(if from < 0 { end } else { from }..end)
    }

    async fn fetch_batches(
        &mut self,
        name: &str,
        partition: u32,
        from: i64,
    ) -> Result<Vec<RecordBatch>, CallError> {
        let mut leader = self.client.leader(name, partition, None).await?;
        let connection = &mut leader.connection;
        let fetched = fetch::fetch(connection, &leader.partition, from, FETCH_BYTES_MAX).await?;
        self.client.keep(leader);
        Ok(fetched.batches)
    }

    async fn find_missing(
        &mut self,
        tp: TopicPartition,
        since_ms: i64,
    ) -> Result<Vec<Range<i64>>, Setback> {
        // A refused login is noticed here, where its kind is still known.
        if let Err(error) = self.client.any().await {
            return Err(self.explain("", error.into()));
        }
        let (config, client) = (&self.shared.config, &mut self.client);
        let Shell { site, cursor, .. } = &*self.shared.shell;
        let Some(topic) = site.topics().by_id(tp.topic).cloned() else {
            return Ok(Vec::new());
        };
        let selection = Selection {
            topic: Some(topic.name.to_string()),
            since_ms,
            adopt: false,
            partition: Some(tp.partition),
        };
        let verified = verify::run(config, site, cursor, &selection, client, &|_| {}).await;
        client.close();
        let problem_text = |it: Problem| format!("{}; {}", it.message, it.fix);
        let Some(report) = verified.map_err(problem_text)?.partitions.pop() else {
            return Ok(Vec::new());
        };
        if let records @ 1.. = report.findings.counts.not_compared {
            log::warn!(
                "{records} records of {}[{}] could not be compared with central, and count as \
                 missing although it may have them",
                topic.name,
                tp.partition
            );
        }
        let missing = report.findings.missing_offsets.ranges().iter();
        match report.problem {
            Some(problem) => Err(problem_text(problem).into()),
            None => Ok(missing.map(|&(first, last)| first..last + 1).collect()),
        }
    }
}

/// Converts a stored record into the form that is sent. `edge-id` is derived from the timestamp in
/// the log, not from the corrected one.
fn as_sent(
    stored: Stored,
    withheld: &Withheld,
    source: Option<&str>,
    tp: TopicPartition,
) -> Record {
    let mut record = stored.record;
    let corrected_ms = std::mem::replace(&mut record.timestamp_ms, stored.stored_ms);
    let withheld = stored.batch.and_then(|it| withheld.header(&it, &record));
    let source = source.map(|it| source_headers(&record, it, tp, stored.offset));
    record.headers.extend(withheld);
    record.headers.extend(source.into_iter().flatten());
    record.timestamp_ms = corrected_ms;
    record
}

impl Resender for KafkaResender {
    fn send<'a>(&'a mut self, chunk: &'a Chunk) -> Answer<'a, Vec<Outcome>> {
        Box::pin(self.send_prefix(chunk))
    }

    fn may_arrive_late(&self) -> bool {
        self.is_unanswered
    }

    fn compaction<'a>(&'a mut self, topic: &'a Topic) -> Answer<'a, Compaction> {
        Box::pin(async move {
            let name = self.central_name(topic)?;
            let compacts_locally = topic.config.cleanup_policy.compacts();
            let answer = self.query_compaction(&name, compacts_locally).await;
            answer.map_err(|error| self.explain(&name, error))
        })
    }

    fn offsets_there<'a>(
        &'a mut self,
        topic: &'a Topic,
        partition: u32,
        since_ms: i64,
    ) -> Answer<'a, Range<i64>> {
        Box::pin(async move {
            let name = self.central_name(topic)?;
            let answer = self.query_offsets(&name, partition, since_ms).await;
            answer.map_err(|error| self.explain(&name, error))
        })
    }

    fn fetch<'a>(
        &'a mut self,
        topic: &'a Topic,
        partition: u32,
        from: i64,
    ) -> Answer<'a, Vec<RecordBatch>> {
        Box::pin(async move {
            let name = self.central_name(topic)?;
            let answer = self.fetch_batches(&name, partition, from).await;
            answer.map_err(|error| self.explain(&name, error))
        })
    }

    fn missing(
        &mut self,
        tp: TopicPartition,
        since_ms: i64,
    ) -> Option<Answer<'_, Vec<Range<i64>>>> {
        Some(Box::pin(self.find_missing(tp, since_ms)))
    }
}
