//! The replicated state of MQTT sessions, which survives reconnects and power cuts.
//!
//! ```text
//! press-7   subscriptions   dev/press-7/set at QoS 2, since frame 812
//!           unreleased      17, 18      it sent messages with these packet ids at QoS 2
//!           delivered       (frame 1201, mqtt[0], 77)        it has this message, at QoS 2
//!           unfinished      4711        it may lack the PUBREL of a message with this packet id
//!           position        frame 812                        what is in older frames is delivered
//! scanned: all frames before 1204
//! ```
//! A session stores a position in the log (`place`) instead of messages. Most clients have no
//! pending messages, so they share one position, called the *mark*. After a restart, the log is
//! read for them only from the mark on.
//!
//! In a site of several gateways each session belongs to one of them: see `moves` and `epochs`.

mod delivery;
mod epochs;
mod moves;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use serde::{Deserialize, Serialize};

pub use self::delivery::{
    Acknowledged, ChangeFrame, Deliveries, DeliveryChange, ENDED_BYTES_MAX, EndedFilter,
    LoggedReceipt, Resent, SpoolReceipt, SpooledWills,
};
use self::epochs::Epochs;
pub use self::epochs::{Epoch, SessionStart};
pub use self::moves::{MoveNotice, SessionMove};
use crate::model::committed_frame::LogPosition;
use crate::model::heap::{block_bytes, tree_bytes};
use crate::model::level::Level;

/// The session of an MQTT client, which may be offline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientSession {
    /// How many seconds the session lasts without a connection. `u32::MAX` means for ever.
    pub expiry_s: u32,
    /// The subscriptions, by topic filter.
    pub subscriptions: BTreeMap<String, Subscribed>,
    /// The packet ids of QoS 2 messages that the client has sent and not yet released.
    pub unreleased: BTreeSet<u16>,
    /// The QoS 2 messages that the client has received. They are remembered for as long as they
    /// could be mistaken for new ones.
    pub delivered: BTreeSet<LogPosition>,
    /// The packet ids of QoS 2 messages that the client has received, but whose PUBREL it may lack.
    pub unfinished: BTreeSet<u16>,
    /// All messages before this frame are delivered. `None` means that the session uses its
    /// gateway's shared position (see `Clients::mark_of`).
    pub place: Option<u64>,
    /// The frame in which the client disconnected, or `None` if it was last known to be connected.
    pub away_since: Option<u64>,
    /// Store id of the gateway that has the session. 0 means that none has it, or its site has one
    /// gateway.
    #[serde(skip)]
    pub gateway: u64,
    /// What is known beyond the position, stored from level 11 on.
    #[serde(skip)]
    pub deliveries: Option<Box<Deliveries>>,
}

/// A subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscribed {
    /// The subscription options as in SUBSCRIBE (MQTT 5 §3.8.3.1), without retain handling.
    pub options: u8,
    /// The subscription's identifier, if the client gave one.
    pub id: Option<u32>,
    /// The subscription covers the frames after this one. In a `ClientChange` the value is 0, and
    /// applying the change fills in the frame's index.
    pub since: u64,
    /// Set until all retained messages that existed at the time of subscribing have been delivered.
    pub wants_retained: Option<RetainedBy>,
}

/// Delimits the retained messages that existed when a client subscribed. Later ones are delivered
/// live.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedBy {
    /// The frame that contains the subscription. In a `ClientChange` the value is 0.
    pub frame: u64,
    /// The end of [`RETAINED`](crate::RETAINED) after that frame.
    pub offset: i64,
}

