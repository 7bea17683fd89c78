//! Commits the steps of a rule. A step is a batch of output and state changes, and is committed
//! atomically with the move of the rule's cursor.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use base::{lock, wall_ms};
use edge_site::{
    AckLevel, AppendRequest, Change, CursorMove, LossCause, Refused, RulePlace, Site, Topic,
    TopicError, TopicId, TopicPartition,
};
use kafka_wire::Bytes;
use routes::RuleMessage;
use smol::{Timer, future};

use super::retained::{fit_topic, largest_bytes};
use super::stored::{self, Tables};
use super::{Interruption, RETRY, Shared};
use crate::engine::{Counts, Engine, Step};
use crate::{RuleConfig, cursor_name};

/// A step that has been submitted. It ends with the step's commit.
type Storing<'a> = Pin<Box<dyn Future<Output = Result<(), Interruption>> + Send + 'a>>;

pub struct Writer<'a> {
    shared: &'a Shared,
    site: &'a Site,
    pub from: Arc<Topic>,
    /// The output topic, or `None` for a rule that publishes MQTT messages.
    pub to: Option<Arc<Topic>>,
    /// The partition for the rule's states, and the names under which they are stored.
    states: Option<(TopicPartition, Tables)>,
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
    /// The last step of a rule that publishes, if it has no output and waits to share a commit. The
    /// rule reads on meanwhile, because its next input may be a press of a button.
    in_flight: Option<Storing<'a>>,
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
            in_flight: None,
        })
    }

    /// Loads the stored state into an engine. If another step was committed since
    /// [`open`](Writer::open), it has moved the cursor, so this writer's next step is refused.
    pub async fn load(&mut self, engine: &mut Engine) -> Result<(), Interruption> {
        if engine.has_state() {
            let tp = stored::topic(self.site).await?.partition(0);
            let tables = Tables::new(&self.shared.config.name, self.checkpoint.id, engine);
            tables.load(self.site, tp, engine).await?;
            self.states = Some((tp, tables));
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

    /// The configuration that has built the stored state.
    pub fn earlier_config(&self) -> RuleConfig {
        serde_json::from_str(&self.checkpoint.config).unwrap_or_default()
    }

    /// Records in the checkpoint that the stored state now belongs to `config`.
    pub async fn adopt(&mut self, config: &RuleConfig) -> Result<(), Interruption> {
        self.checkpoint.topics = self.topic_ids();
        self.checkpoint.config = config.to_stored_json().to_string();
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

    pub fn has_step_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Waits for the commit of the step in flight, and for ever if there is none. This method is
    /// cancel-safe.
    pub async fn committed(&mut self) -> Result<(), Interruption> {
        let Some(storing) = &mut self.in_flight else {
            return future::pending().await;
        };
        let outcome = storing.await;
        self.in_flight = None;
        outcome
    }

    /// Has the step in flight committed at once, because the leader takes one step of a rule at a
    /// time.
    async fn finish_step_in_flight(&mut self) -> Result<(), Interruption> {
        let Some(mut storing) = self.in_flight.take() else {
            return Ok(());
        };
        match future::poll_once(&mut storing).await {
            Some(outcome) => outcome,
            None => future::zip(storing, self.site.flush()).await.0,
        }
    }

    /// Stores a step and waits for its commit, unless it can stay in flight. If the disk is full,
    /// the wait can last until space is freed.
    pub async fn store(&mut self, mut step: Step, is_relaxed: bool) -> Result<(), Interruption> {
        self.finish_step_in_flight().await?;
        if let Some(to) = &mut self.to {
            let outputs = step.records.iter().map(|(_, record)| record);
            *to = fit_topic(self.site, to.clone(), largest_bytes(outputs)).await?;
            self.shared.copies.keep(self.site, to, &step.records).await;
        }
        if step.marks.is_empty() && step.has_output() {
            // A full log accepts an output only if its step refers to the rule's input topic.
            step.marks.push((0, self.marks[0]));
        }
        let messages = std::mem::take(&mut step.messages);
        let counts = step.counts;
        let moved = self.advance(&step);
        let mut request = self.request(step);
        request.changes.push(Change::moved(moved));
        request.in_log = true;
        request.relaxed = is_relaxed && messages.is_empty();
        if let Some(to) = self.to.clone() {
            self.append(&to.name, request).await?;
            count_stored(self.shared, counts);
            return Ok(());
        }
        let stays_in_flight = request.relaxed;
        let (shared, site, from) = (self.shared, self.site, self.from.id);
        let storing = Box::pin(async move {
            publish(shared, messages, request, counts).await?;
            if counts.expired > 0 {
                let cursor = site.cursor(&cursor_name(&shared.config.name));
                cursor.count_dropped(LossCause::Expired, Some(from), counts.expired);
            }
            Ok(())
        });
        if stays_in_flight {
            self.in_flight = Some(storing);
            return future::poll_once(self.committed()).await.unwrap_or(Ok(()));
        }
        storing.await
    }

    async fn append(&mut self, to: &str, request: AppendRequest) -> Result<(), Interruption> {
        let site = self.site;
        while let Err(refused) = async { site.append(request.clone()).await?.await }.await {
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
        let mut moved = CursorMove {
            cursor: cursor_name(&self.shared.config.name),
            ..CursorMove::default()
        };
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

    fn request(&self, mut step: Step) -> AppendRequest {
        let mut records = Vec::new();
        if let Some(to) = &self.to {
            let output = |(partition, record)| (to.partition(partition % to.partitions), record);
            records.extend(step.records.drain(..).map(output));
        }
        if let Some((tp, tables)) = &self.states {
            let states = tables.records(&mut step, wall_ms());
            records.extend(states.into_iter().map(|record| (*tp, record)));
        }
        AppendRequest::records(records, AckLevel::Disk)
    }
}

/// Appends the step of a publishing rule. A refusal ends the run instead of being retried, because
/// the input may have expired by the next attempt.
async fn publish(
    shared: &Shared,
    messages: Vec<RuleMessage>,
    request: AppendRequest,
    counts: Counts,
) -> Result<(), Interruption> {
    let appended = shared.publisher.append(messages, request).await;
    appended.map_err(|error| match error {
        TopicError::Refused(Refused::Fenced | Refused::UnknownTopic) => Interruption::Outdated,
        error => Interruption::Failed(format!("its output cannot be stored: {error}")),
    })?;
    count_stored(shared, counts);
    Ok(())
}

fn count_stored(shared: &Shared, counts: Counts) {
    *lock(&shared.counts) += &counts;
    *lock(&shared.failure) = None;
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
