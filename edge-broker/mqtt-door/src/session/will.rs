//! Makes wills survive a power cut. Each is a record in the topic `_wills`, keyed by client id.
//!
//! ```text
//! CONNECT with a will ─▶ record      DISCONNECT, or the will is sent ─▶ record deleted
//! power cut ─▶ start ─▶ two minutes ─▶ clients that did not come back: their wills are sent
//! ```
//! Otherwise a device that died in the power cut would stay "online" for ever, because only its
//! will corrects its retained status. Clients reconnect gradually after a power cut, so they get a
//! grace period. A client that returns under a new client id cancels its old will (see `returns`).
//! However late a retained will is, it does not overwrite the status of such a client (`births`).
//!
//! In a site of several gateways, each is responsible for the wills of its own clients, and the
//! record names that gateway. If it fails, `cluster` fetches its wills from this module.
//!
//! A will is checked against the rights of its user when it is sent. So the sender in its record is
//! the client id, a NUL and the [`Identity`] of the client. Version 0.2 does not read the sender.

mod births;
mod cancel;
mod deferred;
mod judge;
mod returns;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use door::accounts::Identity;
use door::{lock, wall_ms};
use edge_site::{
    AckLevel, AppendRequest, Held, OnDamage, RecordView, Site, Topic, TopicError, TopicPartition,
};

use self::judge::Judge;
use self::returns::Returns;
use crate::codec::packet::{Publish, PublishProperties, Will};
use crate::message::{AsRecord, MqttRecord};
use crate::metrics::Monitor;
use crate::protocol::{text_bytes, will_bytes};
use crate::retained::Retained;
use crate::session::{Claims, DueWill, SessionStore};

/// Name of the internal topic.
pub(crate) const TOPIC: &str = "_wills";

/// How long clients have to come back after a start.
pub(crate) const GRACE_MS: u64 = 120_000;

/// The first user property of a stored will, which holds its delay.
const DELAY_S: &[u8] = b"edge.will_delay_s";

/// The second user property of a stored will, which holds the store id of its client's gateway.
const GATEWAY: &[u8] = b"edge.gateway";

/// A header on the tombstone of a cancelled will, which holds the client id that cancelled it.
const CANCELLED_BY: &[u8] = b"edge.cancelled_by";

const READ_BYTES_MAX: usize = 1 << 20;

/// Tracks the wills that are stored in the log.
pub(crate) struct Wills {
    site: Site,
    monitor: Arc<Monitor>,
    claims: Arc<Claims>,
    pub(crate) judge: Arc<Judge>,
    /// The wall clock at the start.
    started_ms: i64,
    /// The end offset of `_wills` at startup.
    startup_offset: AtomicI64,
    /// The clients that have a stored will. The will itself is held only if it predates the
    /// restart.
    stored: Mutex<HashMap<Bytes, Option<Box<Loaded>>>>,
    deferred: Mutex<HashMap<Bytes, deferred::Deferred>>,
    returns: Mutex<Returns>,
    progress: Mutex<cancel::Progress>,
}

/// A will from before the restart, and the charge for its memory.
type Loaded = (Will, Held);

/// A will as recorded in the log.
struct Logged {
    will: Will,
    /// The store id of its gateway. 0 means unknown.
    gateway: u64,
    /// The wall clock when it was stored.
    stored_ms: i64,
    offset: i64,
}

/// The wills in the log, by client.
struct Snapshot {
    wills: HashMap<Bytes, Logged>,
    /// The end offset of `_wills` when the gateway in question failed.
    failed_at: i64,
    /// The clients that had a will then.
    known: HashSet<Bytes>,
}

impl Wills {
    pub(crate) fn new(
        site: Site,
        monitor: Arc<Monitor>,
        claims: Arc<Claims>,
        retained: &Retained,
    ) -> Wills {
        let judge = Arc::new(Judge::new(&site, monitor.clone(), retained));
        site.set_condition_judge(judge.clone());
        Wills {
            judge,
            site,
            monitor,
            claims,
            started_ms: wall_ms(),
            startup_offset: AtomicI64::new(0),
            stored: Mutex::default(),
            deferred: Mutex::default(),
            returns: Mutex::default(),
            progress: Mutex::default(),
        }
    }

