//! Remembers when the subscriptions of a gateway in a site were made, for as long as frames from
//! before that moment may still arrive. Does no I/O.
//!
//! ```text
//! the site's log   … 120 │ 121: ON   122: OFF │ 123: ON
//! here             … 120 ┆      cut off       ┆ SUBSCRIBE          ┆ 121  122  123
//! the client gets                               retained as of 120         retained OFF, then ON
//! ```
//! The subscription begins after frame 120 at first. When the gateway has caught up, its start is
//! moved to frame 122, and the retained values that have changed in between are sent.
//!
//! The log stores such a subscription only behind frame 123. So its start is also kept for a
//! session that is loaded from the log soon afterwards. If the client had subscribed at another
//! gateway by frame 122, that older subscription holds instead.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use edge_site::heap::{block_bytes, tree_bytes};

use crate::position::spool_cursor::Since;

/// If the gateway has not noticed a separation within this time, there was none.
const NOTICED_WITHIN: Duration = Duration::from_secs(5);
/// How long a start is kept after the gateway has caught up. Its client reconnects within seconds.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// A client id and a filter.
type Key = (Bytes, Bytes);

/// The subscriptions that were made while the gateway may have lacked frames.
#[derive(Default)]
pub(super) struct RecentSubscriptions {
    by_key: BTreeMap<Key, Recent>,
    /// The memory of the keys. A session that has been dropped no longer pays for them.
    key_bytes: usize,
}

/// One subscription.
pub(super) struct Recent {
    /// The id of its session, or `None` while that is not in memory.
    session: Option<u64>,
    made: Instant,
    start: Since,
    /// False if the client has only repeated an older subscription. That keeps its own start, and
    /// `start` says only as of which frame the client has to get the retained messages.
    is_new: bool,
    /// The frame as of which the client has the retained messages, unless it wants none.
    retained_at: Option<u64>,
    /// When the gateway had caught up, so that `start` is final.
    settled: Option<Instant>,
    /// The start in the log, if the session in memory was loaded with `start` instead.
    stored_after: Option<u64>,
}

impl Recent {
    pub(super) fn new(session: u64, made: Instant, start: Since, retained_at: Option<u64>) -> Self {
        Recent {
            session: Some(session),
            made,
            start,
            is_new: true,
            retained_at,
            settled: None,
            stored_after: None,
        }
    }

    /// Fixes the start behind the last missed frame that is older than the subscription.
    fn settle(&mut self, now: Instant, missed: u64) -> Start {
        self.settled = Some(now);
        self.start.frame = self.start.frame.max(missed);
        match self.stored_after.take() {
            Some(stored_after) if stored_after <= self.start.frame => {
                self.is_new = false;
                Start::Stored(stored_after)
            }
            _ if self.is_new => Start::After(self.start.frame),
            _ => Start::Unchanged,
        }
    }

    /// Whether the skipped frames may have changed retained values that the client has.
    fn has_stale_retained(&self) -> bool {
        self.settled.is_some() && self.retained_at.is_some_and(|at| at < self.start.frame)
    }

    fn is_expired(&self, now: Instant) -> bool {
        self.settled.is_some_and(|at| now >= at + KEPT_FOR)
    }
}

/// The final start of a subscription.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// The client has only repeated a subscription that this gateway knew.
    Unchanged,
    /// The subscription is new, and gets the frames after this one.
    After(u64),
    /// The client has repeated a subscription that this gateway had missed. It gets the frames
    /// after this one, and all of the spool.
    Stored(u64),
}

/// What changes for a subscription when the gateway has caught up.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Settled {
    pub(super) session: u64,
    pub(super) filter: Bytes,
    pub(super) start: Start,
    pub(super) has_stale_retained: bool,
}

/// What a session that is loaded from the log takes over from its dropped copy.
pub(super) struct Restored {
    /// The start of the subscription, if that is earlier than the log says.
    pub(super) start: Option<Since>,
    pub(super) has_stale_retained: bool,
}

fn bytes_of((client, filter): &Key) -> usize {
    block_bytes(client.len()) + block_bytes(filter.len())
}