/// A change of one session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientChange {
    /// The client has connected. The value is the session expiry interval in seconds.
    Kept(u32),
    /// The client subscribed, replacing any earlier subscription with this filter.
    Subscribed(String, Subscribed),
    /// The client has all retained messages of a subscription.
    HasRetained(String),
    /// The client unsubscribed from this filter.
    Unsubscribed(String),
    /// The client sent a QoS 2 message with this packet id.
    Received(u16),
    /// The client sent PUBREL for this packet id.
    Released(u16),
    /// The client received the QoS 2 message at this position, under this packet id.
    Delivered(LogPosition, u16),
    /// The client's connection is over.
    Left,
    /// The session is over.
    Ended,
    /// The client completed the QoS 2 delivery with this packet id.
    Finished(u16),
    /// The client has connected to the proposing gateway, which asks the session's current gateway
    /// to hand it over.
    Wanted {
        /// Whether the client wants a new session, so that the old one ends.
        ends: bool,
    },
    /// The gateway that has the session gives it away.
    HandedOver {
        /// The store id of the receiving gateway. 0 means any gateway that wants the session.
        to: u64,
        /// The client has everything before this frame.
        place: u64,
    },
    /// The proposing gateway takes over the session of an offline client.
    Adopted {
        /// The gateway that must still have the session for the change to apply.
        from: u64,
    },
    /// Sets the user who owns the session, by the name that the door uses.
    Owner(String),
    /// A connection at the proposing gateway claims the session, unless another connection has
    /// claimed it after the frame `seen`.
    Claimed {
        /// The last frame that the gateway had applied when its client connected.
        seen: u64,
        /// The session expiry interval in seconds.
        expiry_s: u32,
        /// The session that the gateway expects to find.
        start: SessionStart,
    },
    /// Like [`Wanted`](ClientChange::Wanted), unless another connection has claimed the session
    /// since.
    Requested {
        /// The last frame that the gateway had applied when its client connected.
        seen: u64,
        /// The client wants a new session.
        ends: bool,
    },
    /// A condition on a record, which is dropped if the session has moved to another gateway. The
    /// session does not change.
    Fence {
        /// Whether the record is stored anyway if the client is not connected to any gateway.
        unless_away: bool,
    },
    /// A condition on the changes that follow, which are ignored if the session was claimed after
    /// the frame `seen`.
    Unclaimed {
        /// The last frame that the gateway had applied when it decided on those changes.
        seen: u64,
    },
    /// Changes what is known about the deliveries. It applies before the entry's other changes.
    Delivery(DeliveryChange),
}

impl ClientChange {
    /// The format level that is needed to read the change.
    pub(crate) fn level(&self) -> Level {
        match self {
            ClientChange::Owner(_) | ClientChange::Fence { .. } => Level::SEVENTH,
            ClientChange::Claimed { .. } | ClientChange::Requested { .. } => Level::SEVENTH,
            ClientChange::Unclaimed { .. } => Level::SEVENTH,
            ClientChange::Delivery(DeliveryChange::Began { .. }) => Level::TWELFTH,
            ClientChange::Delivery(_) => Level::DELIVERIES,
            change if change.moves() => Level::FOURTH,
            _ => Level::THIRD,
        }
    }

    /// Whether the change moves or requests the session. If so, the later changes in its entry
    /// depend on it.
    pub(crate) fn moves(&self) -> bool {
        use ClientChange::{Adopted, Claimed, HandedOver, Requested, Wanted};
        matches!(
            self,
            Wanted { .. } | HandedOver { .. } | Adopted { .. } | Claimed { .. } | Requested { .. }
        )
    }

    /// Merges this change into the pending changes of its client. The list stays short however
    /// often the client reconnects while the log accepts no writes.
    pub(crate) fn add_to(&self, changes: &mut Vec<ClientChange>) {
        use ClientChange::{Ended, Kept, Left, Owner};
        match self {
            Kept(_) => {
                while changes
                    .pop_if(|last| matches!(last, Kept(_) | Left))
                    .is_some()
                {}
            }
            Owner(_) => {
                changes.retain(|change| !matches!(change, Owner(_)));
                if let [.., Kept(_), Kept(_)] = changes[..] {
                    changes.swap_remove(changes.len() - 2);
                }
            }
            ClientChange::Delivery(DeliveryChange::Acknowledged(_)) => {
                use DeliveryChange::Acknowledged;
                changes.retain(|change| !matches!(change, ClientChange::Delivery(Acknowledged(_))));
                // At the front it keeps no other changes from being merged.
                return changes.insert(0, self.clone());
            }
            Left if changes.last() == Some(self) => return,
            Ended => {
                // Keep the first `Kept`, which establishes the gateway that has the session.
                changes.retain(|change| matches!(change, Kept(_)));
                changes.truncate(1);
            }
            _ => {}
        }
        changes.push(self.clone());
    }
}

/// The MQTT sessions in the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredClients")]
pub struct Clients {
    by_id: BTreeMap<String, ClientSession>,
    /// The default mark. Sessions without their own position have received everything before this
    /// frame.
    looked_to: u64,
    /// The marks that replace `looked_to` for the sessions of individual gateways, by store id.
    #[serde(skip)]
    marks: BTreeMap<u64, u64>,
    /// The user of each session, where it is known.
    #[serde(skip)]
    owners: BTreeMap<String, String>,
    /// The sessions' epochs, which a site tracks from log level 7 on.
    #[serde(skip)]
    pub(super) epochs: Epochs,
    /// The heap memory used by the sessions, their ids and their owners.
    #[serde(skip)]
    session_bytes: usize,
    /// See [`Clients::last_early_delivery`].
    #[serde(skip)]
    last_early_delivery: u64,
}