    /// Stores or clears a client's will. Waits for space in the queue, but not for the disk.
    pub(crate) async fn keep(&self, client_id: &Bytes, will: Option<&Will>) {
        lock(&self.returns).forget(client_id);
        let was_stored = match will {
            Some(_) => lock(&self.stored).insert(client_id.clone(), None).is_some(),
            None => lock(&self.stored).remove(client_id).is_some(),
        };
        if !was_stored && will.is_none() {
            return;
        }
        if let Err(error) = self.store(client_id, will).await
            && self.monitor.should_log(b"", "wills")
        {
            log::warn!(
                "the wills of clients are not stored, so a power cut now would lose them: {error}"
            );
        }
    }

    async fn store(&self, client_id: &Bytes, will: Option<&Will>) -> Result<(), TopicError> {
        if will.is_none() && self.site.topics().get(TOPIC).is_none() {
            return Ok(());
        }
        let topic = self.site.ensure_topic(TOPIC).await?;
        let mut request = AppendRequest::records(Vec::new(), AckLevel::Disk);
        request.relaxed = true;
        self.push(&mut request, &topic, client_id, will);
        request
            .changes
            .extend(self.claims.fence(0, client_id, false));
        let appended = self.site.append(request).await;
        appended.map(drop).map_err(TopicError::Refused)
    }

    /// Adds a client's will to a request. False if the topic of wills does not exist yet.
    pub(crate) fn add(&self, request: &mut AppendRequest, client_id: &Bytes, will: &Will) -> bool {
        let Some(topic) = self.site.topics().get(TOPIC).cloned() else {
            return false;
        };
        self.push(request, &topic, client_id, Some(will));
        true
    }

    /// Records that the will of a connected client is stored or being stored.
    pub(crate) fn note_added(&self, client_id: &Bytes) {
        lock(&self.returns).forget(client_id);
        lock(&self.stored).insert(client_id.clone(), None);
    }

    fn push(
        &self,
        request: &mut AppendRequest,
        to: &Topic,
        client_id: &Bytes,
        will: Option<&Will>,
    ) {
        let publish = will.map(|will| as_publish(will, self.site.store_id()));
        let sender = sender(client_id, will.and_then(|will| will.owner.as_ref()));
        let record = match &publish {
            Some(publish) => AsRecord::of_client(publish, client_id, &sender),
            None => AsRecord::cleared(client_id),
        };
        let items = &mut request.items;
        items.push(to.partition(0), wall_ms(), record.parts());
    }

    /// Records that the log may have a will for this client that another gateway stored.
    pub(crate) fn expect(&self, client_id: &Bytes) {
        lock(&self.stored).entry(client_id.clone()).or_default();
    }

    /// Forgets the will of a client that has moved to another gateway.
    pub(crate) fn forget(&self, client_id: &Bytes) {
        if lock(&self.stored).remove(client_id).is_some() {
            lock(&self.returns).forget(client_id);
        }
    }

