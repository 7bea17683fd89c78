//! Manages the uplink's subscriptions at the broker, which its `in` config entries define.
//!
//! They are renewed on every connection before anything is published, because a session that the
//! broker reports as present may stem from a connection that broke before its SUBSCRIBE. Filters
//! that were removed from the configuration are unsubscribed, which preserves the messages queued
//! for the other filters.
//!
//! A SUBSCRIBE makes the broker send its retained messages. On topics that the uplink also sends,
//! these may be older than the backlog, and must not replace or revive a local retained message.
//! They are therefore requested, or treated as retained, only after the backlog has reached the
//! broker.

use std::collections::BTreeMap;

use bytes::Bytes;
use door::filter_matches;
use mqtt_door::codec::client::{encode_subscribe, encode_subscribe_with_id, encode_unsubscribe};
use mqtt_door::codec::packet::{QoS, Reason, RetainHandling};
use uplink::{Denial, Ms};

use super::checkpoint::Checkpoint;
use super::connection::Connection;
use super::replay::{REPLAY_ID, can_be_marked};
use super::window::Window;
use crate::config::Profile;
use crate::mapping::Subscription;
use crate::settings::Dialect;

/// The most filters that AWS IoT Core accepts in one packet.
const FILTERS_PER_PACKET: usize = 8;
/// A subscription that was refused is tried again after this time, or later if it lacks a right.
const RETRY_MS: Ms = 60_000;

#[derive(Default)]
pub(super) struct Subscriptions {
    pub(super) all: Vec<Subscription>,
    /// The filters that the session at the broker may have.
    pub(super) known: Vec<Bytes>,
    /// The requests that are not answered, by their packet ids.
    pending: BTreeMap<u16, Request>,
    /// The broker's refusals, by the position of the subscription in `all`.
    pub(super) refused: BTreeMap<usize, Reason>,
    pub(super) retry_at: Option<Ms>,
    denial: Denial,
    denied_ms_max: Ms,
    /// Whether subscriptions that match outgoing topics are skipped. Plain MQTT 3.1.1 lacks No
    /// Local, so the broker would echo the uplink's own messages back to it.
    pub(super) skips_echoing: bool,
    /// The broker has no shared subscriptions, and may disconnect a client that asks for one.
    pub(super) are_shared_off: bool,
    /// Whether the subscriptions that match outgoing topics must be renewed after the backlog is
    /// sent.
    pub(super) is_deferred: bool,
    /// Whether a new subscription that matches outgoing topics may be missing at the broker, even
    /// though its filter is in `known`. Cleared once no request is deferred or unanswered.
    pub(super) is_unconfirmed: bool,
}

enum Request {
    Subscribe(Vec<usize>),
    /// The SUBSCRIBE that follows a marked one, and removes its subscription identifier.
    Unmark,
    Unsubscribe(Vec<Bytes>),
}

impl Subscriptions {
    pub(super) fn new(
        all: Vec<Subscription>,
        checkpoint: &Checkpoint,
        denied_ms_max: Ms,
    ) -> Subscriptions {
        Subscriptions {
            all,
            denied_ms_max,
            known: checkpoint.filters.clone(),
            is_unconfirmed: checkpoint.is_unconfirmed,
            ..Subscriptions::default()
        }
    }

