//! Commits the steps of a rule. A step is a batch of output and state changes, and is committed
//! atomically with the move of the rule's cursor.

use std::collections::BTreeMap;
use std::sync::Arc;

use door::{lock, wall_ms};
use edge_site::{
    AckLevel, AppendRequest, Change, CursorMove, RecordView, Refused, RulePlace, Site, Topic,
    TopicError, TopicId, TopicPartition,
};
use kafka_wire::Bytes;
use routes::RuleMessage;
use smol::Timer;

use super::retained::{fit_topic, largest_bytes};
use super::{Interruption, RETRY, Shared, stored};
use crate::engine::{Engine, Step};
use crate::{RuleConfig, cursor_name};

pub struct Writer<'a> {
    shared: &'a Shared,
    site: &'a Site,
    pub from: Arc<Topic>,
    /// The output topic, or `None` for a rule that publishes MQTT messages.
    pub to: Option<Arc<Topic>>,
    /// The partition for the rule's states, and the name under which they are stored.
    states: Option<(TopicPartition, String)>,
    /// The cursor's offset in each input partition.
    pub marks: Vec<i64>,
    /// Whether the cursor had advanced in any partition before this run.
    has_read: bool,
    /// The rule's checkpoint, including changes that the next step will commit.
    checkpoint: RulePlace,
    /// The encoded checkpoint as it is in the log.
    committed: Bytes,
    /// Whether this writer has submitted a step.
    has_stepped: bool,
}

