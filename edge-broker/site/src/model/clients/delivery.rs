//! What the log knows about the deliveries to a session, beyond its position. Most sessions have
//! none of this, and each part is forgotten when it has served its purpose.
//!
//! ```text
//! acknowledged   the client has the later messages, although an open one holds the position
//! ended          filters that were given up while their messages waited, or were stored late
//! receipts       the client has these messages from a spool, before they are in the log
//! resent         a gateway that was cut off has sent it old messages, perhaps after newer ones
//! ```
//! The last two come from a gateway that may have lost the session since, so any gateway may add
//! them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::{ClientSession, Clients, Subscribed};
use crate::model::committed_frame::LogPosition;
use crate::model::heap::block_bytes;

/// The limit for the ended filters of a session. Beyond it, the oldest are forgotten.
pub const ENDED_BYTES_MAX: usize = 64 << 10;
/// The limit for the receipts of a session. Each separation adds one.
const RECEIPTS_MAX: usize = 8;
/// The limit for the spooled wills of a session, and the memory for one in a tree.
const WILLS_MAX: usize = 4096;
const WILL_BYTES: usize = 32;

/// Which messages of the log a client has acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledged {
    /// The client has all messages before this position, except the open ones.
    pub next: LogPosition,
    /// The messages that it was sent and has not acknowledged.
    pub open: Vec<LogPosition>,
}

/// A subscription that a session has given up, or the start of one that was stored late.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedFilter {
    /// The topic filter.
    pub filter: String,
    /// The subscription as it was.
    pub subscribed: Subscribed,
    /// The frame in which it ended.
    pub until: u64,
    /// Its last frame, if that is before `until`. It is stored from level 12 on.
    #[serde(skip)]
    pub last: Option<u64>,
}

/// Proposals whose messages a client has acknowledged while they were in a spool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpoolReceipt {
    /// The store id of the gateway with the spool.
    pub gateway: u64,
    /// The numbers of the proposals.
    pub proposals: RangeInclusive<u64>,
    /// A digest of the session's filters. With other filters, it lacks some of the messages.
    pub filters: u32,
    /// The position that the log had for the session. Another gateway goes on from there.
    pub position: u64,
}

/// A [`SpoolReceipt`] in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedReceipt {
    /// The receipt as its gateway gave it.
    pub receipt: SpoolReceipt,
    /// A site time by which the client had the messages.
    pub received_ms: i64,
    /// The frame in which the log learned of it. Earlier ones may have been sent once more.
    pub noted_in: u64,
    /// A frame by which the log had the proposals, once it has them.
    logged_by: Option<u64>,
}

/// Messages that a client may have been sent after newer ones, by gateways that did not know how
/// far it had come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resent {
    /// The frames that those gateways had for it in their logs. The range can be empty.
    pub frames: RangeInclusive<u64>,
    /// Their store ids. A spool can have messages that the rest of the site has committed.
    pub gateways: Vec<u64>,
    /// A site time by which the client had connected to the last of them.
    pub connected_ms: i64,
    /// The frame in which the log learned of it.
    pub noted_in: u64,
    /// Wills from their spools, which the leader may have left out of the log.
    pub wills: SpooledWills,
}

/// The digests of the payloads of some wills, by the digests of their topics.
pub type SpooledWills = BTreeMap<u64, u64>;

impl Resent {
    /// Whether the messages of a frame are among them. `site_ms` is the time of the frame.
    pub fn includes(&self, frame: u64, gateway: u64, site_ms: i64) -> bool {
        let was_in_spool = self.gateways.contains(&gateway) && site_ms <= self.connected_ms;
        self.frames.contains(&frame) || (frame >= *self.frames.start() && was_in_spool)
    }

    /// Widens this one so that it also stands for another.
    fn merged(mut self, other: Resent) -> Resent {
        let first = *self.frames.start().min(other.frames.start());
        let last = *self.frames.end().max(other.frames.end());
        self.frames = first..=last;
        self.gateways.retain(|it| !other.gateways.contains(it));
        self.gateways.extend(&other.gateways);
        self.connected_ms = self.connected_ms.max(other.connected_ms);
        self.noted_in = self.noted_in.max(other.noted_in);
        self.wills.extend(other.wills);
        self
    }
}

