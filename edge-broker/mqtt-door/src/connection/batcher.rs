//! Batches the publishes of one read into as few appends as their ack levels allow, usually one.
//!
//! The target of an MQTT topic is looked up once, and cached for the connection.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use door::stall::Unread;
use edge_site::core::FRAME_BYTES_MAX;
use edge_site::state::ClientChange;
use edge_site::{
    AckLevel, AppendRequest, Change, Goal, Items, Refused, TopicId, TopicPartition, TopicTable,
    TopicWhenFull, Uncommitted,
};

use super::without_disk::Spare;
use crate::codec::packet::{Publish, QoS};
use crate::hub::Hub;
use crate::message::AsRecord;
use crate::order::{OrderGuard, TopicSlot};
use crate::protocol::{PendingAck, Protocol, Queued, Session};
use crate::retained::{RetainedRecord, level_of};
use crate::router::Target;

/// Publishes that will be submitted as one append.
pub(super) struct Batch {
    pub(super) request: AppendRequest,
    pub(super) sent: Sent,
    /// Whether a reader waits for one of its QoS 0 messages.
    pub(super) is_awaited: bool,
    class: Class,
}

/// The state needed to handle the outcome of an append.
pub(super) struct Sent {
    /// The append's number in the protocol, or `None` if nobody waits for its outcome.
    pub(super) append: Option<u64>,
    pub(super) bytes: usize,
    /// The number of QoS 0 records per partition, which are counted as lost if they are refused.
    pub(super) sheddable: Vec<(TopicPartition, u64)>,
    /// The topic of the append's retained records, each of which directly follows its publish.
    pub(super) retained: Option<TopicId>,
    /// Registers the topics of the append's QoS 1 and 2 messages, so that QoS 0 messages do not
    /// overtake them.
    pub(super) in_line: Option<OrderGuard>,
    /// The QoS 2 packet ids that the append adds to a persistent session, each with the index of
    /// its record.
    pub(super) marks: Vec<(u16, usize)>,
    /// The records whose routes require an ack level above `disk`.
    pub(super) goal: Option<Box<Goal>>,
    /// Copies of the QoS 1 publishes that go on if the disk refuses the append.
    pub(super) spares: Vec<Spare>,
    /// Whether it has something that may not go on without the disk.
    pub(super) must_wait: bool,
    pub(super) since: Instant,
}

impl Sent {
    pub(super) fn new(bytes: usize) -> Sent {
        Sent {
            append: None,
            bytes,
            sheddable: Vec::new(),
            retained: None,
            in_line: None,
            marks: Vec::new(),
            goal: None,
            spares: Vec::new(),
            must_wait: false,
            since: Instant::now(),
        }
    }
}

/// The properties that decide which publishes can share an append.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Class {
    level: AckLevel,
    /// Whether the append may wait for other traffic before it is written.
    relaxed: bool,
    /// Topics that refuse records when the store is full are batched separately from the others.
    when_full: TopicWhenFull,
    /// Session changes are batched separately, so that a refused publish does not affect them.
    is_session: bool,
    /// Whether the acknowledgement waits for the replicated log, because any gateway may need to
    /// know what was acknowledged.
    in_log: bool,
}

/// The target of the messages of one MQTT topic.
struct CachedTarget {
    mqtt_topic: Bytes,
    target: Target,
    slot: TopicSlot,
}

impl CachedTarget {
    /// The memory of an entry without its strings: the struct, and its map and heap overhead.
    const BYTES: usize = 300;

    fn bytes(&self) -> usize {
        CachedTarget::BYTES + self.mqtt_topic.len() + self.target.key.len()
    }

    /// Whether the target is small enough to stay cached after the current turn.
    fn is_cacheable(&self) -> bool {
        self.mqtt_topic.len().max(self.target.key.len()) <= CACHED_TOPIC_BYTES_MAX
    }
}

/// The batches of the current read, and the cache of targets.
#[derive(Default)]
pub(super) struct Batcher {
    /// The target of the next publish to be batched.
    next: Option<Arc<CachedTarget>>,
    cached: HashMap<Bytes, Arc<CachedTarget>>,
    /// The memory of the cached targets.
    cached_bytes: usize,
    /// The topic table of the cached targets. It is weak, so that idle clients pin no old tables.
    table: Weak<TopicTable>,
    /// The version of the routes that produced the cached targets, or `None` before the first
    /// publish.
    routes_version: Option<u64>,
    batches: Vec<Batch>,
    bytes: usize,
    /// The size of the current read, used to preallocate the first batch.
    read_bytes: usize,
    /// Set if the input has waited through a stall.
    pub(super) unread: Option<Unread>,
}

