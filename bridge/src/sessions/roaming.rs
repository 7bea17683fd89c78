//! Sessions that come from other gateways of the site, and go there.
//!
//! One gateway has each session (`edge_site::state`), and only its words about it count. `roaming`
//! at the top decides when one moves; here it is taken out of the log, or given up.

use std::collections::HashSet;

use bytes::Bytes;
use edge_site::state::{ClientChange, ClientSession};
use edge_site::{AckLevel, AppendRequest, Change, Refused};
use smol::channel::bounded;

use super::{Sessions, Taken, text};
use crate::codec::packet::Will;
use crate::groups::is_group;
use crate::lock::lock;

/// A place that no session has in the log: the next note says the true one.
pub(super) const NOT_AS_IN_THE_LOG: u64 = 0;

/// The place of a session in the site.
pub(crate) struct Whereabouts {
    /// Store id of the gateway that has it; 0 = nobody has.
    pub(crate) gateway: u64,
    /// Seconds that it is kept without its client.
    pub(crate) expiry_s: u32,
    /// Its client is at no gateway.
    pub(crate) is_away: bool,
}

/// Sessions that one append moves.
const MOVED_AT_ONCE: usize = 500;

impl Sessions {
    /// Whether the site was founded: other gateways may have sessions, too.
    pub(crate) fn are_shared(&self) -> bool {
        !self.site.members().list.is_empty()
    }

    /// The name of this gateway where the log says who has a session.
    pub(super) fn own_name(&self) -> u64 {
        match self.are_shared() {
            true => self.site.store_id(),
            false => 0,
        }
    }

    /// Whether this gateway has the session of a client.
    pub(crate) fn knows(&self, client_id: &Bytes) -> bool {
        lock(&self.known).contains_key(client_id)
    }

    /// The place of a client's session in the site, by the log; `None` = there is none.
    pub(crate) async fn whereabouts(&self, client_id: &Bytes) -> Option<Whereabouts> {
        let client = text(client_id);
        let asked = self.site.ask(move |state| {
            let session = state.clients.get(&client)?;
            Some(Whereabouts {
                gateway: session.gateway,
                expiry_s: session.expiry_s,
                is_away: session.away_since.is_some(),
            })
        });
        asked.await.ok().flatten()
    }

    /// Says something about sessions, and waits until the log has it. With nothing to say, all that
    /// was said before is there.
    pub(crate) async fn say(&self, words: Vec<(String, Vec<ClientChange>)>) -> Result<(), Refused> {
        let mut request = AppendRequest::records(Vec::new(), AckLevel::Disk);
        request.in_log = true;
        let words = words.into_iter();
        let changes = words.map(|(client, changes)| Change::client_in_order(&client, changes));
        request.changes = changes.collect();
        self.site.append(request).await?.await.map(drop)
    }

    /// Asks another gateway for a session; says whether it was given. Dropped midway, it may be
    /// given all the same.
    pub(crate) async fn ask_for(&self, client_id: &Bytes, ends: bool) -> bool {
        let (tell, told) = bounded(1);
        lock(&self.awaited).insert(client_id.clone(), tell);
        let wanted = vec![(text(client_id), vec![ClientChange::Wanted { ends }])];
        self.say(wanted).await.is_ok() && told.recv().await.is_ok()
    }

    /// The session that somebody asked for has come, or never will.
    pub(crate) fn tell_awaited(&self, client_id: &Bytes) {
        let awaited = lock(&self.awaited).remove(client_id);
        // Full, it was told already.
        awaited.into_iter().for_each(|tell| _ = tell.try_send(()));
    }

    /// Takes sessions as the log has them; their clients are away, or about to come.
    pub(crate) async fn bring(&self, clients: Vec<String>) {
        let found = self.site.ask(move |state| {
            let found = clients.into_iter().filter_map(|client| {
                let session = state.clients.get(&client)?;
                let mark = state.clients.mark_of(session.gateway);
                let since = session.away_since;
                let away_ms = since.map_or(0, |index| state.ages.ran_since_ms(index));
                let place = Some(session.place.unwrap_or(mark));
                let session = ClientSession {
                    place,
                    ..session.clone()
                };
                Some((client, session, away_ms))
            });
            found.collect::<Vec<_>>()
        });
        for (client, session, away_ms) in found.await.unwrap_or_default() {
            let client_id = Bytes::from(client);
            if session.expiry_s > 0 && !self.knows(&client_id) {
                self.restore(client_id, &session, away_ms, 0);
            }
        }
    }

