//! One gateway of the simulation: a core, a store, a disk that can be cut off.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use edge_log::sim::MemDisk;
use edge_log::{
    CompactTo, Disk, Durable, PartitionSpan, PersistError, SliceInfo, Store, StoreConfig,
};
use edge_site::core::{CoreConfig, Fetch, Lack, Output, PeerMessage, PersistJob, SiteCore, SiteOp};
use edge_site::referee::RefereeRequest;
use edge_site::spool::Spool;
use edge_site::{Compression, Now, SiteConfig, TopicPartition};

use crate::Seen;
use crate::checker::Checker;
use crate::clocks::Clocks;
use crate::work::Work;

/// The time that a write takes at a moment.
pub type WriteMs = dyn FnMut(u64, &mut fastrand::Rng) -> u64;

/// Tickets from this one on are those of Kafka and MQTT clients.
pub const KAFKA_TICKETS: u64 = 1 << 62;

/// An answer for a Kafka client.
pub enum Told {
    Spent(Result<edge_site::Appended, edge_site::Refused>),
    Replied(edge_site::coordinator::Outcome),
}

/// A gateway, up or down.
pub struct Node {
    pub number: usize,
    pub disk: MemDisk,
    pub config: SiteConfig,
    pub voters: Vec<u64>,
    /// It is to be in a site of several, and may have begun it alone.
    pub in_site: bool,
    /// The time that a write takes, by the gateway's clock; without it most are fast.
    pub write_ms: Option<Box<WriteMs>>,
    /// Requests for the referee since the last step.
    pub requests: Vec<Option<RefereeRequest>>,
    pub up: Option<Up>,
    /// Moves of sessions that its MQTT door has not taken yet.
    pub moves: Vec<(String, edge_site::state::SessionMove)>,
    /// So often it was started.
    pub starts: u64,
    pub rng: fastrand::Rng,
    clocks: Clocks,
    /// The next start is a boot of the machine.
    boots: bool,
    failed_starts: u32,
    /// The disk may fail by chance now.
    pub faulty: bool,
}

/// A gateway that runs.
pub struct Up {
    pub core: SiteCore<u64>,
    pub store: Store<MemDisk>,
    spool: Option<Spool<MemDisk>>,
    writing: VecDeque<Writing>,
    fetch: Option<Fetch>,
    checkpoint: Option<edge_log::Checkpoint>,
    starts: Option<BTreeMap<TopicPartition, i64>>,
    /// The last ones that the store knows.
    told_starts: Option<BTreeMap<TopicPartition, i64>>,
    compaction: Option<BTreeMap<TopicPartition, CompactTo>>,
    /// Something that raft cannot bring.
    pub lack: Lack,
    /// A copy may begin: behind this index, and at least up to that one.
    pub import: Option<(u64, u64)>,
    report_due_ms: u64,
    /// Requests that left the queue.
    pub released: usize,
    /// Answers that Kafka clients have not taken yet, by ticket.
    pub told: BTreeMap<u64, Told>,
}

/// A persist on its way: written at one moment, reported at a later one.
struct Writing {
    job: Arc<PersistJob>,
    write_at_ms: u64,
    report_at_ms: u64,
    outcome: Option<Result<Durable, PersistError>>,
}

/// A topic whose records expire within a run; those of the others live for a week.
pub const EXPIRING: &str = "expiring";

/// How long they are kept.
pub const RETENTION_MS: u64 = 3_000;

/// The uptimes of two machines differ by this.
const MONTHS_MS: i64 = 70 * 86_400_000;

pub fn store_config() -> StoreConfig {
    StoreConfig {
        slice_bytes: 8 << 10,
        slices_open_max: 2,
        cache_bytes: 1 << 20,
        raft_window_bytes: 8 << 10,
        bytes_max: 1 << 40,
        free_bytes_min: 0,
        ballast_bytes: 0,
        ..StoreConfig::default()
    }
}

pub fn site_config(rng: &mut fastrand::Rng) -> SiteConfig {
    SiteConfig {
        name: "sim".into(),
        store: store_config(),
        wear_gb_per_day: if rng.bool() { 0.0 } else { 0.001 },
        commit_bytes_max: if rng.bool() { 4 << 10 } else { 128 << 10 },
        compression: if rng.bool() {
            Compression::Lz4
        } else {
            Compression::None
        },
        ..SiteConfig::default()
    }
}