/// A change of a session's [`Deliveries`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryChange {
    /// The client has acknowledged messages beyond the session's position.
    Acknowledged(Acknowledged),
    /// The client is about to unsubscribe from this filter.
    Ending(String),
    /// The client has acknowledged messages from the proposing gateway's spool.
    Received {
        /// The messages.
        receipt: SpoolReceipt,
        /// How long before this entry's frame it had them.
        age_ms: u64,
    },
    /// The proposing gateway serves the client without knowing how far it has come.
    Resending {
        /// The frames that it has for the session.
        frames: RangeInclusive<u64>,
        /// The last frame that it had applied.
        seen: u64,
        /// The retained wills that it has sent from its spool.
        wills: SpooledWills,
    },
    /// The client has the newest messages after the [`Resent`] that was noted in this frame.
    Corrected(u64),
    /// The client made a subscription while its gateway was cut off, and is owed these frames from
    /// before the one that stores it.
    Began {
        /// The topic filter.
        filter: String,
        /// The frames, which are all of other gateways.
        frames: RangeInclusive<u64>,
    },
}

/// What is known about the deliveries to one session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deliveries {
    /// The messages beyond the position that need not be sent again.
    pub acknowledged: Option<Acknowledged>,
    /// The filters whose messages may still wait, in the order in which they ended.
    pub ended: Vec<EndedFilter>,
    /// The messages from spools that need not be sent again.
    pub receipts: Vec<LoggedReceipt>,
    /// The messages after which the client is owed the newest ones.
    pub resent: Option<Resent>,
}

/// The frame of a [`DeliveryChange`].
#[derive(Clone, Copy)]
pub struct ChangeFrame {
    /// The store id of the proposing gateway.
    pub by: u64,
    /// Its index.
    pub index: u64,
    /// Its site time.
    pub site_ms: i64,
    /// The site time at which the gateway accepted the change.
    pub accepted_ms: i64,
}

impl Deliveries {
    pub(super) fn held_bytes(&self) -> usize {
        let open = self.acknowledged.as_ref().map_or(0, |it| it.open.len());
        block_bytes(size_of::<Deliveries>())
            + block_bytes(open * size_of::<LogPosition>())
            + block_bytes(self.receipts.len() * size_of::<LoggedReceipt>())
            + self.ended_bytes()
            + self.resent.as_ref().map_or(0, |it| {
                block_bytes(size_of::<u64>()) + it.wills.len() * WILL_BYTES
            })
    }

    fn ended_bytes(&self) -> usize {
        let bytes = |it: &EndedFilter| size_of::<EndedFilter>() + block_bytes(it.filter.len());
        self.ended.iter().map(bytes).sum()
    }

    fn add_ended(&mut self, ended: EndedFilter) {
        self.ended.push(ended);
        while self.ended.len() > 1 && self.ended_bytes() > ENDED_BYTES_MAX {
            self.ended.remove(0);
        }
    }

    /// Adds a receipt, which takes the place of an earlier one that begins with the same proposal.
    fn add_receipt(&mut self, mut receipt: SpoolReceipt, received_ms: i64, noted_in: u64) {
        let start = |it: &SpoolReceipt| (it.gateway, *it.proposals.start(), it.filters);
        let is_same = |it: &LoggedReceipt| start(&it.receipt) == start(&receipt);
        if let Some(at) = self.receipts.iter().position(is_same) {
            let earlier = &self.receipts[at].receipt;
            if earlier.proposals.end() >= receipt.proposals.end() {
                return;
            }
            receipt.position = receipt.position.min(earlier.position);
            self.receipts.remove(at);
        } else if self.receipts.len() == RECEIPTS_MAX {
            self.receipts.remove(0);
        }
        self.receipts.push(LoggedReceipt {
            receipt,
            received_ms,
            noted_in,
            logged_by: None,
        });
    }

