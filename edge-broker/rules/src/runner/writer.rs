//! Commits the steps of a rule, each together with the move of its cursor.

use std::collections::BTreeMap;
use std::sync::Arc;

use door::{lock, wall_ms};
use edge_site::{
    AckLevel, AppendRequest, Change, CursorMove, Refused, RulePlace, Site, Topic, TopicError,
    TopicPartition,
};
use kafka_wire::Bytes;
use smol::Timer;

use super::retained::{fit_topic, largest_bytes};
use super::{Interruption, RETRY, Shared, stored};
use crate::engine::{Engine, Step};
use crate::{RuleConfig, cursor_name};

pub struct Writer<'a> {
    shared: &'a Shared,
    site: &'a Site,
    pub from: Arc<Topic>,
    pub to: Arc<Topic>,
    /// The partition for the rule's states, and the name under which they are stored.
    states: Option<(TopicPartition, String)>,
    /// The cursor's mark in each partition.
    pub marks: Vec<i64>,
    /// Whether a mark had moved before this run.
    has_read: bool,
    /// The cursor's place as the next step leaves it, and as the log has it.
    place: RulePlace,
    committed: Bytes,
    has_stepped: bool,
}

impl<'a> Writer<'a> {
    /// Reads where the cursor stands, and creates the output topic if it is missing.
    pub async fn open(
        shared: &'a Shared,
        site: &'a Site,
        from: Arc<Topic>,
        to: &str,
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
        let place = RulePlace::decode(&committed).unwrap_or_else(|| RulePlace {
            id: site.store_id().wrapping_add(site.committed_index()),
            ..RulePlace::default()
        });
        Ok(Writer {
            to: ensure_output(site, to, &from).await?,
            shared,
            site,
            from,
            states: None,
            marks,
            has_read,
            place,
            committed,
            has_stepped: false,
        })
    }

    /// Gives an engine its stored states. A step that was committed since [`open`](Writer::open)
    /// has moved the cursor, so the next one of this writer is refused.
    pub async fn load(&mut self, engine: &mut Engine) -> Result<(), Interruption> {
        if engine.has_state() {
            let tp = stored::topic(self.site).await?.partition(0);
            let mut name = self.shared.config.name.clone();
            if engine.windows().is_some() {
                name = format!("{name}/{:x}", self.place.id);
            }
            stored::load(self.site, tp, &name, engine).await?;
            self.states = Some((tp, name));
        }
        Ok(())
    }

    /// Whether the stored states were made between the same topics. Without a place, they are those
    /// of an older version if the cursor has moved, and else those of a rule that was forgotten.
    pub fn has_same_topics(&self) -> bool {
        match self.place.topics[0].is_nil() {
            true => self.has_read,
            false => self.place.topics == [self.from.id, self.to.id],
        }
    }

    /// Commits that the stored states belong to these keys from now on.
    pub async fn adopt(&mut self, config: &RuleConfig) -> Result<(), Interruption> {
        self.place.topics = [self.from.id, self.to.id];
        self.place.config = serde_json::to_string(config).unwrap_or_default();
        if self.place.encode() != self.committed {
            self.store(Step::default(), false).await?;
        }
        Ok(())
    }

    /// Commits that the earlier keys have no work left, whatever comes to their input later.
    pub async fn retire(&mut self) -> Result<(), Interruption> {
        self.place.config.clear();
        self.place.windows.clear();
        self.store(Step::default(), false).await
    }

    /// Returns when the step is committed. That may take as long as the disk is full.
    pub async fn store(&mut self, step: Step, is_relaxed: bool) -> Result<(), Interruption> {
        let outputs = step.records.iter().map(|(_, record)| record);
        self.to = fit_topic(self.site, self.to.clone(), largest_bytes(outputs)).await?;
        let copies = &self.shared.copies;
        copies.keep(self.site, &self.to, &step.records).await;
        let counts = step.counts;
        let moved = self.advance(&step);
        let mut request = self.request(step);
        request.changes.push(Change::moved(moved));
        request.in_log = true;
        request.relaxed = is_relaxed;
        while let Err(refused) = async { self.site.append(request.clone()).await?.await }.await {
            let why = format!("{} takes no message: {refused}", self.to.name);
            match refused {
                Refused::Fenced | Refused::UnknownTopic => return Err(Interruption::Outdated),
                _ if refused.is_retriable() => self.shared.fail(why),
                _ => return Err(Interruption::Failed(why)),
            }
            Timer::after(RETRY).await;
        }
        *lock(&self.shared.counts) += counts;
        *lock(&self.shared.failure) = None;
        Ok(())
    }

    /// Moves the marks and the place. The place is large, so only those steps carry it which change
    /// it, or which their marks alone would not keep from being stored twice.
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
                self.place.set_window(partition, first);
            }
            self.place.version += 1;
            let before = std::mem::replace(&mut self.committed, self.place.encode());
            moved.place = Some((before, self.committed.clone()));
        }
        moved
    }

    fn request(&self, step: Step) -> AppendRequest {
        let output =
            |(partition, record)| (self.to.partition(partition % self.to.partitions), record);
        let now_ms = wall_ms();
        let state = |(key, state)| {
            let (tp, name) = self.states.as_ref()?;
            Some((*tp, stored::record(name, key, state, now_ms)))
        };
        let records = step.records.into_iter().map(output);
        let records = records.chain(step.states.into_iter().filter_map(state));
        AppendRequest::records(records.collect(), AckLevel::Disk)
    }
}

/// A new output topic has as many partitions as the input, and takes messages as large.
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