impl Node {
    pub fn new(number: usize, seed: u64, config: SiteConfig) -> Node {
        let mut rng = fastrand::Rng::with_seed(seed.wrapping_mul(31).wrapping_add(number as u64));
        let disk = MemDisk::new(seed.wrapping_mul(7).wrapping_add(number as u64));
        Node {
            number,
            disk,
            config,
            voters: Vec::new(),
            in_site: false,
            write_ms: None,
            requests: Vec::new(),
            up: None,
            moves: Vec::new(),
            starts: 0,
            clocks: Clocks::new(number, rng.i64(0..1_000_000) + MONTHS_MS * number as i64),
            rng,
            boots: false,
            failed_starts: 0,
            faulty: false,
        }
    }

    /// The store's id, by opening it once.
    pub fn store_id(&mut self) -> u64 {
        let (store, recovery) = Store::open(self.disk.clone(), self.config.store.clone()).unwrap();
        store.close();
        self.disk = self.disk.restarted();
        recovery.store_id
    }

    /// The time that its clocks show.
    pub fn now(&self, world: Now) -> Now {
        self.clocks.now(world)
    }

    /// Its wall clock jumps.
    pub fn step_clock(&mut self, world: Now, seen: &mut Seen) {
        self.clocks.step(world, &mut self.rng);
        seen.clock_steps += 1;
        if let Some(up) = &mut self.up {
            let trust = self.clocks.trust(world);
            up.core.handle_clock(self.clocks.now(world), trust);
        }
    }

    /// Starts it. False if the disk does not let it (it is tried again later).
    pub fn start(&mut self, world: Now, checker: &mut Checker, seen: &mut Seen) -> bool {
        if std::mem::take(&mut self.boots) {
            self.clocks.boot(world);
        }
        // The machine has been up for days, and the program has not run.
        if self.starts % 2 == 1 {
            self.clocks.add_uptime(8 * 86_400_000);
        }
        let now = self.clocks.now(world);
        let opened = Store::open(self.disk.clone(), self.config.store.clone());
        if crate::tracing() {
            eprintln!(
                "open {:?}",
                opened
                    .as_ref()
                    .map(|o| (
                        &o.1.hard_state,
                        o.1.first_index,
                        o.1.last_index,
                        &o.1.lost,
                        o.1.checkpoint.as_ref().map(|c| c.index)
                    ))
                    .map_err(|e| e.to_string())
            );
        }
        let (store, recovery) = match opened {
            // Nobody is told what it found after that.
            Ok(_) if self.disk.is_crashed() => return self.failed_to_start(&"it went down"),
            Ok(opened) => opened,
            Err(error) => return self.failed_to_start(&error),
        };
        self.failed_starts = 0;
        assert_eq!(
            recovery.previous_store_id, None,
            "lost something: {:?}",
            recovery.lost
        );
        assert_eq!(recovery.lost, [], "nothing synced is ever lost");
        seen.replayed_from_checkpoint += u64::from(recovery.checkpoint.is_some());
        let spool_config = Spool::<MemDisk>::config(&self.config.store);
        let spool = self.disk.inner("spool", false).ok().flatten();
        let spool = match spool
            .map(|disk| Spool::open(disk, spool_config))
            .transpose()
        {
            Ok(spool) => spool,
            Err(error) => return self.failed_to_start(&error),
        };
        let config = CoreConfig {
            spool: spool.as_ref().and_then(Spool::proposal_range),
            site: self.config.clone(),
            boot_id: self.clocks.boot_id,
            seed: self.rng.u128(..),
            voters: self.voters.clone(),
        };
        let mut core = SiteCore::open(config, recovery, now);
        let reader = store.reader();
        while let Some((from, to)) = core.replay_wants() {
            match reader.entries(from, to, 10_000) {
                Ok(entries) => core.replay(entries, now),
                Err(error) => return self.failed_to_start(&error),
            }
        }
        if self.in_site || !self.voters.is_empty() {
            core.pin_election_ticks(Some(10 + self.rng.usize(..10)));
            checker.restarted(self.number);
        }
        core.handle_clock(now, self.clocks.trust(world));
        core.start(now);
        self.starts += 1;
        self.up = Some(Up {
            core,
            store,
            spool,
            writing: VecDeque::new(),
            fetch: None,
            checkpoint: None,
            starts: None,
            told_starts: None,
            compaction: None,
            lack: Lack::Nothing,
            import: None,
            report_due_ms: 0,
            released: 0,
            told: BTreeMap::new(),
        });
        true
    }

