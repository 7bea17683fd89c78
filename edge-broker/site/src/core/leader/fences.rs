//! Fences: the leader leaves out what an outdated connection of an MQTT client submitted.
//!
//! ```text
//! a claim, or a step of a QoS 2 exchange, without the session     the request is refused
//! a QoS 2 record or a will, without the session                   the record is left out
//! a QoS 2 record whose packet id is not released yet              it is a repeat
//! ```
//! A record at QoS 1 is never left out, because a spool may have acknowledged it. The rules are
//! those of the state (`clients::epochs`), applied to excerpts that include the frames in
//! flight.

use std::collections::BTreeMap;

use super::Leader;
use crate::core::Replica;
use crate::model::collect::CollectTree;
use crate::model::{AppendRequest, ClientChange, Clients, Control, RETAINED, Refused, Why};

/// The sessions that frames in flight have changed, each with the index of the last such frame.
#[derive(Default)]
pub(super) struct Fences(BTreeMap<String, (u64, Clients)>);

impl Fences {
    /// Records that Raft has taken the frame for which these sessions were changed.
    pub(super) fn add(&mut self, newer: FrameFences) {
        self.0.extend(newer.sessions.0);
    }

    /// The state has all frames up to this one.
    pub(super) fn forget_up_to(&mut self, index: u64) {
        self.0.retain(|_, (last, _)| *last > index);
    }
}

/// The sessions that the frame at one index changes.
pub(super) struct FrameFences {
    index: u64,
    sessions: Fences,
}

impl FrameFences {
    pub(super) fn at(index: u64) -> Self {
        let sessions = Fences::default();
        FrameFences { index, sessions }
    }
}

/// Whether the client is answered once this change is committed, so that it must take effect.
fn is_qos_2_step(change: &ClientChange) -> bool {
    use ClientChange::{Delivered, Finished, Released};
    matches!(change, Released(_) | Delivered(..) | Finished(_))
}

impl<T> Leader<T> {
    /// Follows the notes of the gateway `by`, which stand first in their frame.
    pub(super) fn follow_notes(
        &self,
        by: u64,
        notes: &[Control],
        frame: &mut FrameFences,
        replica: &Replica,
    ) {
        if replica.state.has_epochs() {
            notes
                .iter()
                .for_each(|note| self.follow(by, note, frame, replica));
        }
    }

    /// Adds the records of a request that a fence keeps out to `left`.
    pub(super) fn fence(
        &self,
        by: u64,
        request: &AppendRequest,
        frame: &mut FrameFences,
        left: &mut Vec<(usize, Why)>,
        replica: &Replica,
    ) -> Result<(), Refused> {
        if request.changes.is_empty() || !replica.state.has_epochs() {
            return Ok(());
        }
        let mut whole = request.changes.iter().filter(|one| one.item.is_none());
        if whole.any(|change| self.is_outdated(by, &change.entry, frame, replica)) {
            return Err(Refused::Fenced);
        }
        let mut left_out: BTreeMap<usize, Why> = left.drain(..).collect_tree();
        for change in &request.changes {
            match change.item {
                Some(item) if left_out.contains_key(&item) => {}
                Some(item)
                    if let Some(why) = self.why_left_out(by, &change.entry, frame, replica) =>
                {
                    left_out.extend(self.with_retained(request, item, why, replica));
                }
                _ => self.follow(by, &change.entry, frame, replica),
            }
        }
        left.extend(left_out);
        Ok(())
    }

    fn is_outdated(
        &self,
        by: u64,
        entry: &Control,
        frame: &mut FrameFences,
        replica: &Replica,
    ) -> bool {
        let Control::Client { client, changes } = entry else {
            return false;
        };
        let clients = self.excerpt(client, frame, replica);
        changes.first().is_some_and(|change| match change {
            // One append adopts many sessions, each of which may have moved on.
            ClientChange::Adopted { .. } | ClientChange::Unclaimed { .. } => false,
            change if is_qos_2_step(change) => !clients.is_held_by(by, client),
            change => !clients.admits(by, client, change),
        })
    }

    fn why_left_out(
        &self,
        by: u64,
        entry: &Control,
        frame: &mut FrameFences,
        replica: &Replica,
    ) -> Option<Why> {
        let Control::Client { client, changes } = entry else {
            return None;
        };
        let clients = self.excerpt(client, frame, replica);
        match *changes.first()? {
            ClientChange::Fence { unless_away } => {
                (!clients.passes_fence(by, client, unless_away)).then_some(Why::Fenced)
            }
            _ if !clients.is_held_by(by, client) => Some(Why::Fenced),
            ClientChange::Received(pkid) => {
                let is_known = clients.get(client)?.unreleased.contains(&pkid);
                is_known.then_some(Why::Repeated(-1))
            }
            _ => None,
        }
    }

    /// A record that is left out, and its copy for the retained messages, which follows it. A
    /// repeat gets the last offset of its partition: its own is not known any more, and its sender
    /// may have to wait until central has it.
    fn with_retained(
        &self,
        request: &AppendRequest,
        item: usize,
        why: Why,
        replica: &Replica,
    ) -> Vec<(usize, Why)> {
        let mut partitions = request.partitions().skip(item);
        let why = match (why, partitions.next()) {
            (Why::Repeated(_), Some(tp)) => Why::Repeated(self.spot(*tp, replica).0 - 1),
            (why, _) => why,
        };
        let retained = replica.table.get(RETAINED).map(|topic| topic.id);
        let has_copy = partitions
            .next()
            .is_some_and(|tp| Some(tp.topic) == retained);
        let items = item..=item + usize::from(has_copy);
        items.map(|item| (item, why)).collect()
    }

    fn follow(&self, by: u64, entry: &Control, frame: &mut FrameFences, replica: &Replica) {
        if let Control::Client { client, changes } = entry {
            let index = frame.index;
            let clients = self.excerpt(client, frame, replica);
            clients.change_in_epoch(by, client, changes.clone(), index);
        }
    }

    /// The session of a client after all that is proposed, including the frame that is formed.
    fn excerpt<'f>(
        &self,
        client: &str,
        frame: &'f mut FrameFences,
        replica: &Replica,
    ) -> &'f mut Clients {
        let entry = frame
            .sessions
            .0
            .entry(client.to_owned())
            .or_insert_with(|| {
                let proposed = self.fences.0.get(client).map(|(_, clients)| clients);
                let newest = proposed.unwrap_or(&replica.state.clients);
                (frame.index, newest.excerpt(client))
            });
        &mut entry.1
    }
}
