//! Members of groups: readers commit what they have seen, copiers do so within transactions.
//!
//! They speak the classic protocol, or in a third of the seeds the consumer protocol.

use bytes::Bytes;
use edge_site::TopicPartition;
use edge_site::coordinator::{
    Assigned, Beat, Call, Fetched, GroupCall, Join, Joined, Share, Sync, TransactionCall, Who,
};
use edge_site::state::{Committed, GroupMember, Offsets, Partitions};
use kafka_wire::protocol::ErrorCode;

use super::client::Client;
use super::producers::Transactor;

pub const READERS: &str = "readers";
pub const COPIERS: &str = "copiers";

const SESSION_MS: u32 = 6000;
const REBALANCE_MS: u32 = 3000;

struct Member {
    client: Client,
    group: &'static str,
    who: Who,
    /// Its partitions, each with the next offset to read.
    places: Vec<(TopicPartition, i64)>,
    /// Those that a heartbeat gave it. It reads one once its offset is known.
    assigned: Partitions,
}

impl Member {
    /// Some are static, and all of those are the same instance.
    fn new(mut client: Client, group: &'static str) -> Member {
        let instance = (client.rng.u8(..4) == 0).then(|| "static".to_owned());
        let (who, places) = (
            Who {
                instance,
                ..Who::NOBODY
            },
            Vec::new(),
        );
        Member {
            client,
            group,
            who,
            places,
            assigned: Partitions::new(),
        }
    }

    async fn call<R>(&mut self, call: GroupCall) -> Result<R, ErrorCode>
    where
        R: TryFrom<edge_site::coordinator::Reply, Error = ErrorCode>,
    {
        self.client.call(Call::Group(self.group.into(), call)).await
    }

    /// Joins until it has its partitions and their offsets. False if another took its instance.
    async fn rebalance(&mut self) -> bool {
        loop {
            match self.enter().await {
                Ok(()) => return true,
                Err(ErrorCode::FENCED_INSTANCE_ID | ErrorCode::UNRELEASED_INSTANCE_ID) => {
                    return false;
                }
                Err(ErrorCode::UNKNOWN_MEMBER_ID) => self.who.member.clear(),
                Err(ErrorCode::REBALANCE_IN_PROGRESS | ErrorCode::ILLEGAL_GENERATION) => {}
                Err(ErrorCode::MEMBER_ID_REQUIRED) => {}
                Err(code) => panic!("{code}"),
            }
        }
    }

    async fn enter(&mut self) -> Result<(), ErrorCode> {
        if !self.client.world().is_classic {
            if self.who.member.is_empty() {
                self.who.member = self.client.rng.u64(..).to_string();
            }
            (self.who.generation, self.assigned) = (0, Partitions::new());
            self.places.clear();
            return self.reconcile().await;
        }
        let join = self.join();
        let joined: Joined = self.call(GroupCall::Join(join)).await?;
        self.who.member.clone_from(&joined.member_id);
        self.who.generation = joined.generation.ok_or(ErrorCode::MEMBER_ID_REQUIRED)?;
        let inputs = self.client.world().inputs.clone();
        let assignments = joined.members.iter().enumerate().map(|(at, (id, ..))| {
            let own = (0..inputs.len() as u8)
                .skip(at)
                .step_by(joined.members.len());
            (id.clone(), own.collect::<Bytes>())
        });
        let sync = Sync {
            who: self.who.clone(),
            protocol_type: None,
            protocol: None,
            assignments: assignments.collect(),
        };
        let assigned: Assigned = self.call(GroupCall::Sync(sync)).await?;
        self.client.world().site.seen.rebalances += 1;
        self.places = assigned
            .assignment
            .iter()
            .map(|at| (inputs[usize::from(*at)], 0))
            .collect();
        self.go_to_committed().await
    }

    /// A heartbeat of the consumer protocol: it drops partitions at once, and begins with new ones
    /// when no transaction holds their offsets.
    async fn reconcile(&mut self) -> Result<(), ErrorCode> {
        let beat = Box::new(self.beat());
        let share: Share = self.call(GroupCall::Beat(beat)).await?;
        self.client.world().site.seen.rebalances += u64::from(share.epoch != self.who.generation);
        self.who.generation = share.epoch;
        if let Some(assigned) = share.assigned {
            self.places.retain(|(tp, _)| assigned.contains(tp));
            self.assigned = assigned;
        }
        if self.places.len() < self.assigned.len() {
            let fetched: Fetched = self.call(GroupCall::Fetch).await?;
            for tp in self
                .assigned
                .iter()
                .filter(|tp| !fetched.unstable.contains(tp))
            {
                let next = fetched.offsets.get(tp).map_or(0, |known| known.offset);
                if self.places.iter().all(|(known, _)| known != tp) {
                    self.places.push((*tp, next));
                }
            }
        }
        Ok(())
    }