/// The stored fields of [`Clients`], in their order.
#[derive(Deserialize)]
struct StoredClients {
    by_id: BTreeMap<String, ClientSession>,
    looked_to: u64,
}

impl From<StoredClients> for Clients {
    fn from(StoredClients { by_id, looked_to }: StoredClients) -> Clients {
        let sessions = by_id.iter();
        let bytes = sessions.map(|(client, one)| block_bytes(client.len()) + one.held_bytes());
        Clients {
            session_bytes: bytes.sum(),
            by_id,
            looked_to,
            marks: BTreeMap::new(),
            owners: BTreeMap::new(),
            epochs: Epochs::default(),
            last_early_delivery: 0,
        }
    }
}

impl ClientSession {
    /// The heap memory used by the session.
    pub fn held_bytes(&self) -> usize {
        let filters = self.subscriptions.keys();
        self.node_bytes()
            + self.deliveries_bytes()
            + filters
                .map(|filter| block_bytes(filter.len()))
                .sum::<usize>()
    }

    /// Like `held_bytes`, but without its deliveries and the texts of its filters.
    fn node_bytes(&self) -> usize {
        tree_bytes::<(String, Subscribed)>(self.subscriptions.len())
            + tree_bytes::<u16>(self.unreleased.len())
            + tree_bytes::<LogPosition>(self.delivered.len())
            + tree_bytes::<u16>(self.unfinished.len())
    }

    /// Makes a change, and adds its effect on memory to `bytes`.
    fn change(&mut self, change: ClientChange, index: u64, bytes: &mut usize) {
        *bytes -= self.node_bytes();
        match &change {
            ClientChange::Subscribed(filter, _) if !self.subscriptions.contains_key(filter) => {
                *bytes += block_bytes(filter.len());
            }
            ClientChange::Unsubscribed(filter) if self.subscriptions.contains_key(filter) => {
                *bytes -= block_bytes(filter.len());
            }
            _ => {}
        }
        self.apply(change, index);
        *bytes += self.node_bytes();
    }

    fn apply(&mut self, change: ClientChange, index: u64) {
        match change {
            ClientChange::Kept(expiry_s) => (self.expiry_s, self.away_since) = (expiry_s, None),
            ClientChange::Subscribed(filter, subscribed) => {
                let since = self
                    .subscriptions
                    .get(&filter)
                    .map_or(index, |old| old.since);
                let subscribed = Subscribed {
                    since,
                    ..subscribed
                };
                self.subscriptions.insert(filter, subscribed);
            }
            ClientChange::HasRetained(filter) => {
                if let Some(subscribed) = self.subscriptions.get_mut(&filter) {
                    subscribed.wants_retained = None;
                }
            }
            ClientChange::Unsubscribed(filter) => drop(self.subscriptions.remove(&filter)),
            ClientChange::Received(pkid) => drop(self.unreleased.insert(pkid)),
            ClientChange::Released(pkid) => drop(self.unreleased.remove(&pkid)),
            ClientChange::Delivered(position, pkid) => {
                self.delivered.insert(position);
                self.unfinished.insert(pkid);
            }
            ClientChange::Finished(pkid) => drop(self.unfinished.remove(&pkid)),
            ClientChange::Left => self.away_since = Some(index),
            // The caller handles the changes that end or move a session.
            _ => {}
        }
    }

    /// Forgets the delivered messages that will not be read again. Retained messages have frame 0.
    fn forget_delivered(&mut self, scanned_to: u64, bytes: &mut usize) {
        if self.delivered.is_empty() {
            return;
        }
        let first = self.place.unwrap_or(scanned_to);
        let mut subscriptions = self.subscriptions.values();
        let wants_retained = subscriptions.any(|one| one.wants_retained.is_some());
        let is_needed = |position: &LogPosition| match position.frame {
            0 => wants_retained,
            frame => frame >= first,
        };
        *bytes -= self.node_bytes();
        self.delivered.retain(is_needed);
        *bytes += self.node_bytes();
    }
}