    fn add_resent(&mut self, mut resent: Resent) {
        if let Some(earlier) = self.resent.take() {
            resent = earlier.merged(resent);
        }
        while resent.wills.len() > WILLS_MAX {
            resent.wills.pop_last();
        }
        self.resent = Some(resent);
    }

    /// Forgets what lies before the session's position. `intake` has the next proposal that the log
    /// expects from each gateway after the frame `index`.
    fn pass(&mut self, position: u64, index: u64, intake: &BTreeMap<u64, u64>) {
        self.acknowledged.take_if(|it| it.next.frame < position);
        self.ended.retain(|it| it.until >= position);
        self.receipts.retain_mut(|logged| {
            let receipt = &logged.receipt;
            if intake.get(&receipt.gateway) > Some(receipt.proposals.end()) {
                logged.logged_by.get_or_insert(index);
            }
            logged.logged_by.is_none_or(|frame| frame >= position)
        });
    }
}

impl ClientSession {
    /// Changes the deliveries, and adds the effect on memory to `bytes`.
    fn change_deliveries(&mut self, bytes: &mut usize, change: impl FnOnce(&mut Deliveries)) {
        *bytes -= self.deliveries_bytes();
        change(self.deliveries.get_or_insert_default());
        self.deliveries.take_if(|it| **it == Deliveries::default());
        *bytes += self.deliveries_bytes();
    }

    /// Gives a subscription some earlier frames, as if it had replaced one with the same filter.
    fn begin_earlier(&mut self, bytes: &mut usize, filter: String, frames: RangeInclusive<u64>) {
        let stored = self.subscriptions.get(&filter);
        let Some(&stored) = stored.filter(|it| (1..=it.since).contains(frames.start())) else {
            return;
        };
        let since = frames.start() - 1;
        let ended = EndedFilter {
            filter,
            subscribed: Subscribed { since, ..stored },
            until: stored.since,
            last: Some(stored.since.min(*frames.end())),
        };
        self.change_deliveries(bytes, |all| all.add_ended(ended));
    }

    pub(super) fn deliveries_bytes(&self) -> usize {
        self.deliveries.as_deref().map_or(0, Deliveries::held_bytes)
    }
}

impl Clients {
    /// Applies a change, if the session exists and the proposing gateway may make it.
    pub fn change_delivery(&mut self, client: &str, change: DeliveryChange, frame: ChangeFrame) {
        let is_held = self.is_held_by(frame.by, client);
        let held_since = self.epoch_of(client).since;
        let Some(session) = self.by_id.get_mut(client).filter(|it| it.expiry_s > 0) else {
            return;
        };
        let bytes = &mut self.session_bytes;
        match change {
            DeliveryChange::Received { receipt, age_ms } => {
                let received_ms = frame.site_ms.saturating_sub_unsigned(age_ms);
                let add = |all: &mut Deliveries| all.add_receipt(receipt, received_ms, frame.index);
                session.change_deliveries(bytes, add);
                self.last_early_delivery = frame.index;
            }
            DeliveryChange::Resending {
                frames,
                seen,
                wills,
            } => {
                // A session that has not moved meanwhile has had nothing newer elsewhere. But a
                // will may have followed a birth from these frames.
                if is_held && held_since <= seen && (wills.is_empty() || frames.is_empty()) {
                    return;
                }
                let resent = Resent {
                    frames,
                    gateways: vec![frame.by],
                    connected_ms: frame.accepted_ms,
                    noted_in: frame.index,
                    wills,
                };
                session.change_deliveries(bytes, |all| all.add_resent(resent));
                self.last_early_delivery = frame.index;
            }
            _ if !is_held => {}
            DeliveryChange::Acknowledged(acknowledged) => {
                session.change_deliveries(bytes, |all| all.acknowledged = Some(acknowledged));
            }
            DeliveryChange::Ending(filter) => {
                let Some(&subscribed) = session.subscriptions.get(&filter) else {
                    return;
                };
                let ended = EndedFilter {
                    filter,
                    subscribed,
                    until: frame.index,
                    last: None,
                };
                session.change_deliveries(bytes, |all| all.add_ended(ended));
            }
            DeliveryChange::Began { filter, frames } => {
                session.begin_earlier(bytes, filter, frames)
            }
            DeliveryChange::Corrected(noted_in) => session.change_deliveries(bytes, |all| {
                all.resent.take_if(|it| it.noted_in <= noted_in);
            }),
        }
    }

