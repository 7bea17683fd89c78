//! Decides what a retained will does to the birth of another client. Does no I/O.
//!
//! A *birth* is a retained message that a client publishes to the topic of its own retained will.
//!
//! ```text
//! nodered-3f2a   connects ─ online ─── last heard                       its will is due
//! nodered-91c4                                       connects ─ online ─────────────────▶
//! ```
//! If the topic's value is the birth of a connected client of the same user, then:
//!
//! - A will that equals that client's own is left out, if that client connected later than the dead
//!   one. It does not matter when the dead one was last heard, because a kernel can retransmit an
//!   old packet after its program has connected again.
//! - Any other will is sent, because machines can share a user and a topic. The birth is then
//!   repeated, if that client connected after the dead one was last heard.
//!
//! Times are milliseconds since this gateway started. There is one entry for each connected client
//! of the site that has a retained will. Only those of this gateway hold more than hashes.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use door::accounts::Identity;
use edge_site::heap::{block_bytes, tree_bytes};

use crate::codec::packet::{Publish, QoS, Will};
use crate::digest::Digest;

/// A larger birth is not kept, and so is not repeated.
const BIRTH_BYTES_MAX: usize = 16 << 10;

/// The connected clients that have a retained will, and their births.
#[derive(Default)]
pub(crate) struct Births {
    hasher: RandomState,
    /// The connections by client id.
    connected: BTreeMap<u64, Connected>,
    /// The topics whose value is a birth, or is about to be one again.
    topics: BTreeMap<u64, Holder>,
    /// The memory that the connections take outside their table.
    heap_bytes: usize,
}

struct Connected {
    source: Source,
    since_ms: i64,
    user: Digest,
    /// The topic and the payload of its will.
    topic: u64,
    payload: Digest,
    owner: Option<Identity>,
    has_had_birth: bool,
    /// Its last birth and the time of that, if it is a client of this gateway.
    birth: Option<Box<(Birth, i64)>>,
}

/// The client whose birth is the value of a topic.
struct Holder {
    client: u64,
    payload: Digest,
    /// The highest QoS of the wills after which the birth has yet to be repeated.
    owed: Option<QoS>,
    /// When this gateway has last published the birth, if it has.
    sent_ms: i64,
}

/// How this gateway knows of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// It serves the connection, which uses the mailbox with this id.
    Local(u64),
    /// The log has its will. The log lags behind, so it never overrides a local connection.
    Log,
}

/// A birth that can be published again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Birth {
    pub(crate) client_id: Bytes,
    pub(crate) publish: Publish,
}

/// The connection that has left a will.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dead {
    pub(crate) user: Digest,
    /// When it started, and when it was last heard.
    pub(crate) first_ms: i64,
    pub(crate) last_ms: i64,
}

impl Dead {
    /// Reads a will's mark, as `Display` writes it.
    pub(crate) fn parse(mark: &[u8]) -> Option<Dead> {
        let mut fields = str::from_utf8(mark.strip_prefix(b"will ")?)
            .ok()?
            .split(' ');
        Some(Dead {
            first_ms: fields.next()?.parse().ok()?,
            last_ms: fields.next()?.parse().ok()?,
            user: Digest(fields.next()?.parse().ok()?),
        })
    }

    /// The same connection by a clock that is this much ahead.
    pub(crate) fn shifted(mut self, by_ms: i64) -> Dead {
        self.first_ms = self.first_ms.saturating_add(by_ms);
        self.last_ms = self.last_ms.saturating_add(by_ms);
        self
    }
}

impl fmt::Display for Dead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "will {} {} {}", self.first_ms, self.last_ms, self.user.0)
    }
}

/// A retained will that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Due<'a> {
    pub(crate) client_id: &'a [u8],
    pub(crate) topic: &'a [u8],
    pub(crate) payload: Digest,
    pub(crate) dead: Dead,
}