impl Clients {
    /// The memory that all sessions take, also those of other gateways.
    pub fn held_bytes(&self) -> usize {
        tree_bytes::<(String, ClientSession)>(self.by_id.len())
            + tree_bytes::<(String, String)>(self.owners.len())
            + self.epochs.held_bytes()
            + self.session_bytes
    }

    /// Returns the session of a client.
    pub fn get(&self, client: &str) -> Option<&ClientSession> {
        self.by_id.get(client)
    }

    /// The user of a session. It is not known for one that was last used below log level 7.
    pub fn owner_of(&self, client: &str) -> Option<&str> {
        self.owners.get(client).map(String::as_str)
    }

    /// The owners of all sessions, for the stored form.
    pub(crate) fn owners(&self) -> &BTreeMap<String, String> {
        &self.owners
    }

    /// Restores the owners of the sessions.
    pub(crate) fn set_owners(&mut self, owners: BTreeMap<String, String>) {
        for (client, owner) in owners {
            self.set_owner(&client, Some(owner));
        }
    }

    /// Sets or clears the owner of a session. No owner is stored for a session that does not exist.
    fn set_owner(&mut self, client: &str, owner: Option<String>) {
        let bytes = |owner: &String| block_bytes(client.len()) + block_bytes(owner.len());
        self.session_bytes -= self.owners.remove(client).as_ref().map_or(0, bytes);
        if let Some(owner) = owner.filter(|_| self.by_id.contains_key(client)) {
            self.session_bytes += bytes(&owner);
            self.owners.insert(client.to_owned(), owner);
        }
    }

    /// A gateway's mark. Its sessions have received everything before this frame, unless they have
    /// their own position.
    pub fn mark_of(&self, gateway: u64) -> u64 {
        let mark = self.marks.get(&gateway).copied();
        mark.unwrap_or(self.looked_to)
    }

    /// The first frame that a session may still need.
    pub fn first_frame(&self, session: &ClientSession) -> u64 {
        session.place.unwrap_or(self.mark_of(session.gateway))
    }

