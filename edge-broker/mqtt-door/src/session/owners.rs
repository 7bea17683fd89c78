//! The users that persistent sessions belong to.
//!
//! MQTT identifies a session by its client id alone, so one user's client can take over another
//! user's session. The site's state therefore records the owner of each session. This lets the
//! ledger count the first user's losses under their own cause, `mqtt.bind_sessions_to_users` refuse
//! the second user, and a shared subscription know what its offline members may read.

use bytes::Bytes;
use door::accounts::Identity;
use edge_site::state::ClientChange;

use super::{END_TIMEOUT, SessionStore, string};

impl SessionStore {
    /// Looks up the owner of a client id's session. `will_be_kept` is whether the connecting
    /// client requests a persistent session.
    pub(crate) async fn owner_of(&self, client_id: &Bytes, will_be_kept: bool) -> Option<Identity> {
        if !will_be_kept && !self.knows(client_id) && !self.site.is_founded() {
            return None;
        }
        let client = string(client_id);
        let query = self.site.ask(move |state| {
            state.clients.get(&client).filter(|one| one.expiry_s > 0)?;
            Identity::parse(state.clients.owner_of(&client)?)
        });
        query.await.unwrap_or_default()
    }

    /// Records `who` as the owner of a persistent session. If that binds the session to a new user
    /// (`binds`), this waits for the owner to be stored before the client is accepted.
    pub(crate) async fn note_owner(&self, client_id: &Bytes, who: &Identity, binds: bool) {
        self.note(client_id, ClientChange::Owner(who.as_str().to_owned()));
        if binds && who.user().is_some() {
            // After a timeout, the change is still stored once the log accepts writes again.
            let _ = base::within(END_TIMEOUT, self.commit_changes(Vec::new())).await;
        }
    }

    /// The persistent sessions of the whole site that have subscribed to a filter, with their
    /// owners where those are known. `None` if the site stops.
    pub(crate) async fn subscribers_of(
        &self,
        filter: &Bytes,
    ) -> Option<Vec<(String, Option<Identity>)>> {
        let filter = string(filter);
        let query = self.site.ask(move |state| {
            let all = state.clients.iter().filter(|(_, one)| one.expiry_s > 0);
            let subscribers = all.filter(|(_, one)| one.subscriptions.contains_key(&filter));
            let owner = |client: &str| state.clients.owner_of(client).and_then(Identity::parse);
            subscribers
                .map(|(client, _)| (client.to_owned(), owner(client)))
                .collect()
        });
        query.await.ok()
    }
}
