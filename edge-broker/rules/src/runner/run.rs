//! One run of a rule at the leader: from the state in the log until something interrupts it.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use door::{lock, wall_ms};
use edge_site::{
    AckLevel, AppendRequest, Change, Cursor, CursorMove, CursorWatch, LossCause, Now, Priority,
    ReadError, Refused, Site, Topic, TopicError, TopicPartition,
};
use smol::Timer;
use smol::future::FutureExt;

use super::{RETRY, Shared, stored};
use crate::cursor_name;
use crate::engine::{Engine, Step};
use crate::input::Input;

/// How often open windows are looked at.
const TICK: Duration = Duration::from_millis(500);
/// Input is collected for so long after a step, unless the output is urgent.
const LINGER: Duration = Duration::from_millis(100);
/// In a backlog, a step that has little output is still taken after so long.
const STEP_INTERVAL_MAX: Duration = Duration::from_secs(1);

pub enum Interruption {
    /// The cursor or a topic is not as this run knows it.
    Outdated,
    Failed(String),
}

pub struct Run<'a> {
    shared: &'a Shared,
    site: &'a Site,
    cursor: Cursor,
    from: Arc<Topic>,
    to: Arc<Topic>,
    /// The partition for the states of a deadband.
    states: Option<TopicPartition>,
    /// For each partition, the cursor's mark and the next offset to read.
    marks: Vec<i64>,
    next: Vec<i64>,
    /// The partitions that may have more to read.
    unread: BTreeSet<u32>,
    started: Instant,
    stepped: Instant,
}

impl<'a> Run<'a> {
    pub async fn run(shared: &'a Shared, site: &'a Site) -> Result<Infallible, Interruption> {
        let rule = shared
            .config
            .compile()
            .map_err(|it| Interruption::Failed(it.reason))?;
        let cursor = site.cursor(&cursor_name(&shared.config.name));
        cursor.ready().await;
        cursor.plans().await.map_err(|_| Interruption::Outdated)?;
        let mut watch = cursor.watch();
        let from = loop {
            match site.topics().get(&shared.config.from) {
                Some(topic) => break topic.clone(),
                None => watch.changed().await,
            }
        };
        let mut engine = Box::new(Engine::new(rule));
        let mut run = Run::open(shared, site, from, &mut engine).await?;
        loop {
            engine = run.work(engine, &mut watch).await?;
            run.wait(&engine, &mut watch).await;
        }
    }