    pub(super) fn is_settled(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether a retained message on a topic that the uplink also sends may be out of date.
    pub(super) fn distrusts_retained(&self, dialect: Dialect) -> bool {
        self.is_deferred && self.is_unconfirmed && dialect != Dialect::V5
    }

    /// The number of subscriptions for which the broker may replay a topic. AWS IoT Core replays
    /// nothing for a wildcard.
    pub(super) fn count_replaying(&self, topic: &[u8], profile: Profile) -> u8 {
        let replays = |one: &&Subscription| match profile {
            Profile::AwsIot => one.filter == topic,
            _ => filter_matches(&one.filter, topic),
        };
        u8::try_from(self.all.iter().filter(replays).count()).unwrap_or(u8::MAX)
    }

    fn is_unsupported(&self, at: usize) -> bool {
        self.are_shared_off && self.all[at].is_shared()
    }

    /// Returns the indices in `all` of the usable subscriptions that match outgoing topics (if
    /// `echoes`), or of those that do not.
    fn positions(&self, echoes: bool) -> Vec<usize> {
        let is_wanted =
            |one: &Subscription| one.echoes == echoes && !(echoes && self.skips_echoing);
        (0..self.all.len())
            .filter(|at| is_wanted(&self.all[*at]) && !self.is_unsupported(*at))
            .collect()
    }

    /// Subscribes to a topic for its retained message. `begin` unsubscribes from it again.
    pub(super) fn request_retained(
        &mut self,
        topic: &[u8],
        connection: &mut Connection,
        window: &mut Window,
    ) {
        let subscription = Subscription {
            line: 0,
            filter: Bytes::copy_from_slice(topic),
            qos: QoS::AtMostOnce,
            echoes: false,
        };
        let mut request = subscription.request(RetainHandling::Always);
        request.no_local = false;
        encode_subscribe(
            connection.version(),
            window.next_id(),
            &[request],
            &mut connection.to_send,
        );
        if !self.known.contains(&subscription.filter) {
            self.known.push(subscription.filter);
        }
    }

    /// Writes the requests with which a connection begins.
    pub(super) fn begin(
        &mut self,
        connection: &mut Connection,
        window: &mut Window,
        has_backlog: bool,
    ) {
        // A broker may close the connection for a changed subscription, as a gateway with a full
        // disk does. So the next connection goes without the identifier.
        let was_unanswered = self
            .pending
            .values()
            .any(|it| matches!(it, Request::Unmark));
        connection.granted.subscription_ids &= !was_unanswered;
        self.pending.clear();
        for at in 0..self.all.len() {
            if self.is_unsupported(at) {
                self.refused.insert(at, Reason::SHARED_NOT_SUPPORTED);
            }
        }
        self.skips_echoing = connection.dialect == Dialect::V311;
        let is_v5 = connection.dialect == Dialect::V5;
        let (plain, echoing) = (self.positions(false), self.positions(true));
        let filter = |at: &usize| self.all[*at].filter.clone();
        let wanted: Vec<_> = plain.iter().chain(&echoing).map(filter).collect();
        self.is_unconfirmed |= echoing.iter().any(|at| !self.known.contains(&filter(at)));
        self.is_deferred = !echoing.is_empty() && has_backlog;
        self.keep_only(wanted, connection, window);
        self.subscribe(&plain, RetainHandling::Always, connection, window);
        if !self.is_deferred {
            self.subscribe(&echoing, RetainHandling::Always, connection, window);
        } else if self.is_unconfirmed || is_v5 {
            self.subscribe(&echoing, RetainHandling::Never, connection, window);
        }
    }

    /// Unsubscribes from all filters that are not in `wanted`. They stay in `known` until the
    /// broker has responded.
    fn keep_only(&mut self, wanted: Vec<Bytes>, connection: &mut Connection, window: &mut Window) {
        self.known.retain(|filter| !wanted.contains(filter));
        for filters in self.known.chunks(FILTERS_PER_PACKET) {
            let (pkid, request) = (window.next_id(), Request::Unsubscribe(filters.to_vec()));
            encode_unsubscribe(connection.version(), pkid, filters, &mut connection.to_send);
            self.pending.insert(pkid, request);
        }
        self.known.splice(..0, wanted);
    }

    /// Writes the requests that have become due.
    pub(super) fn poll(
        &mut self,
        connection: &mut Connection,
        window: &mut Window,
        has_backlog: bool,
        now: Ms,
    ) {
        if self.is_deferred && !has_backlog {
            self.is_deferred = false;
            connection.subscribed_at = now;
            self.subscribe(
                &self.positions(true),
                RetainHandling::Always,
                connection,
                window,
            );
        }
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            let positions = [self.positions(false), self.positions(true)].concat();
            let refused: Vec<_> = positions
                .into_iter()
                .filter(|at| self.refused.contains_key(at))
                .collect();
            self.subscribe(&refused, RetainHandling::IfNew, connection, window);
        }
    }

    fn subscribe(
        &mut self,
        positions: &[usize],
        handling: RetainHandling,
        connection: &mut Connection,
        window: &mut Window,
    ) {
        let has_marks = connection.granted.subscription_ids && handling != RetainHandling::Never;
        let is_marked = |at: &usize| has_marks && can_be_marked(&self.all[*at].filter);
        let alike = positions.chunk_by(|a, b| is_marked(a) == is_marked(b));
        let (version, to_send) = (connection.version(), &mut connection.to_send);
        for positions in alike.flat_map(|it| it.chunks(FILTERS_PER_PACKET)) {
            let filters = |handling| {
                Vec::from_iter(positions.iter().map(|at| self.all[*at].request(handling)))
            };
            let pkid = window.next_id();
            if positions.iter().all(is_marked) {
                encode_subscribe_with_id(pkid, REPLAY_ID, &filters(handling), to_send);
                let second = window.next_id();
                encode_subscribe(version, second, &filters(RetainHandling::Never), to_send);
                self.pending.insert(second, Request::Unmark);
            } else {
                encode_subscribe(version, pkid, &filters(handling), to_send);
            }
            self.pending
                .insert(pkid, Request::Subscribe(positions.to_vec()));
        }
    }

    /// Handles a SUBACK with its reason codes, or an UNSUBACK.
    pub(super) fn handle_answer(&mut self, pkid: u16, codes: &[Reason], now: Ms) {
        match self.pending.remove(&pkid) {
            Some(Request::Unsubscribe(filters)) => self.known.retain(|it| !filters.contains(it)),
            Some(Request::Subscribe(positions)) => {
                for (number, at) in positions.into_iter().enumerate() {
                    let code = codes.get(number).copied().unwrap_or(Reason::UNSPECIFIED);
                    self.refused.remove(&at);
                    if code.is_error() {
                        self.refused.insert(at, code);
                    }
                }
                self.schedule_retry(now);
            }
            Some(Request::Unmark) => {}
            None => return,
        }
        self.is_unconfirmed &= self.is_deferred || !self.is_settled();
    }

    fn schedule_retry(&mut self, now: Ms) {
        if self.refused.is_empty() {
            self.denial = Denial::default();
            return;
        }
        let is_denied = self
            .refused
            .values()
            .all(|it| *it == Reason::NOT_AUTHORIZED);
        self.denial.handle_failure(is_denied, now);
        self.retry_at = Some(now + RETRY_MS.max(self.denial.wait_ms(self.denied_ms_max)));
    }
}
