//! Backfill: the messages that a gateway had before it joined go to the site's topics.
//!
//! ```text
//! before/  mqtt[0]  1200 … 1850 ─▶ the site's mqtt[0], each once ─▶ trimmed here ─▶ folder removed
//! ```
//! The old log opens as a site of its own, and shrinks as its messages arrive: its starts say how
//! far it is. After a power cut the newest ones are sent again, and the site knows them by the
//! numbers that they bring, as it knows those of devices.
//!
//! The new messages of its devices are held meanwhile, so that each key keeps its order. That hold
//! has a limit: hours of messages must not keep devices waiting.
//!
//! Messages that central has stay away: they would come there twice. Nor does a subscriber get any,
//! since a door must not open a second time. In a compacted topic the site's message of a key wins.
//! Of Kafka's transactions only the committed ones come, as plain records. Commands from central
//! stay away, because the site fetches them itself. A message names the rules that have read it
//! here, so that those of the site do not write their output again. Accounts stay away if they
//! would change anything for the site's users.
//!
//! A gateway that joined its own site anew brings what it acknowledged and the others never got:
//! its spool, and what it wrote while a person let another one go on. The rest is there.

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

use door::background;
use edge_log::StoreConfig;
use edge_site::{
    Committed, FORWARD_DEFAULT, OnDamage, Piece, Site, SiteConfig, Topic, TopicError,
    TopicPartition, Unpacked, node_id,
};
use host::failure::Failure;

pub use self::duplicates::Duplicates;
pub use self::image::CopyNote;
use self::keys::Keys;
use self::request::Request;
use super::accounts;
use super::{Membership, swap};

/// Bytes of one read.
const READ_BYTES: usize = 256 << 10;
/// A site that does not take them now is asked again after so long.
const AGAIN: Duration = Duration::from_secs(1);

/// Topics whose messages mean something to the old log only.
const LEFT_OUT: [&str; 1] = ["_wills"];

/// The next start drops the messages of before, instead of submitting them.
pub fn forget(data: &Path) -> io::Result<()> {
    swap::write(&swap::site(data).join("forget"), b"")
}

/// Messages that only this log has, for a gateway that is about to join; of a log that several
/// gateways share it does not know.
pub fn waiting(log: &Site) -> u64 {
    match is_shared(log) {
        true => 0,
        false => left(log, &Begins::new()),
    }
}

/// Whether other gateways have this log, too.
pub fn is_shared(log: &Site) -> bool {
    let members = log.members();
    members.list.keys().any(|id| *id != log.store_id())
}

/// Offsets at which the messages begin that only the old log has, if it is not with the first one.
type Begins = BTreeMap<TopicPartition, i64>;

/// Messages from there on that an uplink lacks.
fn left(log: &Site, begins: &Begins) -> u64 {
    let topics = log.topics();
    let partitions = topics.iter().flat_map(|topic| partitions(topic));
    let rests = partitions.filter_map(|tp| rest(log, begins, tp));
    rests.map(|(next, end)| (end - next) as u64).sum()
}

/// Offsets that are still to come.
fn rest(log: &Site, begins: &Begins, tp: TopicPartition) -> Option<(i64, i64)> {
    let marks = log.marks(tp)?;
    let begin = begins.get(&tp).copied().unwrap_or(0);
    let undelivered = log.first_undelivered(tp).unwrap_or(0);
    let next = undelivered.max(marks.start).max(begin);
    (next < marks.committed_end).then_some((next, marks.committed_end))
}

fn partitions(topic: &Topic) -> impl Iterator<Item = TopicPartition> + use<'_> {
    let count = match LEFT_OUT.contains(&&*topic.name) {
        true => 0,
        false => topic.partitions,
    };
    (0..count).map(|number| topic.partition(number))
}