    /// Reads the marks before the states, so that a step in between shows in the marks.
    async fn open(
        shared: &'a Shared,
        site: &'a Site,
        from: Arc<Topic>,
        engine: &mut Engine,
    ) -> Result<Run<'a>, Interruption> {
        let cursor = site.cursor(&cursor_name(&shared.config.name));
        let marks = read_marks(site, &cursor, from.clone()).await;
        let marks = marks.ok_or(Interruption::Outdated)?;
        let to = ensure_output(site, &shared.config.to, &from).await?;
        let mut states = None;
        if engine.has_state() {
            let tp = stored::topic(site).await?.partition(0);
            stored::load(site, tp, &shared.config.name, engine).await?;
            states = Some(tp);
        }
        Ok(Run {
            unread: (0..from.partitions).collect(),
            next: marks.clone(),
            shared,
            site,
            cursor,
            from,
            to,
            states,
            marks,
            started: Instant::now(),
            stepped: Instant::now(),
        })
    }

    fn now(&self) -> Now {
        let mono_ms = self.started.elapsed().as_millis() as u64;
        Now {
            mono_ms,
            wall_ms: wall_ms(),
        }
    }

    /// Reads once from each partition that has news, and stores the steps that are due.
    async fn work(
        &mut self,
        mut engine: Box<Engine>,
        watch: &mut CursorWatch,
    ) -> Result<Box<Engine>, Interruption> {
        self.note_changes(watch)?;
        for partition in std::mem::take(&mut self.unread) {
            engine = self.read(engine, partition).await?;
            while let Some(step) = engine.poll_step(false) {
                self.store(step).await?;
            }
        }
        engine.handle_time(self.now(), |partition| self.is_at_end(partition));
        let is_flush = self.unread.is_empty() || self.stepped.elapsed() >= STEP_INTERVAL_MAX;
        while let Some(step) = engine.poll_step(is_flush) {
            self.store(step).await?;
        }
        if self.unread.is_empty() {
            *lock(&self.shared.failure) = None;
        }
        Ok(engine)
    }

    fn note_changes(&mut self, watch: &mut CursorWatch) -> Result<(), Interruption> {
        let changes = watch.take();
        let (table, known) = (self.site.topics(), [&self.from, &self.to]);
        if changes.topics.is_some() && known.iter().any(|it| table.get(&it.name) != Some(it)) {
            return Err(Interruption::Outdated);
        }
        let own = changes.partitions.iter().map(|(tp, _)| tp);
        let own = own.filter(|tp| tp.topic == self.from.id && tp.partition < self.from.partitions);
        self.unread.extend(own.map(|tp| tp.partition));
        Ok(())
    }

    fn is_at_end(&self, partition: u32) -> bool {
        let marks = self.site.marks(self.from.partition(partition));
        marks.is_none_or(|marks| self.next[partition as usize] >= marks.stable_end)
    }

    async fn read(
        &mut self,
        engine: Box<Engine>,
        partition: u32,
    ) -> Result<Box<Engine>, Interruption> {
        if self.is_at_end(partition) {
            return Ok(engine);
        }
        let (tp, next) = (self.from.partition(partition), partition as usize);
        let input = Input::read(self.site, (self.shared.routes)(), tp, self.next[next]).await?;
        self.next[next] = input.next;
        if !self.is_at_end(partition) {
            self.unread.insert(partition);
        }
        let (engine, undecodable) = input.feed(self.now(), engine).await;
        (self.cursor).count_dropped(LossCause::Undecodable, Some(tp.topic), undecodable);
        Ok(engine)
    }

    async fn wait(&self, engine: &Engine, watch: &mut CursorWatch) {
        if !self.unread.is_empty() {
            return smol::future::yield_now().await;
        }
        if !self.is_urgent() {
            Timer::at(self.stepped + LINGER).await;
        }
        let tick = match engine.has_open_window() {
            true => Timer::after(TICK),
            false => Timer::never(),
        };
        watch.changed().or(async { _ = tick.await }).await;
    }

    fn is_urgent(&self) -> bool {
        self.to.config.priority == Priority::High
    }

    /// Returns when the step is committed. That may take as long as the disk is full.
    async fn store(&mut self, step: Step) -> Result<(), Interruption> {
        let (counts, marks) = (step.counts, BTreeMap::from_iter(step.marks.iter().copied()));
        super::retained::keep(self.site, &self.to, &step.records).await;
        let request = self.request(step, &marks);
        while let Err(refused) = async { self.site.append(request.clone()).await?.await }.await {
            let why = format!("{} takes no message: {refused}", self.to.name);
            match refused {
                Refused::Fenced | Refused::UnknownTopic => return Err(Interruption::Outdated),
                _ if refused.is_retriable() => self.shared.fail(why),
                _ => return Err(Interruption::Failed(why)),
            }
            Timer::after(RETRY).await;
        }
        marks
            .into_iter()
            .for_each(|(at, next)| self.marks[at as usize] = next);
        *lock(&self.shared.counts) += counts;
        *lock(&self.shared.failure) = None;
        self.stepped = Instant::now();
        Ok(())
    }

    fn request(&self, step: Step, marks: &BTreeMap<u32, i64>) -> AppendRequest {
        let output =
            |(partition, record)| (self.to.partition(partition % self.to.partitions), record);
        let (rule, now_ms) = (&self.shared.config.name, wall_ms());
        let state = |(key, state)| Some((self.states?, stored::record(rule, key, state, now_ms)));
        let records = step.records.into_iter().map(output);
        let records = records.chain(step.states.into_iter().filter_map(state));
        let mut request = AppendRequest::records(records.collect(), AckLevel::Disk);
        let mut moved = CursorMove::default();
        moved.cursor = self.cursor.name().to_owned();
        let range =
            |(&at, &to): (&u32, &i64)| (self.from.partition(at), self.marks[at as usize], to);
        moved.marks = marks.iter().map(range).collect();
        request.changes.push(Change::moved(moved));
        request.in_log = true;
        // A rule that keeps up rides with the commits of its input, and costs the card none.
        request.relaxed = self.unread.is_empty() && !self.is_urgent();
        request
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

impl From<ReadError> for Interruption {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Storage(why) => {
                Interruption::Failed(format!("the log cannot be read: {why}"))
            }
            // Retention has passed the cursor, and has counted what it took.
            _ => Interruption::Outdated,
        }
    }
}

impl From<TopicError> for Interruption {
    fn from(error: TopicError) -> Self {
        match error {
            TopicError::Exists(_) => Interruption::Outdated,
            error => Interruption::Failed(format!("a topic cannot be created: {error}")),
        }
    }
}

async fn read_marks(site: &Site, cursor: &Cursor, topic: Arc<Topic>) -> Option<Vec<i64>> {
    let name = cursor.name().to_owned();
    let marks = site.ask(move |state| {
        let partitions = (0..topic.partitions).map(|at| topic.partition(at));
        partitions.map(|tp| state.cursor_mark(&name, tp)).collect()
    });
    marks.await.ok()?
}
