//! Sends records again that the uplink's cursor has passed, and tells which of them central lacks.
//!
//! It sends one batch at a time on connections of its own, and without a producer id, so the
//! forwarder's plans and sequence numbers are not touched. [`batching`] decides what a batch holds.

mod batching;

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use door::background;
use edge_site::{Record, RecordBatch, Site, Topic, TopicPartition};
use kafka_wire::BatchBuilder;
use uplink::resend::{Answer, Chunk, Gate, Outcome, Resender, Stored};

use self::batching::Batching;
use crate::{
    call::CallError,
    client::Client,
    config::CentralConfig,
    describe::describe,
    driver::Shared,
    forwarder::{
        outcome::{MESSAGE_TOO_LARGE, refusal},
        types::{Accepts, NewTopic, PartAnswer},
    },
    mapping::TopicTemplate,
    packing::add_source,
    producer,
    verify::{self, Problem, Selection},
};

/// The Kafka side of `uplink resend`.
pub(crate) struct KafkaResender {
    config: CentralConfig,
    site: Site,
    shared: Arc<Shared>,
    client: Client,
    batching: Batching,
    /// When the last batch began to leave, and the bytes that the uplink had sent until then.
    last_sent: Option<(Instant, u64)>,
}

impl KafkaResender {
    pub fn new(config: &CentralConfig, site: &Site, shared: Arc<Shared>) -> Self {
        Self {
            config: config.clone(),
            site: site.clone(),
            client: Client::new(shared.dialer.clone(), &config.bootstrap),
            shared,
            batching: Batching::new(config),
            last_sent: None,
        }
    }

    fn central_name(&self, topic: &Topic) -> Result<String, String> {
        let template = TopicTemplate::parse(&self.config.topic).map_err(|error| error.reason)?;
        template.fill(&topic.name, &self.site.name())
    }

    async fn send_first(&mut self, chunk: &Chunk) -> Result<Vec<Outcome>, String> {
        let name = self.central_name(&chunk.topic)?;
        let config = &chunk.topic.config;
        let topic = NewTopic {
            partitions: chunk.topic.partitions,
            accepts: Some(Accepts::of(config, self.config.source_headers)),
            ..NewTopic::single(&name, config.cleanup_policy, &[])
        };
        loop {
            let (count, bytes) = self.batching.next(&chunk.records);
            let batch = self.build(chunk, count).await;
            let answer = self.produce(&topic, chunk.partition, batch, bytes).await;
            let answer = answer.map_err(|error| self.explain(&name, error))?;
            let place = (&*name, chunk.partition);
            match (self.batching).handle_answer(&answer, count, place, self.shared.dialer.label()) {
                Ok(outcomes) if outcomes.is_empty() => {}
                Ok(outcomes) => return Ok(outcomes),
                Err(why) => {
                    self.client.close();
                    return Err(why);
                }
            }
        }
    }

    /// A batch of the first records, with the headers that the forwarder gives them.
    async fn build(&self, chunk: &Chunk, count: usize) -> RecordBatch {
        let source = format!("{}/{}", self.site.name(), chunk.topic.name);
        let source = self.config.source_headers.then_some(source);
        let tp = chunk.topic.partition(chunk.partition);
        let records = chunk.records[..count].to_vec();
        let codec = self.batching.codec;
        let built = background::unblock(move || {
            let mut builder = BatchBuilder::new(codec);
            for stored in records {
                builder.push(&as_sent(stored, source.as_deref(), tp));
            }
            builder.build(0, -1)
        });
        built.await
    }

