//! Decides whether a retained will is outdated by the birth of another client. Does no I/O.
//!
//! A *birth* is a retained message that a client publishes to the topic of its own will.
//!
//! ```text
//! nodered-3f2a   online ─── last heard                       its will is due: left out
//! nodered-91c4                          connects ─ online ─────────────────────▶
//! ```
//! A will is outdated if the topic's retained message is the birth of another client of the same
//! user, which has connected since the will's connection was last heard and is still connected. All
//! other wills are sent, because devices can share a user and a will topic.
//!
//! Times are milliseconds since this gateway started. There is one entry for each connected client
//! of the site that has a will. It holds only hashes, whose key is secret.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

use edge_site::heap::tree_bytes;

use crate::codec::packet::Will;

/// The connected clients that have a will, and their births.
#[derive(Default)]
pub(super) struct Births {
    hasher: RandomState,
    /// The connections by client id.
    connected: BTreeMap<u64, Connected>,
    /// The topics whose retained message is a birth, each with the id of its client.
    topics: BTreeMap<u64, u64>,
}

struct Connected {
    source: Source,
    since_ms: i64,
    user: u64,
    /// The topic and the payload of its will.
    topic: u64,
    payload: u64,
    has_had_birth: bool,
}

/// How this gateway knows of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// It serves the connection, which uses the mailbox with this id.
    Local(u64),
    /// The log has its will. The log lags behind, so it never overrides a local connection.
    Log,
}

/// A retained will that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Due<'a> {
    pub(super) client_id: &'a [u8],
    pub(super) user: &'a str,
    pub(super) topic: &'a [u8],
    /// When its connection was last heard.
    pub(super) heard_ms: i64,
}

/// The user of a will in its stored form.
pub(super) fn user_of(will: &Will) -> &str {
    will.owner.as_ref().map_or("", |owner| owner.as_str())
}

impl Births {
    /// Handles a new connection, which replaces any earlier one of its client.
    pub(super) fn handle_connect(
        &mut self,
        client_id: &[u8],
        will: Option<&Will>,
        source: Source,
        since_ms: i64,
    ) {
        let client = self.hash(client_id);
        let is_local = |one: &Connected| one.source != Source::Log;
        if source == Source::Log && self.connected.get(&client).is_some_and(is_local) {
            return;
        }
        self.remove(client);
        let Some(will) = will else { return };
        let connected = Connected {
            source,
            since_ms,
            user: self.hash(user_of(will).as_bytes()),
            topic: self.hash(&will.publish.topic),
            payload: self.hash(&will.publish.payload),
            has_had_birth: false,
        };
        self.connected.insert(client, connected);
    }

    /// Handles the end of the connection that is known from `source`.
    pub(super) fn handle_end(&mut self, client_id: &[u8], source: Source) {
        let client = self.hash(client_id);
        if self.connected.get(&client).map(|one| one.source) == Some(source) {
            self.remove(client);
        }
    }

    /// Handles a topic's new retained message. Returns whether it is a connection's first birth.
    pub(super) fn handle_retained(&mut self, sender: &[u8], topic: &[u8], payload: &[u8]) -> bool {
        if self.connected.is_empty() {
            return false;
        }
        let (client, topic) = (self.hash(sender), self.hash(topic));
        // The will of an earlier connection of the same client is no birth.
        let is_birth = |one: &&mut Connected| {
            one.topic == topic && one.payload != self.hasher.hash_one(payload)
        };
        let Some(connected) = self.connected.get_mut(&client).filter(is_birth) else {
            self.topics.remove(&topic);
            return false;
        };
        self.topics.insert(topic, client);
        !std::mem::replace(&mut connected.has_had_birth, true)
    }

    pub(super) fn is_outdated(&self, due: Due) -> bool {
        let Some(client) = self.topics.get(&self.hash(due.topic)) else {
            return false;
        };
        let is_successor = |one: &Connected| {
            one.user == self.hash(due.user.as_bytes()) && one.since_ms >= due.heard_ms
        };
        *client != self.hash(due.client_id) && self.connected.get(client).is_some_and(is_successor)
    }

    pub(super) fn held_bytes(&self) -> usize {
        // Each connection has at most one birth.
        let count = self.connected.len();
        tree_bytes::<(u64, Connected)>(count) + tree_bytes::<(u64, u64)>(count)
    }

    fn remove(&mut self, client: u64) {
        if let Some(connected) = self.connected.remove(&client)
            && self.topics.get(&connected.topic) == Some(&client)
        {
            self.topics.remove(&connected.topic);
        }
    }

    fn hash(&self, bytes: &[u8]) -> u64 {
        self.hasher.hash_one(bytes)
    }
}

#[cfg(test)]
mod tests {
    use door::accounts::Identity;

    use super::*;
    use crate::codec::packet::Publish;

    const OLD: Due = Due {
        client_id: b"old",
        user: "password:anna",
        topic: b"state",
        heard_ms: 10,
    };

    fn connect(births: &mut Births, source: Source, since_ms: i64) {
        let will = Will {
            delay_s: 0,
            heard_ms: None,
            owner: Identity::parse(OLD.user),
            publish: Publish {
                topic: "state".into(),
                payload: "down".into(),
                ..Publish::default()
            },
        };
        births.handle_connect(b"new", Some(&will), source, since_ms);
    }

    fn announced(source: Source) -> Births {
        let mut births = Births::default();
        connect(&mut births, source, 20);
        assert!(!births.is_outdated(OLD));
        assert!(births.handle_retained(b"new", b"state", b"up"));
        assert!(!births.handle_retained(b"new", b"state", b"up"));
        assert!(births.is_outdated(OLD));
        births
    }

    #[test]
    fn a_birth_outdates_only_earlier_wills_of_other_clients_of_its_user() {
        let births = announced(Source::Log);
        let others = [
            Due {
                heard_ms: 21,
                ..OLD
            },
            Due {
                user: "password:bert",
                ..OLD
            },
            Due {
                topic: b"other",
                ..OLD
            },
            Due {
                client_id: b"new",
                ..OLD
            },
        ];
        for due in others {
            assert!(!births.is_outdated(due), "{due:?}");
        }
    }

    #[test]
    fn a_birth_counts_until_it_is_overwritten_or_its_connection_ends() {
        let changes: [fn(&mut Births); 4] = [
            |births| _ = births.handle_retained(b"third", b"state", b"up"),
            |births| _ = births.handle_retained(b"new", b"state", b"down"),
            |births| births.handle_end(b"new", Source::Log),
            |births| connect(births, Source::Local(1), 30),
        ];
        for change in changes {
            let mut births = announced(Source::Log);
            change(&mut births);
            assert!(!births.is_outdated(OLD) && births.topics.is_empty());
        }
    }

    #[test]
    fn only_its_own_end_removes_a_local_connection() {
        let mut births = announced(Source::Local(2));
        connect(&mut births, Source::Log, 5);
        births.handle_end(b"new", Source::Log);
        births.handle_end(b"new", Source::Local(1));
        assert!(births.is_outdated(OLD));
        births.handle_end(b"new", Source::Local(2));
        assert_eq!(births.held_bytes(), 0);
    }
}
