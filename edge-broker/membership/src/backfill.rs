//! Backfill: the messages that a gateway had before it joined go to the site's topics.
//!
//! ```text
//! before/  mqtt[0]  1200 … 1850 ─▶ the site's mqtt[0], each once ─▶ trimmed here ─▶ folder removed
//! ```
//! The old log is opened as a site of its own, and is trimmed as its messages are stored, so its
//! start offsets record the progress. After a power cut the last messages are sent again. The site
//! deduplicates them by their sequence numbers, as it does for devices.
//!
//! New messages from the gateway's devices are held back meanwhile, so that each key stays in
//! order. The delay is limited, because a backlog of hours must not keep devices waiting.
//!
//! These rules apply:
//!
//! - Messages that central already has are skipped, because they would arrive there twice.
//! - MQTT messages are not delivered to subscribers, who would act on old commands a second time.
//! - In a compacted topic, the site's record for a key wins.
//! - Of Kafka transactions only the committed ones are copied, as plain records.
//! - Commands from central are skipped, because the site fetches them itself.
//! - Each message lists the rules that have already processed it, so that the site's rules do not
//!   write their output again.
//! - Accounts are skipped if they would change anything for the site's users.
//! - The removals of users come first, and are added to the site's.
//!
//! A gateway that rejoins its own site backfills only what it acknowledged and the others never
//! got: its spool, and what it wrote after an operator promoted another gateway. The site has the
//! rest.

mod duplicates;
mod image;
mod keys;
mod request;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::background;
use edge_log::StoreConfig;
use edge_site::{
    Committed, FORWARD_DEFAULT, OnDamage, Piece, Refused, Site, SiteConfig, Topic, TopicError,
    TopicPartition, Unpacked, node_id,
};
use host::failure::Failure;
use routes::Routes;

pub use self::duplicates::Duplicates;
pub use self::image::CopyNote;
use self::keys::Keys;
use self::request::Request;
use super::accounts::{self, removals};
use super::{Membership, swap};

/// Bytes of one read.
const READ_BYTES: usize = 256 << 10;
/// The pause before retrying a request that the site has refused for now.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Topics whose messages mean something to the old log only, or that enter the site in another way.
const SKIPPED_TOPICS: [&str; 2] = ["_wills", removals::TOPIC];

/// Makes the next start drop the old log's messages instead of backfilling them.
pub fn forget(data: &Path) -> io::Result<()> {
    swap::write(&swap::site(data).join("forget"), b"")
}

/// Counts the messages that a join would backfill from this log. Returns 0 for a log shared with
/// other gateways, where the number is not known in advance.
pub fn waiting(log: &Site) -> u64 {
    match is_shared(log) {
        true => 0,
        false => left(log, &StartOffsets::new()),
    }
}

/// Whether other gateways have this log, too.
pub fn is_shared(log: &Site) -> bool {
    let members = log.members();
    members.list.keys().any(|id| *id != log.store_id())
}

/// For each partition, the first offset that only the old log has. A partition that is not listed
/// is backfilled from its start.
type StartOffsets = BTreeMap<TopicPartition, i64>;

/// Counts the messages from `begins` on that an uplink still lacks.
fn left(log: &Site, begins: &StartOffsets) -> u64 {
    let topics = log.topics();
    let partitions = topics.iter().flat_map(|topic| partitions(topic));
    let rests = partitions.filter_map(|tp| rest(log, begins, tp));
    rests.map(|(next, end)| (end - next) as u64).sum()
}

/// Returns the offset range of a partition that remains to be backfilled.
fn rest(log: &Site, begins: &StartOffsets, tp: TopicPartition) -> Option<(i64, i64)> {
    let marks = log.marks(tp)?;
    let begin = begins.get(&tp).copied().unwrap_or(0);
    let undelivered = log.first_undelivered(tp).unwrap_or(0);
    let next = undelivered.max(marks.start).max(begin);
    (next < marks.committed_end).then_some((next, marks.committed_end))
}

