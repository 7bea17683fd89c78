//! This gateway's copy of the replicated state, with its identity and settings.
//!
//! Every part of the core reads it, and only the core itself changes it.

use std::borrow::Cow;
use std::sync::Arc;

use edge_log::{Recovery, TopicPartition};

use super::CoreConfig;
use crate::model::age::Moment;
use crate::model::conditions::ConditionJudge;
use crate::model::cursor::{CENTRAL, CursorConfig};
use crate::model::resend::{Selection, Selections};
use crate::model::{
    ApplyError, Delivery, Level, Now, Proposal, SiteConfig, State, Topic, TopicError, TopicTable,
    is_internal, node_id,
};

/// The facts that all parts of the core share.
pub struct Replica {
    pub config: CoreConfig,
    /// The cursors of this gateway's configuration. The list is never empty, and its first cursor
    /// stands for central.
    pub cursors: Vec<CursorConfig>,
    /// Whether this gateway's configuration has `central`. `forwarding` in `config` is also true
    /// while only another member has it, so that retention spares and counts its backlog.
    pub has_own_central: bool,
    /// Whether another member has `central`, or `None` while that is unknown.
    pub peer_has_central: Option<bool>,
    /// Judges the conditions of records, once a door has started.
    pub judge: Option<Arc<dyn ConditionJudge>>,
    pub store_id: u64,
    /// The id that this store had before it lost data.
    pub previous_id: Option<u64>,
    /// How often the store was opened.
    pub boot_count: u64,
    pub state: State,
    /// The topics of the state, in the form that the doors see.
    pub table: Arc<TopicTable>,
    /// The error that has stopped entries from being applied.
    pub halted: Option<ApplyError>,
    pub stopping: bool,
    /// The time since boot at which this process started.
    started_ms: u64,
    /// The time since boot at which this process last applied a frame. It is initially
    /// `started_ms`.
    frame_seen_ms: u64,
}

impl Replica {
    pub fn new(mut config: CoreConfig, recovery: &Recovery, mut state: State, now: Now) -> Replica {
        if state.voters.is_empty() && !config.voters.is_empty() {
            state.voters.clone_from(&config.voters);
            state.voters.sort_unstable();
            state.level = Level::NEWEST;
        }
        let cursors = settle_uplinks(&mut config.site);
        let mut replica = Replica {
            has_own_central: config.site.forwarding,
            peer_has_central: None,
            judge: None,
            config,
            cursors,
            store_id: recovery.store_id,
            previous_id: recovery.previous_store_id,
            boot_count: recovery.boot_count,
            table: Arc::new(table(&state, TopicTable::default())),
            state,
            halted: None,
            stopping: false,
            started_ms: now.mono_ms,
            frame_seen_ms: now.mono_ms,
        };
        replica.update_forwarding();
        replica
    }

    /// Replaces the site's settings.
    pub fn set_config(&mut self, mut site: SiteConfig) {
        self.cursors = settle_uplinks(&mut site);
        self.has_own_central = site.forwarding;
        self.config.site = site;
        self.update_forwarding();
    }

    /// Decides whether records wait for `central`. Until the other members have reported whether
    /// they have that uplink, the answer comes from the log, so that it survives a restart while
    /// they are offline.
    pub fn update_forwarding(&mut self) {
        let lasting = &self.state.resend().lasting;
        let is_in_log = || lasting.iter().any(|it| it.cursor.is_central());
        let has_peers = self.state.members.list.len() > 1;
        let is_elsewhere = has_peers && self.peer_has_central.unwrap_or_else(is_in_log);
        self.config.site.forwarding = self.has_own_central || is_elsewhere;
    }

    /// The cursor of `central`, while only other members have that uplink.
    pub fn missing_central(&self) -> Option<CursorConfig> {
        (self.config.site.forwarding && !self.has_own_central).then(|| {
            let stored = self.state.cursors().get(CENTRAL);
            stored.map_or_else(CursorConfig::central, |it| it.config.clone())
        })
    }