    /// Syncs that were to fail may fail now, but not for ever.
    fn failed_to_start(&mut self, error: &dyn std::fmt::Display) -> bool {
        self.failed_starts += 1;
        assert!(self.failed_starts < 30, "cannot be opened: {error}");
        false
    }

    /// The process dies; with `cut` the power too.
    pub fn kill(&mut self, cut: bool, work: &mut Work, seen: &mut Seen) {
        self.up = None;
        self.moves.clear();
        self.boots |= cut;
        if crate::tracing() {
            eprintln!("kill cut={cut}");
        }
        self.disk = if cut {
            self.disk.power_cut()
        } else {
            self.disk.restarted()
        };
        seen.power_cuts += u64::from(cut);
        seen.kills += u64::from(!cut);
        work.node_died(self.number);
    }

    /// Asks for topics that do not exist yet.
    pub fn ensure_topic(&mut self, world: Now, name: &str) {
        let now = self.now(world);
        let Some(up) = &mut self.up else { return };
        let name = name.to_owned();
        let settings = match name.as_str() {
            "state" | "mirrored" => Some(compacted(name == "mirrored")),
            EXPIRING => Some([("retention.ms".into(), RETENTION_MS.to_string())].into()),
            _ => None,
        };
        let op = match settings {
            Some(settings) => SiteOp::Create {
                name,
                partitions: None,
                settings,
            },
            None => SiteOp::Ensure {
                name,
                settings: Default::default(),
            },
        };
        up.core.handle_topic(now, 0, op);
    }

    /// One step: the disk works, time passes, outputs are carried out.
    pub fn step(
        &mut self,
        world: Now,
        work: &mut Work,
        checker: &mut Checker,
        seen: &mut Seen,
        send: &mut Vec<(u64, PeerMessage)>,
    ) {
        if self.up.is_none() {
            return;
        }
        let now = self.now(world);
        self.disk_works(now, checker, seen);
        if let Some(up) = &mut self.up {
            up.core.handle_tick(now);
            checker.idlers.add(world, now, &mut up.core);
            checker.idlers.check(world, &up.core);
            if let Some(topic) = up.core.topics().get(EXPIRING) {
                checker.expires(topic.partition(0));
            }
        }
        self.carry_out(now, work, checker, seen, send);
        if self.disk.is_crashed() {
            seen.crashes_inside += 1;
            let cut = self.rng.bool();
            self.kill(cut, work, seen);
        }
    }

    fn disk_works(&mut self, now: Now, checker: &mut Checker, seen: &mut Seen) {
        let Some(up) = &mut self.up else { return };
        if let Some(writing) = up.writing.front_mut() {
            if writing.outcome.is_none() && now.mono_ms >= writing.write_at_ms {
                let job = &writing.job;
                let must = job.must_sync_hard_state;
                up.store.enforce_limit(up.core.enforces_limit());
                up.store.enable_journal();
                let outcome = up.store.persist(&job.entries, job.hard_state, must);
                match &outcome {
                    Err(PersistError::Poisoned { .. }) => seen.poisoned += 1,
                    Err(PersistError::ReadOnly) => panic!("nobody made the disk read-only"),
                    Err(PersistError::Full { .. }) => seen.full += 1,
                    Ok(_) => {}
                }
                if crate::tracing() {
                    let what: Vec<_> = job
                        .entries
                        .iter()
                        .map(|e| (e.index, e.term, e.data.len()))
                        .collect();
                    eprintln!("t={} persist {what:?} -> {outcome:?}", now.mono_ms);
                }
                writing.outcome = Some(outcome);
            }
            if now.mono_ms >= writing.report_at_ms
                && let Some(writing) = up.writing.pop_front_if(|writing| writing.outcome.is_some())
                && let Some(outcome) = writing.outcome
                && !self.disk.is_crashed()
            {
                up.core.handle_persisted(now, writing.job.number, outcome);
            }
        }
        if self.rng.u8(..4) == 0 {
            up.spool.as_mut().map(Spool::maintain);
            let mut maintained = up.store.maintain();
            for (index, outcome) in maintained.checkpoints.drain(..) {
                seen.checkpoints += u64::from(outcome.is_ok());
                up.core.handle_checkpoint_saved(now, index, &outcome);
            }
            if crate::tracing()
                && (maintained.sealed, maintained.dropped, maintained.rewritten) != (0, 0, 0)
            {
                eprintln!("t={} {maintained:?}", now.mono_ms);
            }
            assert_eq!(maintained.lost, [], "maintenance lost something");
            up.core.handle_maintained(now, &maintained);
        }
        if let Some(starts) = up.starts.take() {
            up.store.set_starts(&starts);
        }
        if let Some(compaction) = up.compaction.take() {
            up.store.set_compaction(&compaction);
        }
        if let Some(checkpoint) = up.checkpoint.take() {
            up.store.save_checkpoint_later(checkpoint);
        }
        if let Some(fetch) = up.fetch.take() {
            let read = up
                .store
                .reader()
                .entries(fetch.from_index, fetch.to_index, fetch.bytes_max);
            if crate::tracing() {
                eprintln!(
                    "t={} node {} {fetch:?}: {:?}",
                    now.mono_ms,
                    self.number,
                    read.as_ref().map(Vec::len)
                );
            }
            seen.fetched += u64::from(read.is_ok());
            up.core.handle_fetched(now, read.unwrap_or_default());
        }
        if now.mono_ms >= up.report_due_ms {
            up.report_due_ms = now.mono_ms + 1000;
            let usage = up.store.usage();
            let wanted_bytes = 2 * self.config.store.slice_bytes;
            checker.room_was_short |=
                usage.filesystem_full || usage.append_bytes_left < wanted_bytes;
            up.core.handle_disk_report(now, usage);
            let heard = up
                .core
                .gateways()
                .keys()
                .filter_map(|id| up.core.heard(*id));
            let smallest = heard.map(|it| it.hello.room.bytes_max).min();
            if let Some(bytes_max) = smallest.filter(|it| *it < self.config.store.bytes_max) {
                up.store.set_site_bytes_max(bytes_max);
            }
            up.expire(now);
        }
    }