fn partitions(topic: &Topic) -> impl Iterator<Item = TopicPartition> + use<'_> {
    let count = match SKIPPED_TOPICS.contains(&&*topic.name) {
        true => 0,
        false => topic.partitions,
    };
    (0..count).map(|number| topic.partition(number))
}

impl Membership {
    /// Resumes an interrupted join, then backfills the old log's messages if there are any.
    pub(super) async fn backfill(self: Arc<Self>) {
        self.resume_join().await;
        let before = swap::before(&self.data);
        if !before.exists() {
            return;
        }
        if let Err(failure) = self.try_backfill(&before).await {
            log::error!(
                "the messages from before this gateway joined stay in {}: {}",
                before.display(),
                failure.message
            );
        }
        self.site.release_appends();
        self.brings.store(false, Ordering::Relaxed);
    }

    async fn try_backfill(&self, before: &Path) -> Result<(), Failure> {
        self.bring_removals().await?;
        let forget_file = swap::site(&self.data).join("forget");
        if !forget_file.exists() {
            let note = CopyNote::read(&self.data).await;
            let spooled = self.backfill_spool(before, note).await?;
            let (dir, config) = (before.to_owned(), old_log_config(&self.store));
            let opened = background::unblock(move || Site::open(&dir, config)).await;
            let (log, opened) = opened.map_err(Failure::io)?;
            let backfill = Backfill {
                log,
                site: self.site.clone(),
                routes: self.routes.clone(),
                name: format!("before {}", node_id(self.store_id)),
                is_copy: note.is_some_and(|note| note.store_id == opened.store_id),
            };
            let copied = backfill.run(self).await;
            self.site.release_appends();
            backfill.log.stop().await;
            let copied = spooled + copied?;
            if copied > 0 {
                log::info!(
                    "{copied} messages from before this gateway joined are now in the site's log"
                );
            }
        }
        let (before, data) = (before.to_owned(), self.data.clone());
        let removed = background::unblock(move || {
            swap::remove(&before)?;
            accounts::save_file_users(&data, &[])?;
            removals::save(&data, &removals::Removals::new())?;
            swap::unless_missing(std::fs::remove_file(&forget_file))
        });
        removed.await.map_err(Failure::io)
    }

    /// Waits for what the site wrote before this join, which the copy of its log may lack.
    async fn await_newest_accounts(&self) {
        let mut commits = self.site.watch();
        while !self.is_in_own_log().await {
            base::within(RETRY_PAUSE, commits.changed()).await;
        }
    }

    /// Adds the removals of the old log to those of the site.
    async fn bring_removals(&self) -> Result<(), Failure> {
        let data = self.data.clone();
        let own = background::unblock(move || removals::saved(&data)).await;
        if own.is_empty() {
            return Ok(());
        }
        self.await_newest_accounts().await;
        let site = removals::read(&self.site, OnDamage::Fail).await?;
        for (name, history) in removals::missing(&own, &site) {
            while let Err(error) = removals::store(&self.site, &name, &history).await {
                match error {
                    TopicError::Refused(it) if it.is_retriable() && it != Refused::Stopping => {
                        smol::Timer::after(RETRY_PAUSE).await;
                    }
                    _ => return Err(Failure::io(error)),
                }
            }
        }
        Ok(())
    }

    /// Returns the account names in a topic of the old log that must not enter the site. Topics are
    /// backfilled in name order, with `_users` after the others, so none of those is
    /// withheld because of a user that this gateway added.
    async fn withheld_accounts(&self, old: &Site, topic: &str) -> Result<Vec<String>, Failure> {
        let Some((_, kind)) = accounts::TOPICS.into_iter().find(|it| it.0 == topic) else {
            return Ok(Vec::new());
        };
        let own = accounts::read(old, Vec::new(), OnDamage::Skip).await?;
        self.await_newest_accounts().await;
        let data = self.data.clone();
        let file_users = background::unblock(move || accounts::saved_file_users(&data)).await;
        let site = accounts::read(&self.site, file_users, OnDamage::Fail).await?;
        let ids = accounts::withheld(&own, &site).into_iter();
        Ok(ids.filter(|id| id.0 == kind).map(|id| id.1).collect())
    }