    /// The uplinks' topic selections, which this gateway writes to the log when it leads.
    pub fn declared_selections(&self) -> Option<Cow<'_, Selections>> {
        let mut selections = Cow::Borrowed(self.config.site.selections.as_ref()?);
        if let Some(cursor) = self.missing_central() {
            let central = Selection {
                cursor,
                filters: None,
            };
            selections.to_mut().uplinks.insert(0, central);
        }
        Some(selections)
    }

    /// Rebuilds every topic in the table, so that the shell publishes the offsets of all topics.
    pub fn refresh_table(&mut self) -> Arc<TopicTable> {
        self.table = Arc::default();
        self.update_table()
    }

    /// Rebuilds the topics that differ from the state, and returns the table.
    pub fn update_table(&mut self) -> Arc<TopicTable> {
        self.table = Arc::new(table(&self.state, TopicTable::clone(&self.table)));
        self.table.clone()
    }

    /// The cursors that this gateway writes to the log when it leads. Returns `None`, which leaves
    /// the cursors unchanged, if the configuration has only `forwarding`.
    pub fn declared_cursors(&self) -> Option<Cow<'_, [CursorConfig]>> {
        let site = &self.config.site;
        let own = match site.uplinks.is_empty() {
            true if !self.has_own_central => &self.cursors[1..],
            true if site.local_cursors.is_empty() => return None,
            _ => &self.cursors,
        };
        let mut cursors = Cow::Borrowed(own);
        if let Some(central) = self.missing_central() {
            cursors.to_mut().insert(0, central);
        }
        Some(cursors)
    }

    /// How far the uplinks and rules have processed a partition.
    pub fn delivery(&self, tp: TopicPartition) -> Delivery {
        self.state.delivery(tp, self.config.site.forwarding)
    }

    /// Whether an uplink forwards a partition. Rules are ignored, because they count missed records
    /// in their own ledgers.
    pub fn has_uplink(&self, tp: TopicPartition) -> bool {
        self.state.has_uplink(tp, self.config.site.forwarding)
    }

    /// Records that a frame has just been applied.
    pub fn note_frame(&mut self, now: Now) {
        self.frame_seen_ms = now.mono_ms;
    }

    /// The time since boot at which the newest frame was applied.
    pub fn frame_seen_ms(&self) -> u64 {
        self.frame_seen_ms
    }

    /// How long this process has been running without a frame.
    pub fn idle_ms(&self, now: Now) -> u64 {
        now.mono_ms.saturating_sub(self.frame_seen_ms)
    }

    /// How long this process had been running when it saw the newest frame.
    pub fn logged_run_ms(&self) -> u64 {
        self.frame_seen_ms.saturating_sub(self.started_ms)
    }

    /// The current moment, for computing ages. It does not depend on which gateway wrote the newest
    /// frame.
    pub fn moment(&self, now: Now) -> Moment {
        self.state.ages.moment_after(self.idle_ms(now))
    }

    /// The running time that a frame would get if this gateway proposed one now. It exceeds the
    /// running time at [`Replica::moment`] by as long as this gateway's newest frame took to
    /// commit.
    pub fn ran_ms_as_leader(&self, now: Now) -> u64 {
        let own = self.empty_proposal(0, now.mono_ms).built_at();
        let ages = &self.state.ages;
        ages.ran_ms(own).max(ages.ran_ms(self.moment(now)))
    }

    /// The display name of a gateway.
    pub fn name_of(&self, id: u64) -> String {
        let member = self.state.members.list.get(&id);
        let name = member.map(|member| member.name.clone());
        name.filter(|name| !name.is_empty())
            .unwrap_or_else(|| format!("gateway {}", node_id(id)))
    }

    /// Whether this store has been added to its site but has never run as a member.
    pub fn is_newcomer(&self) -> bool {
        let has_run = self.state.members.reached.contains_key(&self.store_id);
        !has_run && self.state.learners().any(|id| id == self.store_id)
    }

    /// Whether the site knows this store's id. A store that has lost data gets a new id.
    pub fn is_known(&self) -> bool {
        self.state.incarnation == self.store_id || self.state.voters.contains(&self.store_id)
    }

    /// Fails if a topic of this name may not be created by its first use.
    pub fn check_auto_create(&self, name: &str) -> Result<(), TopicError> {
        match self.config.site.auto_create || is_internal(name) {
            true => Ok(()),
            false => Err(TopicError::Unknown(name.to_owned())),
        }
    }

    /// A proposal of this gateway without anything in it.
    pub fn empty_proposal(&self, number: u64, mono_ms: u64) -> Proposal {
        Proposal {
            store_id: self.store_id,
            boot_id: self.config.boot_id,
            boot_ms: mono_ms,
            number,
            notes: Vec::new(),
            requests: Vec::new(),
            left_spool_ms: None,
            arrival: None,
            received_ms: None,
        }
    }
}

/// Derives `forwarding` from the configured uplinks, if there are any, and returns the cursors.
fn settle_uplinks(site: &mut SiteConfig) -> Vec<CursorConfig> {
    let cursors = site.cursors();
    if !site.uplinks.is_empty() {
        site.forwarding = cursors[0].is_central();
    }
    cursors
}

/// Updates a topic table to match the state, reusing the unchanged topics.
fn table(state: &State, mut table: TopicTable) -> TopicTable {
    let mut unchanged = 0;
    let mut new = Vec::new();
    for (&id, topic) in &state.topics {
        let partitions = topic.partitions.len() as u32;
        let is_same = |it: &&Arc<Topic>| it.partitions == partitions && it.config == topic.config;
        match table.by_id(id).filter(is_same) {
            Some(_) => unchanged += 1,
            None => new.push(Arc::new(Topic {
                id,
                name: Arc::from(topic.name.as_str()),
                partitions,
                config: topic.config.clone(),
            })),
        }
    }
    if unchanged < table.len() {
        table.retain(|topic| state.topics.contains_key(&topic.id));
    }
    new.into_iter().for_each(|topic| table.insert(topic));
    table
}