    /// The disk works again, without a restart: within the longest pause all upkeep is done.
    /// Everything but the newest slice is sealed, dead slices are gone, nothing else is left.
    pub fn settle(&mut self, now: Now, seen: &mut Seen) {
        let Some(up) = &mut self.up else { return };
        if let Some(starts) = up.starts.take() {
            up.store.set_starts(&starts);
        }
        if let Some(checkpoint) = up.checkpoint.take() {
            up.store.save_checkpoint_later(checkpoint);
        }
        for _ in 0..SETTLE_CALLS {
            self.disk.advance_ms(500);
            let mut maintained = up.store.maintain();
            for (index, outcome) in maintained.checkpoints.drain(..) {
                up.core.handle_checkpoint_saved(now, index, &outcome);
            }
            assert_eq!(maintained.lost, [], "maintenance lost something");
        }
        seen.settled += 1;
        let slices = up.store.usage().slices;
        let unsealed = slices.iter().rev().skip(1).find(|slice| !slice.sealed);
        assert_eq!(unsealed, None, "not sealed");
        let poisoned = slices.iter().find(|slice| slice.poisoned);
        assert_eq!(poisoned, None, "not copied");
        let dead = slices
            .iter()
            .find(|slice| slice.droppable && up.is_dead(slice));
        assert_eq!(dead, None, "not dropped");
        let mut unknown = self.disk.slices();
        unknown.retain(|number| !slices.iter().any(|slice| slice.number == *number));
        // The next one, created ahead.
        assert!(unknown.len() <= 1, "{unknown:?} beside {slices:?}");
    }