    /// Forgets what the sessions of a gateway have passed, after their positions have moved.
    pub(crate) fn pass_deliveries(&mut self, by: u64, index: u64, intake: &BTreeMap<u64, u64>) {
        let mark = self.mark_of(by);
        for session in self.by_id.values_mut() {
            if session.gateway == by && session.deliveries.is_some() {
                let position = session.place.unwrap_or(mark);
                let pass = |all: &mut Deliveries| all.pass(position, index, intake);
                session.change_deliveries(&mut self.session_bytes, pass);
            }
        }
    }

    /// The last frame in which any session got a receipt or a [`Resent`].
    pub fn last_early_delivery(&self) -> u64 {
        self.last_early_delivery
    }

    /// The deliveries of all sessions that have any, for the stored form.
    pub(crate) fn deliveries(&self) -> Vec<(&str, &Deliveries)> {
        let all = self.iter();
        all.filter_map(|(client, it)| Some((client, it.deliveries.as_deref()?)))
            .collect()
    }

    /// The last frames of all ended filters in their order, for the stored form.
    pub(crate) fn last_frames(&self) -> Vec<Option<u64>> {
        let all = self.by_id.values().flat_map(|it| &it.deliveries);
        all.flat_map(|it| &it.ended).map(|it| it.last).collect()
    }

    /// Restores what `last_frames` has returned.
    pub(crate) fn set_last_frames(&mut self, frames: Vec<Option<u64>>) {
        let all = self.by_id.values_mut().flat_map(|it| &mut it.deliveries);
        for (ended, last) in all.flat_map(|it| &mut it.ended).zip(frames) {
            ended.last = last;
        }
    }

