//! The way from what the store found to a core that takes part.
//!
//! ```text
//! open ─▶ replay, until nothing is wanted ─▶ start
//! ```

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use edge_log::{Entry, HardState, Recovery};
use raft::{Config, RawNode};

use super::asking::Asking;
use super::calling::Calling;
use super::checkpoints::Checkpoints;
use super::clock::SiteClock;
use super::coordinating::Coordinating;
use super::copying::Copying;
use super::disk::Disk;
use super::electing::Elections;
use super::gathering::Gathering;
use super::handed::Handed;
use super::handover::Handover;
use super::hellos::Hellos;
use super::intake::Intake;
use super::members::changes_in;
use super::notes::Notes;
use super::pair::Pair;
use super::pending::Pending;
use super::persist::Persisting;
use super::spooling::Spooling;
use super::{CoreConfig, Counters, FRAME_BYTES_MAX, Output, SiteCore, clock, topic};
use crate::core::wear::WearBudget;
use crate::core::window::{Window, to_raft};
use crate::model::{ApplyError, Level, Now, State, holes};

/// Elections start after this many ticks without a leader, at random up to twice as many.
pub(super) const ELECTION_TICKS: usize = 10;

/// A leader shows itself every so many ticks.
const HEARTBEAT_TICKS: usize = 3;

/// How the store was found, until `start`.
pub(super) struct Opened {
    pub(super) recovery: Recovery,
    /// Surely on this disk.
    pub(super) proven: u64,
    /// Committed, as far as this store knows.
    pub(super) replay_to: u64,
    pub(super) next: u64,
    pub(super) tail: Vec<Entry>,
    pub(super) frames: u64,
}

impl Opened {
    fn new(recovery: Recovery, proven: u64, next: u64) -> Opened {
        Opened {
            proven,
            replay_to: 0,
            recovery,
            next,
            tail: Vec::new(),
            frames: 0,
        }
    }
}

impl<T> SiteCore<T> {
    /// Begins with what the store found; then `replay`, then `start`.
    pub fn open(config: CoreConfig, recovery: Recovery, now: Now) -> SiteCore<T> {
        let store_id = recovery.store_id;
        let saved = recovery.checkpoint.as_ref();
        let decoded = saved.map_or(Ok(State::default()), |c| State::decode(&c.data));
        let unknown = decoded.as_ref().err().copied();
        let mut state = decoded.unwrap_or_default();
        if state.voters.is_empty() && !config.voters.is_empty() {
            state.voters.clone_from(&config.voters);
            state.voters.sort_unstable();
            state.level = Level::NEWEST;
        }
        let last = recovery.last_index.max(state.applied_index);
        let proven = recovery.proven_index.clamp(state.applied_index, last);
        let checkpoints = Checkpoints::at(state.applied_index, saved.map_or(0, |c| c.data.len()));
        let next = (state.applied_index + 1).max(recovery.first_index);
        let site_clock = SiteClock {
            site_ms: state.site_time_ms,
            mono_ms: now.mono_ms,
        };
        let table = Arc::new(topic::table(&state));
        let mut core = SiteCore {
            store_id,
            previous_id: recovery.previous_store_id,
            boot_count: recovery.boot_count,
            raw: None,
            table,
            halted: None,
            stopping: false,
            handover: Handover::default(),
            leads: false,
            resumes: false,
            ahead: Vec::new(),
            pair: Pair::default(),
            frame_seen_ms: now.mono_ms,
            appends: 0,
            pending: Pending::default(),
            gathering: Gathering::default(),
            controls: VecDeque::new(),
            creating: BTreeMap::new(),
            provisional: Default::default(),
            deleting: Vec::new(),
            altered: BTreeMap::new(),
            notes: Notes::default(),
            unmarked_drops: Default::default(),
            reported: BTreeMap::new(),
            inflight: BTreeMap::new(),
            inflight_bytes: 0,
            ends: HashMap::new(),
            proposed: BTreeMap::new(),
            fences: Default::default(),
            intake: Intake::new(recovery.boot_count << 40, 0, None),
            spooling: Spooling::default(),
            hellos: Hellos::default(),
            handed: Handed::default(),
            copying: Copying::default(),
            handed_in_at_ms: now.mono_ms,
            asking: Asking::default(),
            calling: Calling::new(recovery.boot_count),
            coordinating: Coordinating::default(),
            builders: Vec::new(),
            persisting: Persisting::default(),
            fetching: VecDeque::new(),
            lost: Vec::new(),
            announced: false,
            durable_index: proven,
            disk: Disk::default(),
            checkpoints,
            wear: WearBudget::new(config.site.wear_gb_per_day, now.mono_ms),
            alarms: BTreeMap::new(),
            counters: Counters::default(),
            site_clock,
            clock: clock::Clock::default(),
            ids: topic::Ids::new(config.seed),
            elections: Elections::default(),
            touched: Vec::new(),
            own_parcels: Vec::new(),
            out: VecDeque::new(),
            opened: Some(Opened::new(recovery, proven, next)),
            state,
            config,
        };
        if let Some(unknown) = unknown {
            core.halt(ApplyError::Checkpoint(unknown), now);
        }
        core.replay_as_member(0);
        core
    }