    /// Sends a batch, whose records have so many bytes before compression.
    async fn produce(
        &mut self,
        topic: &NewTopic,
        partition: u32,
        batch: RecordBatch,
        bytes: usize,
    ) -> Result<PartAnswer, CallError> {
        let limit = self.config.message_bytes_max;
        if limit > 0 && batch.bytes().len() as u64 > limit {
            let key = self.shared.dialer.label().key("message_bytes_max");
            return Ok(PartAnswer {
                error_code: MESSAGE_TOO_LARGE,
                error_message: Some(format!("{key} is {limit}")),
                ..PartAnswer::default()
            });
        }
        self.keep_rate().await;
        let new = self.config.create_topics.then_some(topic);
        let mut leader = self.client.leader(&topic.name, partition, new).await?;
        let began = Instant::now();
        let answer = producer::offer(&mut leader.connection, &topic.name, partition, batch).await;
        let way_ms = began.elapsed().as_millis() as u64;
        self.batching
            .handle_way(bytes, answer.is_ok().then_some(way_ms));
        let answer = answer?;
        self.client.keep(leader);
        Ok(answer)
    }

    /// Waits for `bytes_per_s_max`. The bytes of live forwarding count too, and so go first.
    async fn keep_rate(&mut self) {
        let rate = self.config.bytes_per_s_max;
        if rate == 0 {
            return;
        }
        let now = (Instant::now(), self.shared.status().link.sent_bytes);
        if let Some((then, sent_then)) = self.last_sent {
            let ms = now.1.saturating_sub(sent_then) * 1000 / rate;
            smol::Timer::at(then + Duration::from_millis(ms)).await;
        }
        self.last_sent = Some((Instant::now(), now.1));
    }

    fn explain(&mut self, topic: &str, error: CallError) -> String {
        self.client.close();
        let label = self.shared.dialer.label();
        match error {
            CallError::Connect(error) => error.describe(label),
            CallError::NotCreated(why) => why,
            CallError::Refused(_, code) => refusal(code.0, None, topic, label),
        }
    }

    async fn find_missing(
        &mut self,
        tp: TopicPartition,
        since_ms: i64,
    ) -> Result<Vec<Range<i64>>, String> {
        let Self {
            config,
            site,
            client,
            ..
        } = self;
        let Some(topic) = site.topics().by_id(tp.topic).cloned() else {
            return Ok(Vec::new());
        };
        let selection = Selection {
            topic: Some(topic.name.to_string()),
            since_ms,
            adopt: false,
            partition: Some(tp.partition),
        };
        let cursor = site.cursor(client.dialer.label().name());
        let verified = verify::run(config, site, &cursor, &selection, client, &|_| {}).await;
        client.close();
        let in_words = |it: Problem| format!("{}; {}", it.message, it.fix);
        let Some(report) = verified.map_err(in_words)?.partitions.pop() else {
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
            Some(problem) => Err(in_words(problem)),
            None => Ok(missing.map(|&(first, last)| first..last + 1).collect()),
        }
    }
}

/// `edge-id` is made from the timestamp in the log, and not from the corrected one.
fn as_sent(stored: Stored, source: Option<&str>, tp: TopicPartition) -> Record {
    let mut record = stored.record;
    if let Some(source) = source {
        let corrected_ms = std::mem::replace(&mut record.timestamp_ms, stored.stored_ms);
        add_source(&mut record, source, tp, stored.offset);
        record.timestamp_ms = corrected_ms;
    }
    record
}

impl Resender for KafkaResender {
    fn send<'a>(&'a mut self, chunk: &'a Chunk) -> Answer<'a, Vec<Outcome>> {
        Box::pin(self.send_first(chunk))
    }

    fn is_compacted<'a>(&'a mut self, topic: &'a Topic) -> Answer<'a, bool> {
        Box::pin(async move {
            let names = [self.central_name(topic)?];
            let cluster = async { describe(self.client.any().await?, &names).await }.await;
            let cluster = cluster.map_err(|error| self.explain(&names[0], error.into()))?;
            let there = cluster.topics.get(&names[0]);
            Ok(there.and_then(|it| it.has_policy("compact")) == Some(true))
        })
    }

    fn missing(
        &mut self,
        tp: TopicPartition,
        since_ms: i64,
    ) -> Option<Answer<'_, Vec<Range<i64>>>> {
        Some(Box::pin(self.find_missing(tp, since_ms)))
    }

    fn gate(&self) -> Gate {
        self.shared.gate.clone()
    }
}
