//! Runs a rule on the leader. A run loads the rule's state from the log, and processes input until
//! it is interrupted. Output is committed in steps, each together with a cursor move.
//!
//! The cursor's checkpoint (`RulePlace`) records the configuration with which the rule last ran. If
//! the new configuration cannot continue that work, a run with the old one finishes it first.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::{lock, wall_ms};
use edge_site::{
    Cursor, CursorWatch, LossCause, Now, PartitionPlan, Priority, RulePlace, Site, Topic,
};
use smol::Timer;
use smol::future::FutureExt;

use super::dates::{self, Dates};
use super::writer::Writer;
use super::{Interruption, Shared, age, old_alarms};
use crate::engine::Engine;
use crate::input::{Needs, Source};
use crate::{RuleConfig, cursor_name};

/// How often open windows and timers are checked.
const TICK: Duration = Duration::from_millis(500);
/// How long input is collected after a step, unless the output topic has high priority. A rule that
/// publishes collects it only after an output, and otherwise holds back just the next step.
const LINGER: Duration = Duration::from_millis(100);
/// While the rule works through a backlog, a step is stored after this time even if it is not full.
const STEP_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// A step that only brings stored windows up to date waits this long, which spares the card.
const WINDOW_STEP_INTERVAL: Duration = Duration::from_secs(10);
/// The time allowed between a message being timestamped and appearing in the log.
const INGEST_DELAY_MS: i64 = 1000;

pub struct Run<'a> {
    shared: &'a Shared,
    site: &'a Site,
    cursor: Cursor,
    from: Arc<Topic>,
    writer: Writer<'a>,
    dates: Dates,
    source: Source,
    /// The partitions that may have more to read.
    unread: BTreeSet<u32>,
    started: Instant,
    /// When the last step was stored.
    last_step_at: Instant,
    /// A rule that publishes reads no further input before this time.
    resume_at: Instant,
    /// When the rule last read input.
    last_read_at: Instant,
    /// The last time at which no window had unsaved input, and `Site::committed_bytes` at that
    /// time.
    saved: (Instant, u64),
}

impl<'a> Run<'a> {
    pub async fn run(shared: &'a Shared, site: &'a Site) -> Result<Infallible, Interruption> {
        // Compile first, so that a configuration error raises the alarm even before there is any
        // input.
        shared.config.compile()?;
        let cursor = site.cursor(&cursor_name(&shared.config.name));
        cursor.ready().await;
        let plans = cursor.plans().await.map_err(|_| Interruption::Outdated)?;
        let mut watch = cursor.watch();
        let checkpoint = plans.plans.get(&PartitionPlan::OF_CURSOR);
        if let Some(checkpoint) = checkpoint.and_then(|it| RulePlace::decode(&it.bytes)) {
            Run::finish_old_config(shared, site, &checkpoint, &mut watch).await?;
        }
        let from = await_input(shared, site, &mut watch).await;
        let (mut run, mut engine) = Run::open(shared, site, &shared.config, from).await?;
        run.drop_outdated_state(&mut engine).await?;
        run.clear_old_alarms(&mut engine).await?;
        run.load_births(&mut engine).await?;
        run.writer.adopt(&shared.config).await?;
        loop {
            engine = run.work(engine, &mut watch).await?;
            run.wait(&engine, &mut watch).await?;
        }
    }

    async fn open(
        shared: &'a Shared,
        site: &'a Site,
        config: &RuleConfig,
        from: Arc<Topic>,
    ) -> Result<(Run<'a>, Box<Engine>), Interruption> {
        let rule = config.compile_at((shared.routes)().site_name(), &shared.zone)?;
        let needs = Needs::of(&rule);
        let mut engine = Box::new(Engine::with_publisher(rule, &shared.publisher));
        if engine
            .windows()
            .is_some_and(|it| it.settings().shows_dates())
        {
            dates::await_clock(shared, site, &from, unsaved_bytes_max(site, &from)).await;
        }
        let dates = Dates::of(site, &from);
        let mut writer = Writer::open(shared, site, from.clone(), config).await?;
        writer.load(&mut engine).await?;
        if let Some(windows) = engine.windows() {
            let corrected =
                |at, offset, ms| dates::corrected_ms(site, from.partition(at), offset, ms);
            windows.resume(&writer.marks, &corrected);
        }
        shared.pieces.clear();
        let start = (from.clone(), writer.marks.clone());
        let run = Run {
            unread: (0..from.partitions).collect(),
            source: Source::open(&shared.history, start, shared.pieces.clone(), needs).await?,
            cursor: site.cursor(&cursor_name(&config.name)),
            shared,
            site,
            from,
            writer,
            dates,
            started: Instant::now(),
            last_step_at: Instant::now(),
            resume_at: Instant::now(),
            last_read_at: Instant::now(),
            saved: (Instant::now(), site.committed_bytes()),
        };
        Ok((run, engine))
    }

