//! Makes wills survive a power cut. Each is a record in the topic `_wills`, keyed by client id.
//!
//! ```text
//! CONNECT with a will ─▶ record      DISCONNECT, or the will is sent ─▶ record deleted
//! power cut ─▶ start ─▶ two minutes ─▶ clients that did not come back: their wills are sent
//! ```
//! Otherwise a device that died in the power cut would stay "online" for ever, because only its
//! will corrects its retained status. Clients reconnect gradually after a power cut, so they get a
//! grace period. However late a retained will is, it does not have the last word over a client that
//! has returned under a new client id (`judge`).
//!
//! In a site of several gateways, a will is sent by the one that has its client's session, or else
//! by the one that its record names. So a stored will moves with its session, in the same frame.
//!
//! A will is checked against the rights of its user when it is sent. So the sender in its record is
//! the client id, a NUL and the [`Identity`] of the client.

mod deferred;
mod judge;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use base::{lock, wall_ms};
use bytes::Bytes;
use door::accounts::Identity;
use edge_site::{
    AckLevel, AppendRequest, Held, OnDamage, RecordView, Site, Topic, TopicError, TopicPartition,
};

use self::judge::Judge;
use crate::codec::packet::{Heard, Publish, PublishProperties, Will};
use crate::message::{AsRecord, MqttRecord, STAMP, string};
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

const READ_BYTES_MAX: usize = 1 << 20;

/// Tracks the wills that are stored in the log.
pub(crate) struct Wills {
    site: Site,
    monitor: Arc<Monitor>,
    claims: Arc<Claims>,
    retained: Arc<Retained>,
    pub(crate) judge: Arc<Judge>,
    /// The wall clock at the start.
    started_ms: i64,
    is_started: AtomicBool,
    /// The clients that have a stored will. The will itself is held only if it was loaded.
    stored: Mutex<HashMap<Bytes, Option<Box<Loaded>>>>,
    deferred: Mutex<HashMap<Bytes, deferred::Deferred>>,
}

/// A will whose client has not been connected here, when it is due, and the charge for its memory.
type Loaded = (Will, u64, Held);

/// A will as recorded in the log.
struct Logged {
    will: Will,
    /// The store id of its gateway. 0 means unknown.
    gateway: u64,
    /// The wall clock when it was stored.
    stored_ms: i64,
}

impl Wills {
    pub(crate) fn new(
        site: &Site,
        monitor: &Arc<Monitor>,
        claims: &Arc<Claims>,
        retained: &Arc<Retained>,
    ) -> Wills {
        let judge = Arc::new(Judge::new(site, monitor.clone(), retained));
        site.set_condition_judge(judge.clone());
        Wills {
            judge,
            site: site.clone(),
            monitor: monitor.clone(),
            claims: claims.clone(),
            retained: retained.clone(),
            started_ms: wall_ms(),
            is_started: AtomicBool::new(false),
            stored: Mutex::default(),
            deferred: Mutex::default(),
        }
    }