/// A retained message that the log has committed.
pub(crate) struct Committed<'a> {
    pub(crate) sender: &'a [u8],
    pub(crate) topic: &'a [u8],
    pub(crate) payload: &'a [u8],
    pub(crate) qos: QoS,
    pub(crate) at_ms: i64,
    /// The connection whose will it is.
    pub(crate) dead: Option<Dead>,
    pub(crate) is_repeated_birth: bool,
    /// Whether its topic has a newer value.
    pub(crate) is_superseded: bool,
}

pub(crate) fn user_of(will: &Will) -> Digest {
    let user = will.owner.as_ref().map_or("", |owner| owner.as_str());
    Digest::of(user.as_bytes())
}

impl Connected {
    fn replaces(&self, due: Due) -> bool {
        self.payload == due.payload && self.since_ms >= due.dead.first_ms
    }

    fn heap_bytes(&self) -> usize {
        let owner = self.owner.as_ref();
        let birth = self.birth.as_deref().map_or(0, |(birth, _)| {
            // The id, the topic and the payload each have a counter beside their bytes.
            let texts = block_bytes(birth.client_id.len()) + 3 * block_bytes(size_of::<Bytes>());
            block_bytes(size_of::<(Birth, i64)>()) + texts + birth.publish.bytes()
        });
        birth + owner.map_or(0, |owner| block_bytes(owner.as_str().len()))
    }
}

impl Births {
    /// Handles a new connection, which replaces any earlier one of its client.
    pub(crate) fn handle_connect(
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
        let Some(will) = will.filter(|will| will.publish.retain) else {
            return;
        };
        let connected = Connected {
            source,
            since_ms,
            user: user_of(will),
            topic: self.hash(&will.publish.topic),
            payload: Digest::of(&will.publish.payload),
            owner: match source {
                Source::Local(_) => will.owner.clone(),
                Source::Log => None,
            },
            has_had_birth: false,
            birth: None,
        };
        self.heap_bytes += connected.heap_bytes();
        self.connected.insert(client, connected);
    }

    /// Handles the end of the connection that is known from `source`.
    pub(crate) fn handle_end(&mut self, client_id: &[u8], source: Source) {
        let client = self.hash(client_id);
        if self.connected.get(&client).map(|one| one.source) == Some(source) {
            self.remove(client);
        }
    }

    /// Handles a message of the log, and returns whether this gateway owes a birth after it.
    pub(crate) fn handle_committed(&mut self, it: &Committed) -> bool {
        // The birth of a client here can be on its way to the log, and then older values follow it.
        let holder = self.topics.get(&self.hash(it.topic));
        let is_late = it.is_superseded || holder.is_some_and(|one| it.at_ms < one.sent_ms);
        if let Some(dead) = it.dead {
            let due = Due {
                client_id: it.sender,
                topic: it.topic,
                payload: Digest::of(it.payload),
                dead,
            };
            return self.handle_will(due, it.qos, is_late);
        }
        if it.is_repeated_birth && !it.is_superseded {
            return self.handle_repeat(it.sender, it.topic, it.payload, it.qos);
        }
        if !is_late {
            self.handle_value(it.sender, it.topic, it.payload);
        }
        false
    }

    /// Handles a topic's new value, unless that is a will. Returns whether it is a birth.
    fn handle_value(&mut self, sender: &[u8], topic: &[u8], payload: &[u8]) -> bool {
        if self.connected.is_empty() {
            return false;
        }
        let (client, topic) = (self.hash(sender), self.hash(topic));
        // A client can say itself that it is offline.
        let author = self.connected.get(&client);
        let author = author.filter(|one| one.topic == topic && !payload.is_empty());
        let author = author.map(|one| (one, Digest::of(payload)));
        let Some((author, payload)) = author.filter(|(one, payload)| one.payload != *payload)
        else {
            self.topics.remove(&topic);
            return false;
        };
        // The last packet of an old connection can be its birth, which then changes nothing.
        let holder = self.topics.get(&topic).filter(|it| it.payload == payload);
        let holder = holder.and_then(|it| self.connected.get(&it.client));
        if !holder.is_some_and(|one| one.user == author.user && one.since_ms > author.since_ms) {
            let holder = Holder {
                client,
                payload,
                owed: None,
                sent_ms: i64::MIN,
            };
            self.topics.insert(topic, holder);
        }
        true
    }

