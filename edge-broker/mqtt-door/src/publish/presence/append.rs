//! One append with the presence messages of many clients, each followed by its retained record.

use base::wall_ms;
use bytes::Bytes;
use edge_site::{AckLevel, AppendRequest, Refused, TopicError, node_id};

use crate::codec::packet::{Publish, QoS};
use crate::hub::Hub;
use crate::presence::{Update, Write};
use crate::publish::batch::{Batch, Submitted};

/// Where a message was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StoredIn {
    Log,
    Spool,
}

/// An append that the site has accepted or refused.
struct Append {
    /// For each message the number of its first record, or the reason why it has none.
    items: Vec<Result<usize, TopicError>>,
    submitted: Submitted,
}

/// The outcome of an append.
struct Stored {
    results: Vec<Result<StoredIn, TopicError>>,
    /// The indices of the messages that may have been refused only because of another message.
    to_retry: Vec<usize>,
}

/// Stores messages and returns the result of each. A message that is too large, or whose topic is
/// full, does not prevent the others from being stored.
pub(super) async fn store(hub: &Hub, writes: &[Write]) -> Vec<Result<StoredIn, TopicError>> {
    let mut all = submit(hub, writes).await.stored().await;
    // All retries are submitted before one is awaited, so that they share a commit.
    let mut retries = Vec::new();
    for at in all.to_retry {
        retries.push((at, submit(hub, &writes[at..=at]).await));
    }
    for (at, retry) in retries {
        all.results[at] = retry.stored().await.results.remove(0);
    }
    all.results
}

/// Submits messages to the site, waiting for capacity.
async fn submit(hub: &Hub, writes: &[Write]) -> Append {
    let mut batch = Batch::new(AppendRequest::records(Vec::new(), AckLevel::Disk));
    let mut items = Vec::with_capacity(writes.len());
    for write in writes {
        items.push(add(hub, write, &mut batch).await);
    }
    let submitted = batch.submit(hub).await;
    Append { items, submitted }
}

/// Adds the two records of a message, and returns the number of the first.
async fn add(hub: &Hub, write: &Write, batch: &mut Batch) -> Result<usize, TopicError> {
    let (client, update) = (&write.client, write.update.as_ref());
    let publish = Publish {
        qos: QoS::AtLeastOnce,
        retain: true,
        topic: write.topic.clone(),
        payload: update.map_or_else(Bytes::new, |it| payload(hub, client, it)),
        ..Publish::default()
    };
    if let Some(refused) = hub.retained.refusal(&publish) {
        return Err(TopicError::Refused(refused));
    }
    let mark = update.map(|it| it.mark.to_string());
    let item = batch.add(hub, &publish, client, wall_ms(), mark.as_deref());
    let item = item.await?;
    if let Some(unless_away) = write.fence {
        let fence = crate::session::fence(&hub.site, item, client, unless_away);
        batch.request.changes.extend(fence);
    }
    Ok(item)
}

fn payload(hub: &Hub, client: &[u8], update: &Update) -> Bytes {
    match hub.site.members().list.get(&update.gateway) {
        Some(member) => update.payload(client, &member.name),
        None => update.payload(client, &node_id(update.gateway)),
    }
}

impl Append {
    /// Waits until the append is stored or refused.
    async fn stored(self) -> Stored {
        let appended = self.submitted.outcome().await;
        let is_topic_specific = matches!(
            appended,
            Err(Refused::Full { .. } | Refused::TooLarge { .. } | Refused::UnknownTopic)
        );
        let mut to_retry = Vec::new();
        if is_topic_specific && self.items.len() > 1 {
            to_retry.extend((0..self.items.len()).filter(|&at| self.items[at].is_ok()));
        }
        let results = self.items.into_iter().map(|item| {
            let refused = |why: &Refused| TopicError::Refused(why.clone());
            let (item, appended) = (item?, appended.as_ref().map_err(refused)?);
            match appended.refusal_of(item) {
                Some(why) => Err(refused(why)),
                None if appended.offsets.is_empty() => Ok(StoredIn::Spool),
                None => Ok(StoredIn::Log),
            }
        });
        Stored {
            results: results.collect(),
            to_retry,
        }
    }
}
