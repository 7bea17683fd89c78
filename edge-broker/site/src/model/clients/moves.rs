//! Moves MQTT sessions between the gateways of a site. Each session belongs to one gateway, and
//! only that gateway may change its contents.
//!
//! ```text
//! frame 812   A: Kept              A has the session of press-7
//!       940   B: Wanted            press-7 came to B: A closes its connection, and finishes
//!       941   A: HandedOver to B   with the exact position: B continues from there
//!       990   A: Left              too late, A no longer owns it: nothing changes
//! ```
//! If A is unreachable, B writes `Kept` immediately and continues from the position that A last
//! recorded. The log orders all changes, so two gateways cannot keep disconnecting a client in
//! turn.

use std::collections::BTreeMap;

use super::{ClientChange, Clients};

/// Something that happened to a session, for a gateway that has or had it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionMove {
    /// The session's client is at another gateway, which wants it.
    Wanted {
        /// Store id of that gateway.
        by: u64,
        /// Whether the client wants a new session, so that this one ends.
        ends: bool,
    },
    /// The client resumed the session at another gateway.
    Taken,
    /// Another gateway adopted the session, because this one was unreachable for a long time.
    Adopted,
    /// The session was given to this gateway.
    Given,
}

/// A session's move together with its client, addressed to one gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveNotice {
    /// Store id of the gateway.
    pub(crate) gateway: u64,
    pub(crate) client: String,
    pub(crate) what: SessionMove,
}

impl Clients {
    /// Applies those changes from the frame at `index` that the gateway `by` is allowed to make.
    /// Returns the notifications for other gateways.
    pub(crate) fn change_by(
        &mut self,
        by: u64,
        client: &str,
        changes: Vec<ClientChange>,
        index: u64,
    ) -> Vec<MoveNotice> {
        let mut notices = Vec::new();
        for change in changes {
            let holder = self.by_id.get(client).map(|session| session.gateway);
            if matches!(change, ClientChange::Adopted { from } if holder != Some(from)) {
                // The client has reconnected in the meantime, so the remaining changes are
                // obsolete.
                break;
            }
            let what = self.apply_move(by, client, &change, index);
            notices.extend(what.map(|(gateway, what)| MoveNotice {
                gateway,
                client: client.to_owned(),
                what,
            }));
            if self.may_change(by, client, &change) {
                let is_connect = matches!(change, ClientChange::Kept(_));
                self.change(client, vec![change], index);
                let session = self.by_id.get_mut(client).filter(|_| is_connect);
                session.into_iter().for_each(|one| one.gateway = by);
            }
        }
        notices
    }

    /// Whether the gateway `by` may make this change, because it has the session or is creating it.
    fn may_change(&self, by: u64, client: &str, change: &ClientChange) -> bool {
        match self.by_id.get(client) {
            Some(session) => [0, by].contains(&session.gateway),
            // Late changes to an ended session must not create a new one.
            None => by == 0 || matches!(change, ClientChange::Kept(_)),
        }
    }

    /// Moves the session if the change requires it. Returns the gateway to notify and the event.
    fn apply_move(
        &mut self,
        by: u64,
        client: &str,
        change: &ClientChange,
        index: u64,
    ) -> Option<(u64, SessionMove)> {
        let holder = self.by_id.get(client).map(|session| session.gateway);
        match *change {
            ClientChange::Kept(_) => self.take(by, client, SessionMove::Taken),
            ClientChange::Adopted { .. } => {
                let session = self.by_id.get_mut(client)?;
                session.away_since.get_or_insert(index);
                self.take(by, client, SessionMove::Adopted)
            }
            ClientChange::Wanted { ends } => {
                let holder = holder.filter(|holder| ![0, by].contains(holder))?;
                Some((holder, SessionMove::Wanted { by, ends }))
            }
            // This also applies if the session has ended, because the client waits for the
            // handover.
            ClientChange::HandedOver { to, place } if holder.is_none_or(|holder| holder == by) => {
                if let Some(session) = self.by_id.get_mut(client) {
                    (session.gateway, session.place) = (to, Some(place));
                    // The client is connected to the receiving gateway, if there is one.
                    session.away_since = (to == 0).then_some(index);
                }
                (to != 0).then_some((to, SessionMove::Given))
            }
            _ => None,
        }
    }

    /// Moves a session to the gateway `by`. A session without its own position continues from the
    /// previous gateway's mark.
    fn take(&mut self, by: u64, client: &str, what: SessionMove) -> Option<(u64, SessionMove)> {
        let holder = self.by_id.get(client)?.gateway;
        if holder == by {
            return None;
        }
        let mark = self.mark_of(holder);
        let session = self.by_id.get_mut(client)?;
        session.gateway = by;
        if session.expiry_s > 0 {
            session.place.get_or_insert(mark);
        }
        (holder != 0).then_some((holder, what))
    }

