//! Provisional topics, which accept records while no leader is available to create the real topic.
//! The core implements them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Site;
use crate::model::{FALLBACK, Proposal, Refused, Settings, Topic, TopicError};
use crate::shell::inbox::Event;
use crate::shell::ticket::promise;

/// The delay before a refused topic creation is retried.
const RETRY: Duration = Duration::from_secs(1);

impl Site {
    /// Like [`ensure_topic_with`](Site::ensure_topic_with), but waits for a leader no longer than
    /// an append does, and then returns a provisional topic. Such a topic cannot be read. It
    /// accepts only unbatched records, which later move to the real topic's partitions by key.
    pub async fn ensure_topic_soon(
        &self,
        name: &str,
        settings: &BTreeMap<String, String>,
    ) -> Result<Arc<Topic>, TopicError> {
        if self.members().list.len() < 2 {
            return self.ensure_topic_with(name, settings).await;
        }
        if self.has_leader() {
            let timeout = Duration::from_millis(self.config().spool_after_ms);
            let real = async { Some(self.ensure_topic_with(name, settings).await) };
            let too_late = async {
                smol::Timer::after(timeout).await;
                None
            };
            if let Some(outcome) = smol::future::or(real, too_late).await {
                return outcome;
            }
        }
        let (spender, outcome) = promise(|| Err(Refused::Stopping.into()));
        let event = Event::Provisional(spender, name.to_owned(), settings.clone());
        self.shared().inbox.post(event);
        outcome.await
    }

    /// Moves the records of a proposal from an earlier store's spool to real topics, waiting as
    /// long as it takes to create them.
    pub(super) async fn bind(&self, proposal: &mut Proposal) -> Result<(), Refused> {
        let mut real = BTreeMap::new();
        for (id, name, settings) in proposal.provisional_topics() {
            let topic = match self.ensure_topic_retrying(&name, &settings).await? {
                None => {
                    self.ensure_topic_retrying(FALLBACK, &Settings::new())
                        .await?
                }
                found => found,
            };
            real.extend(topic.map(|topic| (id, topic)));
        }
        proposal.bind(&real);
        Ok(())
    }

    /// Retries until the topic exists. Returns `None` if the leader rejects the topic.
    async fn ensure_topic_retrying(
        &self,
        name: &str,
        settings: &Settings,
    ) -> Result<Option<Arc<Topic>>, Refused> {
        loop {
            match self.ensure_topic_with(name, settings).await {
                Err(TopicError::Refused(Refused::Stopping)) => return Err(Refused::Stopping),
                Err(TopicError::Refused(_)) => drop(smol::Timer::after(RETRY).await),
                outcome => return Ok(outcome.ok()),
            }
        }
    }
}