    /// Submits the messages in the old spool, which never reached the old log.
    async fn backfill_spool(&self, before: &Path, note: Option<CopyNote>) -> Result<u64, Failure> {
        let spool = before.join("spool");
        if !spool.exists() {
            return Ok(0);
        }
        let (site, config) = (&self.site, &self.store.store);
        let taken = match note.map(|note| (note.store_id, note.next_proposal)) {
            Some(fork_point) => site.take_spool_of_copy(&spool, config, fork_point).await,
            None => site.take_spool(&spool, config).await,
        };
        taken.map_err(Failure::io)
    }
}

/// A hash that is the same after each start of one program. Another Rust release may change it.
fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The settings for opening the old log beside the live one. They use little memory, and drop
/// nothing because of size limits.
fn old_log_config(own: &SiteConfig) -> SiteConfig {
    const MIB: usize = 1 << 20;
    SiteConfig {
        store: StoreConfig {
            slices_open_max: 2,
            cache_bytes: MIB as u64,
            bytes_max: 64 << 40,
            free_bytes_min: 0,
            ballast_bytes: 0,
            ..own.store.clone()
        },
        wear_gb_per_day: 0.0,
        queue_bytes_max: 2 * MIB,
        raft_memory_bytes_max: 2 * MIB,
        memory_bytes_max: 16 * MIB + own.store.slice_bytes as usize,
        ..own.clone()
    }
}

/// Copies messages from the old log to the site's log.
struct Backfill {
    log: Site,
    site: Site,
    routes: Arc<Routes>,
    /// The writer name by which the site deduplicates messages. It contains the new store's id,
    /// because gateways cloned from one image all have the same old store id.
    name: String,
    /// Whether the old log was cloned from a member that kept running.
    is_copy: bool,
}

impl Backfill {
    /// Runs the backfill, and returns how many messages were copied. The membership's `left` shows
    /// the number remaining.
    async fn run(&self, membership: &Membership) -> Result<u64, Failure> {
        let remaining = &membership.left;
        let Some(begins) = self.begins().await? else {
            return Ok(0);
        };
        let total = left(&self.log, &begins);
        remaining.store(total, Ordering::Relaxed);
        if total == 0 {
            return Ok(0);
        }
        log::info!(
            "{total} messages from before this gateway joined are being copied to the site's log"
        );
        membership.count_duplicates(&self.log, &begins).await?;
        let mut copied = 0;
        for topic in self.log.topics().iter() {
            if partitions(topic).all(|tp| rest(&self.log, &begins, tp).is_none()) {
                continue;
            }
            let to = self.topic(topic).await?;
            let withheld = membership.withheld_accounts(&self.log, &topic.name).await?;
            let compacts = to.config.cleanup_policy.compacts();
            let mut keys = compacts.then(|| Keys::without(&withheld));
            for from in partitions(topic) {
                if let (Some(keys), Some(rest)) = (&mut keys, rest(&self.log, &begins, from)) {
                    keys.scan_newest(self, from, rest).await?;
                }
                while let Some((offset, end)) = rest(&self.log, &begins, from) {
                    copied += self.step((from, offset, end), &to, &mut keys).await?;
                    remaining.store(left(&self.log, &begins), Ordering::Relaxed);
                }
            }
        }
        remaining.store(0, Ordering::Relaxed);
        Ok(copied)
    }