    /// Transfers the sessions and the mark of a site's only gateway to its new id.
    pub(crate) fn rename_gateway(&mut self, from: u64, to: u64) {
        let mark = self.mark_of(from);
        self.marks.remove(&from);
        self.marks.insert(to, mark);
        let sessions = self.by_id.values_mut();
        let sessions = sessions.filter(|session| session.gateway == from);
        sessions.for_each(|session| session.gateway = to);
    }

    /// Releases the sessions of a gateway that leaves the site, so that they belong to no gateway.
    pub(crate) fn release_gateway(&mut self, gateway: u64) {
        let mark = self.mark_of(gateway);
        self.marks.remove(&gateway);
        for session in self.by_id.values_mut() {
            if session.gateway == gateway {
                session.gateway = 0;
                session.place.get_or_insert(mark);
            }
        }
    }

    /// The extra data that is stored for a site: each session's gateway, in order of client id, and
    /// the gateways' marks.
    pub(crate) fn gateways(&self) -> (Vec<u64>, &BTreeMap<u64, u64>) {
        let gateways = self.by_id.values().map(|session| session.gateway);
        (gateways.collect(), &self.marks)
    }

    /// Restores the data that `gateways` returned.
    pub(crate) fn set_gateways(&mut self, gateways: Vec<u64>, marks: BTreeMap<u64, u64>) {
        self.marks = marks;
        for (session, gateway) in self.by_id.values_mut().zip(gateways) {
            session.gateway = gateway;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: u64 = 1;
    const B: u64 = 2;

    fn clients(by: u64) -> Clients {
        let mut clients = Clients::default();
        let news = clients.change_by(by, "hmi", vec![ClientChange::Kept(60)], 5);
        assert_eq!(news, []);
        clients
    }

    fn said(clients: &mut Clients, by: u64, change: ClientChange) -> Vec<(u64, SessionMove)> {
        let news = clients.change_by(by, "hmi", vec![change], 9);
        news.into_iter()
            .map(|one| (one.gateway, one.what))
            .collect()
    }

    fn place(clients: &Clients) -> (u64, Option<u64>) {
        let session = clients.get("hmi").unwrap();
        (session.gateway, session.place)
    }

    #[test]
    fn a_session_that_is_handed_over_brings_its_exact_place() {
        let mut clients = clients(A);
        let ends = false;
        let wanted = said(&mut clients, B, ClientChange::Wanted { ends });
        assert_eq!(wanted, [(A, SessionMove::Wanted { by: B, ends })]);
        let given = said(
            &mut clients,
            A,
            ClientChange::HandedOver { to: B, place: 8 },
        );
        assert_eq!(given, [(B, SessionMove::Given)]);
        assert_eq!(place(&clients), (B, Some(8)));
        // A late `Left` from the old gateway is ignored, or the client would appear to be offline.
        said(&mut clients, A, ClientChange::Left);
        said(&mut clients, A, ClientChange::Ended);
        assert_eq!(clients.get("hmi").unwrap().away_since, None);
    }

    /// A gateway's mark says nothing about what the clients of other gateways have received.
    #[test]
    fn a_mark_applies_only_to_the_sessions_of_its_gateway() {
        let mut clients = clients(A);
        clients.looked(A, 7, Vec::new());
        clients.looked(B, 100, vec![("hmi".into(), Some(99))]);
        assert_eq!((place(&clients), clients.mark_of(A)), ((A, None), 7));
        assert_eq!(
            said(&mut clients, B, ClientChange::Kept(60)),
            [(A, SessionMove::Taken)]
        );
        assert_eq!(place(&clients), (B, Some(7)));
        clients.looked(A, 50, vec![("hmi".into(), None)]);
        assert_eq!(place(&clients), (B, Some(7)));
    }

    #[test]
    fn a_session_is_adopted_from_the_gateway_that_is_gone_and_no_other() {
        let mut clients = clients(A);
        assert_eq!(said(&mut clients, 3, ClientChange::Adopted { from: B }), []);
        let adopted = said(&mut clients, 3, ClientChange::Adopted { from: A });
        assert_eq!(
            (adopted, place(&clients).0),
            (vec![(A, SessionMove::Adopted)], 3)
        );
    }

    /// An adoption, and the changes that follow it, do not apply if the client has reconnected
    /// since.
    #[test]
    fn a_reconnect_cancels_a_pending_adoption() {
        let mut clients = clients(A);
        said(&mut clients, B, ClientChange::Kept(60));
        let changes = vec![ClientChange::Adopted { from: A }, ClientChange::Ended];
        assert_eq!(clients.change_by(B, "hmi", changes, 9), []);
        assert_eq!(place(&clients).0, B);
    }

    #[test]
    fn a_departing_gateway_releases_its_sessions() {
        let mut clients = clients(0);
        clients.looked(0, 7, Vec::new());
        clients.rename_gateway(0, A);
        assert_eq!((place(&clients), clients.mark_of(A)), ((A, None), 7));
        let (gateways, marks) = clients.gateways();
        let stored = (gateways, marks.clone());
        clients.release_gateway(A);
        assert_eq!(place(&clients), (0, Some(7)));
        clients.set_gateways(stored.0, stored.1);
        assert_eq!(place(&clients).0, A);
    }
}
