//! Serves retained messages from the spool while the log makes no progress.

use std::sync::Arc;
use std::time::Duration;

use edge_site::{RecordBatch, SpooledProposal, Unpacked};

use super::{Moment, Retained, decode_records};
use crate::message::{Message, MqttRecord};

const DISPATCH_TIMEOUT: Duration = Duration::from_secs(10);
const DISPATCH_POLL: Duration = Duration::from_millis(5);

impl Retained {
    /// Waits until the index has all that is in the spool now, because a message is acknowledged
    /// before it is dispatched. It returns `None` if that takes too long.
    pub(super) async fn await_spool(&self) -> Option<()> {
        let end = self.site.watch_spool().end();
        let dispatched = async {
            while self.index().append < end.append {
                smol::Timer::after(DISPATCH_POLL).await;
            }
        };
        base::within(DISPATCH_TIMEOUT, dispatched).await
    }

    /// Applies a proposal to the index and marks it as dispatched. It is called before delivery.
    pub(crate) fn follow_spool(&self, proposal: &Arc<SpooledProposal>) {
        let batch = self.batch_in(proposal);
        let found = batch.map_or_default(|batch| decode_records(batch, None));
        let mut index = self.index();
        index.apply_spooled(proposal.number, &found, self.site.committed_index());
        // Under the lock, so that a new subscription gets each message either live or retained.
        self.spool.add(proposal.clone());
        self.charge(&index);
    }

    /// The current moment, and the last proposal whose messages are visible.
    pub(crate) fn now_with_proposal(&self) -> (Moment, u64) {
        let index = self.index();
        let now = index.now(self.site.committed_index());
        (now, self.spool.dispatched())
    }

    /// The retained message of a topic in a proposal. If the spool has forgotten that proposal, it
    /// returns `None` once the index knows the message's position in the log.
    pub(crate) async fn read_spooled(&self, number: u64, topic: &[u8]) -> Option<Arc<Message>> {
        let proposals = self.spool.read(number, 1).await.unwrap_or_default();
        let Some(proposal) = proposals.front().filter(|it| it.number == number) else {
            self.forget_discarded().await;
            return None;
        };
        let unpacked = Unpacked::new(self.batch_in(proposal)?, 0);
        let records = unpacked.records().filter_map(|(_, record)| record.ok());
        let of_topic = records.filter(|record| record.key == Some(topic));
        let messages = of_topic.filter_map(MqttRecord::new);
        let newest = messages.filter(|found| !found.is_exactly_once).last()?;
        newest.message().map(Arc::new)
    }

    /// Forgets the spooled messages that the leader has discarded, such as an outdated will.
    pub(super) async fn forget_discarded(&self) {
        if self.index().has_spooled() {
            let proposal = self.spool.committed().await;
            self.await_committed().await;
            let mut index = self.index();
            index.forget_spooled(proposal);
            self.charge(&index);
        }
    }

    fn batch_in<'p>(&self, proposal: &'p SpooledProposal) -> Option<&'p RecordBatch> {
        let partition = self.topic()?.partition(0);
        let found = proposal.batches.iter().find(|(tp, _)| *tp == partition);
        found.map(|(_, batch)| batch)
    }
}