    /// Writes the output that only the previous configuration can produce: the rest of an input
    /// topic that the rule no longer reads, and saved windows with different aggregates.
    async fn finish_old_config(
        shared: &'a Shared,
        site: &'a Site,
        checkpoint: &RulePlace,
        watch: &mut CursorWatch,
    ) -> Result<(), Interruption> {
        let Ok(earlier) = serde_json::from_slice::<RuleConfig>(checkpoint.config.as_bytes()) else {
            return Ok(());
        };
        let input = site.topics().by_id(checkpoint.topics[0]).cloned();
        let keeps_input = input.is_some() && earlier.from == shared.config.from;
        if keeps_input && keeps_windows(&earlier, &shared.config) {
            return Ok(());
        }
        // If the old input topic was deleted, its saved windows are written without moving the
        // cursor.
        let (partitions, from) = match input {
            Some(topic) => (topic.partitions, topic),
            None => (0, await_input(shared, site, watch).await),
        };
        let end = |at| site.marks(from.partition(at)).map_or(0, |it| it.stable_end);
        let ends: Vec<_> = (0..partitions).map(end).collect();
        let (mut run, mut engine) = Run::open(shared, site, &earlier, from).await?;
        if keeps_input && !engine.has_open_window() {
            return Ok(());
        }
        for group in run.source.groups(0..partitions) {
            while run.source.is_before(&group, &ends) {
                engine = run.read(engine, &group).await?;
            }
        }
        run.set_clock(&mut engine);
        engine.handle_end();
        run.store_steps(&mut engine, true).await?;
        run.writer.retire().await
    }

    /// Drops the last values and the timers that do not apply to the present configuration.
    async fn drop_outdated_state(&mut self, engine: &mut Engine) -> Result<(), Interruption> {
        let config = &self.shared.config;
        let earlier = self.writer.earlier_config();
        let has_same_topics = self.writer.has_same_topics();
        if has_same_topics && config.continues(earlier.clone()) {
            return Ok(());
        }
        let cancelled = match has_same_topics && config.keeps_timers_of(&earlier) {
            true => engine.cancel_excluded_timers(),
            false => engine.cancel_timers(),
        };
        if cancelled > 0 {
            let name = &config.name;
            log::info!("the rule {name} has changed, and drops {cancelled} of its timers");
        }
        engine.forget_last_values();
        self.store_steps(engine, true).await
    }

    /// Clears the alarms under the keys of the previous configuration, which nothing would end.
    async fn clear_old_alarms(&mut self, engine: &mut Engine) -> Result<(), Interruption> {
        let earlier = self.writer.earlier_config();
        let abandoned = Box::pin(old_alarms::abandoned(self.shared, &self.from, &earlier)).await?;
        self.set_clock(engine);
        for alarm in abandoned {
            engine.clear_retained(&alarm.topic, &alarm.inputs);
            self.store_steps(engine, false).await?;
        }
        self.store_steps(engine, true).await
    }

    /// Gives a rule that begins to decode a topic the births from before its first message.
    async fn load_births(&mut self, engine: &mut Engine) -> Result<(), Interruption> {
        let (config, earlier) = (&self.shared.config, self.writer.earlier_config());
        let has_them = earlier.decodes_sparkplug() && earlier.from == config.from;
        if has_them || !config.decodes_sparkplug() {
            return Ok(());
        }
        // A retired configuration has no name. It has read to the end, so its births still hold.
        if !earlier.name.is_empty() {
            engine.forget_births();
        }
        self.source.load_births(engine).await?;
        self.store_steps(engine, true).await
    }

    fn now(&self) -> Now {
        let mono_ms = self.started.elapsed().as_millis() as u64;
        Now {
            mono_ms,
            wall_ms: wall_ms(),
        }
    }

    fn set_clock(&self, engine: &mut Engine) {
        if self.writer.to.is_none() {
            engine.set_clock(age::clock(self.shared, self.site, &self.from));
        }
    }

