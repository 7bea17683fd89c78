//! Takes a snapshot of an open log's state that includes everything that was acknowledged.

use std::collections::BTreeMap;

use bytes::Bytes;
use edge_site::state::State;
use edge_site::{Level, Site, TopicId};
use host::failure::{Exit, Failure};

use crate::coverage::Coverage;
use crate::spool::SpoolCount;

/// The bytes of unapplied entries that are read at a time.
const READ_BYTES: usize = 1 << 20;

/// The encoded state, and the facts from it that a backup needs. The decoded state may be too large
/// to copy.
pub struct Captured {
    pub state: Bytes,
    pub index: u64,
    pub store_id: u64,
    pub coverage: Coverage,
    pub spool: SpoolCount,
    pub topics: BTreeMap<TopicId, String>,
    /// The gateway's name in a site of several gateways.
    pub member: Option<String>,
    /// The gateway has founded a site, and is the only member.
    pub is_sole_member: bool,
    pub has_sent_to_central: bool,
    pub sessions: u64,
    pub consumer_groups: u64,
    /// The number of damaged regions on the disk that are not in the ledger yet.
    pub damaged_regions: u64,
    is_unused: bool,
    is_complete: bool,
    level: Level,
}

impl Captured {
    fn of(state: &State, own_id: u64, state_only: bool) -> Captured {
        let members = &state.members.list;
        // A log that is opened after data loss gets a new store id, which applies only once it is
        // recorded in the state.
        let store_id = match state.voters[..] {
            [] if state.incarnation != 0 => state.incarnation,
            [only] if members.len() == 1 => only,
            _ => own_id,
        };
        let name = || members.get(&store_id).map(|it| it.name.clone());
        let topics = state.topics.iter().map(|(id, it)| (*id, it.name.clone()));
        let sessions = state.clients.iter().count() + state.sessions.iter().count();
        Captured {
            state: state.encode(),
            index: state.applied_index,
            store_id,
            coverage: Coverage::of(state, state_only),
            spool: SpoolCount::of(state, store_id),
            topics: topics.collect(),
            member: (members.len() > 1).then(|| name().unwrap_or_default()),
            is_sole_member: members.len() == 1,
            has_sent_to_central: state.has_sent_to_central(),
            sessions: sessions as u64,
            consumer_groups: state.coordinated.groups.len() as u64,
            damaged_regions: 0,
            is_unused: sessions == 0 && members.is_empty() && was_never_written(state),
            is_complete: state.voters.is_empty() || state.voters.contains(&store_id),
            level: state.level,
        }
    }
}

/// Whether no topic ever had a message. A first start creates the topics of its configuration.
fn was_never_written(state: &State) -> bool {
    let mut partitions = state.topics.values().flat_map(|topic| &topic.partitions);
    partitions.all(|marks| marks.end == 0)
}

/// Captures the current state. This function blocks.
pub fn capture(site: &Site, state_only: bool) -> Result<Captured, Failure> {
    let (own_id, opened) = (site.store_id(), site.open_report());
    let query = site.ask(move |state| Captured::of(state, own_id, state_only));
    let mut captured = smol::block_on(query).map_err(|_| stopping())?;
    if captured.index < opened.checkpoint_index || captured.level > Level::NEWEST {
        return Err(newer());
    }
    if !captured.is_complete {
        let text = "this gateway does not have the whole log of its site";
        return Err(Failure::refused(text).fix("make the backup at another gateway of the site"));
    }
    if captured.index < opened.last_index {
        let state = with_last_entries(site, &captured.state)?;
        captured = Captured::of(&state, own_id, state_only);
    }
    if captured.store_id != own_id {
        captured.damaged_regions = opened.lost.len() as u64;
    }
    Ok(captured)
}

/// Applies the entries at the end of the log that are still unapplied because the disk is read-only
/// or the site has no leader. They may already have been acknowledged, because a member records the
/// commit index only occasionally.
fn with_last_entries(site: &Site, state: &[u8]) -> Result<State, Failure> {
    let mut state = State::decode(state).map_err(|_| newer())?;
    loop {
        let entries = site.entries_behind(state.applied_index, READ_BYTES);
        let entries = entries.map_err(|error| {
            Failure::io(format!("the end of the log cannot be read: {error}")).fix("check the disk")
        })?;
        if entries.is_empty() {
            return Ok(state);
        }
        for entry in entries {
            let applied = state.apply(entry.index, entry.term, &entry.data);
            applied.map_err(|_| newer())?;
        }
    }
}

/// Whether a log holds only what its first start created, and no user, message, session or group.
pub fn is_unused(site: &Site) -> bool {
    let opened = site.open_report();
    let is_intact = opened.lost.is_empty() && opened.previous_store_id.is_none();
    is_intact && capture(site, true).is_ok_and(|it| it.is_unused && it.consumer_groups == 0)
}

/// The error for a gateway that stops during the backup.
pub fn stopping() -> Failure {
    Failure::new(Exit::NO_GATEWAY, "the gateway stopped during the backup")
        .fix("run the backup again; it also works on a stopped gateway")
}

fn newer() -> Failure {
    Failure::io("a newer version of edge-broker has written the log")
        .fix("make the backup with that version")
}