/// A request to the site has to stay under a megabyte, unless one record is larger.
const REQUEST_BYTES_MAX: usize = 900_000;
/// The size of a typical publish, and the bytes that its record adds for a key and header names.
const PUBLISH_BYTES: usize = 256;
const NAMES_BYTES: usize = 64;
/// The maximum number of cached targets per connection.
const CACHED_TOPICS_MAX: usize = 64;
/// The maximum length of a cached target's MQTT topic or key.
const CACHED_TOPIC_BYTES_MAX: usize = 256;
/// Once a connection has this many appends in flight, its retained QoS 0 messages no longer wait
/// for other traffic before they are written. That keeps the number of appends small.
const RELAXED_IN_FLIGHT_MAX: usize = 32;
/// Readers are asked about this many records of a batch. A longer batch is a flood or a backlog.
const OFFERED_MAX: usize = 32;

impl Batcher {
    /// The total size of the batched records in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// How long ago the input counts as accepted, if not now.
    pub(super) fn age(&self) -> Option<Duration> {
        self.unread
            .filter(|it| it.is_given_up)
            .map(|it| it.since.elapsed())
    }

    /// Moves the batches that were gathered to the end of a queue.
    pub(super) fn move_to(&mut self, queue: &mut VecDeque<Batch>) {
        self.bytes = 0;
        if self.batches.is_empty() {
            return;
        }
        let batches = std::mem::take(&mut self.batches);
        match queue.is_empty() {
            true => *queue = batches.into(),
            false => queue.extend(batches),
        }
    }

    /// Prepares for a new read of `read_bytes`, since topics may have been created, deleted or
    /// changed. Returns whether the routes have changed since the client's last publish.
    pub(super) fn refresh(&mut self, hub: &Hub, read_bytes: usize) -> bool {
        self.read_bytes = read_bytes;
        let table = hub.site.topics();
        let version = hub.router.history.version();
        let is_rerouted = self.routes_version.take_if(|it| *it != version).is_some();
        if is_rerouted || self.table.as_ptr() != Arc::as_ptr(&table) {
            self.table = Arc::downgrade(&table);
            self.next = None;
            self.forget_targets();
        }
        is_rerouted
    }

    /// Frees memory that an idle connection does not need.
    pub(super) fn rest(&mut self) {
        if self.next.as_ref().is_some_and(|next| !next.is_cacheable()) {
            self.next = None;
        }
    }

    /// Clears the cache of targets.
    pub(super) fn forget_targets(&mut self) {
        self.cached = HashMap::new();
        self.cached_bytes = 0;
    }

    /// The memory used by the cached targets.
    pub(super) fn heap_bytes(&self) -> usize {
        let long = self.next.as_ref().filter(|next| !next.is_cacheable());
        self.cached_bytes + long.map_or(0, |next| next.bytes())
    }

    /// Records the version of the routes. Call it before routing, so that a later reload is
    /// noticed.
    pub(super) fn note_routes(&mut self, hub: &Hub) {
        let version = || hub.router.history.version();
        self.routes_version.get_or_insert_with(version);
    }

    /// Finds the target of a publish. Returns false if a topic of the log must be created first.
    pub(super) fn find_target(&mut self, hub: &Hub, publish: &Publish, client_id: &Bytes) -> bool {
        let topic = &publish.topic;
        self.note_routes(hub);
        if publish.retain && hub.retained.topic().is_none() {
            return false;
        }
        if let Some(next) = &self.next
            && next.mqtt_topic == *topic
        {
            return true;
        }
        if let Some(cached) = self.cached.get(topic) {
            self.next = Some(cached.clone());
            return true;
        }
        let target = hub.router.target(topic, client_id);
        target
            .map(|target| self.set_target(hub, topic, target))
            .is_some()
    }

    /// Sets the target of the next publish to be batched.
    pub(super) fn set_target(&mut self, hub: &Hub, mqtt_topic: &Bytes, target: Target) {
        let cached = Arc::new(CachedTarget {
            // Copy the strings, because slices would keep the whole read buffer alive.
            mqtt_topic: Bytes::copy_from_slice(mqtt_topic),
            target: Target {
                key: Bytes::copy_from_slice(&target.key),
                ..target
            },
            slot: hub.sequencer.order.slot(mqtt_topic),
        });
        if cached.is_cacheable() {
            self.cache(&cached);
        }
        self.next = Some(cached);
    }