    /// Loads the wills of the clients that were connected when this gateway went down. In a site,
    /// this is repeated with `is_reload` once the gateway's spool has reached the log.
    pub(crate) async fn load(&self, is_reload: bool) {
        let own = self.site.store_id();
        let others = self.site.ask(move |state| {
            let all = state.clients.iter();
            let elsewhere = all.filter(|(_, one)| ![0, own].contains(&one.gateway));
            let clients = elsewhere.map(|(client, _)| client.as_bytes().to_vec());
            clients.collect::<HashSet<_>>()
        });
        let others = others.await.unwrap_or_default();
        let is_alone = self.site.members().list.len() <= 1;
        if !is_reload {
            self.startup_offset.store(self.end(), Ordering::Relaxed);
            let site_ms = self.site.ask(|state| state.monotonic_time_ms()).await;
            self.judge.note_start(site_ms.unwrap_or_default());
        }
        let mut ours = self.read(self.startup_offset.load(Ordering::Relaxed)).await;
        ours.wills.retain(|client_id, logged| {
            (is_alone || logged.gateway == own) && !others.contains(&client_id[..])
        });
        let mut stored = lock(&self.stored);
        let is_gone =
            |id: &Bytes, loaded: &mut Option<_>| loaded.is_some() && !ours.wills.contains_key(id);
        for (client_id, _) in stored.extract_if(is_gone) {
            lock(&self.returns).forget(&client_id);
        }
        ours.wills.retain(|client_id, logged| {
            !stored.contains_key(client_id) && (!is_reload || logged.stored_ms < self.started_ms)
        });
        self.await_returns(&ours);
        for (client_id, Logged { will, .. }) in ours.wills {
            let mut held = Held::of(self.site.memory().kept());
            let own_bytes = size_of::<Loaded>() + returns::ENTRY_BYTES;
            held.set(own_bytes + text_bytes(&client_id) + will_bytes(&will));
            stored.insert(client_id, Some(Box::new((will, held))));
        }
    }

    /// Returns the wills of a failed gateway's clients. Each must be sent as long as
    /// [`Wills::is_awaited`] is true for it.
    pub(crate) async fn of_gateway(&self, gateway: u64, sessions: &SessionStore) -> Vec<DueWill> {
        // The gateway was alive when it stored its last will, even if that was after it was last
        // heard.
        let heard_at = self.end_at_last_contact(gateway);
        let mut failed_at = heard_at;
        let advance = |_, record: RecordView| {
            if logged(record).is_some_and(|logged| logged.gateway == gateway) {
                failed_at = record.offset + 1;
            }
        };
        self.each_record(heard_at, advance).await;
        let mut theirs = self.read(failed_at).await;
        theirs.wills.retain(|_, logged| logged.gateway == gateway);
        self.await_returns(&theirs);
        self.find_returns(theirs.failed_at, i64::MAX, sessions)
            .await;
        let heard_ms = Some(self.last_contact_ms(gateway));
        let wills = theirs.wills.into_iter();
        let wills = wills.map(|(id, Logged { will, .. })| (id, Will { heard_ms, ..will }));
        wills.collect()
    }

    fn partition(&self) -> Option<TopicPartition> {
        Some(self.site.topics().get(TOPIC)?.partition(0))
    }

    fn end(&self) -> i64 {
        let marks = self.partition().and_then(|it| self.site.marks(it));
        marks.map_or(0, |marks| marks.committed_end)
    }

    async fn read(&self, failed_at: i64) -> Snapshot {
        let (mut wills, mut known) = (HashMap::new(), HashSet::new());
        let take = |client_id: Bytes, record: RecordView| {
            let logged = logged(record);
            match logged {
                _ if record.offset >= failed_at => {}
                Some(_) => drop(known.insert(client_id.clone())),
                None => drop(known.remove(&client_id)),
            }
            match logged {
                Some(logged) => wills.insert(client_id, logged),
                None => wills.remove(&client_id),
            };
        };
        self.each_record(0, take).await;
        Snapshot {
            wills,
            failed_at,
            known,
        }
    }

    /// Calls `visit` with the client id and record of each entry in `_wills` from offset `from` on.
    async fn each_record(&self, from: i64, mut visit: impl FnMut(Bytes, RecordView)) {
        let Some(partition) = self.partition() else {
            return;
        };
        let marks = self.site.marks(partition).unwrap_or_default();
        let reader = self.site.partition_reader(partition, OnDamage::Skip);
        let (mut at, end) = (marks.start.max(from), marks.committed_end);
        while at < end {
            let piece = match reader.read(at..end, READ_BYTES_MAX).await {
                Ok(piece) => piece,
                Err(error) => return log::warn!("the stored wills cannot be read: {error}"),
            };
            if let Some(error) = piece.gap.as_ref().filter(|_| piece.is_damaged()) {
                log::warn!("some wills from before the start are lost: {error}");
            }
            piece.each_record(&mut |record| {
                visit(
                    Bytes::copy_from_slice(record.key.unwrap_or_default()),
                    record,
                );
            });
            at = piece.offsets.end.max(at + 1);
        }
    }

