//! Session epochs, by which the log decides which connection of a client is the current one.
//!
//! ```text
//! frame 812   B: Claimed, seen 811    press-7 is connected to B, which is then cut off
//!       940   A: Claimed, seen 939    it has connected to A, and a new epoch begins
//!       990   B: a will, from B's spool                  left out: the session is at A
//!       991   B: Claimed, seen 820, from B's spool       refused: B did not know of frame 940
//! ```
//! A claim names the last frame that its gateway had applied, and fails if another gateway has
//! claimed the session after that frame. The proposals of one gateway keep their order, so the
//! gateway that has the session identifies the epoch, and records need no epoch number.
//!
//! The leader runs these rules on a copy that includes its frames in flight
//! (`core::leader::fences`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::moves::MoveNotice;
use super::{ClientChange, ClientSession, Clients, SessionMove, StoredClients};
use crate::model::collect::CollectTree;
use crate::model::heap::tree_bytes;

/// How many sessions that ended after a move are remembered. Beyond this number, the older half is
/// forgotten.
const ENDED_MAX: usize = 2048;

/// The session that a connection expects to find.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionStart {
    /// The client continues a session. The claim fails if there is none.
    Resume,
    /// The client asked to resume, but its gateway knows of no session. The claim fails if a
    /// persistent session exists.
    New,
    /// The new session replaces any existing one.
    Clean,
}

/// The frames in which a session last changed hands. All are 0 below log level 7.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// The frame of the last claim or adoption.
    pub claimed: u64,
    /// The frame in which the session last moved, started afresh or had another gateway's change
    /// merged in, or 0 if none did. An in-memory copy from before this frame is stale.
    pub since: u64,
    /// The frame of the last change, not counting changes of the session's position.
    pub changed: u64,
    /// Store id of the gateway that waits for the session. 0 means that none does.
    pub requested_by: u64,
    /// The client was at another gateway before, which may still send a will.
    has_moved: bool,
}

/// The gateway at which a session ended after it had moved, and its last epoch.
type Ended = (u64, Epoch);

/// The epochs of all sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epochs {
    by_id: BTreeMap<String, Epoch>,
    ended: BTreeMap<String, Ended>,
    /// The estimated heap size of the client ids in both maps, assuming a 64-bit allocator.
    id_bytes: u64,
}

fn id_bytes(client: &str) -> u64 {
    (client.len() as u64 + 8).next_multiple_of(16).max(32)
}

impl Epochs {
    pub(super) fn held_bytes(&self) -> usize {
        tree_bytes::<(String, Epoch)>(self.by_id.len())
            + tree_bytes::<(String, Ended)>(self.ended.len())
            + self.id_bytes as usize
    }

    fn get(&self, client: &str) -> Option<Epoch> {
        let ended = || self.ended.get(client).map(|(_, epoch)| epoch);
        self.by_id.get(client).or_else(ended).copied()
    }

    /// Stores the epoch of a session that exists.
    fn set(&mut self, client: &str, epoch: Epoch) {
        if let Some(stored) = self.by_id.get_mut(client) {
            return *stored = epoch;
        }
        if self.ended.remove(client).is_none() {
            self.id_bytes += id_bytes(client);
        }
        self.by_id.insert(client.to_owned(), epoch);
    }

    /// Records that a session has ended at `gateway`. Its epoch is remembered only if it had moved.
    fn end(&mut self, client: &str, gateway: u64, index: u64) {
        let Some((client, mut epoch)) = self.by_id.remove_entry(client) else {
            return;
        };
        if !epoch.has_moved {
            return self.id_bytes -= id_bytes(&client);
        }
        epoch.changed = index;
        self.ended.insert(client, (gateway, epoch));
        if self.ended.len() > ENDED_MAX {
            self.forget_older_half();
        }
    }

    fn forget_older_half(&mut self) {
        let mut all: Vec<_> = std::mem::take(&mut self.ended).into_iter().collect();
        all.sort_by_key(|(_, (_, epoch))| epoch.changed);
        self.ended = all.split_off(ENDED_MAX / 2).into_iter().collect_tree();
        self.id_bytes -= all.iter().map(|(client, _)| id_bytes(client)).sum::<u64>();
    }
}

