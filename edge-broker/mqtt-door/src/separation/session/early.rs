//! What a client has had *early*: from a spool, or from a gateway that did not know how far it had
//! come. The session skips those messages in the log, but the client may not have had them last.

use std::ops::RangeInclusive;

use edge_site::state::{Deliveries, LoggedReceipt, Resent};

use crate::digest::Digest;
use crate::message::Message;

/// Messages that a client has had outside the order of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EarlyMessages {
    /// It has acknowledged these proposals while they were in this gateway's spool.
    Spooled {
        gateway: u64,
        proposals: RangeInclusive<u64>,
    },
    /// It was sent any number of these.
    Resent(Resent),
}

impl EarlyMessages {
    /// Whether the client has acknowledged this proposal from a gateway's spool.
    pub(crate) fn has_spooled(&self, of_gateway: u64, proposal: u64) -> bool {
        matches!(self, EarlyMessages::Spooled { gateway, proposals }
            if *gateway == of_gateway && proposals.contains(&proposal))
    }

    /// Whether both are from one stay at a spool, of which more may have become known.
    pub(super) fn is_like(&self, other: &EarlyMessages) -> bool {
        match self {
            EarlyMessages::Spooled { gateway, proposals } => {
                other.has_spooled(*gateway, *proposals.start())
            }
            EarlyMessages::Resent(_) => self == other,
        }
    }

    /// The payload of the will on this topic that the client was sent from a spool.
    pub(crate) fn will_on(&self, topic: Digest) -> Option<Digest> {
        match self {
            EarlyMessages::Resent(resent) => resent.wills.get(&topic.0).copied().map(Digest),
            EarlyMessages::Spooled { .. } => None,
        }
    }
}

/// Messages that a client has had early, and which others it has had after them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EarlyDelivery {
    pub(crate) messages: EarlyMessages,
    /// The messages before this frame came before them.
    pub(crate) unsure_from: u64,
    /// The messages from this frame on come after them.
    pub(crate) sure_from: u64,
    /// So do those that were accepted after this site time.
    pub(crate) sure_after_ms: i64,
    /// The frame with their receipt, if this gateway knows of them only from the log.
    pub(crate) receipt_in: Option<u64>,
    /// The client may have subscribed again at a gateway that lacked them, and have got an
    /// older retained message there.
    pub(crate) may_be_replaced: bool,
}

impl EarlyDelivery {
    pub(super) fn between(messages: EarlyMessages, unsure_from: u64, sure_from: u64) -> Self {
        EarlyDelivery {
            messages,
            unsure_from,
            sure_from,
            sure_after_ms: i64::MAX,
            receipt_in: None,
            may_be_replaced: false,
        }
    }

    /// The proposals that a session has taken from the spool of this gateway.
    pub(crate) fn of_spool(
        gateway: u64,
        proposals: RangeInclusive<u64>,
        at: Option<TakenAt>,
    ) -> Self {
        let (first, last) = at.map_or((0, u64::MAX), |at| (at.first, at.last));
        EarlyDelivery::between(EarlyMessages::Spooled { gateway, proposals }, first, last)
    }

    /// The retained messages of this gateway's spool up to a proposal, for a subscription that
    /// began with this frame.
    pub(crate) fn of_retained(gateway: u64, proposal: u64, first_frame: u64) -> Self {
        let proposals = 1..=proposal;
        let messages = EarlyMessages::Spooled { gateway, proposals };
        EarlyDelivery::between(messages, first_frame, first_frame)
    }
}

/// Relates the proposals that a session has taken to its messages from the log.
#[derive(Clone, Copy)]
pub(crate) struct TakenAt {
    /// The session's next frame when it took the first proposal, and when it took the last.
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// When the connection took its first proposal after the frames before `last`. Whatever the
    /// site has accepted since then reaches the client after the proposals.
    pub(crate) since_ms: u64,
    pub(crate) is_same_connection: bool,
}

impl TakenAt {
    /// Handles a proposal that is taken after the frames before `next_frame`.
    pub(crate) fn handle_taken(earlier: Option<TakenAt>, next_frame: u64, now_ms: u64) -> TakenAt {
        let is_same = |at: &TakenAt| at.is_same_connection && at.last >= next_frame;
        earlier.filter(is_same).unwrap_or(TakenAt {
            first: earlier.map_or(next_frame, |at| at.first),
            last: earlier.map_or(next_frame, |at| at.last.max(next_frame)),
            since_ms: now_ms,
            is_same_connection: true,
        })
    }
}

/// What the log reports of the early deliveries to a session.
#[derive(Default)]
pub(crate) struct Receipts {
    /// The messages that the client has had from spools, each with the digest of its filters then.
    spooled: Vec<(u32, EarlyDelivery)>,
    /// Resent messages that the connection has not taken up, and the session's next frame then.
    resent: Option<(Resent, u64)>,
    /// The frame of the last note about resent messages that has come here.
    resent_noted_in: u64,
}

impl Receipts {
    /// Takes what the log has now. The frames from `next_frame` on are still to be sent. A session
    /// in memory knows better what it has taken from the spool of its `own` gateway.
    pub(crate) fn handle_stored(&mut self, stored: &Deliveries, own: Option<u64>, next_frame: u64) {
        let earlier = std::mem::take(&mut self.spooled);
        for logged in &stored.receipts {
            let LoggedReceipt { receipt, .. } = logged;
            let messages = EarlyMessages::Spooled {
                gateway: receipt.gateway,
                proposals: receipt.proposals.clone(),
            };
            let early = match earlier.iter().find(|it| it.1.messages == messages) {
                Some((_, same)) => same.clone(),
                None if own == Some(receipt.gateway) => continue,
                None => EarlyDelivery {
                    sure_after_ms: logged.received_ms,
                    receipt_in: Some(logged.noted_in),
                    ..EarlyDelivery::between(messages, receipt.position, next_frame)
                },
            };
            self.spooled.push((receipt.filters, early));
        }
        if let Some(resent) =
            (stored.resent.as_ref()).filter(|it| it.noted_in > self.resent_noted_in)
        {
            self.resent_noted_in = resent.noted_in;
            self.resent = Some((resent.clone(), next_frame));
        }
    }

    /// Takes the resent messages that the log has reported, and the session's next frame then.
    pub(crate) fn poll_resent(&mut self) -> Option<(Resent, u64)> {
        self.resent.take()
    }

    /// The early delivery that has brought a message to a session with this digest of its filters.
    pub(crate) fn find(&self, message: &Message, filters: u32) -> Option<EarlyDelivery> {
        let late = message.late.as_ref().filter(|late| late.is_spoolable)?;
        let is_its = |(digest, early): &&(u32, EarlyDelivery)| {
            *digest == filters && early.messages.has_spooled(late.gateway, late.proposal)
        };
        let mut early = self.spooled.iter().find(is_its)?.1.clone();
        early.may_be_replaced = message.publish.retain;
        Some(early)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.spooled.is_empty() && self.resent_noted_in == 0
    }

    pub(crate) fn held_bytes(&self) -> usize {
        size_of_val(&self.spooled[..])
    }
}