    /// The entries wanted next before `start`: `from..to`, as many as suit the caller.
    pub fn replay_wants(&self) -> Option<(u64, u64)> {
        let opened = self.opened.as_ref()?;
        let to = opened.recovery.last_index + 1;
        (opened.next < to && self.halted.is_none()).then_some((opened.next, to))
    }

    /// Takes entries of the log, in order; those that were lost may be missing or empty.
    pub fn replay(&mut self, entries: Vec<Entry>, now: Now) {
        if let Some(opened) = &mut self.opened
            && entries.is_empty()
        {
            opened.next = opened.recovery.last_index + 1;
        }
        for entry in entries {
            if let Err(error) = self.replay_one(entry) {
                return self.halt(error, now);
            }
        }
    }

    fn replay_one(&mut self, entry: Entry) -> Result<(), ApplyError> {
        let Some(opened) = &mut self.opened else {
            return Ok(());
        };
        opened.next = opened.next.max(entry.index + 1);
        self.checkpoints.log_bytes += entry.data.len() as u64;
        if entry.index > opened.replay_to {
            opened.tail.push(entry);
        } else if entry.index > self.state.applied_index {
            opened.frames += 1;
            let applied = self.state.apply(entry.index, entry.term, &entry.data)?;
            if applied.members_changed {
                self.replay_as_member(entry.index);
            }
        }
        Ok(())
    }

    /// Alone, everything that is surely on this disk is committed: nobody else had to agree. That
    /// goes for the entry that takes somebody in, too. From there on raft's word counts, which is
    /// written now and then.
    fn replay_as_member(&mut self, changed_index: u64) {
        let alone = self.is_alone();
        if let Some(opened) = &mut self.opened {
            let known = opened.recovery.hard_state.commit.min(opened.proven);
            opened.replay_to = match alone {
                true => opened.proven,
                false => known.max(changed_index),
            };
        }
    }

    /// Frames applied by `replay`.
    pub fn frames_replayed(&self) -> u64 {
        self.opened.as_ref().map_or(0, |opened| opened.frames)
    }

