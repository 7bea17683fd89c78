//! Producers: one that numbers its batches, and one with transactions.

use std::collections::BTreeMap;

use edge_site::TopicPartition;
use edge_site::coordinator::{Call, TransactionCall};
use edge_site::state::ProducerEpoch;
use kafka_wire::protocol::ErrorCode;

use super::client::{Client, batch};

/// Transactions that take longer are aborted.
const TIMEOUT_MS: i32 = 5000;

/// A producer with a transactional id.
pub struct Transactor {
    id: String,
    pub producer: ProducerEpoch,
    sequences: BTreeMap<TopicPartition, i32>,
}

impl Transactor {
    /// Takes the id from whoever has it.
    pub async fn init(client: &mut Client, id: String) -> Transactor {
        let init = TransactionCall::Init {
            timeout_ms: TIMEOUT_MS,
            was: None,
            fresh_id: client.rng.i64(0..),
        };
        let producer = client
            .call(Call::Transaction(id.clone(), init))
            .await
            .unwrap();
        let sequences = BTreeMap::new();
        Transactor {
            id,
            producer,
            sequences,
        }
    }

    pub async fn call(&self, client: &mut Client, call: TransactionCall) -> Result<(), ErrorCode> {
        client.call(Call::Transaction(self.id.clone(), call)).await
    }

    /// Writes values within the transaction; returns the offset of the first.
    pub async fn write(
        &mut self,
        client: &mut Client,
        tp: TopicPartition,
        values: &[u64],
    ) -> Result<i64, ErrorCode> {
        self.call(
            client,
            TransactionCall::AddPartitions(self.producer, vec![tp]),
        )
        .await?;
        let sequence = self.sequences.entry(tp).or_default();
        let batch = batch(self.producer, *sequence, values).in_transaction();
        *sequence += values.len() as i32;
        let offset = client.produce(tp, &batch).await;
        offset.map_err(|_| ErrorCode::INVALID_PRODUCER_EPOCH)
    }

    pub async fn end(&self, client: &mut Client, commits: bool) -> Result<(), ErrorCode> {
        client.world().site.seen.aborted += u64::from(!commits);
        self.call(client, TransactionCall::End(self.producer, commits))
            .await
    }
}

/// A partition of the input, and new values for it.
fn draw(client: &mut Client) -> (TopicPartition, Vec<u64>) {
    let inputs = client.world().inputs.clone();
    let values = (0..client.rng.u8(1..4))
        .map(|_| client.rng.u64(..))
        .collect();
    (inputs[client.rng.usize(..inputs.len())], values)
}

pub async fn idempotent(mut client: Client) {
    let (id, mut sequences) = (client.rng.i64(0..), BTreeMap::new());
    while !client.world().is_calm {
        let (tp, values) = draw(&mut client);
        let sequence: &mut i32 = sequences.entry(tp).or_default();
        let batch = batch(ProducerEpoch { id, epoch: 0 }, *sequence, &values);
        *sequence += values.len() as i32;
        client.world().book.may_count(values.clone());
        let offset = client.produce(tp, &batch).await.unwrap();
        client.world().acked(tp, offset, &values);
        client.world().book.counts(&values);
        client.sleep(700).await;
    }
}

/// All of these have one id: each new one makes a zombie of the one before.
pub async fn transactional(mut client: Client) {
    let mut transactor = Transactor::init(&mut client, "source".into()).await;
    while !client.world().is_calm {
        if transact(&mut client, &mut transactor).await.is_err() {
            client.world().site.seen.fenced += 1;
            return;
        }
        // Without a pause, a call that the network repeats meets the next transaction.
        let pause_ms = [0, 1400][client.rng.usize(..2)];
        client.sleep(pause_ms).await;
    }
}

async fn transact(client: &mut Client, transactor: &mut Transactor) -> Result<(), ErrorCode> {
    let mut all = Vec::new();
    for _ in 0..2 {
        let (tp, values) = draw(client);
        let offset = transactor.write(client, tp, &values).await?;
        client.world().acked(tp, offset, &values);
        all.extend(values);
    }
    if client.rng.u8(..3) == 0 {
        return transactor.end(client, false).await;
    }
    client.world().book.may_count(all.clone());
    transactor.end(client, true).await?;
    client.world().book.counts(&all);
    Ok(())
}