    /// Stores or clears a client's will. Waits for space in the queue, but not for the disk.
    pub(crate) async fn keep(&self, client_id: &Bytes, will: Option<&Will>) {
        if will.is_some() {
            self.note_added(client_id);
        } else if lock(&self.stored).remove(client_id).is_none() {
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
        (request.changes).extend(super::fence(&self.site, 0, client_id, false));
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
        // A will is stored when its connection starts.
        let site_ms = will.map(|_| self.retained.site_ms().to_string());
        let start = site_ms.as_ref().map(|text| (STAMP, Some(text.as_bytes())));
        let parts = record.parts().followed_by(start);
        request.items.push(to.partition(0), wall_ms(), parts);
    }

    /// Records that the log may have a will for this client that another gateway stored.
    pub(crate) fn expect(&self, client_id: &Bytes) {
        lock(&self.stored).entry(client_id.clone()).or_default();
    }

    /// Forgets the will of a client that has moved to another gateway.
    pub(crate) fn forget(&self, client_id: &Bytes) {
        lock(&self.stored).remove(client_id);
    }

    /// Loads the wills of the clients that were connected when this gateway went down.
    pub(crate) async fn load_at_start(&self) {
        // The start of a stored will is in site time, which no frame has shown yet.
        let site_ms = self.site.ask(|state| state.monotonic_time_ms()).await;
        self.retained.note_site_time(site_ms.unwrap_or_default());
        self.load(GRACE_MS, None, &[]).await;
    }

    /// Loads the wills that this gateway has to send and does not know, also those of a gateway
    /// that is `gone`, and of sessions that have `arrived`. They are due at a time since the start.
    /// Returns their number.
    pub(crate) async fn load(&self, due_ms: u64, gone: Option<u64>, arrived: &[Bytes]) -> usize {
        let (own, is_alone) = (self.site.store_id(), !self.site.has_peers());
        let all = self.read().await;
        let ours = self.site.ask(move |state| {
            let is_ours = |(client_id, logged): &(Bytes, Logged)| {
                let gateway = state.clients.gateway_of(&string(client_id));
                let gateway = gateway.filter(|it| *it != 0).unwrap_or(logged.gateway);
                is_alone || gateway == own || Some(gateway) == gone
            };
            HashMap::<_, _>::from_iter(all.into_iter().filter(is_ours))
        });
        let mut ours = ours.await.unwrap_or_default();
        let (mut stored, now_ms) = (lock(&self.stored), self.monitor.now_ms());
        let waits = |loaded: &Option<Box<Loaded>>| loaded.as_ref().is_some_and(|it| it.1 > now_ms);
        stored.retain(|client_id, loaded| !waits(loaded) || ours.contains_key(client_id));
        let arrived = HashSet::<_>::from_iter(arrived);
        // The will of a connection that has ended here may be on its way out of the log.
        let is_started = self.is_started.swap(true, Ordering::Relaxed);
        ours.retain(|client_id, logged| {
            let is_recent =
                is_started && logged.gateway == own && logged.stored_ms >= self.started_ms;
            !stored.contains_key(client_id) && (!is_recent || arrived.contains(client_id))
        });
        let count = ours.len();
        for (client_id, Logged { will, .. }) in ours {
            let mut held = Held::of(self.site.memory().kept());
            held.set(size_of::<Loaded>() + text_bytes(&client_id) + will_bytes(&will));
            stored.insert(client_id, Some(Box::new((will, due_ms, held))));
        }
        count
    }

    fn partition(&self) -> Option<TopicPartition> {
        Some(self.site.topics().get(TOPIC)?.partition(0))
    }

    /// Reads the wills in the log, by client.
    async fn read(&self) -> HashMap<Bytes, Logged> {
        let mut wills = HashMap::new();
        let Some(partition) = self.partition() else {
            return wills;
        };
        let marks = self.site.marks(partition).unwrap_or_default();
        let reader = self.site.partition_reader(partition, OnDamage::Skip);
        let (mut at, end) = (marks.start, marks.committed_end);
        while at < end {
            let piece = match reader.read(at..end, READ_BYTES_MAX).await {
                Ok(piece) => piece,
                Err(error) => {
                    log::warn!("the stored wills cannot be read: {error}");
                    break;
                }
            };
            if let Some(error) = piece.gap.as_ref().filter(|_| piece.is_damaged()) {
                log::warn!("some wills from before the start are lost: {error}");
            }
            piece.each_record(&mut |record| {
                let client_id = Bytes::copy_from_slice(record.key.unwrap_or_default());
                match logged(record) {
                    Some(logged) => wills.insert(client_id, logged),
                    None => wills.remove(&client_id),
                };
            });
            at = piece.offsets.end.max(at + 1);
        }
        wills
    }

    /// Takes a client's loaded will, if the client has not connected since.
    pub(crate) fn take_loaded(&self, client_id: &Bytes) -> Option<Will> {
        Some(lock(&self.stored).get_mut(client_id)?.take()?.0)
    }

    /// Takes the loaded wills that are due. One whose delay may not be over goes to its session.
    pub(crate) fn take_due(&self, sessions: &SessionStore) -> Vec<DueWill> {
        let (mut stored, now_ms) = (lock(&self.stored), self.monitor.now_ms());
        let due = stored.iter_mut().filter_map(|(client_id, loaded)| {
            let will = sessions.keep_will(client_id, loaded.take_if(|it| it.1 <= now_ms)?.0)?;
            Some((client_id.clone(), will))
        });
        due.collect()
    }
}

/// Decodes the will in a record, or returns `None` for a tombstone.
fn logged(record: RecordView) -> Option<Logged> {
    let message = MqttRecord::new(record)?.message()?;
    let (mut will, gateway) = from_publish(message.publish, owner(&message.client_id));
    let start = record
        .header(STAMP)
        .and_then(|it| str::from_utf8(it).ok()?.parse().ok());
    will.heard = start.map(|site_ms| Heard::Logged { site_ms });
    Some(Logged {
        will,
        gateway,
        stored_ms: message.stored_ms,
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
    let will = Will {
        delay_s: delay_s.unwrap_or(0) as u32,
        publish,
        owner,
        heard: None,
    };
    (will, gateway)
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
                heard: None,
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