    /// Restores what `deliveries` and `last_early_delivery` have returned.
    pub(crate) fn set_deliveries(
        &mut self,
        stored: Vec<(String, Deliveries)>,
        last_early_delivery: u64,
    ) {
        self.last_early_delivery = last_early_delivery;
        for (client, deliveries) in stored {
            if let Some(session) = self.by_id.get_mut(&client) {
                session.change_deliveries(&mut self.session_bytes, |all| *all = deliveries);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::clients::ClientChange;
    use crate::model::{Level, State};

    const A: u64 = 1;
    const B: u64 = 2;

    /// A session that began at A in frame 5, and moved to B in frame 20.
    fn moved() -> Clients {
        let mut clients = Clients::default();
        let subscribed = ClientChange::Subscribed("gate".into(), Subscribed::default());
        clients.change_in_epoch(A, "gate", vec![ClientChange::Kept(60), subscribed], 5);
        clients.change_in_epoch(B, "gate", vec![ClientChange::Kept(60)], 20);
        clients
    }

    fn change(clients: &mut Clients, by: u64, index: u64, change: DeliveryChange) {
        let frame = ChangeFrame {
            by,
            index,
            site_ms: 9000,
            accepted_ms: 7000,
        };
        clients.change_delivery("gate", change, frame);
    }

    fn deliveries(clients: &Clients) -> Deliveries {
        let session = clients.get("gate").unwrap();
        session.deliveries.as_deref().cloned().unwrap_or_default()
    }

    fn pass(clients: &mut Clients, position: u64, next_proposal: u64) {
        clients.looked(B, position, vec![("gate".into(), None)]);
        clients.pass_deliveries(B, position, &BTreeMap::from([(A, next_proposal)]));
    }

    #[test]
    fn only_the_gateway_of_a_session_says_what_it_has_acknowledged() {
        let mut clients = moved();
        let before = clients.held_bytes();
        let acknowledged = Acknowledged {
            next: LogPosition::start_of(30),
            open: vec![LogPosition::start_of(22)],
        };
        for (by, is_stored) in [(A, false), (B, true)] {
            let progress = DeliveryChange::Acknowledged(acknowledged.clone());
            change(&mut clients, by, 31, progress);
            change(&mut clients, by, 31, DeliveryChange::Ending("gate".into()));
            let all = deliveries(&clients);
            assert_eq!(all.acknowledged.is_some(), is_stored);
            assert_eq!(all.ended.len(), usize::from(is_stored));
        }
        pass(&mut clients, 22, 0);
        assert!(clients.held_bytes() > before);
        pass(&mut clients, 32, 0);
        assert_eq!(clients.held_bytes(), before);
    }

    #[test]
    fn a_subscription_that_was_stored_late_keeps_its_earlier_frames_in_a_checkpoint() {
        let mut state = State::default();
        (state.level, state.clients) = (Level::NEWEST, moved());
        for frames in [2..=3, 6..=9] {
            let filter = "gate".to_owned();
            change(
                &mut state.clients,
                B,
                31,
                DeliveryChange::Began { filter, frames },
            );
        }
        let stored = State::decode(&state.encode()).unwrap();
        let [began] = &deliveries(&stored.clients).ended[..] else {
            panic!("the frames after the subscription are its own anyway");
        };
        assert_eq!(
            (began.subscribed.since, began.last, began.until),
            (1, Some(3), 5)
        );
    }

    #[test]
    fn a_receipt_stays_until_the_session_has_passed_its_proposals() {
        let mut clients = moved();
        for (last, position) in [(18, 7), (19, 25), (18, 7)] {
            let receipt = SpoolReceipt {
                gateway: A,
                proposals: 17..=last,
                filters: 0,
                position,
            };
            let age_ms = 500;
            change(
                &mut clients,
                A,
                30,
                DeliveryChange::Received { receipt, age_ms },
            );
        }
        let [logged] = &deliveries(&clients).receipts[..] else {
            panic!("the receipts are merged");
        };
        assert_eq!(logged.receipt.proposals, 17..=19);
        assert_eq!((logged.receipt.position, logged.received_ms), (7, 8500));
        for (position, next_proposal, left) in [(40, 19, 1), (50, 20, 1), (51, 20, 0)] {
            pass(&mut clients, position, next_proposal);
            assert_eq!(deliveries(&clients).receipts.len(), left);
        }
    }

    #[test]
    fn a_will_after_a_birth_from_the_log_is_noted_although_the_session_has_not_moved() {
        for (first, is_noted) in [(26, false), (24, true)] {
            let mut clients = moved();
            let resending = DeliveryChange::Resending {
                frames: first..=25,
                seen: 25,
                wills: SpooledWills::from([(1, 2)]),
            };
            change(&mut clients, B, 29, resending);
            assert_eq!(deliveries(&clients).resent.is_some(), is_noted);
        }
    }

    #[test]
    fn resent_frames_are_owed_until_the_last_of_them_is_corrected() {
        let mut clients = moved();
        let resending = |frames| DeliveryChange::Resending {
            frames,
            seen: 25,
            wills: SpooledWills::new(),
        };
        change(&mut clients, B, 29, resending(21..=25));
        assert_eq!(deliveries(&clients).resent, None);
        change(&mut clients, A, 30, resending(8..=9));
        change(&mut clients, A, 33, resending(9..=12));
        change(&mut clients, B, 34, DeliveryChange::Corrected(30));
        let resent = deliveries(&clients).resent.unwrap();
        let frames = [
            (7, A, 0),
            (8, B, 0),
            (12, B, 0),
            (13, B, 0),
            (13, A, 7000),
            (14, A, 7001),
        ];
        let included = frames.map(|(frame, gateway, ms)| resent.includes(frame, gateway, ms));
        assert_eq!(included, [false, true, true, false, true, false]);
        change(&mut clients, B, 35, DeliveryChange::Corrected(33));
        assert_eq!(deliveries(&clients).resent, None);
    }
}
