//! The site thread, which drains the inbox into the core and applies the core's outputs.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use edge_log::{Durations, TopicPartition, Usage};
use rustix::time::{ClockId, clock_gettime};
use smol::channel::Sender;

use crate::core::burst::Burst;
use crate::core::retention::Expired;
use crate::core::{KeysWanted, Output, PeerMessage, SiteCore};
use crate::model::committed_frame::CommittedFrame;
use crate::model::cursor::CursorKind;
use crate::model::referee::RefereeRequest;
use crate::model::spooled_ranges::SpooledRange;
use crate::model::{
    Aborted, FALLBACK, LinkMonth, Marks, Member, MemberStatus, Members, Now, SiteStatus,
    StorageStatus, SyncStatus, TopicStatus, WearStatus,
};
use crate::shell::inbox::{Drained, Event, PlansSpender, Query, Waiter};
use crate::shell::jobs::{ImportJob, Job, Jobs};
use crate::shell::shared::Shared;

/// How long a failing disk is retried during shutdown.
const STOP_MAX: Duration = Duration::from_secs(4);

/// Reads the clocks. Like `Instant`, the monotonic clock stops while the machine sleeps. Otherwise
/// the wall clock would seem to be set back by the length of the sleep at the next start, and the
/// timestamps of records would be corrected.
pub(crate) fn read_clocks() -> Now {
    read_clocks_by(ClockId::Monotonic)
}

/// Reads the clocks, with an uptime that includes the time during which the machine slept.
pub(crate) fn read_clocks_with_sleep() -> Now {
    read_clocks_by(ClockId::Boottime)
}

/// Reads only the uptime of [`read_clocks`].
pub(crate) fn read_mono_ms() -> u64 {
    read_uptime_ms(ClockId::Monotonic)
}

fn read_uptime_ms(clock: ClockId) -> u64 {
    let since_boot = clock_gettime(clock);
    since_boot.tv_sec as u64 * 1000 + since_boot.tv_nsec as u64 / 1_000_000
}

fn read_clocks_by(clock: ClockId) -> Now {
    let mono_ms = read_uptime_ms(clock);
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    let machine_ms = since_1970.map_or(0, |since| since.as_millis() as i64);
    Now {
        mono_ms,
        wall_ms: (DATE_SOURCE.get()).map_or(machine_ms, |source| (source.correct)(machine_ms)),
    }
}

/// The program's knowledge of the date, beyond what the machine's clock shows.
pub struct DateSource {
    /// Converts a reading of the machine's clock to the corrected date.
    pub correct: fn(i64) -> i64,
    /// Whether a time service or central confirms such a date.
    pub is_confirmed: fn(i64) -> bool,
}

static DATE_SOURCE: std::sync::OnceLock<DateSource> = std::sync::OnceLock::new();

impl DateSource {
    /// Installs this source for all sites of the process. Only the first call has an effect.
    pub fn install(self) {
        let _ = DATE_SOURCE.set(self);
    }
}

/// State owned by the site thread.
pub(crate) struct SiteThread {
    pub core: SiteCore<Waiter>,
    pub shared: Arc<Shared>,
    pub jobs: Arc<Jobs>,
    /// The uptime at the last clock check, and the wall time of the boot as computed then.
    pub last_clock_check: Option<(u64, i64)>,
    /// The requester of an accepted copy of the log, which waits for its import job.
    pub copy_requester: Option<Sender<ImportJob>>,
    /// Uplinks that wait for their committed plans.
    pub plans_wanted: Vec<(PlansSpender, String)>,
    /// Queries wait until readers have the frames of the state that answers them.
    pub queries: Vec<Query>,
    pub persist_us: Durations,
    pub burst: Burst,
    /// The link usage that was last published.
    pub published_link: LinkMonth,
    pub stopping_since: Option<Instant>,
    pub begun_ms: u64,
}

impl SiteThread {
    /// Starts the core and publishes the initial state, before any handle to the site exists.
    pub fn begin(&mut self) {
        let now = read_clocks();
        self.check_clock(now);
        self.core.start(now);
        self.check_lag(now);
        self.apply_outputs();
        self.publish_status(now);
    }

