//! Settles the sessions of devices that have connected while this gateway may have lacked frames.
//!
//! Such a device may have executed commands at another gateway, and its new filters must not get
//! what was published before it connected. So it gets no missed frame, and its session is kept only
//! in memory, where it cannot overwrite a newer one. When the gateway has caught up, that session
//! is merged with the one in the log, and stored.

use std::time::Instant;

use base::lock;
use edge_site::state::Session;
use edge_site::{AppendRequest, LogPosition, RoundTrip};
use firmware_client::wire::up::RetainedRequest;

use super::lapsed::with_lapsed;
use super::mailboxes::History;
use super::{Command, Commands, request_to_store};

/// A device whose session is not settled.
#[derive(Clone, Copy)]
pub(super) struct Unsettled {
    /// When it first connected.
    made: Instant,
    /// The id of the last command that it had executed by then.
    received: u32,
    /// The last frame before those that the gateway has missed.
    after: u64,
    /// Whether it was sent a command since. That may have been an old one, so it has to get the
    /// later ones as well.
    has_had_command: bool,
    /// Whether it was revoked since, so that no filter of its stored session may remain.
    is_revoked: bool,
}

impl Commands {
    /// Defers the session of a device that connects now, if the gateway may lack frames.
    pub(super) fn defer_if_missed(&self, name: &str, received: u32) {
        let Some(after) = self.site.missed_after() else {
            return;
        };
        let unsettled = Unsettled {
            made: Instant::now(),
            received,
            after,
            has_had_command: false,
            is_revoked: false,
        };
        (lock(&self.unsettled).entry(name.to_owned())).or_insert(unsettled);
        // If the channel is full, a signal is already pending.
        let _ = self.deferred.0.try_send(());
    }

    /// If the session of a device is deferred, the last frame before the missed ones.
    pub(super) fn deferred_after(&self, name: &str) -> Option<u64> {
        lock(&self.unsettled).get(name).map(|one| one.after)
    }

    /// Whether a command has to wait until the session is settled. Without a leader, the device
    /// gets the commands that waited for it before the separation.
    pub(super) fn is_withheld(&self, name: &str, command: &Command) -> bool {
        let after = self.deferred_after(name);
        after.is_some_and(|after| command.position.frame > after || self.site.has_leader())
    }

    pub(super) fn note_offered(&self, name: &str) {
        if let Some(unsettled) = lock(&self.unsettled).get_mut(name) {
            unsettled.has_had_command = true;
        }
    }

    pub(super) fn note_revoked(&self, name: &str) {
        if let Some(unsettled) = lock(&self.unsettled).get_mut(name) {
            unsettled.is_revoked = true;
        }
    }

    /// Settles the deferred sessions whenever the gateway has caught up, until the site stops.
    pub(super) async fn settle_deferred(&self) {
        while self.deferred.1.recv().await.is_ok()
            && let Ok(trip) = self.site.catch_up().await
        {
            // The retained messages are current once MQTT subscribers get the missed frames.
            self.site.await_deliverable(trip.committed).await;
            self.settle_all(&trip).await;
        }
    }

    async fn settle_all(&self, trip: &RoundTrip) {
        let mut all = Vec::from_iter(lock(&self.unsettled).clone());
        all.sort_by_key(|(_, one)| one.made);
        let Some(after) = all.first().map(|(_, one)| one.after) else {
            return;
        };
        let moments: Vec<Instant> = all.iter().map(|(_, one)| one.made).collect();
        let starts = self.site.frames_at(trip, after, &moments).await;
        for (name, _) in all.iter().filter(|(_, one)| !one.is_revoked) {
            self.adopt_unnamed(name).await;
        }
        // The shared scan begins with the first mailbox.
        if !lock(&self.mailboxes).is_empty() {
            self.catch_up().await;
        }
        let mut stores = Vec::new();
        for ((name, _), start) in all.iter().zip(starts) {
            if let Some(request) = self.settle_one(name, start).await {
                stores.push(self.site.append(request).await);
            }
        }
        // A session that is refused here is stored with the device's next command.
        for ticket in stores.into_iter().flatten() {
            drop(ticket.await);
        }
    }

    /// Opens a mailbox for a device that has named no filter, if the missed frames have given it a
    /// session. All of its filters lapse.
    async fn adopt_unnamed(&self, name: &str) {
        let Some(stored) = self.stored_session(name).await else {
            return;
        };
        let mut mailboxes = lock(&self.mailboxes);
        if mailboxes.of(name).is_some() {
            return;
        }
        self.open_among(
            &mut mailboxes,
            name,
            stored.session,
            stored.position,
            Vec::new(),
        );
        if let Some(mailbox) = mailboxes.of(name) {
            mailbox.note_named(&[], Instant::now());
        }
    }

    /// The session of a device in memory, with only the filters that it has named.
    fn own_session(&self, name: &str) -> Option<Session> {
        let mut mailboxes = lock(&self.mailboxes);
        let mailbox = mailboxes.of(name)?;
        Some(Session {
            filters: mailbox.named().cloned().collect(),
            ..mailbox.session
        })
    }

    /// Merges the two sessions of a device whose new filters begin after the frame `start`. Returns
    /// the request that stores the result, unless neither has filters.
    async fn settle_one(&self, name: &str, start: u64) -> Option<AppendRequest> {
        let stored = self.stored_session(name).await;
        let unsettled = *lock(&self.unsettled).get(name)?;
        if let Some(own) = self.own_session(name)
            && start > unsettled.after
            && self.wants_retained(name)
        {
            let filters = &own.filters;
            (self.queue_retained(name, filters, RetainedRequest::All)).await;
        }
        let unsettled = lock(&self.unsettled).remove(name)?;
        let Some(mut own) = self.own_session(name) else {
            return stored.map(|_| request_to_store(name, None));
        };
        let stored = stored.map(|stored| Session {
            place: Some(stored.position),
            ..stored.session
        });
        let known = stored.as_ref().map_or(&[][..], |stored| &stored.filters);
        let new = own.filters.iter().filter(|filter| !known.contains(filter));
        let starts = new.map(|filter| (filter.clone(), start)).collect();
        let kept = if unsettled.is_revoked { &[] } else { known };
        let named = std::mem::take(&mut own.filters);
        own.filters = with_lapsed(kept, &named);

        let mut mailboxes = lock(&self.mailboxes);
        if own.filters.is_empty() {
            mailboxes.close(name);
            return stored.map(|_| request_to_store(name, None));
        }
        match &stored {
            Some(stored) if !unsettled.has_had_command => {
                let session = Session {
                    filters: own.filters,
                    ..stored.clone()
                };
                mailboxes.close(name);
                mailboxes.open(name, session, stored.place?, starts);
                mailboxes.resume(name, unsettled.received, History::Shared);
                let session = &mut mailboxes.of(name)?.session;
                session.done = session.done.max(own.done);
            }
            Some(_) => mailboxes.open(name, own.clone(), own.place?, starts),
            None => mailboxes.open(name, own, LogPosition::start_of(start + 1), Vec::new()),
        }
        let mailbox = mailboxes.of(name)?;
        mailbox.note_named(&named, Instant::now());
        let mut session = mailbox.session.clone();
        session.done = session.done.saturating_sub(mailboxes.pending_skips(name));
        Some(request_to_store(name, Some(session)))
    }
}