    /// Reads once from each partition that has new records, and stores the steps that are due.
    async fn work(
        &mut self,
        mut engine: Box<Engine>,
        watch: &mut CursorWatch,
    ) -> Result<Box<Engine>, Interruption> {
        // Read the watermark of upstream rules first, so that `note_changes` sees all their output
        // up to it.
        let awaited_ms = self.shared.awaited_ms();
        let (began, committed) = (self.now(), self.site.committed_index());
        self.shared.pieces.forget_old();
        self.note_changes(watch)?;
        let mut watermark_ms = awaited_ms;
        if !self.unread.is_empty() {
            watermark_ms = awaited_ms.min(wall_ms() - INGEST_DELAY_MS);
        }
        for group in self.source.groups(std::mem::take(&mut self.unread)) {
            engine = self.read(engine, &group).await?;
        }
        self.source.follow_log(committed).await?;
        self.set_clock(&mut engine);
        if self.unread.is_empty() {
            engine.handle_timers(began.mono_ms);
        }
        if let Some(windows) = engine.windows() {
            windows.settings().awaited_ms = awaited_ms;
            self.maintain_windows(&mut engine).await?;
        }
        let is_flush = self.is_step_due(&engine);
        self.store_steps(&mut engine, is_flush).await?;
        if self.unread.is_empty() {
            *lock(&self.shared.failure) = None;
            let open = engine.windows().into_iter().flat_map(|it| it.starts());
            *lock(&self.shared.watermark_ms) = open.fold(watermark_ms, |ms, it| ms.min(it.1));
        }
        Ok(engine)
    }

    /// Whether to store the last step although it is not full.
    fn is_step_due(&self, engine: &Engine) -> bool {
        let elapsed = self.last_step_at.elapsed();
        if !self.unread.is_empty() {
            return elapsed >= STEP_INTERVAL_MAX;
        }
        if engine.only_updates_windows() {
            return elapsed >= WINDOW_STEP_INTERVAL;
        }
        if self.writer.to.is_some() || engine.has_output() {
            return true;
        }
        !self.writer.has_step_in_flight() && elapsed >= LINGER
    }

    /// Closes the windows that have ended. Saves the open ones before their input can be deleted to
    /// free space or by retention.
    async fn maintain_windows(&mut self, engine: &mut Engine) -> Result<(), Interruption> {
        let now = self.now();
        let is_corrected = |(at, _)| self.dates.are_corrected(self.site, self.from.partition(at));
        let is_corrected = engine
            .windows()
            .is_some_and(|it| it.starts().into_iter().any(is_corrected));
        if is_corrected || self.dates.have_jumped(self.site, &self.from).await {
            return Err(Interruption::Outdated);
        }
        engine.handle_time(now, |partition| self.source.is_at_end(partition));
        let unsaved_bytes = engine.windows().map_or(0, |it| it.unsaved_bytes());
        if unsaved_bytes > 0 {
            let bytes = unsaved_bytes.max(self.site.committed_bytes().saturating_sub(self.saved.1));
            let retention_ms = u128::try_from(self.from.config.retention_ms).unwrap_or(u128::MAX);
            let is_young = self.saved.0.elapsed().as_millis() < retention_ms / 4;
            if is_young && bytes < unsaved_bytes_max(self.site, &self.from) {
                return Ok(());
            }
            engine.save_windows();
            self.store_steps(engine, true).await?;
        }
        self.saved = (Instant::now(), self.site.committed_bytes());
        Ok(())
    }

    fn note_changes(&mut self, watch: &mut CursorWatch) -> Result<(), Interruption> {
        let changes = watch.take();
        let table = self.site.topics();
        let mut used_topics = self.writer.to.iter().chain([&self.from]);
        if changes.topics.is_some() && used_topics.any(|it| table.get(&it.name) != Some(it)) {
            return Err(Interruption::Outdated);
        }
        let changed = changes.partitions.iter().map(|(tp, _)| tp);
        let changed =
            changed.filter(|tp| tp.topic == self.from.id && tp.partition < self.from.partitions);
        self.unread.extend(changed.map(|tp| tp.partition));
        Ok(())
    }

    /// Reads once from a group of partitions, and stores the steps that are full.
    async fn read(
        &mut self,
        mut engine: Box<Engine>,
        partitions: &[u32],
    ) -> Result<Box<Engine>, Interruption> {
        let began = Instant::now();
        let Some(read) = self.source.read((self.shared.routes)(), partitions).await? else {
            return Ok(engine);
        };
        self.last_read_at = began;
        let is_corrected = |at: &u32| {
            self.dates
                .are_corrected(self.site, self.from.partition(*at))
        };
        if engine.windows().is_some()
            && (partitions.iter().any(is_corrected)
                || self.dates.have_jumped(self.site, &self.from).await)
        {
            return Err(Interruption::Outdated);
        }
        self.set_clock(&mut engine);
        let (mut engine, undecodable) = self.source.feed(read, self.now(), engine).await;
        (self.unread).extend(partitions.iter().filter(|it| !self.source.is_at_end(**it)));
        (self.cursor).count_dropped(LossCause::Undecodable, Some(self.from.id), undecodable);
        self.store_steps(&mut engine, false).await?;
        Ok(engine)
    }