    /// Runs until a stop is requested and all submitted requests are answered.
    pub fn run(&mut self) {
        let mut is_quiet = true;
        loop {
            let now = read_clocks();
            let deadline = self.deadline(now);
            let gathering = self.core.gathering(now).filter(|_| !is_quiet);
            let drained = self.shared.inbox.drain(deadline, gathering);
            is_quiet = drained.is_empty();
            let now = read_clocks();
            self.handle(
                now,
                drained,
                deadline.is_some_and(|at| at <= Instant::now()),
            );
            self.check_lag(now);
            self.apply_outputs();
            for query in self.queries.drain(..) {
                query(self.core.state());
            }
            self.answer_uplinks(now);
            for (name, error) in self.core.take_refused_topics() {
                log::warn!("topic {name} cannot be created, messages go to {FALLBACK}: {error}");
            }
            self.start_reads(now);
            if self.has_stopped() {
                if let Some(left) = self.core.wear_left_bytes(read_clocks()) {
                    self.jobs.post(Job::WearNote(left));
                }
                return;
            }
        }
    }

    fn deadline(&mut self, now: Now) -> Option<Instant> {
        let left_ms = match self.stopping_since {
            // The disk may be failing during shutdown, so poll instead of waiting for ever.
            Some(_) => 100,
            None => self.core.deadline_ms(now)?.saturating_sub(now.mono_ms),
        };
        Some(Instant::now() + Duration::from_millis(left_ms))
    }

    /// Whether shutdown is complete: all requests are answered, or `STOP_MAX` has passed. An
    /// unanswered request then gets `Unknown` when its ticket is dropped.
    fn has_stopped(&self) -> bool {
        let too_long = |since: Instant| since.elapsed() >= STOP_MAX;
        self.stopping_since
            .is_some_and(|since| self.core.is_idle() || too_long(since))
    }

    fn handle(&mut self, now: Now, drained: Drained, is_due: bool) {
        let memory = &self.shared.memory;
        self.core
            .handle_budget(now, memory.kept().bytes_max(), memory.kept_room());
        self.check_clock(now);
        for (spender, request) in drained.ahead {
            self.core.admit(now, Waiter::Append(spender), request);
        }
        let has_only_appends = !drained.appends.is_empty()
            && drained.events.is_empty()
            && drained.notes.is_empty()
            && !drained.status_wanted;
        let urgency = drained.urgency.unwrap_or_default();
        for (spender, request) in drained.appends {
            let waiter = Waiter::Append(spender);
            self.core.handle_append_with(now, waiter, request, urgency);
        }
        for note in drained.notes.into_entries() {
            self.core.handle_note(now, note);
        }
        for event in drained.events {
            self.handle_event(now, event);
        }
        if self.stopping_since.is_some() {
            self.core.handle_stop(now);
        }
        match has_only_appends && !is_due {
            true => self.core.handle_appended(now),
            false => self.core.handle_tick(now),
        }
        if drained.status_wanted {
            self.publish_status(now);
        }
    }

    /// Checks how far the wall clock can be trusted: periodically, and at once after a clock step.
    fn check_clock(&mut self, now: Now) {
        const CLOCK_STEP_MS: u64 = 500;
        const EVERY_MS: u64 = 1000;
        let offset_ms = now.wall_ms.saturating_sub_unsigned(now.mono_ms);
        let fresh = |&(at, last_offset_ms): &(u64, i64)| {
            now.mono_ms < at + EVERY_MS && offset_ms.abs_diff(last_offset_ms) < CLOCK_STEP_MS
        };
        if self.last_clock_check.as_ref().is_some_and(fresh) {
            return;
        }
        self.last_clock_check = Some((now.mono_ms, offset_ms));
        let trust = (self.shared.config.clock_trust)(now.wall_ms);
        if DATE_SOURCE
            .get()
            .is_some_and(|it| (it.is_confirmed)(now.wall_ms))
        {
            self.core.handle_confirmed_clock(now);
        }
        self.core.handle_clock(now, trust);
        let mut clock_steps = self.shared.clock_steps.lock();
        clock_steps.handle_time(read_clocks_with_sleep());
        clock_steps.handle_trust(trust);
    }