impl Membership {
    /// Submits the messages of before, if there are any, and goes on with a broken-off copy.
    pub(super) async fn backfill(self: Arc<Self>) {
        self.go_on_joining().await;
        let before = swap::before(&self.data);
        if !before.exists() {
            return;
        }
        if let Err(failure) = self.try_backfill(&before).await {
            log::error!(
                "messages of before this gateway joined stay in {}: {}",
                before.display(),
                failure.message
            );
        }
        self.site.release_appends();
        self.brings.store(false, Ordering::Relaxed);
    }

    async fn try_backfill(&self, before: &Path) -> Result<(), Failure> {
        let forgets = swap::site(&self.data).join("forget");
        if !forgets.exists() {
            let note = CopyNote::read(&self.data).await;
            let spooled = self.backfill_spool(before, note).await?;
            let (dir, config) = (before.to_owned(), beside(&self.store));
            let opened = background::unblock(move || Site::open(&dir, config)).await;
            let (log, opened) = opened.map_err(Failure::io)?;
            let backfill = Backfill {
                log,
                site: self.site.clone(),
                name: format!("before {}", node_id(self.store_id)),
                is_copy: note.is_some_and(|note| note.store_id == opened.store_id),
            };
            let brought = backfill.run(self).await;
            self.site.release_appends();
            backfill.log.stop().await;
            let brought = spooled + brought?;
            if brought > 0 {
                log::info!("{brought} messages of before it joined are in the site's log now");
            }
        }
        let (before, data) = (before.to_owned(), self.data.clone());
        let removed = background::unblock(move || {
            swap::remove(&before)?;
            accounts::save_file_users(&data, &[])?;
            swap::unless_missing(std::fs::remove_file(&forgets))
        });
        removed.await.map_err(Failure::io)
    }

    /// The names in a topic of the old log that must not enter the site. Topics come in the order
    /// of their names, so no quota or group is withheld for a user that this gateway has added.
    async fn withheld_accounts(&self, old: &Site, topic: &str) -> Result<Vec<String>, Failure> {
        let Some((_, kind)) = accounts::TOPICS.into_iter().find(|it| it.0 == topic) else {
            return Ok(Vec::new());
        };
        let own = accounts::read(old, Vec::new(), OnDamage::Skip).await?;
        // The copy of the site's log may end before the newest accounts.
        let mut commits = self.site.watch();
        while !self.is_in_own_log().await {
            door::within(AGAIN, commits.changed()).await;
        }
        let data = self.data.clone();
        let file_users = background::unblock(move || accounts::saved_file_users(&data)).await;
        let site = accounts::read(&self.site, file_users, OnDamage::Fail).await?;
        let ids = accounts::withheld(&own, &site).into_iter();
        Ok(ids.filter(|id| id.0 == kind).map(|id| id.1).collect())
    }

    /// Submits what the old log never got.
    async fn backfill_spool(&self, before: &Path, note: Option<CopyNote>) -> Result<u64, Failure> {
        let spool = before.join("spool");
        if !spool.exists() {
            return Ok(0);
        }
        let (site, config) = (&self.site, &self.store.store);
        let taken = match note.map(|note| (note.store_id, note.next_proposal)) {
            Some(parted) => site.take_spool_of_copy(&spool, config, parted).await,
            None => site.take_spool(&spool, config).await,
        };
        taken.map_err(Failure::io)
    }
}

