//! Reads a group from the site's state, and builds the changes that store it. Does no I/O.
//!
//! A group is stored as a session. It has no messages at QoS 2, so the set `delivered` holds the
//! positions of its checkpoint.

use std::collections::BTreeMap;
use std::ops::Bound;

use edge_site::state::{ClientChange, ClientSession, State};

use crate::position::acknowledged::Checkpoint;

/// A group as recorded in the log.
pub(super) struct StoredGroup {
    /// The store id of the gateway that serves the group, or 0 if it is idle.
    pub(super) gateway: u64,
    /// The voters of the site, which that gateway may not be among.
    voters: Vec<u64>,
    pub(super) checkpoint: Checkpoint,
    /// Whether the group's checkpoint has a frame of its own, and not the mark of its gateway.
    pub(super) has_own_frame: bool,
    /// The last applied frame when the group was read.
    pub(super) seen: u64,
    /// The frame in which the group was released.
    released: u64,
    /// The frame of the oldest subscription, and that session's gateway. It is set only for idle
    /// groups.
    pub(super) oldest_member: Option<(u64, u64)>,
    /// Whether a session has subscribed since the group was released.
    pub(super) has_new_member: bool,
}

impl StoredGroup {
    fn new(state: &State, session: &ClientSession) -> StoredGroup {
        let mark = state.clients.mark_of(session.gateway);
        let positions = session.delivered.iter().copied();
        StoredGroup {
            gateway: session.gateway,
            voters: state.voters.clone(),
            checkpoint: Checkpoint::new(session.place.unwrap_or(mark), positions),
            has_own_frame: session.place.is_some(),
            seen: state.applied_index,
            released: session.away_since.unwrap_or(u64::MAX),
            oldest_member: None,
            has_new_member: false,
        }
    }

    /// The group whose session has this name.
    pub(super) fn named(state: &State, name: &str) -> Option<StoredGroup> {
        let session = state.clients.get(name)?;
        let mut found = StoredGroup::among(state, &mut [(name, session)].into_iter());
        found.pop_first().map(|(_, group)| group)
    }

    /// All groups by their filters. Their names sort before the ids of clients.
    pub(super) fn all(state: &State) -> BTreeMap<String, StoredGroup> {
        StoredGroup::among(state, &mut state.clients.behind(Some("")))
    }

    fn among(
        state: &State,
        sessions: &mut dyn Iterator<Item = (&str, &ClientSession)>,
    ) -> BTreeMap<String, StoredGroup> {
        let mut groups = BTreeMap::new();
        while let Some((name, session)) = sessions.next()
            && let Some(filter) = name.strip_prefix('\0')
        {
            groups.insert(filter.to_owned(), StoredGroup::new(state, session));
        }
        if groups.values().all(|group| group.gateway != 0) {
            return groups;
        }
        let shared = (Bound::Included("$share/"), Bound::Excluded("$share0"));
        for (_, session) in state.clients.iter() {
            for (filter, subscribed) in session.subscriptions.range::<str, _>(shared) {
                if let Some(group) = groups.get_mut(filter).filter(|group| group.gateway == 0) {
                    let member = (subscribed.since, session.gateway);
                    group.oldest_member = group.oldest_member.into_iter().chain([member]).min();
                    group.has_new_member |= subscribed.since > group.released;
                }
            }
        }
        groups
    }

    /// Whether the group is idle and all the members it had at its release have left. `here_since`
    /// is the frame since which this gateway has had members, which the log may not know yet.
    pub(super) fn is_abandoned(&self, here_since: Option<u64>) -> bool {
        self.gateway == 0
            && (self.oldest_member).is_none_or(|(since, _)| since > self.released)
            && here_since.is_none_or(|since| since >= self.released)
    }

    /// Whether the gateway `own` has a vote, and the one that serves the group has none. That is
    /// how a pair goes on without a gateway whose disk hangs. Such a gateway is not silent, but it
    /// gets no new messages, and never learns that its members have moved.
    pub(super) fn is_left_behind_by(&self, own: u64) -> bool {
        self.voters.contains(&own) && !self.voters.contains(&self.gateway)
    }

    /// The changes that give an idle group another checkpoint, or end it if there is none. They are
    /// void if a gateway has claimed it meanwhile.
    pub(super) fn replace(&self, checkpoint: Option<&Checkpoint>) -> Vec<ClientChange> {
        let mut changes = vec![ClientChange::Unclaimed { seen: self.seen }];
        changes.extend(match checkpoint {
            Some(checkpoint) => release(0, checkpoint),
            None => vec![ClientChange::Adopted { from: 0 }, ClientChange::Ended],
        });
        changes
    }
}

/// The changes that make a group idle at a checkpoint, if the gateway `from` still has it.
pub(super) fn release(from: u64, checkpoint: &Checkpoint) -> Vec<ClientChange> {
    let mut changes = vec![ClientChange::Adopted { from }];
    if !checkpoint.positions.is_empty() {
        // Recreating the session is the only way to clear the previous checkpoint's positions.
        changes.extend([ClientChange::Ended, ClientChange::Kept(u32::MAX)]);
        let positions = checkpoint.positions.iter();
        changes.extend(positions.map(|at| ClientChange::Delivered(*at, 0)));
    }
    changes.push(super::set_free(checkpoint.frame));
    changes
}