    /// Notes whether the frames that are published next may have been missed.
    fn check_lag(&self, now: Now) {
        let (core, shared) = (&self.core, &self.shared);
        shared.change_lag(|lag| {
            if core.state().members.list.len() > 1 {
                lag.handle_time(now.mono_ms, || shared.recent().committed());
            }
            lag.handle_progress(core.site_progress(now), core.state().applied_index);
        });
    }

    fn handle_event(&mut self, now: Now, event: Event) {
        match event {
            Event::Topic(spender, op) => self.core.handle_topic(now, Waiter::Topic(spender), op),
            Event::Provisional(spender, name, settings) => {
                let topic = self.core.provisional_topic(&name, &settings);
                spender.spend(topic).into_iter().for_each(Waker::wake);
            }
            Event::Call(spender, call) => self.core.handle_call(now, Waiter::Call(spender), call),
            Event::Plan(spender, plan) => self.core.handle_plan(now, Waiter::Plan(spender), plan),
            Event::Receipts(receipts) => self.core.handle_receipts(now, receipts),
            Event::PlansWanted(spender, cursor) => self.plans_wanted.push((spender, cursor)),
            Event::Persisted(number, outcome, us) => {
                self.persist_us.add(us);
                self.core.handle_persisted(now, number, outcome);
            }
            Event::CheckpointSaved(index, outcome) => {
                self.core.handle_checkpoint_saved(now, index, &outcome);
            }
            Event::Report(usage) => self.handle_report(now, *usage),
            Event::Findings(found) => {
                self.core.handle_findings(now, *found);
                self.follow_search();
            }
            Event::Maintained(maintained) => self.core.handle_maintained(now, &maintained),
            Event::Referee(answer) => self.core.handle_referee(now, answer),
            Event::Promote => self.core.promote_by_hand(now),
            Event::Heard(from, message) => self.handle_message_from(now, from, message),
            Event::LinkOpened => self.core.handle_link_opened(),
            Event::Fetched(entries) => self.core.handle_fetched(now, entries),
            Event::Spooled(outcome) => self.core.handle_spooled(now, outcome),
            Event::SpoolRead(after, proposals) => {
                self.core.handle_spool_read(now, after, proposals)
            }
            Event::SpoolLost(count) => self.core.handle_spool_lost(now, count),
            Event::Query(query) => self.queries.push(query),
            Event::Keys(read) => self.handle_keys(now, *read),
            Event::Expired(found) => self.core.handle_expired(now, &found),
            Event::Missing(span) => self.core.handle_missing(now, span),
            Event::CopyServed => self.core.handle_copy_served(now),
            Event::CopyWanted(requester) => {
                self.copy_requester = self.core.handle_copy_wanted(now).then_some(requester);
            }
            Event::CopyOver => self.core.handle_copy_over(),
            Event::Config(config) => self.core.handle_config(now, Arc::unwrap_or_clone(config)),
            Event::PeerCentral(has_central) => self.core.handle_peer_central(has_central),
            Event::Judge(judge) => self.core.handle_judge(judge),
            Event::LevelWait(level, to) => _ = to.try_send(self.core.level_wait_ms(now, level)),
            Event::StopAnnounced => self.core.handle_stop_announced(now),
            Event::Stop => self.begin_stop(now),
        }
    }

    /// Begins the shutdown. Held requests are refused, and counted if their sender cannot be told.
    fn begin_stop(&mut self, now: Now) {
        self.stopping_since.get_or_insert_with(Instant::now);
        self.core.handle_stop(now);
        for (spender, request) in self.shared.inbox.take_held() {
            self.core
                .handle_append(now, Waiter::Append(spender), request);
        }
    }

    fn handle_message_from(&mut self, now: Now, from: u64, message: PeerMessage) {
        let is_hello = matches!(message, PeerMessage::Hello(_));
        self.core.handle_message(now, from, message);
        if is_hello {
            self.shared.note_heard(from);
            let index = self.core.copied_index();
            if self.shared.copied_index.swap(index, Ordering::Release) != index {
                self.shared.progressed.wake_all();
            }
        }
    }