impl RecentSubscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(super) fn held_bytes(&self) -> usize {
        tree_bytes::<(Key, Recent)>(self.by_key.len()) + self.key_bytes
    }

    pub(super) fn handle_subscribed(&mut self, key: Key, recent: Recent) {
        let bytes = bytes_of(&key);
        if self.by_key.insert(key, recent).is_none() {
            self.key_bytes += bytes;
        }
    }

    /// Records that a client has got its retained messages again, as of a frame that may be old.
    /// Its session may be past the frames that change them.
    pub(super) fn handle_resubscribed(&mut self, key: Key, mut recent: Recent) {
        match self.by_key.get_mut(&key) {
            Some(first) if first.is_new && first.settled.is_none() => {
                first.retained_at = first.retained_at.or(recent.retained_at);
            }
            _ => {
                recent.is_new = false;
                self.handle_subscribed(key, recent);
            }
        }
    }

    pub(super) fn handle_unsubscribed(&mut self, key: &Key, session: u64) {
        if (self.by_key.get(key)).is_some_and(|one| one.session == Some(session)) {
            self.by_key.remove(key);
            self.key_bytes -= bytes_of(key);
        }
    }

    /// Records that the copy of a session is dropped. Its client has the frames before `position`.
    pub(super) fn handle_dropped(&mut self, client: &Bytes, position: u64) {
        for (_, one) in self.of_client(client) {
            one.session = None;
            one.stored_after = None;
            one.start.frame = one.start.frame.max(position.saturating_sub(1));
        }
    }

    /// Records that a subscription is loaded from the log, where it begins after `stored_after`.
    pub(super) fn handle_restored(
        &mut self,
        key: &Key,
        session: u64,
        stored_after: u64,
    ) -> Option<Restored> {
        let one = self.by_key.get_mut(key)?;
        if one.session.is_some() {
            return None;
        }
        one.session = Some(session);
        one.is_new &= one.start.frame < stored_after;
        one.stored_after = one.is_new.then_some(stored_after);
        Some(Restored {
            start: one.is_new.then_some(one.start),
            has_stale_retained: one.has_stale_retained(),
        })
    }

    /// Records that the log has the true start of a subscription.
    pub(super) fn handle_stored(&mut self, key: &Key) {
        (self.by_key.get_mut(key).into_iter()).for_each(|one| one.is_new = false);
    }

    /// When the subscriptions were made whose start is not final.
    pub(super) fn unsettled(&self) -> impl Iterator<Item = Instant> {
        let unsettled = self.by_key.values().filter(|one| one.settled.is_none());
        unsettled.map(|one| one.made)
    }

    /// The new subscriptions whose starts became final at this moment, each with its start.
    pub(super) fn settled_at(&self, now: Instant) -> impl Iterator<Item = (&Key, u64)> {
        let all = self.by_key.iter();
        let settled = all.filter(move |(_, one)| one.is_new && one.settled == Some(now));
        settled.map(|(key, one)| (key, one.start.frame))
    }

    /// Makes all starts final. `missed_by` gives the last missed frame that is older than a moment.
    pub(super) fn handle_caught_up(
        &mut self,
        now: Instant,
        missed_by: impl Fn(Instant) -> Option<u64>,
    ) -> Vec<Settled> {
        let mut settled = Vec::new();
        for ((_, filter), one) in &mut self.by_key {
            if one.settled.is_some() {
                continue;
            }
            let start = one.settle(now, missed_by(one.made).unwrap_or(0));
            settled.extend(one.session.map(|session| Settled {
                session,
                filter: filter.clone(),
                start,
                has_stale_retained: one.has_stale_retained(),
            }));
        }
        settled
    }

    /// Takes the filters whose retained values a client may have in an outdated state. Each comes
    /// with the frames, from and to, between which they may have changed.
    pub(super) fn take_stale_retained(&mut self, client: &Bytes) -> Vec<(Bytes, u64, u64)> {
        let mut stale = Vec::new();
        for (filter, one) in self.of_client(client) {
            if one.has_stale_retained()
                && let Some(at) = one.retained_at.take()
            {
                stale.push((filter.clone(), at, one.start.frame));
            }
        }
        stale
    }

    /// Forgets what is no longer needed. `is_complete` means that the gateway lacks no frames.
    pub(super) fn handle_tick(&mut self, now: Instant, is_complete: bool) {
        self.by_key.retain(|key, one| {
            let is_needed = match one.settled {
                None => !is_complete || now < one.made + NOTICED_WITHIN,
                Some(_) => {
                    !one.is_expired(now) || one.session.is_some() && one.has_stale_retained()
                }
            };
            self.key_bytes -= if is_needed { 0 } else { bytes_of(key) };
            is_needed
        });
    }

    fn of_client(&mut self, client: &Bytes) -> impl Iterator<Item = (&Bytes, &mut Recent)> {
        let rest = self.by_key.range_mut((client.clone(), Bytes::new())..);
        let own = rest.take_while(move |((id, _), _)| id == client);
        own.map(|((_, filter), one)| (filter, one))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Key = (Bytes::from_static(b"valve"), Bytes::from_static(b"cmd/#"));

    /// A subscription of session 1, made when the gateway had the frames up to 120.
    fn subscribed(now: Instant) -> RecentSubscriptions {
        let mut all = RecentSubscriptions::default();
        let start = Since {
            frame: 120,
            proposal: 7,
        };
        all.handle_subscribed(KEY, Recent::new(1, now, start, Some(120)));
        all
    }

    #[test]
    fn a_subscription_is_remembered_only_while_frames_may_be_missing() {
        let now = Instant::now();
        let mut all = subscribed(now);
        all.handle_tick(now + 100 * KEPT_FOR, false);
        assert_eq!(all.unsettled().collect::<Vec<_>>(), [now]);
        all.handle_tick(now + NOTICED_WITHIN, true);
        assert!(all.is_empty() && all.key_bytes == 0);
    }

    #[test]
    fn a_reloaded_session_keeps_its_start_and_gets_the_changed_retained_values_once() {
        let now = Instant::now();
        let mut all = subscribed(now);
        all.handle_dropped(&KEY.0, 121);
        all.handle_unsubscribed(&KEY, 1);
        assert_eq!(all.handle_caught_up(now, |_| Some(122)), []);
        let restored = all.handle_restored(&KEY, 2, 130).unwrap();
        let start = restored.start.unwrap();
        assert_eq!((start.frame, start.proposal), (122, 7));
        assert!(restored.has_stale_retained);
        // The client may be away for longer than the start is kept.
        all.handle_tick(now + 2 * KEPT_FOR, true);
        assert_eq!(all.take_stale_retained(&KEY.0), [(KEY.1, 120, 122)]);
        assert_eq!(all.take_stale_retained(&KEY.0), []);
        all.handle_tick(now + 2 * KEPT_FOR, true);
        assert!(all.is_empty());
    }

    #[test]
    fn a_repeated_subscription_keeps_its_start_and_gets_the_changed_retained_values() {
        let now = Instant::now();
        let mut all = RecentSubscriptions::default();
        let start = Since {
            frame: 120,
            proposal: 0,
        };
        all.handle_resubscribed(KEY, Recent::new(1, now, start, Some(120)));
        let settled = all.handle_caught_up(now, |_| Some(122));
        assert_eq!(settled[0].start, Start::Unchanged);
        assert!(settled[0].has_stale_retained);
        assert_eq!(all.take_stale_retained(&KEY.0), [(KEY.1, 120, 122)]);
    }

    #[test]
    fn a_stored_subscription_holds_if_it_turns_out_to_be_older() {
        for (stored_after, start) in [(121, Start::Stored(121)), (130, Start::After(122))] {
            let now = Instant::now();
            let mut all = subscribed(now);
            all.handle_dropped(&KEY.0, 121);
            all.handle_restored(&KEY, 2, stored_after);
            assert_eq!(all.handle_caught_up(now, |_| Some(122))[0].start, start);
        }
    }

    #[test]
    fn a_stored_subscription_that_is_older_keeps_its_start() {
        let now = Instant::now();
        let mut all = subscribed(now);
        all.handle_dropped(&KEY.0, 121);
        assert!(all.handle_restored(&KEY, 2, 110).unwrap().start.is_none());
        let settled = all.handle_caught_up(now, |_| Some(900));
        assert_eq!(settled[0].start, Start::Unchanged);
    }

    #[test]
    fn a_second_reload_repeats_nothing() {
        let now = Instant::now();
        let mut all = subscribed(now);
        all.handle_caught_up(now, |_| Some(122));
        all.handle_dropped(&KEY.0, 131);
        assert!(all.handle_restored(&KEY, 2, 130).unwrap().start.is_none());
    }
}