    fn cache(&mut self, cached: &Arc<CachedTarget>) {
        if self.cached.len() >= CACHED_TOPICS_MAX {
            self.cached.clear();
            self.cached_bytes = 0;
        }
        let name = cached.mqtt_topic.clone();
        if self.cached.insert(name, cached.clone()).is_none() {
            self.cached_bytes += cached.bytes();
        }
    }

    /// Batches a publish whose target was found, and queues it for its acknowledgement. Returns the
    /// publish if it is too large for its topic.
    pub(super) fn add(
        &mut self,
        hub: &Hub,
        protocol: &mut Protocol,
        publish: Publish,
        wall_ms: i64,
    ) -> Result<(), (Publish, Refused)> {
        let Some(cached) = self.next.take() else {
            debug_assert!(
                false,
                "the target of a publish is found before it is gathered"
            );
            return Ok(());
        };
        let wall_ms = wall_ms - self.age().map_or(0, |age| age.as_millis() as i64);
        let added = self.add_for(&cached, hub, protocol, &publish, wall_ms);
        self.next = Some(cached);
        added.map_err(|refused| (publish, refused))
    }

    fn add_for(
        &mut self,
        cached: &CachedTarget,
        hub: &Hub,
        protocol: &mut Protocol,
        publish: &Publish,
        wall_ms: i64,
    ) -> Result<(), Refused> {
        let target = &cached.target;
        let client_id = protocol.sender().clone();
        let record = AsRecord::new(publish, &client_id, &target.key, &target.topic.config);
        let bytes_max = target.topic.config.max_message_bytes as usize;
        let mut bytes = record.bytes_upper_bound();
        if bytes > bytes_max {
            bytes = record.bytes();
            if bytes > bytes_max {
                return Err(Refused::TooLarge { bytes, bytes_max });
            }
        }
        let retained_topic = publish.retain.then(|| hub.retained.topic()).flatten();
        let retained = retained_topic.map(|retained_topic| {
            let mut record = hub.retained.record(&retained_topic, publish, &client_id);
            self.age()
                .inspect(|age| record.backdate(&hub.retained, *age));
            (retained_topic.partition(0), record)
        });
        let retained_bytes = retained.as_ref().map_or(0, |(_, record)| record.bytes());
        self.bytes += bytes + retained_bytes;
        let class = Class::of(target, publish, protocol);
        let mut apart = None;
        let (batch, retained) = match retained {
            // The two records do not fit in one frame, so the retained one gets its own append.
            Some(retained) if bytes + retained_bytes > FRAME_BYTES_MAX => {
                let batch = self.new_batch(class, retained_bytes);
                apart = Some(*batch.sent.append.insert(protocol.open_append()));
                batch.sent.must_wait = true;
                batch.push_retained(hub, &client_id, publish, wall_ms, &retained);
                (self.new_batch(class, bytes), None)
            }
            retained => (self.batch(class, bytes + retained_bytes), retained),
        };
        if batch.request.relaxed {
            batch.offer_to_readers(hub, target, publish, &client_id);
        }
        if publish.qos > QoS::AtMostOnce {
            let may_skip = publish.qos == QoS::AtLeastOnce
                && apart.is_none()
                && hub.disk.may_skip(target.ack, class.when_full);
            batch.keep_spare(may_skip.then_some(publish), wall_ms);
        }
        batch.push(hub, protocol, cached, publish, apart);
        record.push_to(&mut batch.request.items, target.partition, wall_ms);
        if let Some(retained) = retained {
            batch.push_retained(hub, &client_id, publish, wall_ms, &retained);
        }
        Ok(())
    }