    fn carry_out(
        &mut self,
        now: Now,
        work: &mut Work,
        checker: &mut Checker,
        seen: &mut Seen,
        send: &mut Vec<(u64, PeerMessage)>,
    ) {
        let Some(up) = &mut self.up else { return };
        while let Some(output) = up.core.poll_output() {
            match output {
                Output::Persist(job) => {
                    let slow = if self.rng.u8(..50) == 0 { 400 } else { 12 };
                    let write_at_ms = now.mono_ms + self.rng.u64(..slow);
                    let report_at_ms = match &mut self.write_ms {
                        Some(write_ms) => now.mono_ms + write_ms(now.mono_ms, &mut self.rng),
                        None => write_at_ms + self.rng.u64(..6),
                    };
                    let write_at_ms = write_at_ms.min(report_at_ms);
                    up.writing.push_back(Writing {
                        job,
                        write_at_ms,
                        report_at_ms,
                        outcome: None,
                    });
                    assert_eq!(up.writing.len(), 1, "one persist at a time");
                }
                Output::Send(to, message) => send.push((to, message)),
                Output::Spent { ticket, outcome } if ticket >= KAFKA_TICKETS => {
                    up.told.insert(ticket, Told::Spent(outcome));
                }
                Output::Spent { ticket, outcome } => {
                    let stored = outcome.as_ref().is_ok_and(|one| !one.offsets.is_empty());
                    seen.submitted += u64::from(stored && !up.core.leads());
                    work.spent(ticket, outcome);
                }
                Output::Committed(frame) => checker.committed(&frame),
                Output::Sessions(moves) => self.moves.extend(moves),
                Output::SaveCheckpoint(checkpoint) => up.checkpoint = Some(checkpoint),
                Output::Starts(starts) => {
                    up.told_starts = Some(starts.clone());
                    up.starts = Some(starts);
                }
                Output::Compaction(to) => up.compaction = Some(to),
                Output::Fetch(fetch) => {
                    let before = up.fetch.replace(fetch);
                    assert_eq!(before, None, "one piece at a time");
                }
                Output::Spool(proposals) => {
                    let outcome = up.spool(&self.disk, &self.config.store, proposals);
                    seen.spooled += u64::from(outcome.is_ok());
                    up.core.handle_spooled(now, outcome);
                }
                Output::ReadSpool(after) => {
                    let read = up.spool.as_ref().map(|spool| spool.read(after));
                    let proposals = read.unwrap_or(Ok(Vec::new()));
                    up.core.handle_spool_read(now, after, proposals);
                }
                Output::ForgetSpool(number) => {
                    up.spool.iter_mut().for_each(|spool| spool.forget(number));
                }
                Output::WantReport => up.report_due_ms = 0,
                Output::Lacks(lack) => up.lack = lack,
                Output::KeepWhole(bytes) => up.store.keep_whole(bytes),
                Output::Import {
                    committed_index,
                    reach_index,
                } => up.import = Some((committed_index, reach_index)),
                Output::AskReferee(request) => self.requests.push(request),
                Output::Touched(partitions) => {
                    for tp in partitions {
                        if let Some(marks) = up.core.marks(tp) {
                            checker.marks(self.number, tp, marks, work);
                        }
                    }
                }
                Output::Released { count, .. } => up.released += count,
                Output::Replied { ticket, outcome } => {
                    up.told.insert(ticket, Told::Replied(outcome));
                }
                Output::Members | Output::TopicDone { .. } | Output::Topics(_) => {}
            }
        }
        if up.core.leads() {
            checker.leads(self.number, up.core.term());
        }
    }
}

/// Settings of a compacted topic.
fn compacted(forward: bool) -> BTreeMap<String, String> {
    BTreeMap::from([
        ("cleanup.policy".to_owned(), "compact".to_owned()),
        ("edge.forward".to_owned(), forward.to_string()),
    ])
}

/// Three times the longest pause, for the work after it too.
const SETTLE_CALLS: usize = 400;

impl Up {
    /// Carries out the sweep and the lookup that the core wants.
    fn expire(&mut self, now: Now) {
        while let Some(step) = self.core.poll_sweep() {
            self.store.sweep(step);
        }
        if let Some(mut expired) = self.core.poll_expired(now) {
            let reader = self.store.reader();
            for one in &mut expired {
                let end = reader.end_at(one.partition, one.offset, one.index);
                one.offset = end.unwrap_or(one.offset);
            }
            self.core.handle_expired(now, &expired);
        }
    }

    fn spool(
        &mut self,
        disk: &MemDisk,
        config: &StoreConfig,
        proposals: Vec<Bytes>,
    ) -> Result<u64, PersistError> {
        if self.spool.is_none() {
            let Ok(Some(inner)) = disk.inner("spool", true) else {
                return Err(PersistError::ReadOnly);
            };
            let opened = Spool::open(inner, Spool::<MemDisk>::config(config));
            self.spool = Some(opened.unwrap());
        }
        let spool = self.spool.as_mut().unwrap();
        spool.follow_format(disk);
        spool.add(proposals)
    }

    /// Whether the starts that the store was told leave nothing of a slice.
    fn is_dead(&self, slice: &SliceInfo) -> bool {
        let Some(starts) = &self.told_starts else {
            return false;
        };
        let is_dead = |span: &PartitionSpan| {
            let start = starts.get(&span.partition).copied();
            span.next_offset <= start.unwrap_or(i64::MAX)
        };
        slice.partitions.iter().all(is_dead)
    }
}