    fn handle_report(&mut self, now: Now, mut usage: Usage) {
        if usage.reuses_space != self.core.is_single() {
            self.jobs.post(Job::Reuse(!usage.reuses_space));
            (usage.reuses_space, usage.shortage) = (false, None);
        }
        self.shared.recent().forget_before(usage.first_index);
        let limit_before = self.core.site_bytes_max();
        self.core.handle_disk_report(now, usage);
        if self.core.site_bytes_max() != limit_before {
            self.jobs.post(Job::SiteLimit(self.core.site_bytes_max()));
        }
        self.follow_search();
        self.release_after_burst(now);
        while let Some(step) = self.core.poll_sweep() {
            self.jobs.post(Job::Sweep(step));
        }
        let is_gone = |one: &Waiter| matches!(one, Waiter::Append(one) if one.is_abandoned());
        self.core.forget_senders(is_gone);
        self.publish_fill();
        self.shared.turned.wake_all();
        let left_bytes = self.core.wear_left_bytes(now);
        *self.shared.is_wear_budget_spent.lock() = left_bytes.is_some_and(|it| it <= 0);
        if let Some(left) = self.core.take_wear_note(now) {
            self.jobs.post(Job::WearNote(left));
        }
    }

    /// Tells the MQTT door which frames to search, and the store which batches to keep.
    fn follow_search(&mut self) {
        let wanted = self.core.frames_to_search();
        let before = std::mem::replace(&mut *self.shared.search.lock(), wanted.clone());
        if wanted.or(before).is_some() {
            self.shared.search_due.wake_all();
        }
        if let Some(kept) = self.core.poll_kept() {
            self.jobs.post(Job::Kept(kept));
        }
    }

    /// Shrinks the frame cache and notifies the core once a burst of writes has ended.
    fn release_after_burst(&mut self, now: Now) {
        let total_bytes = self.shared.recent().committed_bytes;
        if let Some(bytes) = self.burst.handle_total(now.mono_ms, total_bytes) {
            self.core.handle_burst_end(now, bytes);
            self.shared.recent().shrink();
            self.charge_caches();
        }
    }

    fn handle_keys(&mut self, now: Now, read: crate::core::compacted_keys::ReadKeys) {
        self.core.handle_keys(now, read);
        self.publish_fill();
    }

    fn start_reads(&mut self, now: Now) {
        if let Some(wanted) = self.core.poll_keys_wanted(now) {
            self.read_keys(wanted);
        }
        if let Some(expired) = self.core.poll_expired(now) {
            self.look_up_expired(expired);
        }
    }

    /// Finds the offsets after expired records on a blocking thread; they come back as an event.
    fn look_up_expired(&self, mut expired: Vec<Expired>) {
        let shared = self.shared.clone();
        let read = move || {
            for one in &mut expired {
                let reader = shared.reader();
                let end =
                    reader.and_then(|it| it.end_at(one.partition, one.offset, one.index).ok());
                // The store has noted a failure, and the next lookup tries again.
                one.offset = end.unwrap_or(one.offset);
            }
            shared.inbox.post(Event::Expired(expired));
        };
        smol::unblock(read).detach();
    }

    /// Reads keys of a compacted partition on a blocking thread; they come back as an event.
    fn read_keys(&self, KeysWanted { tp, from, sampler }: KeysWanted) {
        const BYTES_MAX: usize = 256 << 10;
        let shared = self.shared.clone();
        let read = move || {
            let recent = shared.recent().read(tp, from, BYTES_MAX);
            let stored = || shared.reader()?.read(tp, from, BYTES_MAX).ok();
            let mut batches = recent.or_else(stored).unwrap_or_default();
            let end = shared.marks(tp).map_or(0, |marks| marks.committed_end);
            batches.retain(|batch| batch.next_offset() <= end);
            shared
                .inbox
                .post(Event::Keys(Box::new(sampler.read(tp, &batches))));
        };
        smol::unblock(read).detach();
    }

