//! The `Site` methods for Kafka clients: coordinator calls, long polls and aborted transactions.

use std::collections::BTreeMap;
use std::sync::Arc;

use edge_log::TopicPartition;
use kafka_wire::protocol::ErrorCode;

use super::Site;
use crate::core::SiteOp;
use crate::core::coordinator::{Call, Reply};
use crate::model::{Aborted, Topic, TopicError};
use crate::shell::inbox::Event;
use crate::shell::ticket::promise;
use crate::shell::watchers::PartitionWatch;

impl Site {
    /// Calls the coordinator, wherever it is. `R` is the content of the [`Reply`] to that call.
    ///
    /// The call is on its way when this returns, so calls keep their order without being awaited.
    pub fn call<R>(&self, call: Call) -> impl Future<Output = Result<R, ErrorCode>> + use<R>
    where
        R: TryFrom<Reply, Error = ErrorCode>,
    {
        let (spender, outcome) = promise(|| Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
        self.shared().inbox.post(Event::Call(spender, call));
        async { outcome.await?.try_into() }
    }

    /// Returns a watch that is notified when one of these partitions has new records or is deleted.
    pub fn watch_partitions(&self, partitions: Vec<TopicPartition>) -> PartitionWatch {
        self.shared().watchers.watch(partitions)
    }

    /// The aborted transactions with records within `from..to`. If this is called after
    /// [`marks`](Site::marks), the list is complete below the stable end that was returned there.
    pub fn aborted(&self, tp: TopicPartition, from: i64, to: i64) -> Vec<Aborted> {
        let aborted = self.shared().aborted.read();
        let all = aborted.get(&tp);
        all.map_or_else(Vec::new, |all| Aborted::within(all, from, to))
    }

    /// Changes a topic's settings, resets those without a value to their defaults, and waits until
    /// that is committed.
    pub async fn configure_topic(
        &self,
        name: &str,
        settings: BTreeMap<String, Option<String>>,
    ) -> Result<Arc<Topic>, TopicError> {
        let name = name.to_owned();
        self.topic_op(SiteOp::Configure { name, settings }).await
    }

    /// The settings that the site was opened with. See [`current_config`](Site::current_config).
    pub fn config(&self) -> &crate::SiteConfig {
        &self.shared().config
    }
}