    /// Handles a birth that a gateway has repeated. Returns whether this gateway owes one after it.
    ///
    /// That gateway may not have known yet that a later connection has announced itself.
    fn handle_repeat(&mut self, sender: &[u8], topic: &[u8], payload: &[u8], qos: QoS) -> bool {
        let author = self.connected.get(&self.hash(sender));
        let since_ms = author.map_or(i64::MIN, |one| one.since_ms);
        if let Some(holder) = self.topics.get_mut(&self.hasher.hash_one(topic))
            && let Some(successor) = self.connected.get(&holder.client)
            && successor.since_ms > since_ms
        {
            if holder.payload != Digest::of(payload) {
                holder.owed = holder.owed.max(Some(qos));
            }
            return holder.owed.is_some() && successor.birth.is_some();
        }
        self.handle_value(sender, topic, payload);
        false
    }

    /// Handles a retained publish of a client here, before it is stored. Returns whether it is the
    /// first birth of its connection.
    pub(crate) fn handle_publish(&mut self, sender: &[u8], publish: &Publish, now_ms: i64) -> bool {
        if self.connected.is_empty() {
            return false;
        }
        let is_birth = self.handle_value(sender, &publish.topic, &publish.payload);
        let (client, topic) = (self.hash(sender), self.hash(&publish.topic));
        if let Some(holder) = self.topics.get_mut(&topic).filter(|it| it.client == client) {
            holder.sent_ms = now_ms;
        }
        let is_on_topic = |one: &&mut Connected| one.topic == topic && one.source != Source::Log;
        let Some(connected) = self.connected.get_mut(&client).filter(is_on_topic) else {
            return false;
        };
        self.heap_bytes -= connected.heap_bytes();
        connected.birth = (is_birth && publish.bytes() <= BIRTH_BYTES_MAX).then(|| {
            let client_id = Bytes::copy_from_slice(sender);
            let publish = publish.unpinned();
            Box::new((Birth { client_id, publish }, now_ms))
        });
        self.heap_bytes += connected.heap_bytes();
        is_birth && !std::mem::replace(&mut connected.has_had_birth, true)
    }

    pub(crate) fn leaves_out(&self, due: Due) -> bool {
        self.living(due).is_some_and(|one| one.replaces(due))
    }

    /// Handles a will that is sent. Returns whether this gateway owes a birth after it.
    ///
    /// This can be a will that was to be left out, if whoever judged it did not know of the birth
    /// yet. One that `is_late` enters the log behind a newer value, which it does not replace.
    pub(crate) fn handle_will(&mut self, due: Due, qos: QoS, is_late: bool) -> bool {
        let topic = self.hash(due.topic);
        let outlives = |one: &&Connected| one.replaces(due) || one.since_ms >= due.dead.last_ms;
        let Some(living) = self.living(due).filter(outlives) else {
            if !is_late {
                self.topics.remove(&topic);
            }
            return false;
        };
        let is_kept = living.birth.is_some();
        if let Some(holder) = self.topics.get_mut(&topic) {
            holder.owed = holder.owed.max(Some(qos));
        }
        is_kept
    }

    /// Takes the birth that a topic is owed, and its user. It has the QoS of the will, so that it
    /// reaches whoever gets the will.
    pub(crate) fn take_owed(
        &mut self,
        topic: &[u8],
        now_ms: i64,
    ) -> Option<(Birth, Option<Identity>)> {
        let holder = self.topics.get_mut(&self.hasher.hash_one(topic))?;
        let qos = holder.owed.take()?;
        let connected = self.connected.get(&holder.client)?;
        let (mut birth, at_ms) = connected.birth.as_deref()?.clone();
        (birth.publish.qos, holder.sent_ms) = (qos, now_ms);
        let properties = birth.publish.properties.as_mut();
        if let Some(expiry_s) = properties.and_then(|it| it.expiry_s.as_mut()) {
            let left_s = i64::from(*expiry_s) - (now_ms - at_ms) / 1000;
            *expiry_s = u32::try_from(left_s).ok().filter(|left_s| *left_s > 0)?;
        }
        Some((birth, connected.owner.clone()))
    }