    /// Begins to take part; alone, the gateway leads at once.
    pub fn start(&mut self, now: Now) {
        let Some(opened) = self.opened.take() else {
            return;
        };
        self.begin_intake(opened.recovery.boot_count);
        self.out.push_back(Output::Members);
        self.table = Arc::new(topic::table(&self.state));
        self.out.push_back(Output::Topics(self.table.clone()));
        self.clock.mends_changed = true;
        self.report_damage(now, &opened.recovery);
        if opened.recovery.read_only {
            self.note_read_only(now);
        }
        self.disk.ends_at_start = Some(holes::ends(&self.state));
        self.disk.is_copy = self.is_newcomer();
        self.check_level(now);
        if self.halted.is_some() {
            // No starts: a state that is not complete would call other topics' records dead.
            return;
        }
        self.out.push_back(Output::Starts(self.state.starts()));
        for entry in &opened.tail {
            let changes = changes_in(entry.term, &entry.data).into_iter();
            self.ahead
                .extend(changes.map(|change| (entry.index, change)));
        }
        let window = self.window(&opened);
        let config = self.raft_config();
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        match RawNode::new(&config, window, &logger) {
            Ok(raw) => self.raw = Some(raw),
            Err(error) => return self.halt(ApplyError::Raft(error.to_string()), now),
        }
        self.pin();
        self.prove_tail();
        if self.is_alone()
            && let Some(raw) = &mut self.raw
        {
            // Nobody else can win; an error only says that we lead already.
            let _ = raw.campaign();
        }
        self.advance(now);
    }

    /// Each boot has numbers of its own: proposals of earlier ones may still be under way.
    fn begin_intake(&mut self, boot_count: u64) {
        let seen = self.state.intake.get(&self.store_id);
        let seen = seen.map_or(0, |next| next.saturating_sub(1));
        self.intake = Intake::new(boot_count << 40, seen, self.config.spool);
    }

    /// Frames found behind the last sure write are proven by a write first: until then nothing is
    /// answered, because an answer says that it is on this disk.
    fn prove_tail(&mut self) {
        let Some(raw) = &self.raw else { return };
        if raw.store().last() > self.durable_index {
            self.persisting.queued.hard_state = Some(raw.store().hard_state());
            self.persisting.queued.must_sync = true;
        }
    }

    fn window(&self, opened: &Opened) -> Window {
        let recovery = &opened.recovery;
        let applied = self.state.applied_index;
        let last = recovery.last_index.max(applied);
        let mut hard_state: HardState = recovery.hard_state;
        let last_term = recovery.terms.last().map_or(0, |&(_, term)| term);
        hard_state.term = hard_state.term.max(last_term).max(self.state.applied_term);
        // Raft panics on a commit beyond the log or behind what was applied: ours is never so.
        hard_state.commit = hard_state.commit.clamp(applied, last.max(applied));
        let bytes_max = self.config.site.raft_memory_bytes_max;
        let mut terms = recovery.terms.clone();
        // The term of `first - 1` must be known, so the first entry on disk is not handed out.
        let mut first = if recovery.first_index <= 1 {
            1
        } else {
            recovery.first_index + 1
        };
        let members = self.newest_members();
        let has_peers = members.0.len() + members.1.len() > 1;
        if !has_peers || first > applied + 1 {
            first = applied + 1;
            let known = self.state.applied_term.max(1);
            terms.retain(|&(index, _)| index > applied);
            if applied > 0 {
                terms.insert(0, (applied, known));
            }
        }
        let mut window = Window::new(hard_state, members, first, applied, terms, bytes_max);
        let tail: Vec<_> = opened.tail.iter().cloned().map(to_raft).collect();
        window.append(&tail);
        window
    }

    fn raft_config(&self) -> Config {
        let bytes_max = self.config.site.raft_memory_bytes_max as u64;
        let frame = FRAME_BYTES_MAX as u64;
        Config {
            id: self.store_id,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied: self.state.applied_index,
            max_size_per_msg: frame,
            max_inflight_msgs: (bytes_max / frame).max(4) as usize,
            check_quorum: true,
            pre_vote: true,
            // Proposals are bounded before they reach raft; it must not drop what we let in.
            max_uncommitted_size: bytes_max.max(frame) * 4,
            max_committed_size_per_ready: (bytes_max / 4).max(frame),
            ..Config::default()
        }
    }
}
