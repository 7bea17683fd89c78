//! Fences outdated connections of MQTT clients: the leader omits writes from a connection that no
//! longer holds the client's session.
//!
//! ```text
//! a claim, or a step of a QoS 2 exchange, without the session     the request is refused
//! a QoS 2 record or a will, without the session                   the record is left out
//! a QoS 2 record whose packet id is not released yet              it is a repeat
//! a will that the door judges outdated (`conditions`)             the record is left out
//! ```
//! A QoS 1 record is never omitted, because it may have been acknowledged from a spool. The rules
//! are the same as in the replicated state (`clients::epochs`), but are applied to copies of the
//! sessions that include the frames in flight.

use std::collections::BTreeMap;

use super::Leader;
use crate::core::Replica;
use crate::model::collect::CollectTree;
use crate::model::conditions::condition_in;
use crate::model::{AppendRequest, ClientChange, Clients, Control, RETAINED, Refused, Why};

/// The sessions that frames in flight have changed, each with the index of the last such frame.
#[derive(Default)]
pub(super) struct Fences(BTreeMap<String, (u64, Clients)>);

impl Fences {
    /// Adds the sessions changed by a frame that Raft has accepted.
    pub(super) fn add(&mut self, newer: FrameFences) {
        self.0.extend(newer.sessions.0);
    }

    /// Drops the sessions whose changes are all applied, given that the state has reached `index`.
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

/// Whether a change is a step of a QoS 2 exchange. The client is acknowledged once it is committed,
/// so it must not be silently ignored.
fn is_qos_2_step(change: &ClientChange) -> bool {
    use ClientChange::{Delivered, Finished, Released};
    matches!(change, Released(_) | Delivered(..) | Finished(_))
}

impl<T> Leader<T> {
    /// Applies the session changes in the notes of gateway `by`, which come first in their frame.
    pub(super) fn apply_notes(
        &self,
        by: u64,
        notes: &[Control],
        frame: &mut FrameFences,
        replica: &Replica,
    ) {
        if replica.state.has_epochs() {
            notes
                .iter()
                .for_each(|note| self.apply_to_session(by, note, frame, replica));
        }
    }

    /// Adds a request's fenced records to `omitted`. Fails if the whole request is fenced.
    pub(super) fn fence(
        &self,
        by: u64,
        request: &AppendRequest,
        frame: &mut FrameFences,
        omitted: &mut Vec<(usize, Why)>,
        replica: &Replica,
    ) -> Result<(), Refused> {
        if request.changes.is_empty() || !replica.state.has_epochs() {
            return Ok(());
        }
        let mut request_wide = request.changes.iter().filter(|one| one.item.is_none());
        if request_wide.any(|change| self.is_outdated(by, &change.entry, frame, replica)) {
            return Err(Refused::Fenced);
        }
        let mut left_out: BTreeMap<usize, Why> = omitted.drain(..).collect_tree();
        for change in &request.changes {
            match change.item {
                Some(item) if left_out.contains_key(&item) => {}
                Some(item)
                    if let Some(why) = self.why_left_out(by, &change.entry, frame, replica) =>
                {
                    left_out.extend(self.with_retained(request, item, why, replica));
                }
                _ => self.apply_to_session(by, &change.entry, frame, replica),
            }
        }
        omitted.extend(left_out);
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
            // One append adopts many sessions, and must not fail because one of them has moved on.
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
        if let Some(condition) = condition_in(client) {
            let judge = replica.judge.as_ref()?;
            return judge.leaves_out(condition).then_some(Why::Fenced);
        }
        let clients = self.excerpt(client, frame, replica);
        match *changes.first()? {
            ClientChange::Fence { unless_away } => {
                (!clients.passes_fence(by, client, unless_away)).then_some(Why::Fenced)
            }
            _ if !clients.is_held_by(by, client) => Some(Why::Fenced),
            ClientChange::Received(pkid) => {
                let is_repeat = clients.get(client)?.unreleased.contains(&pkid);
                is_repeat.then_some(Why::Repeated(-1))
            }
            _ => None,
        }
    }

    /// Returns the omissions for a record and for its copy in `_retained`, if one follows it. A
    /// duplicate is given its partition's last offset, because its original offset is no longer
    /// known, and its sender may need one to wait for central.
    fn with_retained(
        &self,
        request: &AppendRequest,
        item: usize,
        why: Why,
        replica: &Replica,
    ) -> Vec<(usize, Why)> {
        let mut partitions = request.partitions().skip(item);
        let why = match (why, partitions.next()) {
            (Why::Repeated(_), Some(tp)) => {
                Why::Repeated(self.end_and_batch_limit(*tp, replica).0 - 1)
            }
            (why, _) => why,
        };
        let retained = replica.table.get(RETAINED).map(|topic| topic.id);
        let has_copy = partitions
            .next()
            .is_some_and(|tp| Some(tp.topic) == retained);
        let items = item..=item + usize::from(has_copy);
        items.map(|item| (item, why)).collect()
    }

    /// Applies an entry's session changes to the frame's view of that session.
    fn apply_to_session(
        &self,
        by: u64,
        entry: &Control,
        frame: &mut FrameFences,
        replica: &Replica,
    ) {
        if let Control::Client { client, changes } = entry
            && condition_in(client).is_none()
        {
            let index = frame.index;
            let clients = self.excerpt(client, frame, replica);
            clients.change_in_epoch(by, client, changes.clone(), index);
        }
    }

    /// Returns a client's session as it will be after all proposed frames and the one being built.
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
