//! Recognises a client that returns under a new client id after its gateway has failed. Does no
//! I/O.
//!
//! ```text
//! before the power cut   nodered-3f2a connects, and its will is "down"
//! after it               nodered-91c4 connects as the same user, and its will is "down"
//! ```
//! The old will would overwrite the status of the new connection, so the new id cancels it. Since
//! many devices may have identical wills, each new id cancels only one, and an id that was known
//! before the failure cancels none.
//!
//! Offsets refer to the topic `_wills`. The same connection may be reported more than once.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use edge_site::heap::slot_bytes;

use crate::codec::packet::{PublishProperties, Will};

/// The memory for one will that is awaited, without its client id.
pub(super) const ENTRY_BYTES: usize =
    slot_bytes::<(Bytes, Awaited)>() + slot_bytes::<(u64, Bytes)>() + slot_bytes::<Bytes>();

/// The clients that were connected to a failed gateway and have not returned. All state is reset
/// once none is left.
#[derive(Default)]
pub(super) struct Returns {
    hasher: RandomState,
    awaited: HashMap<Bytes, Awaited>,
    /// The awaited clients, by the hashes of their wills.
    by_hash: BTreeSet<(u64, Bytes)>,
    /// The ids that are not new, or have cancelled a will.
    known: HashSet<Bytes>,
    /// The clients whose wills were cancelled.
    cancelled: HashMap<Bytes, Awaited>,
}

#[derive(Clone, Copy)]
struct Awaited {
    /// The hash of the client's will and user.
    hash: u64,
    /// Connections from this offset on came after the failure.
    since: i64,
}

/// A will that is not to be sent.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cancelled {
    pub(super) client_id: Bytes,
    /// Whether this cancellation replaces an earlier one, whose client returned under its old id
    /// after all.
    pub(super) replaces_earlier: bool,
}

impl Returns {
    pub(super) fn is_empty(&self) -> bool {
        self.awaited.is_empty()
    }

    pub(super) fn is_awaited(&self, client_id: &Bytes) -> bool {
        self.awaited.contains_key(client_id)
    }

    /// Records that a client with this will was connected when its gateway failed, which was before
    /// `since`.
    pub(super) fn expect(&mut self, client_id: &Bytes, will: &Will, since: i64) {
        let hash = self.hash(will);
        if let Some(old) = self
            .awaited
            .insert(client_id.clone(), Awaited { hash, since })
        {
            self.by_hash.remove(&(old.hash, client_id.clone()));
        }
        self.by_hash.insert((hash, client_id.clone()));
        self.known.insert(client_id.clone());
    }

    /// Marks an id as not new, so that it cannot cancel a will.
    pub(super) fn note_known(&mut self, client_id: &Bytes) {
        if !self.is_empty() {
            self.known.insert(client_id.clone());
        }
    }

    /// Forgets a client that is back, or whose will is sent.
    pub(super) fn forget(&mut self, client_id: &Bytes) {
        let Some(Awaited { hash, .. }) = self.awaited.remove(client_id) else {
            return;
        };
        self.by_hash.remove(&(hash, client_id.clone()));
        if self.is_empty() {
            *self = Returns::default();
        }
    }

    /// Handles a client setting or clearing its will at `offset`. Returns the old will that this
    /// cancels, if any.
    pub(super) fn handle_will(
        &mut self,
        client_id: &Bytes,
        will: Option<&Will>,
        offset: i64,
    ) -> Option<Cancelled> {
        let is_later = |one: &Awaited| offset >= one.since;
        if self.awaited.get(client_id).is_some_and(is_later) {
            self.forget(client_id);
        }
        let replaces_earlier = self.cancelled.get(client_id).is_some_and(is_later);
        if self.is_empty() || self.known.contains(client_id) && !replaces_earlier {
            return None;
        }
        let hash = self.hash(will?);
        let equal = self.by_hash.range((hash, Bytes::new())..);
        let equal = equal.take_while(|(other, _)| *other == hash);
        let (old_id, old) = equal
            .filter_map(|(_, id)| Some((id.clone(), *self.awaited.get(id)?)))
            .find(|(_, one)| is_later(one))?;
        self.known.insert(client_id.clone());
        self.cancelled.remove(client_id);
        self.cancelled.insert(old_id.clone(), old);
        self.forget(&old_id);
        Some(Cancelled {
            client_id: old_id,
            replaces_earlier,
        })
    }

    /// Hashes a will and its user. The key is secret, so no client can craft a collision.
    fn hash(&self, will: &Will) -> u64 {
        let (publish, none) = (&will.publish, PublishProperties::default());
        let user = will.owner.as_ref().map_or("", |owner| owner.as_str());
        let properties = publish.properties.as_deref().unwrap_or(&none);
        let flags = (publish.qos as u8, publish.retain, will.delay_s);
        let message = (&publish.topic, &publish.payload, properties);
        self.hasher.hash_one((user, flags, message))
    }
}

#[cfg(test)]
mod tests {
    use door::accounts::Identity;

    use super::*;
    use crate::codec::packet::Publish;

    fn will(user: &str, payload: &'static str) -> Will {
        Will {
            delay_s: 0,
            heard_ms: None,
            owner: Identity::parse(&format!("password:{user}")),
            publish: Publish {
                topic: "state".into(),
                payload: payload.into(),
                ..Publish::default()
            },
        }
    }

    /// These clients of anna are awaited from offset 10 on.
    fn awaiting(clients: &[&'static str]) -> Returns {
        let mut returns = Returns::default();
        for client in clients {
            returns.expect(&Bytes::from(*client), &will("anna", "down"), 10);
        }
        returns
    }

    fn connect(returns: &mut Returns, client: &'static str, offset: i64) -> Option<Cancelled> {
        returns.handle_will(&client.into(), Some(&will("anna", "down")), offset)
    }

    #[test]
    fn a_new_id_cancels_one_will_however_often_it_connects() {
        let mut returns = awaiting(&["a", "b"]);
        assert_eq!(connect(&mut returns, "x", 10).unwrap().client_id, "a");
        assert_eq!(connect(&mut returns, "x", 11), None);
        assert_eq!(connect(&mut returns, "y", 12).unwrap().client_id, "b");
        assert!(returns.is_empty() && returns.known.is_empty());
    }

    #[test]
    fn an_old_id_an_earlier_connection_and_another_will_cancel_nothing() {
        let mut returns = awaiting(&["a", "b"]);
        assert_eq!(connect(&mut returns, "b", 10), None);
        assert_eq!(connect(&mut returns, "b", 11), None);
        assert_eq!(connect(&mut returns, "x", 9), None);
        for other in [will("bert", "down"), will("anna", "off")] {
            assert_eq!(returns.handle_will(&"y".into(), Some(&other), 12), None);
        }
        assert!(returns.is_awaited(&"a".into()));
    }

    #[test]
    fn a_cancellation_moves_to_an_equal_will_if_the_old_id_returns() {
        let mut returns = awaiting(&["a", "b", "c"]);
        assert!(!connect(&mut returns, "x", 10).unwrap().replaces_earlier);
        assert_eq!(connect(&mut returns, "a", 5), None, "its old record");
        let second = connect(&mut returns, "a", 11).unwrap();
        assert!(second.client_id == "b" && second.replaces_earlier);
        assert_eq!(connect(&mut returns, "a", 12), None);
    }
}