    /// Batches changes to the session. `pending` is answered once they are stored.
    pub(super) fn change(
        &mut self,
        protocol: &mut Protocol,
        changes: Vec<ClientChange>,
        pending: PendingAck,
    ) {
        let is_subscription = pending.changes_subscriptions();
        let class = Class {
            level: AckLevel::Disk,
            // Freeing a packet id is not urgent, because the client expects no answer.
            relaxed: matches!(pending, PendingAck::Free(_)),
            when_full: TopicWhenFull::Inherit,
            is_session: true,
            // In a site, a subscription change may be acknowledged from the spool. It is merged
            // into the logged session later, even if that has moved to another gateway.
            in_log: !(is_subscription && protocol.session().is_fenced),
        };
        let client = String::from_utf8_lossy(protocol.client_id()).into_owned();
        let batch = self.batch(class, 0);
        batch.sent.must_wait |= !is_subscription;
        let append = batch.number(protocol);
        let changes = changes.into_iter();
        let changes = changes.map(|change| Change::client(None, &client, change));
        batch.request.changes.extend(changes);
        protocol.handle_pending_ack(append, pending);
    }

    /// Returns the batch for a publish: the newest of its class, or a new one after that.
    ///
    /// An older batch is never used, because two routes may lead to one key with different ack
    /// levels, and that key's messages are stored in batch order. A new batch gets the stronger of
    /// the two levels, so alternating levels below `central` cause at most one batch per level.
    fn batch(&mut self, class: Class, bytes: usize) -> &mut Batch {
        let kind = |class: Class| (class.when_full, class.is_session);
        let same = |batch: &Batch| kind(batch.class) == kind(class);
        let Some(at) = self.batches.iter().rposition(same) else {
            return self.new_batch(class, bytes);
        };
        let newest = &self.batches[at];
        // An append has one ack level, and only publishes that ask for `central` get it.
        if newest.class.level == AckLevel::Central && class.level < AckLevel::Central {
            return self.new_batch(class, bytes);
        }
        let joined = newest.class.joined(class);
        if newest.class != joined {
            return self.new_batch(joined, bytes);
        }
        if newest.sent.bytes + bytes > REQUEST_BYTES_MAX {
            return self.new_batch(class, bytes);
        }
        let batch = &mut self.batches[at];
        batch.sent.bytes += bytes;
        batch
    }

    /// Starts a batch. The first batch usually holds the whole read, in records of similar size.
    fn new_batch(&mut self, class: Class, bytes: usize) -> &mut Batch {
        let bytes_left = std::mem::take(&mut self.read_bytes);
        let records = 1 + bytes_left / PUBLISH_BYTES.max(bytes / 2);
        let mut batch = Batch::new(class, bytes);
        batch.request.items = Items::with_capacity(records, bytes_left + records * NAMES_BYTES);
        if self.batches.is_empty() {
            self.batches = Vec::with_capacity(1);
        }
        self.batches.push_mut(batch)
    }
}

impl Class {
    fn of(target: &Target, publish: &Publish, protocol: &Protocol) -> Class {
        let in_flight = protocol.appends_in_flight();
        let is_fenced = protocol.marks(publish.qos) && protocol.session().is_fenced;
        let (level, relaxed) = match (publish.qos, publish.retain) {
            (QoS::AtMostOnce, false) => (AckLevel::Memory, true),
            // A retained message is state, so it waits for capacity and is not shed.
            (QoS::AtMostOnce, true) => (AckLevel::Disk, in_flight < RELAXED_IN_FLIGHT_MAX),
            // In a site, the leader checks the QoS 2 messages of a persistent session ("fences"
            // them) and may discard one, so they cannot be acknowledged from memory.
            _ if is_fenced => (target.ack.max(AckLevel::Disk), false),
            (_, retain) => (level_of(target.ack, retain), false),
        };
        Class {
            level,
            relaxed,
            when_full: target.topic.config.when_full,
            is_session: false,
            in_log: publish.qos == QoS::ExactlyOnce,
        }
    }

    /// Returns a class that satisfies both. It has the stronger level, and is relaxed only if both
    /// are.
    fn joined(self, other: Class) -> Class {
        Class {
            level: self.level.max(other.level),
            relaxed: self.relaxed && other.relaxed,
            in_log: self.in_log || other.in_log,
            ..self
        }
    }
}

impl Batch {
    fn new(class: Class, bytes: usize) -> Batch {
        let request = AppendRequest {
            relaxed: class.relaxed,
            in_log: class.in_log,
            // The records are independent, so a topic that rejects one does not fail the others.
            apart: true,
            ..AppendRequest::records(Vec::new(), class.level)
        };
        let sent = Sent::new(bytes);
        Batch {
            request,
            sent,
            is_awaited: false,
            class,
        }
    }