    /// Takes a client's will from before the restart, if the client has not reconnected since.
    pub(crate) fn take_loaded(&self, client_id: &Bytes) -> Option<Will> {
        Some(lock(&self.stored).get_mut(client_id)?.take()?.0)
    }

    /// After the grace period, takes the wills of clients that have not reconnected since the
    /// restart. A will whose delay may not be over is moved to its session instead.
    pub(crate) async fn take_due(&self, sessions: &SessionStore) -> Vec<DueWill> {
        let is_due = self.monitor.now_ms() >= GRACE_MS;
        self.follow_site(is_due, sessions).await;
        if !is_due {
            return Vec::new();
        }
        let mut stored = lock(&self.stored);
        let due = stored.iter_mut().filter_map(|(client_id, loaded)| {
            let will = sessions.keep_will(client_id, loaded.take()?.0)?;
            Some((client_id.clone(), will))
        });
        due.collect()
    }
}

/// Decodes the will in a record, or returns `None` for a tombstone.
fn logged(record: RecordView) -> Option<Logged> {
    let message = MqttRecord::new(record)?.message()?;
    let (will, gateway) = from_publish(message.publish, owner(&message.client_id));
    Some(Logged {
        will,
        gateway,
        stored_ms: message.stored_ms,
        offset: record.offset,
    })
}

fn sender(client_id: &[u8], owner: Option<&Identity>) -> Vec<u8> {
    match owner {
        Some(owner) => [client_id, b"\0", owner.as_str().as_bytes()].concat(),
        None => client_id.to_vec(),
    }
}

fn owner(sender: &[u8]) -> Option<Identity> {
    let (_, owner) = std::str::from_utf8(sender).ok()?.split_once('\0')?;
    Identity::parse(owner)
}

fn as_publish(will: &Will, gateway: u64) -> Publish {
    let mut publish = will.publish.clone();
    let properties = publish.properties.get_or_insert_default();
    let ours = [(DELAY_S, u64::from(will.delay_s)), (GATEWAY, gateway)];
    let ours = ours.map(|(name, value)| (Bytes::from_static(name), value.to_string().into()));
    properties.user.splice(0..0, ours);
    publish
}

/// Removes the first user property if it is named `wanted`, and parses its value as a number.
fn take_number(publish: &mut Publish, wanted: &[u8]) -> Option<u64> {
    let user = &mut publish.properties.as_mut()?.user;
    user.first().filter(|(name, _)| name == wanted)?;
    std::str::from_utf8(&user.remove(0).1).ok()?.parse().ok()
}

fn from_publish(mut publish: Publish, owner: Option<Identity>) -> (Will, u64) {
    let delay_s = take_number(&mut publish, DELAY_S);
    let gateway = take_number(&mut publish, GATEWAY).unwrap_or(0);
    if publish.properties.as_deref() == Some(&PublishProperties::default()) {
        publish.properties = None;
    }
    let delay_s = delay_s.unwrap_or(0) as u32;
    (
        Will {
            delay_s,
            publish,
            owner,
            heard_ms: None,
        },
        gateway,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_will_survives_a_round_trip() {
        let user = vec![("unit".into(), "°C".into())];
        for user in [Vec::new(), user] {
            let properties = PublishProperties {
                user,
                ..PublishProperties::default()
            };
            let is_empty = properties == PublishProperties::default();
            let will = Will {
                delay_s: 30,
                heard_ms: None,
                owner: Identity::parse("password:anna"),
                publish: Publish {
                    topic: "state".into(),
                    payload: "gone".into(),
                    properties: (!is_empty).then(|| Box::new(properties)),
                    ..Publish::default()
                },
            };
            let owner = owner(&sender(b"press-7", will.owner.as_ref()));
            assert_eq!(from_publish(as_publish(&will, 7), owner), (will, 7));
        }
    }
}