    async fn wait(&mut self, engine: &Engine, watch: &mut CursorWatch) -> Result<(), Interruption> {
        if !self.unread.is_empty() {
            smol::future::yield_now().await;
            return Ok(());
        }
        if self.writer.to.is_none() {
            let read_at = self.next_turn(self.last_read_at, *lock(&self.shared.read_interval));
            let resume_at = self.resume_at.max(read_at);
            let committed = self.writer.committed();
            committed.or(expired(Timer::at(resume_at))).await?;
            Timer::at(resume_at).await;
        } else if !self.is_urgent() {
            Timer::at(self.next_turn(self.last_step_at.max(self.last_read_at), LINGER)).await;
        }
        let has_watermark = *lock(&self.shared.watermark_ms) < i64::MAX;
        let is_due_soon = !self.writer.has_step_in_flight() && !engine.only_updates_windows();
        let needs_ticks = engine.needs_ticks() || engine.has_steps() || self.source.follows_log();
        let timer = if engine.has_steps() && is_due_soon {
            Timer::at(self.last_step_at + LINGER)
        } else if needs_ticks || has_watermark {
            Timer::after(TICK)
        } else {
            Timer::never()
        };
        let changed = async {
            watch.changed().await;
            Ok(())
        };
        self.writer.committed().or(changed).or(expired(timer)).await
    }

    /// The first multiple of an interval after a moment. All rules count from the same start, so
    /// that in a flood they read the same pieces at the same time.
    fn next_turn(&self, after: Instant, interval: Duration) -> Instant {
        let elapsed = after.duration_since(self.shared.gateway_start.at);
        after + interval - Duration::from_nanos_u128(elapsed.as_nanos() % interval.as_nanos())
    }

    fn is_urgent(&self) -> bool {
        let to = self.writer.to.as_ref();
        to.is_some_and(|it| it.config.priority == Priority::High)
    }

    /// Stores the steps that are full, and with `is_flush` also the last one.
    async fn store_steps(
        &mut self,
        engine: &mut Engine,
        is_flush: bool,
    ) -> Result<(), Interruption> {
        let mut next = engine.poll_step(is_flush);
        while let Some(step) = next {
            next = engine.poll_step(is_flush);
            if let Some(first_ms) = step.records.iter().map(|(_, it)| it.timestamp_ms).min() {
                let mut watermark_ms = lock(&self.shared.watermark_ms);
                *watermark_ms = first_ms.min(*watermark_ms);
            }
            if step.counts.read > 0 && !step.messages.is_empty() {
                // Throttle a feedback loop through a device to one round per `LINGER`. Input that
                // arrives more slowly is not delayed.
                let now = Instant::now();
                self.resume_at = (self.resume_at + LINGER).clamp(now, now + LINGER);
            }
            // A rule that keeps up lets its output share the commits of its input, so it causes no
            // extra commits on the SD card.
            let keeps_up = is_flush && next.is_none() && self.unread.is_empty();
            self.writer
                .store(step, keeps_up && !self.is_urgent())
                .await?;
            self.last_step_at = Instant::now();
        }
        Ok(())
    }
}

async fn expired(timer: Timer) -> Result<(), Interruption> {
    timer.await;
    Ok(())
}

/// Waits until the rule's input topic exists.
async fn await_input(shared: &Shared, site: &Site, watch: &mut CursorWatch) -> Arc<Topic> {
    loop {
        if let Some(topic) = site.topics().get(&shared.config.from) {
            return topic.clone();
        }
        *lock(&shared.watermark_ms) = i64::MAX;
        watch.changed().await;
    }
}

/// Whether windows saved under the `earlier` configuration can be continued under the `new` one.
fn keeps_windows(earlier: &RuleConfig, new: &RuleConfig) -> bool {
    let adjusted = RuleConfig {
        to: new.to.clone(),
        filter: new.filter.clone(),
        // The stored configuration spells its default out.
        expiry_s: new.expiry_s,
        keys_max: new.keys_max,
        start: new.start,
        ..earlier.clone()
    };
    earlier.window_s == 0 || adjusted == *new
}

/// How much the log may grow before open windows are saved. This is well within the space that a
/// full store keeps free.
fn unsaved_bytes_max(site: &Site, from: &Topic) -> u64 {
    let retention_bytes = u64::try_from(from.config.retention_bytes).unwrap_or(u64::MAX);
    site.current_config()
        .store
        .wanted_bytes()
        .min(retention_bytes)
        / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_that_publishes_keeps_its_windows_under_its_own_stored_configuration() {
        let config = RuleConfig {
            window_s: 28_800,
            select: "increase(payload.kwh) AS kwh".into(),
            publish: "'energy'".into(),
            retain: true,
            ..RuleConfig::default()
        };
        let stored = serde_json::from_value(config.to_stored_json()).unwrap();
        assert!(keeps_windows(&stored, &config));
    }
}