impl Clients {
    /// The epoch of a client's session, or of one that has ended after a move.
    pub fn epoch_of(&self, client: &str) -> Epoch {
        self.epochs.get(client).unwrap_or_default()
    }

    /// The gateway that has a client's session, or at which it has ended after a move. Only that
    /// one can send the client's will.
    pub fn gateway_of(&self, client: &str) -> Option<u64> {
        let ended = || self.epochs.ended.get(client).map(|(gateway, _)| *gateway);
        let gateway = self.by_id.get(client).map(|session| session.gateway);
        gateway.or_else(ended)
    }

    /// Whether the session exists and the gateway `by` may change it.
    pub(crate) fn is_held_by(&self, by: u64, client: &str) -> bool {
        let session = self.by_id.get(client);
        session.is_some_and(|session| [0, by].contains(&session.gateway))
    }

    /// Whether a record that the gateway `by` proposed with a [`ClientChange::Fence`] is stored.
    /// It is dropped if the session is held by another gateway, or moved and ended at one. With
    /// `unless_away`, it is dropped only while the client is connected to another gateway.
    pub(crate) fn passes_fence(&self, by: u64, client: &str, unless_away: bool) -> bool {
        let Some(session) = self.by_id.get(client) else {
            let ended = self.epochs.ended.get(client);
            return unless_away || ended.is_none_or(|(gateway, _)| *gateway == by);
        };
        self.is_held_by(by, client) || unless_away && session.away_since.is_some()
    }

    /// Whether a conditional change takes effect. If it does not, the changes after it are dropped
    /// too.
    pub(crate) fn admits(&self, by: u64, client: &str, change: &ClientChange) -> bool {
        let session = self.by_id.get(client);
        let is_current = |seen: u64| {
            self.gateway_of(client) == Some(by) || self.epoch_of(client).claimed <= seen
        };
        match *change {
            ClientChange::Claimed { seen, start, .. } => {
                let is_expected = match start {
                    SessionStart::Resume => session.is_some(),
                    SessionStart::New => session.is_none_or(|session| session.expiry_s == 0),
                    SessionStart::Clean => true,
                };
                is_expected && is_current(seen)
            }
            ClientChange::Requested { seen, .. } => is_current(seen),
            ClientChange::Unclaimed { seen } => self.epoch_of(client).claimed <= seen,
            ClientChange::Adopted { from } => session.is_some_and(|one| one.gateway == from),
            _ => true,
        }
    }

    /// Applies the changes that the gateway `by` may make, in a site that keeps epochs.
    pub fn change_in_epoch(
        &mut self,
        by: u64,
        client: &str,
        changes: Vec<ClientChange>,
        index: u64,
    ) -> Vec<MoveNotice> {
        let mut notices = Vec::new();
        for change in changes {
            if !self.admits(by, client, &change) {
                break;
            }
            notices.extend(match change {
                ClientChange::Claimed {
                    expiry_s, start, ..
                } => self.claim(by, client, (expiry_s, start), index),
                ClientChange::Fence { .. } | ClientChange::Unclaimed { .. } => Vec::new(),
                change if self.is_merged(by, client, &change) => self.merge(client, change, index),
                change => self.apply_change(by, client, change, index),
            });
        }
        notices
    }

    fn claim(
        &mut self,
        by: u64,
        client: &str,
        (expiry_s, start): (u32, SessionStart),
        index: u64,
    ) -> Vec<MoveNotice> {
        let notices = self.apply_change(by, client, ClientChange::Kept(expiry_s), index);
        if start != SessionStart::Resume {
            let restart = vec![ClientChange::Ended, ClientChange::Kept(expiry_s)];
            self.change_by(by, client, restart, index);
            let since = index;
            let epoch = self.epoch_of(client);
            self.epochs.set(client, Epoch { since, ..epoch });
        }
        notices
    }