    /// Does the bookkeeping for a publish whose record will be the request's next item. `apart` is
    /// the number of the separate append that holds its retained record, if there is one.
    fn push(
        &mut self,
        hub: &Hub,
        protocol: &mut Protocol,
        cached: &CachedTarget,
        publish: &Publish,
        apart: Option<u64>,
    ) {
        let CachedTarget { target, slot, .. } = cached;
        if publish.qos == QoS::AtMostOnce {
            self.count_sheddable(target.partition);
            if publish.retain {
                self.number(protocol);
            }
            return;
        }
        let in_line = || OrderGuard::new(&hub.sequencer.order, hub.monitor.now_ms());
        let in_line = self.sent.in_line.get_or_insert_with(in_line);
        in_line.add(*slot);
        let reports_position = protocol.wants_positions();
        let queued = Queued {
            append: self.number(protocol),
            item: self.request.items.len(),
            apart,
            destination: reports_position
                .then(|| (target.topic.name.clone(), target.partition.partition)),
        };
        if target.ack > AckLevel::Disk {
            let goal = self.sent.goal.get_or_insert_with(|| hub.site.goal().into());
            goal.add(queued.item, target.partition, target.ack);
        }
        if protocol.marks(publish.qos) {
            self.mark(protocol.session(), publish, queued.item);
        }
        protocol.handle_queued(publish.pkid, publish.qos, queued);
    }

    /// Keeps a copy of the publish whose record will be the next item. `None` stands for a publish
    /// that may not go on without the disk.
    fn keep_spare(&mut self, publish: Option<&Publish>, stored_ms: i64) {
        match publish {
            Some(publish) => self.sent.spares.push(Spare {
                publish: publish.unpinned(),
                item: self.request.items.len(),
                stored_ms,
            }),
            None => self.sent.must_wait = true,
        }
    }

    /// Asks whether a QoS 0 message may wait for other traffic before it is committed.
    fn offer_to_readers(&mut self, hub: &Hub, target: &Target, publish: &Publish, client: &[u8]) {
        if self.request.items.len() < OFFERED_MAX {
            let message = Uncommitted {
                topic: &target.topic.name,
                partition: target.partition,
                key: &target.key,
                mqtt_topic: &publish.topic,
                client,
                payload: &publish.payload,
            };
            self.is_awaited = hub.site.grants_early_commit(&message, self.is_awaited);
        }
    }

    /// Adds the packet id to the session, on condition that this record enters the log.
    fn mark(&mut self, session: &Session, publish: &Publish, item: usize) {
        let client = String::from_utf8_lossy(&session.client_id);
        let pkid = publish.pkid;
        if session.outbox.is_on_hold() && !publish.dup {
            // The log may still have this packet id from an earlier session, although the client
            // was told that it has none. Release the id, or this message would be a duplicate.
            let released = Change::client(Some(item), &client, ClientChange::Released(pkid));
            self.request.changes.push(released);
        }
        let change = Change::client(Some(item), &client, ClientChange::Received(pkid));
        self.request.changes.push(change);
        self.sent.marks.push((pkid, item));
    }

    /// Returns the append's number. The first call assigns it, and from then on the protocol waits
    /// for the outcome of the append.
    fn number(&mut self, protocol: &mut Protocol) -> u64 {
        let append = &mut self.sent.append;
        *append.get_or_insert_with(|| protocol.open_append())
    }

    /// Adds the second record of a retained publish.
    fn push_retained(
        &mut self,
        hub: &Hub,
        client_id: &Bytes,
        publish: &Publish,
        wall_ms: i64,
        (partition, record): &(TopicPartition, RetainedRecord),
    ) {
        let in_line = || OrderGuard::new(&hub.sequencer.order, hub.monitor.now_ms());
        let number = self.sent.in_line.get_or_insert_with(in_line).number();
        hub.sequencer.begin_retained(publish, client_id, number);
        // The leader may have to judge an old will by this birth, so it must learn of it soon.
        let is_birth = hub.wills.judge.note_published(client_id, publish);
        self.is_awaited |= is_birth && self.request.relaxed && hub.site.is_founded();
        self.sent.retained = Some(partition.topic);
        let items = &mut self.request.items;
        items.push(*partition, wall_ms, record.parts());
    }

    fn count_sheddable(&mut self, partition: TopicPartition) {
        match self.sent.sheddable.last_mut() {
            Some((last, count)) if *last == partition => *count += 1,
            _ => self.sent.sheddable.push((partition, 1)),
        }
    }
}