    /// Gives a session up for another gateway: how far its client is, and its will. `None` = it is
    /// still in use.
    pub(crate) fn give_up(&self, client_id: &Bytes) -> Option<(u64, Option<Will>)> {
        // Asked first: what the dispatcher is done with by now is in the mailbox.
        let mark = self.subscriptions.next_frame();
        match self.take(client_id) {
            Taken::InUse => None,
            // It was not kept: its client has what it got.
            Taken::Nothing => Some((mark, None)),
            Taken::Waiting(mailbox, mut session) => {
                let first = mailbox.first_frame();
                self.release(&mailbox, &session);
                let place = first.map_or(mark, |first| first.min(mark));
                Some((place, session.take_will()))
            }
        }
    }

    /// Another gateway has the session: this one forgets it, if its client is away.
    pub(crate) fn forget(&self, client_id: &Bytes) {
        if let Taken::Waiting(mailbox, session) = self.take(client_id) {
            self.release(&mailbox, &session);
        }
    }

    /// Another gateway took a session by mistake: its client has been here all the time.
    pub(crate) async fn reclaim(&self, client_id: &Bytes) {
        let found = self.whereabouts(client_id).await;
        let expiry_s = found.map_or(0, |found| found.expiry_s);
        if let Some(known) = lock(&self.known).get_mut(client_id) {
            known.place = Some(NOT_AS_IN_THE_LOG);
        }
        let here = ClientChange::Kept(expiry_s);
        self.site.note_client(&text(client_id), here);
    }

    /// Takes over what a gateway has that is gone; 0 = what nobody has. Sessions that were not kept
    /// end. Gives back the clients that did not come back elsewhere meanwhile.
    pub(crate) async fn adopt_from(&self, gone: u64) -> HashSet<String> {
        let words = self.adoptions(gone).await;
        let clients: Vec<String> = words.iter().map(|(client, _)| client.clone()).collect();
        for some in words.chunks(MOVED_AT_ONCE) {
            if self.say(some.to_vec()).await.is_err() {
                return HashSet::new();
            }
        }
        let own = self.site.store_id();
        let ours = self.site.ask(move |state| {
            let is_ours = |client: &String| {
                let session = state.clients.get(client);
                session.is_none_or(|session| session.gateway == own)
            };
            clients.into_iter().filter(is_ours).collect::<HashSet<_>>()
        });
        let ours = ours.await.unwrap_or_default();
        let clients: Vec<String> = ours.iter().cloned().collect();
        for some in clients.chunks(MOVED_AT_ONCE) {
            self.bring(some.to_vec()).await;
        }
        ours
    }

    /// The words that move the sessions of a gateway that is gone.
    async fn adoptions(&self, gone: u64) -> Vec<(String, Vec<ClientChange>)> {
        let kept_ms = u64::from(self.expiry_s_max) * 1000;
        let found = self.site.ask(move |state| {
            let mark = state.clients.mark_of(gone);
            let theirs = state.clients.iter().filter(|(_, one)| one.gateway == gone);
            // Nobody has to have a group, as long as a client of it may come back.
            let theirs = theirs.filter(|(client, one)| {
                let since = one.away_since.unwrap_or(state.applied_index);
                gone != 0 || !is_group(client) || state.ages.ran_since_ms(since) > kept_ms
            });
            let words = theirs.map(|(client, one)| {
                let place = one.place.unwrap_or(mark);
                let changes = adoption(gone, place, one.expiry_s, is_group(client));
                (client.to_owned(), changes)
            });
            words.collect()
        });
        found.await.unwrap_or_default()
    }

    /// The will of a client whose gateway is gone, if it is due now. Else its session has it.
    pub(crate) fn keep_will(&self, client_id: &Bytes, will: Will) -> Option<Will> {
        let mut known = lock(&self.known);
        let away = known.get_mut(client_id).and_then(|one| one.away.as_mut());
        match away {
            Some(away) if will.delay_s > 0 => {
                away.session.set_will(Some(will));
                away.charge();
                None
            }
            _ => Some(will),
        }
    }
}

/// The words that move one session. A group waits for the first gateway with a client of it; one
/// that nobody came for in all the time that a session is kept is over.
fn adoption(from: u64, place: u64, expiry_s: u32, is_group: bool) -> Vec<ClientChange> {
    let adopted = ClientChange::Adopted { from };
    match is_group {
        true if from != 0 => vec![adopted, ClientChange::HandedOver { to: 0, place }],
        _ if expiry_s == 0 || is_group => vec![adopted, ClientChange::Ended],
        _ => vec![adopted],
    }
}