    fn beat(&mut self) -> Beat {
        let inputs = self.client.world().inputs.clone();
        let says_all = self.who.generation == 0 || self.client.rng.bool();
        Beat {
            who: self.who.clone(),
            client_id: String::new(),
            host: String::new(),
            session_ms: SESSION_MS,
            rebalance_ms: says_all.then_some(REBALANCE_MS),
            assignor: None,
            names: None,
            pattern: None,
            found: (
                Default::default(),
                [(inputs[0].topic, inputs.len() as u32)].into(),
            ),
            owned: says_all.then(|| self.assigned.clone()),
        }
    }

    fn join(&mut self) -> Join {
        Join {
            member_id: self.who.member.clone(),
            fresh_id: self.client.rng.u64(..).to_string(),
            comes_again: self.client.rng.bool(),
            can_skip: self.client.rng.bool(),
            protocol_type: "consumer".into(),
            member: GroupMember {
                instance: self.who.instance.clone(),
                session_ms: SESSION_MS,
                rebalance_ms: REBALANCE_MS,
                protocols: vec![("range".into(), Bytes::new())],
                ..GroupMember::default()
            },
        }
    }

    /// Waits for transactions that hold offsets of its partitions.
    async fn go_to_committed(&mut self) -> Result<(), ErrorCode> {
        loop {
            let fetched: Fetched = self.call(GroupCall::Fetch).await?;
            if !self
                .places
                .iter()
                .any(|(tp, _)| fetched.unstable.contains(tp))
            {
                for (tp, next) in &mut self.places {
                    *next = fetched.offsets.get(tp).map_or(0, |known| known.offset);
                }
                return Ok(());
            }
            self.pause().await?;
        }
    }

    async fn pause(&mut self) -> Result<(), ErrorCode> {
        self.client.sleep(500).await;
        if !self.client.world().is_classic {
            return self.reconcile().await;
        }
        self.call(GroupCall::Heartbeat(self.who.clone())).await
    }

    /// The next values of its partitions, and the offsets that moved.
    fn poll(&mut self) -> (Vec<u64>, Offsets) {
        let (mut all, mut offsets) = (Vec::new(), Offsets::new());
        for (tp, from) in &mut self.places {
            let (values, offset) = self.client.read(*tp, *from);
            all.extend(values);
            if std::mem::replace(from, offset) != offset {
                offsets.insert(
                    *tp,
                    Committed {
                        offset,
                        ..Committed::default()
                    },
                );
            }
        }
        (all, offsets)
    }

    /// Now and then one leaves in good order.
    async fn leaves(&mut self) -> bool {
        let leaves = !self.client.world().is_calm && self.client.rng.u8(..40) == 0;
        if leaves {
            let left = self.call::<Vec<ErrorCode>>(GroupCall::Leave(vec![self.who.clone()]));
            left.await.unwrap();
        }
        leaves
    }
}

pub async fn reader(client: Client) {
    let mut member = Member::new(client, READERS);
    while member.rebalance().await {
        while read(&mut member).await.is_ok() {
            if member.leaves().await {
                return;
            }
        }
    }
}

async fn read(member: &mut Member) -> Result<(), ErrorCode> {
    let (values, offsets) = member.poll();
    member.client.world().book.seen(&values);
    // It may stall here, and commit as a zombie.
    member.client.sleep(200).await;
    if !offsets.is_empty() {
        member
            .call::<()>(GroupCall::Commit(member.who.clone(), offsets.clone()))
            .await?;
        member.client.world().book.committed(READERS, &offsets);
    }
    member.pause().await
}

/// Each has a transactional id of its own: only its group fences it (KIP-447).
pub async fn copier(mut client: Client) {
    let id = client.rng.u64(..).to_string();
    let mut member = Member::new(client, COPIERS);
    loop {
        let mut transactor = Transactor::init(&mut member.client, id.clone()).await;
        if !member.rebalance().await {
            return;
        }
        while copy(&mut member, &mut transactor).await.is_ok() {
            if member.leaves().await {
                return;
            }
        }
        member.client.world().site.seen.fenced += 1;
    }
}

async fn copy(member: &mut Member, transactor: &mut Transactor) -> Result<(), ErrorCode> {
    let ((values, offsets), producer) = (member.poll(), transactor.producer);
    member.client.sleep(200).await;
    if !offsets.is_empty() {
        let (client, who) = (&mut member.client, member.who.clone());
        let output = client.world().output;
        if !values.is_empty() {
            transactor.write(client, output, &values).await?;
        }
        transactor
            .call(client, TransactionCall::AddGroup(producer, COPIERS.into()))
            .await?;
        let commit = TransactionCall::Commit(producer, COPIERS.into(), who, offsets.clone());
        transactor.call(client, commit).await?;
        // Its partitions may go to another one meanwhile, which has to wait for this end.
        if !client.world().is_calm && client.rng.u8(..4) == 0 {
            client.sleep(u64::from(REBALANCE_MS) + 500).await;
        }
        transactor.end(client, true).await?;
        client.world().book.committed(COPIERS, &offsets);
    }
    member.pause().await
}