    /// Whether a subscription change is applied although the gateway `by` no longer has the
    /// session. That gateway acknowledged the change while it was cut off.
    fn is_merged(&self, by: u64, client: &str, change: &ClientChange) -> bool {
        let Some(session) = self.by_id.get(client) else {
            return false;
        };
        let is_applicable = match change {
            ClientChange::Subscribed(filter, _) => !session.subscriptions.contains_key(filter),
            // A client that is connected elsewhere may have subscribed again.
            ClientChange::Unsubscribed(_) => session.away_since.is_some(),
            _ => false,
        };
        is_applicable && session.expiry_s > 0 && !self.is_held_by(by, client)
    }

    /// Applies a late subscription change, and notifies the gateway that has the session to reload
    /// it from its current position.
    fn merge(&mut self, client: &str, change: ClientChange, index: u64) -> Vec<MoveNotice> {
        self.change(client, vec![change], index);
        let gateway = self.by_id.get(client).map_or(0, |session| session.gateway);
        let mark = self.mark_of(gateway);
        if let Some(session) = self.by_id.get_mut(client) {
            session.place.get_or_insert(mark);
        }
        let mut epoch = self.epoch_of(client);
        (epoch.since, epoch.changed) = (index, index);
        self.epochs.set(client, epoch);
        vec![MoveNotice {
            gateway,
            client: client.to_owned(),
            what: SessionMove::Taken,
        }]
    }

    /// Makes a change by the rules of `moves`, and brings the epoch up to date.
    fn apply_change(
        &mut self,
        by: u64,
        client: &str,
        change: ClientChange,
        index: u64,
    ) -> Vec<MoveNotice> {
        let before = self.by_id.get(client).map(|session| session.gateway);
        let mut epoch = self.epoch_of(client);
        match change {
            ClientChange::Kept(_) | ClientChange::Adopted { .. } => {
                (epoch.claimed, epoch.requested_by) = (index, 0);
            }
            ClientChange::Requested { .. } | ClientChange::Wanted { .. } => epoch.requested_by = by,
            _ => {}
        }
        let change = self.normalise_change(client, change);
        let notices = self.change_by(by, client, vec![change], index);
        let Some(gateway) = self.by_id.get(client).map(|session| session.gateway) else {
            self.epochs.end(client, by, index);
            return notices;
        };
        match before {
            Some(before) if before == gateway => {}
            Some(_) => (epoch.since, epoch.requested_by, epoch.has_moved) = (index, 0, true),
            None => epoch.since = 0,
        }
        epoch.changed = index;
        self.epochs.set(client, epoch);
        notices
    }

    /// Converts a change to the form that `moves` handles. A handover never moves the position
    /// back, because the session has forgotten which earlier QoS 2 messages its client received.
    fn normalise_change(&self, client: &str, change: ClientChange) -> ClientChange {
        match (change, self.by_id.get(client)) {
            (ClientChange::Requested { ends, .. }, _) => ClientChange::Wanted { ends },
            (ClientChange::HandedOver { to, place }, Some(session)) if to != 0 => {
                let stored = session.place.unwrap_or(self.mark_of(session.gateway));
                let place = place.max(stored);
                ClientChange::HandedOver { to, place }
            }
            (change, _) => change,
        }
    }

    /// Copies the part of one client's state that the leader needs to accept or drop its records.
    pub(crate) fn excerpt(&self, client: &str) -> Clients {
        let session = self.by_id.get(client).map(|session| ClientSession {
            expiry_s: session.expiry_s,
            unreleased: session.unreleased.clone(),
            away_since: session.away_since,
            gateway: session.gateway,
            ..ClientSession::default()
        });
        let by_id = session.map(|session| (client.to_owned(), session));
        let mut excerpt = Clients::from(StoredClients {
            by_id: by_id.into_iter().collect_tree(),
            looked_to: 0,
        });
        if let Some(epoch) = self.epochs.get(client) {
            excerpt.epochs.set(client, epoch);
        }
        if let Some((gateway, epoch)) = self.epochs.ended.get(client) {
            excerpt.epochs.end(client, *gateway, epoch.changed);
        }
        excerpt
    }
}

#[cfg(test)]
mod tests;