    /// All sessions by the id of their client.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &ClientSession)> {
        let all = self.by_id.iter();
        all.map(|(client, session)| (client.as_str(), session))
    }

    /// The sessions whose client ids sort after `client`, in order. `None` returns all sessions.
    pub fn behind(&self, client: Option<&str>) -> impl Iterator<Item = (&str, &ClientSession)> {
        let from = client.map_or(Bound::Unbounded, Bound::Excluded);
        let rest = self.by_id.range::<str, _>((from, Bound::Unbounded));
        rest.map(|(client, session)| (client.as_str(), session))
    }

    /// Applies the changes from the frame at `index` in order, creating the session if necessary.
    pub fn change(&mut self, client: &str, changes: Vec<ClientChange>, index: u64) {
        for change in changes {
            if let ClientChange::Owner(owner) = change {
                self.set_owner(client, Some(owner));
                continue;
            }
            if change == ClientChange::Ended {
                self.set_owner(client, None);
                if let Some(ended) = self.by_id.remove(client) {
                    self.session_bytes -= block_bytes(client.len()) + ended.held_bytes();
                }
                continue;
            }
            let session = match self.by_id.get_mut(client) {
                Some(session) => session,
                None => {
                    self.session_bytes += block_bytes(client.len());
                    self.by_id.entry(client.to_owned()).or_default()
                }
            };
            session.change(change, index, &mut self.session_bytes);
        }
    }

    /// Records where the retained messages ended after `frame`, for the subscriptions that the
    /// client made in that frame.
    pub fn note_retained(&mut self, client: &str, frame: u64, offset: i64) {
        let session = self.by_id.get_mut(client);
        let subscriptions = session
            .into_iter()
            .flat_map(|s| s.subscriptions.values_mut());
        let pending = subscriptions.filter_map(|one| one.wants_retained.as_mut());
        for bound in pending.filter(|bound| bound.frame == 0) {
            *bound = RetainedBy { frame, offset };
        }
    }

    /// Advances a gateway's mark to the frame `to`. `positions` lists sessions whose own position
    /// changed.
    pub fn looked(&mut self, gateway: u64, to: u64, positions: Vec<(String, Option<u64>)>) {
        let before = self.mark_of(gateway);
        let mark = match gateway {
            0 => &mut self.looked_to,
            _ => self.marks.entry(gateway).or_default(),
        };
        *mark = to.max(before);
        let mark = *mark;
        for (client, position) in positions {
            let session = self.by_id.get_mut(&client);
            if let Some(session) = session.filter(|session| session.gateway == gateway) {
                session.place = position;
            }
        }
        let sessions = self.by_id.values_mut();
        let sessions = sessions.filter(|session| session.gateway == gateway);
        sessions.for_each(|session| session.forget_delivered(mark, &mut self.session_bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(frame: u64, offset: i64) -> LogPosition {
        LogPosition {
            offset,
            ..LogPosition::start_of(frame)
        }
    }

    #[test]
    fn a_message_that_was_delivered_is_remembered_until_all_before_it_are() {
        let mut clients = Clients::default();
        let delivered = [at(7, 1), at(9, 2)].map(|place| ClientChange::Delivered(place, 1));
        clients.change("a", delivered.into(), 9);
        clients.looked(0, 8, vec![("a".into(), Some(7))]);
        assert_eq!(clients.get("a").unwrap().delivered.len(), 2);
        clients.looked(0, 8, vec![("a".into(), None)]);
        let left = &clients.get("a").unwrap().delivered;
        assert_eq!(left.iter().copied().collect::<Vec<_>>(), [at(9, 2)]);
    }

    #[test]
    fn resubscribing_keeps_the_start_frame() {
        let mut clients = Clients::default();
        let subscribed = || ClientChange::Subscribed("a/#".into(), Subscribed::default());
        clients.change("a", vec![ClientChange::Kept(60), subscribed()], 5);
        clients.change("a", vec![subscribed()], 8);
        assert_eq!(clients.get("a").unwrap().subscriptions["a/#"].since, 5);
        clients.change("a", vec![ClientChange::Left], 9);
        assert_eq!(clients.get("a").unwrap().away_since, Some(9));
        clients.change("a", vec![ClientChange::Ended], 10);
        assert_eq!(clients, Clients::default());
    }

    /// Otherwise the pending changes would fill the memory while the disk accepts no writes.
    #[test]
    fn repeated_reconnects_merge_into_one_pending_change() {
        let mut changes = vec![ClientChange::Received(7)];
        for _ in 0..1000 {
            ClientChange::Kept(60).add_to(&mut changes);
            ClientChange::Left.add_to(&mut changes);
        }
        let [kept, left] = [ClientChange::Kept(60), ClientChange::Left];
        assert_eq!(changes, [ClientChange::Received(7), kept, left]);
    }

    #[test]
    fn an_owner_is_noted_once_and_ends_with_its_session() {
        let owner = |name: &str| ClientChange::Owner(name.into());
        let mut changes = Vec::new();
        for name in ["a", "b", "c"] {
            let visit = [ClientChange::Kept(60), owner(name), ClientChange::Left];
            visit.iter().for_each(|change| change.add_to(&mut changes));
        }
        assert_eq!(
            changes,
            [ClientChange::Kept(60), owner("c"), ClientChange::Left]
        );
        let mut clients = Clients::default();
        clients.change("hmi", changes, 1);
        assert_eq!(clients.owner_of("hmi"), Some("c"));
        clients.change("hmi", vec![ClientChange::Ended, owner("d")], 2);
        assert_eq!(clients, Clients::default());
    }

    /// Later ones are delivered live. After a restart, only the stored end offset tells them apart.
    #[test]
    fn a_subscription_knows_which_retained_messages_were_there() {
        let subscribed = |wants_retained| Subscribed {
            wants_retained,
            ..Subscribed::default()
        };
        let asked = Some(RetainedBy::default());
        let mut clients = Clients::default();
        for (filter, frame, offset) in [("a", 5, 17), ("b", 8, 21)] {
            let change = ClientChange::Subscribed(filter.into(), subscribed(asked));
            clients.change("hmi", vec![change], frame);
            clients.note_retained("hmi", frame, offset);
        }
        let subscriptions = &clients.get("hmi").unwrap().subscriptions;
        let ends = subscriptions
            .values()
            .map(|one| one.wants_retained.unwrap());
        let ends: Vec<_> = ends.map(|end| (end.frame, end.offset)).collect();
        assert_eq!(ends, [(5, 17), (8, 21)]);
    }

    #[test]
    fn a_session_can_end_and_begin_in_one_frame() {
        let mut clients = Clients::default();
        let before = ClientChange::Subscribed("old".into(), Subscribed::default());
        clients.change("a", vec![before], 1);
        let anew = vec![ClientChange::Ended, ClientChange::Kept(5)];
        clients.change("a", anew, 2);
        let session = clients.get("a").unwrap();
        assert_eq!((session.expiry_s, session.subscriptions.len()), (5, 0));
    }
}