/// A hash that is the same after each start.
fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Numbers for a log that is only read: little memory, and nothing goes because of its size.
fn beside(own: &SiteConfig) -> SiteConfig {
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

/// From the old log to the site's.
struct Backfill {
    log: Site,
    site: Site,
    /// By which the site knows messages that come twice. It names the new store, because the old
    /// stores of gateways that began as one image have the same id.
    name: String,
    /// The old log is a copy of that of a member which went on beside it.
    is_copy: bool,
}

impl Backfill {
    /// Returns how many came. The membership's `left` counts down.
    async fn run(&self, membership: &Membership) -> Result<u64, Failure> {
        let shown = &membership.left;
        let Some(begins) = self.begins().await? else {
            return Ok(0);
        };
        let all = left(&self.log, &begins);
        shown.store(all, Ordering::Relaxed);
        if all == 0 {
            return Ok(0);
        }
        log::info!("{all} messages of before this gateway joined go to the site's log");
        membership.count_duplicates(&self.log, &begins).await?;
        let mut brought = 0;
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
                    keys.look_ahead(self, from, rest).await?;
                }
                while let Some((offset, end)) = rest(&self.log, &begins, from) {
                    brought += self.step((from, offset, end), &to, &mut keys).await?;
                    shown.store(left(&self.log, &begins), Ordering::Relaxed);
                }
            }
        }
        shown.store(0, Ordering::Relaxed);
        Ok(brought)
    }

    /// The first messages that only the old log has; none if the site has all of it.
    async fn begins(&self) -> Result<Option<Begins>, Failure> {
        let members = self.log.status().await.members;
        let was_alone = members.iter().all(|one| one.is_self || !one.votes);
        if !is_shared(&self.log) || self.is_copy && was_alone {
            return Ok(Some(image::common_ends(&self.log, &self.site).await));
        }
        let (then, now) = (self.log.members(), self.site.members());
        let parted = then.site_id == now.site_id && then.line.reign() < now.line.reign();
        if !parted || !was_alone {
            return Ok(None);
        }
        let topics = self.log.topics();
        let all = topics.iter().flat_map(|topic| partitions(topic));
        let ends = all.filter_map(|tp| Some((tp, self.log.marks(tp)?.committed_end)));
        let ends: Begins = ends.collect();
        let mut begins = ends.clone();
        let lacks = self.site.lacks_behind(ends).await;
        begins.extend(lacks.map_err(Failure::io)?);
        Ok(Some(begins))
    }

    /// The site's topic of that name, made like the old one if it is missing.
    async fn topic(&self, topic: &Topic) -> Result<Arc<Topic>, Failure> {
        let config = &topic.config;
        // A topic that follows `central.include` goes on doing so.
        let follows = config.is_given(FORWARD_DEFAULT) && !config.is_given("edge.forward");
        let settings = config.to_map().into_iter();
        let settings = settings
            .filter(|(name, _)| !follows || *name != "edge.forward")
            .map(|(name, value)| (name.to_owned(), value))
            .collect();
        loop {
            if let Some(known) = self.site.topics().get(&topic.name) {
                return Ok(known.clone());
            }
            let partitions = Some(topic.partitions);
            match self
                .site
                .create_topic(&topic.name, partitions, &settings)
                .await
            {
                Ok(made) => return Ok(made),
                Err(TopicError::Exists(_)) => {}
                Err(TopicError::Refused(refused)) if refused.is_retriable() => {}
                Err(error) => return Err(Failure::io(format!("topic {}: {error}", topic.name))),
            }
            smol::Timer::after(AGAIN).await;
        }
    }

    /// Submits some messages of a partition, and trims them here once they are there.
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
        let begin = || Request::new(&self.site, &self.name, (from, to), &rules);
        let (mut request, mut brought) = (begin(), 0);
        for batch in &piece.batches {
            for (at, record) in Unpacked::new(batch, offset).records() {
                match record {
                    Ok(record) if keys.as_ref().is_none_or(|keys| keys.wants(at, &record)) => {
                        if request.is_full(&record) {
                            brought += std::mem::replace(&mut request, begin()).send().await?;
                        }
                        request.add(at, &record, batch.is_of_client());
                    }
                    Ok(_) => {}
                    Err(error) => log::error!("a message of {} is damaged: {error}", to.name),
                }
            }
        }
        brought += request.send().await?;
        self.log
            .trim(from, piece.offsets.end)
            .await
            .map_err(Failure::io)?;
        Ok(brought)
    }

    /// Some batches of the old log. What cannot be read is passed over.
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
