//! Brings the stored session of a returning device in line with the commands that it has executed.

use base::lock;
use edge_site::state::Session;
use edge_site::{LogPosition, Refused};

use super::mailboxes::History;
use super::{Commands, MailboxState, client};

/// The session of a device as the log has it.
pub(super) struct StoredSession {
    pub(super) session: Session,
    /// The first position at which a command may wait.
    pub(super) position: LogPosition,
    gateway: u64,
    jumped_at: Option<u64>,
}

impl Commands {
    /// Skips the waiting commands that a device has already executed. `received` is the id of its
    /// last one.
    pub(super) async fn resume(&self, name: &str, received: u32) -> Result<(), Refused> {
        let mut history = self.take_over_session(name).await;
        if history == History::Shared
            && let Some(after) = self.deferred_after(name)
        {
            history = History::Missed(after);
        }
        let ahead = lock(&self.mailboxes).resume(name, received, history);
        if history == History::Alone && ahead > 1 {
            log::warn!(
                "device {name} has run {ahead} commands that this log does not record, as when an \
                 older copy of the data folder is put back; it gets all commands that wait for it"
            );
        }
        match history {
            History::Alone if ahead > 0 => Box::pin(self.settle(name)).await,
            // The record of the jump has to go before the device gets a command from after it.
            History::Jumped(_) => Box::pin(self.settle(name)).await,
            History::Alone | History::Shared | History::Missed(_) => Ok(()),
        }
    }

    /// Takes over the session of a device that has executed commands at another gateway.
    pub(super) async fn take_over_session(&self, name: &str) -> History {
        let Some(stored) = self.stored_session(name).await else {
            return History::Shared;
        };
        let is_ours = stored.gateway == 0 || stored.gateway == self.site.store_id();
        if !is_ours {
            let session = Session {
                place: Some(stored.position),
                ..stored.session
            };
            // From here on, this gateway owns the session.
            if self.store(name, Some(session.clone())).await.is_ok() {
                // The device is compared with this session afresh.
                if let Some(mailbox) = lock(&self.mailboxes).of(name) {
                    mailbox.note_settled();
                }
                self.open_mailbox(name, session, stored.position, Vec::new());
            }
        }
        match stored.jumped_at {
            Some(last_frame) => History::Jumped(last_frame),
            None if is_ours && self.site.members().list.len() <= 1 => History::Alone,
            None => History::Shared,
        }
    }

    /// Reads the session of a device from the log.
    pub(super) async fn stored_session(&self, name: &str) -> Option<StoredSession> {
        let client = client(name);
        let found = self.site.ask(move |state| {
            let mut all = state.sessions.iter();
            let (_, session, position) = all.find(|(id, ..)| *id == client)?;
            Some(StoredSession {
                session: session.clone(),
                position,
                gateway: state.sessions.gateway_of(&client),
                jumped_at: state.sessions.jumped_at(&client),
            })
        });
        found.await.ok().flatten()
    }

    /// Finishes skipping, and stores the session. Otherwise the device would seem to be ahead again
    /// after the next start, and a command that came in between would be skipped.
    async fn settle(&self, name: &str) -> Result<(), Refused> {
        if self.has_skips(name) {
            self.catch_up().await;
        }
        while self.has_skips(name)
            && let MailboxState::Behind(refill) = self.mailbox_state(name)
        {
            self.refill_from_log(name, refill).await;
        }
        let Some((session, first)) = lock(&self.mailboxes).known(name) else {
            return Ok(());
        };
        let session = Session {
            place: Some(first),
            ..session
        };
        self.store(name, Some(session)).await?;
        if let Some(mailbox) = lock(&self.mailboxes).of(name) {
            mailbox.note_settled();
        }
        Ok(())
    }

    pub(super) fn has_skips(&self, name: &str) -> bool {
        let mut mailboxes = lock(&self.mailboxes);
        mailboxes.of(name).is_some_and(|one| one.has_skips())
    }
}
