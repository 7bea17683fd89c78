//! A client's way to a gateway: calls, batches and reads, as the door passes them on.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use edge_site::coordinator::{Call, Reply};
use edge_site::state::ProducerEpoch;
use edge_site::{Aborted, AckLevel, AppendRequest, Refused, TopicPartition};
use kafka_wire::protocol::ErrorCode;
use kafka_wire::{BatchBuilder, Compression, Record, RecordBatch};

use super::World;
use crate::node::{KAFKA_TICKETS, Node, Told, Up};

/// A client whose gateway died waits so long: longer than a message of that gateway is in flight.
const RECONNECT_MS: u64 = 700;

pub struct Client {
    world: Rc<RefCell<World>>,
    pub rng: fastrand::Rng,
    gateway: usize,
}

impl Client {
    pub fn new(world: Rc<RefCell<World>>, seed: u64) -> Client {
        let mut rng = fastrand::Rng::with_seed(seed);
        let gateway = rng.usize(..world.borrow().site.nodes.len());
        Client {
            world,
            rng,
            gateway,
        }
    }

    pub fn world(&self) -> RefMut<'_, World> {
        self.world.borrow_mut()
    }

    pub fn now_ms(&self) -> u64 {
        self.world().site.now.mono_ms
    }

    pub async fn sleep(&self, ms: u64) {
        let until_ms = self.now_ms() + ms;
        poll_fn(|_| {
            if self.now_ms() > until_ms {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Calls until the coordinator answers.
    pub async fn call<R>(&mut self, call: Call) -> Result<R, ErrorCode>
    where
        R: TryFrom<Reply, Error = ErrorCode>,
    {
        loop {
            let ask = |up: &mut Up, now, ticket| up.core.handle_call(now, ticket, call.clone());
            match self.ask(ask).await {
                Some(Told::Replied(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE))) => {
                    self.sleep(100).await
                }
                Some(Told::Replied(outcome)) => return outcome?.try_into(),
                _ => {}
            }
        }
    }

    /// Sends a batch until it is stored or refused for good.
    pub async fn produce(
        &mut self,
        tp: TopicPartition,
        batch: &RecordBatch,
    ) -> Result<i64, Refused> {
        let request = AppendRequest::batches(vec![(tp, batch.clone())], AckLevel::Disk);
        loop {
            let ask =
                |up: &mut Up, now, ticket| up.core.handle_append(now, ticket, request.clone());
            match self.ask(ask).await {
                // Now and then the answer gets lost.
                Some(Told::Spent(Ok(appended))) if self.rng.u8(..10) > 0 => {
                    return Ok(appended.offsets[0]);
                }
                // A gateway that has just started may not know the partition yet.
                Some(Told::Spent(Err(Refused::UnknownTopic))) => {}
                Some(Told::Spent(Err(refused))) if !refused.is_retriable() => return Err(refused),
                _ => self.world().site.seen.repeats += 1,
            }
            self.sleep(50).await;
        }
    }

    /// Committed values from an offset on, and the offset to go on from.
    pub fn read(&self, tp: TopicPartition, from: i64) -> (Vec<u64>, i64) {
        let world = self.world();
        let up = world.site.nodes[self.gateway].up.as_ref();
        let (found, next) = up.map_or((Vec::new(), from), |up| read_committed(up, tp, from));
        (found.into_iter().map(|(_, value)| value).collect(), next)
    }

    /// The answer of its gateway; none if that dies first. The client then goes to any gateway.
    async fn ask(&mut self, ask: impl FnOnce(&mut Up, edge_site::Now, u64)) -> Option<Told> {
        let ticket = KAFKA_TICKETS + self.rng.u64(..KAFKA_TICKETS);
        let life = self.at_gateway(|node, now| {
            let now = node.now(now);
            node.up.as_mut().map(|up| ask(up, now, ticket))?;
            Some(node.starts)
        });
        let told = poll_fn(|_| {
            self.at_gateway(|node, _| match (&mut node.up, life == Some(node.starts)) {
                (Some(up), true) => up
                    .told
                    .remove(&ticket)
                    .map_or(Poll::Pending, |told| Poll::Ready(Some(told))),
                _ => Poll::Ready(None),
            })
        });
        let told = told.await;
        if told.is_none() {
            self.sleep(RECONNECT_MS).await;
            let gateways = self.world().site.nodes.len();
            self.gateway = self.rng.usize(..gateways);
        }
        told
    }

    fn at_gateway<R>(&self, act: impl FnOnce(&mut Node, edge_site::Now) -> R) -> R {
        let site = &mut self.world().site;
        act(&mut site.nodes[self.gateway], site.now)
    }
}

/// A batch with a record for each value.
pub fn batch(producer: ProducerEpoch, sequence: i32, values: &[u64]) -> RecordBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    for value in values {
        let value = Some(value.to_be_bytes().to_vec().into());
        builder.push(&Record {
            value,
            ..Record::default()
        });
    }
    builder
        .build(0, -1)
        .with_producer(producer.id, producer.epoch, sequence)
}

/// All batches of a gateway within `from..to`.
pub fn batches(up: &Up, tp: TopicPartition, from: i64, to: i64) -> Vec<RecordBatch> {
    let read = (from < to).then(|| up.store.reader().read(tp, from, usize::MAX).ok());
    let mut batches = read.flatten().unwrap_or_default();
    batches.retain(|batch| batch.base_offset() < to);
    batches
}

/// Offset and value of each record.
pub fn values(batch: &RecordBatch) -> impl Iterator<Item = (i64, u64)> + use<> {
    batch.records(1 << 20).unwrap().map(|record| {
        let (offset, record) = record.unwrap();
        (
            offset,
            u64::from_be_bytes(record.value.unwrap()[..].try_into().unwrap()),
        )
    })
}

/// Reads as Kafka's consumers do: a producer's batches are left out from the first offset of its
/// aborted transaction up to its marker.
pub fn read_committed(up: &Up, tp: TopicPartition, from: i64) -> (Vec<(i64, u64)>, i64) {
    let end = up.core.marks(tp).map_or(from, |marks| marks.stable_end);
    let mut aborted = Aborted::within(up.core.state().transactions.aborted(tp), from, end);
    let (mut found, mut next, mut left_out) = (Vec::new(), from, BTreeSet::new());
    for batch in batches(up, tp, from, end) {
        let header = batch.header();
        let begun = aborted.extract_if(.., |one| one.first_offset <= batch.last_offset());
        left_out.extend(begun.map(|one| one.producer_id));
        if header.is_control() {
            left_out.remove(&header.producer_id);
        } else if !header.is_transactional() || !left_out.contains(&header.producer_id) {
            found.extend(values(&batch));
        }
        next = batch.next_offset();
    }
    (found, next)
}