    fn publish_fill(&self) {
        *self.shared.compacted_fill.lock() = self.core.compacted_fill();
        *self.shared.has_space.lock() = self.core.has_space();
    }

    /// Applies the core's outputs. Waiters are woken last, so that they see the committed state.
    fn apply_outputs(&mut self) {
        let mut completions = Vec::new();
        let mut released = (0, 0);
        let mut committed = false;
        let mut topics_changed = false;
        let mut readable = Vec::new();
        self.publish_corrections();
        while let Some(output) = self.core.poll_output() {
            match output {
                Output::Persist(job) => self.jobs.post(Job::Persist {
                    job,
                    is_limit_enforced: self.core.enforces_limit(),
                }),
                Output::SaveCheckpoint(checkpoint) => self.jobs.post(Job::Checkpoint(checkpoint)),
                Output::Starts(starts) => self.jobs.post(Job::Starts(starts)),
                Output::Compaction(to) => self.jobs.post(Job::Compaction(to)),
                Output::Fetch(fetch) => self.jobs.post(Job::Fetch(fetch)),
                Output::Spool(proposals) => self.jobs.post(Job::Spool(proposals)),
                Output::ReadSpool(after) => self.jobs.post(Job::ReadSpool(after)),
                Output::ForgetSpool(number) => self.jobs.post(Job::ForgetSpool(number)),
                Output::WantReport => self.jobs.post(Job::Report),
                Output::Released { bytes, count } => {
                    released = (released.0 + bytes, released.1 + count);
                }
                Output::Committed(frame) => {
                    self.publish_spooled(&frame);
                    let own_proposal = self.core.own_proposal_of(frame.index);
                    self.shared.recent().push(frame, own_proposal);
                    committed = true;
                }
                Output::Touched(partitions) => readable.extend(self.publish_marks(&partitions)),
                Output::Topics(table) => {
                    self.publish_topics(table);
                    readable.extend(self.shared.watchers.partitions());
                    // Commit watchers also track topic settings, and the next record may come late.
                    topics_changed = true;
                }
                Output::Send(to, message) => self.send_to_peer(to, message),
                Output::Members => self.publish_members(),
                Output::KeepWhole(bytes) => self.jobs.post(Job::KeepWhole(bytes)),
                Output::Lacks(lack) => {
                    self.shared.life().lack = lack;
                    self.shared.lack_changed.wake_all();
                }
                Output::Import {
                    committed_index,
                    reach_index,
                } => self.start_import(committed_index, reach_index),
                Output::AskReferee(request) => self.ask_referee(request),
                Output::Sessions(moves) => self.shared.publish_moves(moves),
                Output::Spent { .. } | Output::TopicDone { .. } | Output::Replied { .. } => {
                    completions.push(output);
                }
            }
        }
        self.publish_state(committed);
        let changed = committed || topics_changed;
        if completions.is_empty() && readable.is_empty() && !changed && released.1 == 0 {
            return;
        }
        let mut wakers = Vec::with_capacity(completions.len() + 1);
        wakers.extend(completions.into_iter().filter_map(spend));
        wakers.extend(self.shared.watchers.signal(&readable));
        if changed {
            wakers.extend(self.shared.committed.signal());
        }
        if released.1 > 0 {
            wakers.extend(self.shared.inbox.release(released.0, released.1));
        }
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Asks the storage thread to begin an import, if a copy waits for one.
    fn start_import(&mut self, committed_index: u64, reach_index: u64) {
        if let Some(requester) = self.copy_requester.take() {
            let job = Job::Import(committed_index, reach_index, requester);
            self.jobs.post(job);
        }
    }

    /// Publishes timestamp corrections. This must happen before the affected records can be read.
    fn publish_corrections(&mut self) {
        if let Some(corrections) = self.core.take_corrections() {
            *self.shared.corrections.write() = Arc::new(corrections);
            *self.shared.set_back.write() = self.core.state().ages.set_back;
        }
    }

    /// Tells the rules which records came from a spool, before they can read them.
    fn publish_spooled(&self, frame: &CommittedFrame) {
        let Some(behind_ms) = frame.late.and_then(|late| late.clock_behind_ms) else {
            return;
        };
        for (tp, batch) in &frame.batches {
            let Some(topic) = self.shared.topics.read().by_id(tp.topic).cloned() else {
                continue;
            };
            let cursors = self.shared.own_cursors.read();
            let judges_age = |kind| matches!(kind, CursorKind::Rule | CursorKind::Mqtt);
            let mut readers = cursors.iter().filter(|it| judges_age(it.kind));
            if readers.any(|it| it.takes(&topic.name, &topic.config)) {
                let range = SpooledRange::of(batch, behind_ms);
                self.shared.spooled_ranges.write().add(*tp, range);
            }
        }
    }

    /// Publishes the parts of the core's state for which it has no outputs.
    fn publish_state(&mut self, has_committed: bool) {
        let uncompressed = &self.shared.uncompressed;
        self.core
            .poll_copies(|copies| uncompressed.lock().add(copies));
        self.shared.publish_lead(self.core.lead());
        let is_on_its_own = self.core.is_on_its_own();
        (self.shared.is_on_its_own).store(is_on_its_own, Ordering::Release);
        self.shared.publish_spool_end(self.core.spool_end());
        let memory = &self.shared.memory;
        memory.window.set(self.core.window_bytes());
        memory.set_state_bytes(self.core.state().clients.held_bytes() + self.core.kafka_bytes());
        if has_committed {
            self.charge_caches();
        }
        let link = self.core.state().link;
        if link != self.published_link {
            self.published_link = link;
            self.shared.life().link = link;
        }
    }

    /// Reports the size of the frame cache and the uncompressed copies to the memory budget.
    fn charge_caches(&self) {
        let frames = self.shared.recent().bytes();
        let copies = self.shared.uncompressed.lock().bytes();
        self.shared.memory.recent.set(frames + copies);
    }

    /// Answers the uplinks' plan requests. The marks that belong to the plans must already be
    /// published.
    fn answer_uplinks(&mut self, now: Now) {
        self.shared.cursor_marks.publish_links(&self.core);
        while let Some((ticket, outcome)) = self.core.poll_planned() {
            if let Waiter::Plan(spender) = ticket {
                spender.spend(outcome).into_iter().for_each(Waker::wake);
            }
        }
        for (spender, cursor) in std::mem::take(&mut self.plans_wanted) {
            match self.core.plans(now, &cursor) {
                Some(plans) => spender.spend(plans).into_iter().for_each(Waker::wake),
                None if spender.is_abandoned() => {}
                None => self.plans_wanted.push((spender, cursor)),
            }
        }
    }

    fn notify_uplinks(&self, partitions: Option<&[TopicPartition]>) {
        let wakers = self.shared.cursor_marks.notify(partitions);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Publishes the offsets of these partitions, and returns the partitions that have more to
    /// read.
    fn publish_marks(&self, partitions: &[TopicPartition]) -> Vec<TopicPartition> {
        self.publish_aborted(partitions.iter().copied());
        self.shared.cursor_marks.publish(&self.core, partitions);
        let mut marks = self.shared.marks.write();
        let (mut forwarded_moved, mut readable, mut moved) = (false, Vec::new(), Vec::new());
        let ends = |marks: Option<Marks>| marks.map(|one| (one.stable_end, one.committed_end));
        let range = |marks: Option<Marks>| (marks.map(|one| one.start), ends(marks));
        for &tp in partitions {
            let current = self.core.marks(tp);
            let before = match current {
                Some(current) => marks.insert(tp, current),
                None => marks.remove(&tp),
            };
            forwarded_moved |=
                before.map(|marks| marks.forwarded) != current.map(|marks| marks.forwarded);
            readable.extend((ends(before) != ends(current)).then_some(tp));
            moved.extend((range(before) != range(current)).then_some(tp));
        }
        drop(marks);
        if forwarded_moved {
            self.shared.progressed.wake_all();
        }
        if !moved.is_empty() {
            self.notify_uplinks(Some(&moved));
        }
        readable
    }

    fn publish_aborted(&self, partitions: impl Iterator<Item = TopicPartition>) {
        let (state, mut published) = (self.core.state(), self.shared.aborted.write());
        for tp in partitions {
            let current = state.transactions.aborted(tp);
            // The list only grows at its end and shrinks at its beginning.
            let fingerprint = |all: &[Aborted]| (all.len(), all.last().copied());
            match published.get(&tp) {
                None if current.is_empty() => {}
                _ if current.is_empty() => drop(published.remove(&tp)),
                Some(before) if fingerprint(before) == fingerprint(current) => {}
                _ => drop(published.insert(tp, current.to_vec())),
            }
        }
    }

    fn send_to_peer(&self, to: u64, message: PeerMessage) {
        if let Some(send_to_peer) = &*self.shared.send_to_peer.read() {
            send_to_peer(to, message);
        }
    }

    fn ask_referee(&self, request: Option<RefereeRequest>) {
        match &*self.shared.ask_referee.read() {
            Some(ask) => ask(request),
            None => {
                let no_referee = Err("this gateway knows none".to_owned());
                self.shared.inbox.post(Event::Referee(no_referee));
            }
        }
    }

    fn publish_members(&self) {
        let members = Arc::new(Members {
            list: self.core.gateways().clone(),
            ..self.core.state().members.clone()
        });
        *self.shared.members.write() = members;
        self.shared.members_changed.wake_all();
    }

    fn publish_topics(&self, table: Arc<crate::model::topics::TopicTable>) {
        let before = self.shared.topics();
        let gone: Vec<_> = before.partitions_not_in(&table).collect();
        let new: Vec<_> = table.partitions_not_in(&before).collect();
        self.publish_aborted(gone.iter().chain(&new).copied());
        let mut marks = self.shared.marks.write();
        gone.iter().for_each(|tp| _ = marks.remove(tp));
        let current = |tp| Some((tp, self.core.marks(tp)?));
        marks.extend(new.into_iter().filter_map(current));
        drop(marks);
        let cursor_marks = &self.shared.cursor_marks;
        cursor_marks.publish_all(&self.core, table.partitions());
        *self.shared.topics.write() = table;
        self.shared.progressed.wake_all();
        self.notify_uplinks(None);
    }

    fn publish_status(&mut self, now: Now) {
        let (status, cursors) = (self.status(now), self.core.cursor_status(now));
        let mut life = self.shared.life();
        (life.status, life.cursors) = (status, cursors);
        drop(life);
        self.shared.status_changed.wake_all();
    }

    fn status(&self, now: Now) -> SiteStatus {
        let core = &self.core;
        let usage = core.usage();
        let (last_index, committed_index, durable_index) = core.indexes();
        let counters = core.counters();
        let persisted = self.persist_us.percentiles();
        let elapsed_ms = now.mono_ms.saturating_sub(self.begun_ms).max(1);
        let written = usage.device_bytes_written.max(counters.device_bytes);
        SiteStatus {
            name: self.shared.name(),
            store_id: core.store_id(),
            leader: core.leads(),
            ready: core.is_ready(),
            read_only: core.is_read_only(),
            fatal: None,
            term: core.term(),
            site_name: core.state().members.site_name.clone(),
            members: self.member_status(now),
            last_index,
            committed_index,
            durable_index,
            topics: self.topic_status(now),
            storage: StorageStatus {
                bytes_used: usage.bytes_used,
                bytes_max: core.site_bytes_max(),
                bytes_kept: core.kept_bytes(),
                free_bytes: usage.free_bytes,
                free_bytes_min: self.shared.config.store.free_bytes_min,
                slices: usage.slices.len(),
                oldest_age_ms: core.oldest_age_ms(now),
            },
            wear: WearStatus {
                gb_per_day_max: self.shared.current_config.read().wear_gb_per_day,
                left_bytes: core.wear_left_bytes(now),
                gb_per_day: written as f64 / 1e9 * (86_400_000.0 / elapsed_ms as f64),
                bytes_written: written,
                bytes_payload: counters.payload_bytes,
            },
            sync: SyncStatus {
                commits: counters.commits,
                records: counters.records,
                persist_us_p50: persisted.p50_us,
                persist_us_p99: persisted.p99_us,
                sync_us_p50: usage.sync_times.p50_us,
                sync_us_p99: usage.sync_times.p99_us,
            },
            queue: self.shared.inbox.status(),
            link: core.state().link,
            ledger: core.state().ledger.entries().to_vec(),
            lost: core.state().holes.lost().to_vec(),
            alarms: core.alarms().cloned().collect(),
            open: self.shared.open.clone(),
        }
    }

    fn member_status(&self, now: Now) -> Vec<MemberStatus> {
        let core = &self.core;
        let (state, (_, own_index, _)) = (core.state(), core.indexes());
        let status_of = |(&id, member): (&u64, &Member)| {
            let heard = core.heard(id).map(|heard| (heard, heard.at_ms));
            let is_self = id == core.store_id();
            let index = match is_self {
                true => own_index,
                false => heard.map_or(0, |(heard, _)| heard.hello.applied_index),
            };
            MemberStatus {
                id,
                name: member.name.clone(),
                addresses: member.addresses.clone(),
                is_self,
                leads: core.leader().is_some_and(|(leader, _)| leader == id),
                votes: state.voters.contains(&id),
                silent_ms: match is_self {
                    true => Some(0),
                    false => heard.map(|(_, at_ms)| now.mono_ms.saturating_sub(at_ms)),
                },
                applied_index: index,
                spools: match is_self {
                    true => core.spools(),
                    false => heard.is_some_and(|(heard, _)| heard.hello.spools),
                },
                may_go_on: core.may_go_on(id),
            }
        };
        state.members.list.iter().map(status_of).collect()
    }

    /// Counts a topic's records that wait for central, or its unseen dead letters. Also returns the
    /// approximate site time of the oldest one.
    fn waiting_in(&self, topic: &crate::Topic) -> (u64, Option<i64>) {
        let core = &self.core;
        let partitions = (0..topic.partitions).map(|at| topic.partition(at));
        if *topic.name != *crate::LETTERS {
            return core.backlog(&core.own_cursors()[0], partitions);
        }
        let all = partitions.filter_map(|tp| core.state().partition(tp));
        let unseen = all.clone().map(|p| p.records_between(p.forwarded, p.end));
        (unseen.sum(), all.filter_map(|p| p.waiting_since_ms()).min())
    }

    fn topic_status(&self, now: Now) -> Vec<TopicStatus> {
        let mut stored = std::collections::HashMap::new();
        for span in self
            .core
            .usage()
            .slices
            .iter()
            .flat_map(|slice| &slice.partitions)
        {
            *stored.entry(span.partition).or_insert(0) += span.bytes;
        }
        let table = self.core.topics().clone();
        let status_of = |topic: &Arc<crate::model::topics::Topic>| {
            let state = self.core.state().topics.get(&topic.id);
            let partitions =
                (0..topic.partitions).filter_map(|p| self.core.marks(topic.partition(p)));
            let (waiting, since) = self.waiting_in(topic);
            let bytes = |at| stored.get(&topic.partition(at)).copied().unwrap_or(0);
            let partition_bytes: Vec<u64> = (0..topic.partitions).map(bytes).collect();
            TopicStatus {
                topic: topic.clone(),
                partitions: partitions.collect(),
                bytes_stored: partition_bytes.iter().sum(),
                partition_bytes,
                records: state.map_or(0, |state| {
                    state
                        .partitions
                        .iter()
                        .map(|p| p.records_between(p.start, p.end))
                        .sum()
                }),
                waiting,
                waiting_since_ms: since.map(|since_ms| self.core.wall_ms_of(now, since_ms)),
            }
        };
        table.iter().map(status_of).collect()
    }
}

/// Completes the ticket in an output, and returns the waker of its waiter.
fn spend(output: Output<Waiter>) -> Option<Waker> {
    match output {
        Output::Spent {
            ticket: Waiter::Append(spender),
            outcome,
        } => spender.spend(outcome),
        Output::TopicDone {
            ticket: Waiter::Topic(spender),
            outcome,
        } => spender.spend(outcome),
        Output::Replied {
            ticket: Waiter::Call(spender),
            outcome,
        } => spender.spend(outcome),
        _ => None,
    }
}