    /// Finds where the messages begin that only the old log has. Returns `None` if the site has all
    /// of them.
    async fn begins(&self) -> Result<Option<StartOffsets>, Failure> {
        let members = self.log.status().await.members;
        let was_alone = members.iter().all(|one| one.is_self || !one.votes);
        if !is_shared(&self.log) || self.is_copy && was_alone {
            return Ok(Some(image::common_ends(&self.log, &self.site).await));
        }
        let (old, new) = (self.log.members(), self.site.members());
        // The reign rises when an operator promotes a gateway.
        let diverged = old.site_id == new.site_id && old.line.reign() < new.line.reign();
        if !diverged || !was_alone {
            return Ok(None);
        }
        let topics = self.log.topics();
        let all = topics.iter().flat_map(|topic| partitions(topic));
        let ends = all.filter_map(|tp| Some((tp, self.log.marks(tp)?.committed_end)));
        let ends: StartOffsets = ends.collect();
        let mut begins = ends.clone();
        let first_missing = self.site.diverging_offsets(ends).await;
        begins.extend(first_missing.map_err(Failure::io)?);
        Ok(Some(begins))
    }

    /// The site's topic of that name, made like the old one if it is missing.
    async fn topic(&self, topic: &Topic) -> Result<Arc<Topic>, Failure> {
        let config = &topic.config;
        // A topic that follows `central.include` goes on doing so.
        let inherits = config.is_given(FORWARD_DEFAULT) && !config.is_given("edge.forward");
        let settings = config.to_map().into_iter();
        let settings = settings
            .filter(|(name, _)| !inherits || *name != "edge.forward")
            .map(|(name, value)| (name.to_owned(), value))
            .collect();
        loop {
            if let Some(existing) = self.site.topics().get(&topic.name) {
                return Ok(existing.clone());
            }
            let partitions = Some(topic.partitions);
            match self
                .site
                .create_topic(&topic.name, partitions, &settings)
                .await
            {
                Ok(created) => return Ok(created),
                Err(TopicError::Exists(_)) => {}
                Err(TopicError::Refused(refused)) if refused.is_retriable() => {}
                Err(error) => return Err(Failure::io(format!("topic {}: {error}", topic.name))),
            }
            smol::Timer::after(RETRY_PAUSE).await;
        }
    }

    /// Submits one read's worth of a partition's messages, and trims them from the old log once
    /// they are stored.
    async fn step(
        &self,
        (from, offset, end): (TopicPartition, i64, i64),
        to: &Topic,
        keys: &mut Option<Keys>,
    ) -> Result<u64, Failure> {
        let piece = self.read(from, offset, end).await?;
        if let Some(keys) = keys {
            keys.follow(&self.site, to).await?;
        }
        let rules = self.log.ask(move |state| state.rule_marks(from)).await;
        let rules = rules.map_err(Failure::io)?;
        let new_request = || Request::new(&self.site, &self.name, (from, to), &rules);
        let (mut request, mut copied) = (new_request(), 0);
        for batch in &piece.batches {
            let viewer = self.routes.viewer_of(&to.name, batch);
            for (at, record) in Unpacked::new(batch, offset).records() {
                match record {
                    Ok(record) if keys.as_ref().is_none_or(|keys| keys.wants(at, &record)) => {
                        if request.is_full(&record) {
                            copied += std::mem::replace(&mut request, new_request())
                                .send()
                                .await?;
                        }
                        request.add(at, &viewer.view(record), batch);
                    }
                    Ok(_) => {}
                    Err(error) => log::error!("a message of {} is damaged: {error}", to.name),
                }
            }
        }
        copied += request.send().await?;
        self.log
            .trim(from, piece.offsets.end)
            .await
            .map_err(Failure::io)?;
        Ok(copied)
    }

    /// Reads batches from the old log, skipping damaged ones.
    async fn read(&self, from: TopicPartition, offset: i64, end: i64) -> Result<Piece, Failure> {
        let committed = self.log.ask(move |state| Committed::for_good(state, from));
        let committed = committed.await.map_err(Failure::io)?;
        let reader = self
            .log
            .partition_reader(from, OnDamage::Skip)
            .as_of(&committed);
        let piece = reader
            .read(offset..end, READ_BYTES)
            .await
            .map_err(Failure::io)?;
        if piece.is_damaged() {
            let last = piece.offsets.end - 1;
            log::error!("the disk lost messages at the offsets {offset} to {last}");
        }
        Ok(piece)
    }
}
