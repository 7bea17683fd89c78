//! Counts the dead letters that have not been marked as seen.
//!
//! Dead letters are stored in `_dead_letter`, and `status` reports them until
//! `uplink letters --seen` is run. The seen offset is stored in the site's log, so it survives a
//! restart. It uses the topic's `forwarded` offset, which is otherwise unused because
//! `_dead_letter` is never forwarded.

use std::sync::Mutex;

use base::lock;
use edge_site::{LETTERS, SiteStatus, TopicPartition, TopicStatus};

use crate::App;
use crate::report::Letters;

/// Caches the offset and the description of the newest dead letter.
#[derive(Debug, Default)]
pub struct Newest(Mutex<(i64, Option<String>)>);

/// Summarises the unseen dead letters. Returns `None` if there are none.
pub async fn unseen(app: &App, site: &SiteStatus) -> Option<Letters> {
    let (topic, tp, end) = topic(site).filter(|(topic, ..)| topic.waiting > 0)?;
    Some(Letters {
        unseen: topic.waiting,
        since_ms: topic.waiting_since_ms.unwrap_or_default(),
        newest: newest(app, tp, end - 1).await,
    })
}

/// The dead letter topic, its only partition, and the end offset of that partition.
pub fn topic(site: &SiteStatus) -> Option<(&TopicStatus, TopicPartition, i64)> {
    let status = site.topics.iter().find(|t| *t.topic.name == *LETTERS)?;
    let end = status.partitions.first()?.committed_end;
    Some((status, status.topic.partition(0), end))
}

/// Describes the dead letter at `offset`. The text is cached, because retention may delete the
/// record.
async fn newest(app: &App, tp: TopicPartition, offset: i64) -> Option<String> {
    let cache = || lock(&app.newest_letter.0);
    let (cached_offset, text) = cache().clone();
    if cached_offset == offset && text.is_some() {
        return text;
    }
    let text = uplink::dead_letter::letter_at(&app.site, tp, offset).await;
    *cache() = (offset, text.clone());
    text
}