impl<'a> Writer<'a> {
    /// Reads the cursor's position, and creates the output topic if it is missing.
    pub async fn open(
        shared: &'a Shared,
        site: &'a Site,
        from: Arc<Topic>,
        config: &RuleConfig,
    ) -> Result<Writer<'a>, Interruption> {
        let name = cursor_name(&shared.config.name);
        let topic = from.clone();
        let found = site.ask(move |state| {
            let mut marks = Vec::new();
            let mut has_read = false;
            for tp in (0..topic.partitions).map(|at| topic.partition(at)) {
                let mark = state.cursor_mark(&name, tp)?;
                has_read |= mark > state.cursor_origin(&name, tp);
                marks.push(mark);
            }
            Some((marks, has_read, state.cursor_place(&name)))
        });
        let (marks, has_read, committed) =
            found.await.ok().flatten().ok_or(Interruption::Outdated)?;
        let checkpoint = RulePlace::decode(&committed).unwrap_or_else(|| RulePlace {
            id: site.store_id().wrapping_add(site.committed_index()),
            ..RulePlace::default()
        });
        Ok(Writer {
            to: match config.publishes() {
                true => None,
                false => Some(ensure_output(site, &config.to, &from).await?),
            },
            shared,
            site,
            from,
            states: None,
            marks,
            has_read,
            checkpoint,
            committed,
            has_stepped: false,
        })
    }

    /// Loads the stored state into an engine. If another step was committed since
    /// [`open`](Writer::open), it has moved the cursor, so this writer's next step is refused.
    pub async fn load(&mut self, engine: &mut Engine) -> Result<(), Interruption> {
        if engine.has_state() || engine.timers().is_some() {
            let tp = stored::topic(self.site).await?.partition(0);
            let mut name = self.shared.config.name.clone();
            if engine.windows().is_some() {
                name = format!("{name}/{:x}", self.checkpoint.id);
            }
            let mut visit = |key, it: &RecordView<'_>| engine.handle_stored(key, it.value);
            stored::load(self.site, tp, &name, &mut visit).await?;
            if let Some(timers) = engine.timers() {
                let mut visit =
                    |key, it: &RecordView<'_>| timers.restore(key, it.value, it.timestamp_ms);
                stored::load(self.site, tp, &stored::timers_of(&name), &mut visit).await?;
            }
            self.states = Some((tp, name));
        }
        Ok(())
    }

    /// Whether the stored state was built for the current input and output topics.
    ///
    /// If there is no checkpoint but the cursor has moved, the state comes from an older version
    /// and is valid. If the cursor has not moved either, the state is left over from a removed
    /// rule.
    pub fn has_same_topics(&self) -> bool {
        match self.checkpoint.topics[0].is_nil() {
            true => self.has_read,
            false => self.checkpoint.topics == self.topic_ids(),
        }
    }

    fn topic_ids(&self) -> [TopicId; 2] {
        let to = self.to.as_ref().map(|it| it.id);
        [self.from.id, to.unwrap_or_default()]
    }

    /// Whether the stored state was built by a configuration that publishes the same output as
    /// `config`.
    pub fn has_same_output(&self, config: &RuleConfig) -> bool {
        let earlier = serde_json::from_slice(self.checkpoint.config.as_bytes());
        config.continues(earlier.unwrap_or_default())
    }

    /// Records in the checkpoint that the stored state now belongs to `config`.
    pub async fn adopt(&mut self, config: &RuleConfig) -> Result<(), Interruption> {
        self.checkpoint.topics = self.topic_ids();
        self.checkpoint.config = config.to_json().to_string();
        if self.checkpoint.encode() != self.committed {
            self.store(Step::default(), false).await?;
        }
        Ok(())
    }

    /// Records in the checkpoint that the previous configuration is finished, even if its input
    /// topic receives more records.
    pub async fn retire(&mut self) -> Result<(), Interruption> {
        self.checkpoint.config.clear();
        self.checkpoint.windows.clear();
        self.store(Step::default(), false).await
    }

    /// Stores a step and waits for its commit. If the disk is full, the wait can last until space
    /// is freed.
    pub async fn store(&mut self, mut step: Step, is_relaxed: bool) -> Result<(), Interruption> {
        if let Some(to) = &mut self.to {
            let outputs = step.records.iter().map(|(_, record)| record);
            *to = fit_topic(self.site, to.clone(), largest_bytes(outputs)).await?;
            self.shared.copies.keep(self.site, to, &step.records).await;
        }
        let messages = std::mem::take(&mut step.messages);
        if step.marks.is_empty() && !messages.is_empty() {
            // A full log accepts a timer's output only if the step refers to the rule's input
            // topic.
            step.marks.push((0, self.marks[0]));
        }
        let counts = step.counts;
        let moved = self.advance(&step);
        let mut request = self.request(step);
        request.changes.push(Change::moved(moved));
        request.in_log = true;
        request.relaxed = is_relaxed && messages.is_empty();
        match &self.to {
            Some(to) => self.append(&to.name, request).await?,
            None => self.publish(messages, request).await?,
        }
        *lock(&self.shared.counts) += counts;
        *lock(&self.shared.failure) = None;
        Ok(())
    }

    /// Appends the step of a publishing rule. A refusal ends the run instead of being retried,
    /// because the input may have expired by the next attempt.
    async fn publish(
        &self,
        messages: Vec<RuleMessage>,
        request: AppendRequest,
    ) -> Result<(), Interruption> {
        let appended = self.shared.publisher.append(messages, request).await;
        appended.map_err(|error| match error {
            TopicError::Refused(Refused::Fenced | Refused::UnknownTopic) => Interruption::Outdated,
            error => Interruption::Failed(format!("its output cannot be stored: {error}")),
        })
    }

    async fn append(&self, to: &str, request: AppendRequest) -> Result<(), Interruption> {
        while let Err(refused) = async { self.site.append(request.clone()).await?.await }.await {
            let why = format!("{to} takes no message: {refused}");
            match refused {
                Refused::Fenced | Refused::UnknownTopic => return Err(Interruption::Outdated),
                _ if refused.is_retriable() => self.shared.fail(why),
                _ => return Err(Interruption::Failed(why)),
            }
            Timer::after(RETRY).await;
        }
        Ok(())
    }

    /// Advances the offsets and the checkpoint, and returns the cursor move to commit. The
    /// checkpoint is large, so it is included only if it changes, or if the offsets alone would not
    /// prevent the step from being stored twice.
    fn advance(&mut self, step: &Step) -> CursorMove {
        let mut moved = CursorMove::default();
        moved.cursor = cursor_name(&self.shared.config.name);
        let last = BTreeMap::from_iter(step.marks.iter().copied());
        for (partition, next) in last {
            if let Some(mark) = self.marks.get_mut(partition as usize) {
                let from = std::mem::replace(mark, next.max(*mark));
                moved
                    .marks
                    .push((self.from.partition(partition), from, *mark));
            }
        }
        let is_first = !std::mem::replace(&mut self.has_stepped, true);
        let moves = !moved.marks.is_empty() && moved.marks.iter().all(|(_, from, to)| from < to);
        if is_first || !moves || !step.windows.is_empty() {
            for &(partition, first) in &step.windows {
                self.checkpoint.set_window(partition, first);
            }
            self.checkpoint.version += 1;
            let before = std::mem::replace(&mut self.committed, self.checkpoint.encode());
            moved.place = Some((before, self.committed.clone()));
        }
        moved
    }

    fn request(&self, step: Step) -> AppendRequest {
        let mut records = Vec::new();
        if let Some(to) = &self.to {
            let output = |(partition, record)| (to.partition(partition % to.partitions), record);
            records.extend(step.records.into_iter().map(output));
        }
        if let Some((tp, name)) = &self.states {
            let now_ms = wall_ms();
            for (name, states) in [(name, step.states), (&stored::timers_of(name), step.timers)] {
                let record = |(key, state)| (*tp, stored::record(name, key, state, now_ms));
                records.extend(states.into_iter().map(record));
            }
        }
        AppendRequest::records(records, AckLevel::Disk)
    }
}

/// Returns the output topic. A missing one is created with as many partitions as the input, and
/// accepts messages of the same size.
async fn ensure_output(site: &Site, name: &str, from: &Topic) -> Result<Arc<Topic>, TopicError> {
    if let Some(topic) = site.topics().get(name) {
        return Ok(topic.clone());
    }
    let bytes_max = from.config.max_message_bytes;
    let is_raised = bytes_max > site.current_config().topic_defaults.max_message_bytes;
    let size = is_raised.then(|| ("max.message.bytes".to_owned(), bytes_max.to_string()));
    site.create_topic(name, Some(from.partitions), &size.into_iter().collect())
        .await
}