    pub(crate) fn held_bytes(&self) -> usize {
        // Each connection holds at most one topic.
        let count = self.connected.len();
        tree_bytes::<(u64, Connected)>(count) + tree_bytes::<(u64, Holder)>(count) + self.heap_bytes
    }

    /// The other client of a will's user whose birth is the value of its topic.
    fn living(&self, due: Due) -> Option<&Connected> {
        let client = self.topics.get(&self.hash(due.topic))?.client;
        let connected = self.connected.get(&client)?;
        (client != self.hash(due.client_id) && connected.user == due.dead.user).then_some(connected)
    }

    fn remove(&mut self, client: u64) {
        let Some(connected) = self.connected.remove(&client) else {
            return;
        };
        self.heap_bytes -= connected.heap_bytes();
        if self.topics.get(&connected.topic).map(|it| it.client) == Some(client) {
            self.topics.remove(&connected.topic);
        }
    }

    fn hash(&self, bytes: &[u8]) -> u64 {
        self.hasher.hash_one(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::packet::PublishProperties;

    const ANNA: &str = "password:anna";
    const QOS: QoS = QoS::AtLeastOnce;

    fn retained(payload: &'static str) -> Publish {
        Publish {
            topic: "state".into(),
            payload: payload.into(),
            retain: true,
            ..Publish::default()
        }
    }

    /// A will of anna, whose connection was first and last heard at these times.
    fn due(payload: &str, first_ms: i64, last_ms: i64) -> Due<'static> {
        Due {
            client_id: b"old",
            topic: b"state",
            payload: Digest::of(payload.as_bytes()),
            dead: Dead {
                user: Digest::of(ANNA.as_bytes()),
                first_ms,
                last_ms,
            },
        }
    }

    fn connect(births: &mut Births, source: Source, since_ms: i64) {
        let will = Will {
            delay_s: 0,
            heard: None,
            owner: Identity::parse(ANNA),
            publish: retained("down"),
        };
        births.handle_connect(b"new", Some(&will), source, since_ms);
    }

    /// A client of anna has connected here at 20, with the will "down", and is "up".
    fn announced() -> Births {
        let mut births = Births::default();
        connect(&mut births, Source::Local(2), 20);
        assert!(!births.leaves_out(due("down", 5, 10)));
        assert!(births.handle_publish(b"new", &retained("up"), 21));
        assert!(!births.handle_publish(b"new", &retained("up"), 22));
        births
    }

    #[test]
    fn an_equal_will_is_judged_by_its_start_and_another_one_by_its_last_packet() {
        let mut of_bert = due("down", 5, 10);
        of_bert.dead.user = Digest::of(b"password:bert");
        let (mut own, mut elsewhere) = (due("down", 5, 10), due("down", 5, 10));
        (own.client_id, elsewhere.topic) = (b"new", b"other");
        // Whether it is left out, and whether the birth follows it if it is sent.
        let cases = [
            (due("down", 5, 10), true, true),
            (due("down", 5, 30), true, true),
            (due("down", 25, 30), false, false),
            (due("gone", 5, 10), false, true),
            (due("gone", 5, 30), false, false),
            (of_bert, false, false),
            (own, false, false),
            (elsewhere, false, false),
        ];
        for (due, is_left_out, is_repeated) in cases {
            let mut births = announced();
            assert_eq!(births.leaves_out(due), is_left_out, "{due:?}");
            assert_eq!(births.handle_will(due, QOS, false), is_repeated, "{due:?}");
            assert_eq!(births.take_owed(b"state", 40).is_some(), is_repeated);
            assert_eq!(births.take_owed(b"state", 40), None);
        }
    }

    #[test]
    fn a_repeated_birth_of_an_earlier_connection_is_followed_by_that_of_its_successor() {
        let will = Will {
            delay_s: 0,
            heard: None,
            owner: Identity::parse(ANNA),
            publish: retained("down"),
        };
        // The start of the connection whose birth is repeated, and that birth.
        for (since_ms, birth, is_owed) in
            [(5, "up at 5", true), (5, "up", false), (25, "up", false)]
        {
            let mut births = announced();
            births.handle_connect(b"old", Some(&will), Source::Log, since_ms);
            let owes = births.handle_repeat(b"old", b"state", birth.as_bytes(), QOS);
            assert_eq!(owes, is_owed);
            assert_eq!(births.take_owed(b"state", 40).is_some(), is_owed);
            assert_eq!(births.leaves_out(due("down", since_ms, 30)), since_ms < 20);
        }
        assert!(!announced().handle_repeat(b"new", b"state", b"up", QOS));
    }

    #[test]
    fn a_birth_counts_until_it_is_overwritten_or_its_connection_ends() {
        let changes: [fn(&mut Births); 6] = [
            |births| _ = births.handle_value(b"third", b"state", b"up"),
            |births| _ = births.handle_publish(b"new", &retained("down"), 30),
            |births| _ = births.handle_publish(b"new", &retained(""), 30),
            |births| _ = births.handle_will(due("gone", 5, 30), QOS, false),
            |births| births.handle_end(b"new", Source::Local(2)),
            |births| connect(births, Source::Local(3), 30),
        ];
        for change in changes {
            let mut births = announced();
            assert!(births.handle_will(due("gone", 5, 10), QOS, false));
            assert!(births.leaves_out(due("down", 5, 10)));
            change(&mut births);
            assert!(!births.leaves_out(due("down", 5, 10)) && births.topics.is_empty());
            assert_eq!(births.take_owed(b"state", 40), None);
        }
    }

    #[test]
    fn a_late_will_leaves_the_birth_in_place() {
        let mut births = announced();
        assert!(!births.handle_will(due("gone", 5, 30), QOS, true));
        assert!(births.leaves_out(due("down", 5, 10)));
    }

    #[test]
    fn a_repeated_birth_has_the_qos_of_the_will_and_the_rest_of_its_expiry() {
        let mut births = announced();
        let mut birth = retained("up");
        birth.properties = Some(Box::new(PublishProperties {
            expiry_s: Some(60),
            ..PublishProperties::default()
        }));
        births.handle_publish(b"new", &birth, 1000);
        let mut repeat_at = |now_ms| {
            births.handle_will(due("gone", 5, 10), QOS, false);
            births.handle_will(due("gone", 5, 10), QoS::AtMostOnce, false);
            let publish = births.take_owed(b"state", now_ms)?.0.publish;
            Some((publish.qos, publish.properties?.expiry_s?))
        };
        assert_eq!(repeat_at(21_000), Some((QOS, 40)));
        assert_eq!(repeat_at(61_000), None);
    }

    #[test]
    fn the_birth_of_a_client_elsewhere_is_left_to_its_gateway() {
        let mut births = Births::default();
        connect(&mut births, Source::Log, 20);
        assert!(births.handle_value(b"new", b"state", b"up"));
        assert!(!births.handle_will(due("gone", 5, 10), QOS, false));
        assert!(births.leaves_out(due("down", 5, 10)));
    }

    #[test]
    fn only_its_own_end_removes_a_local_connection() {
        let mut births = announced();
        connect(&mut births, Source::Log, 1);
        births.handle_end(b"new", Source::Log);
        births.handle_end(b"new", Source::Local(1));
        assert!(births.leaves_out(due("down", 5, 10)));
        births.handle_end(b"new", Source::Local(2));
        assert_eq!(births.held_bytes(), 0);
    }
}
