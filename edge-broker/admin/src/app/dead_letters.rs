//! Counts the dead letters that nobody has looked at yet.
//!
//! They lie in `_dead_letter`. `status` names them until `central letters --seen` was asked for;
//! what was seen is part of the site's log, so a restart changes nothing. It is noted as the
//! topic's `forwarded` mark, which is free for that: `_dead_letter` is never forwarded.

use std::sync::Mutex;

use door::lock;
use edge_site::{LETTERS, SiteStatus, TopicPartition, TopicStatus};

use crate::App;
use crate::report::Letters;

/// The offset of the newest letter that was read, and what it says.
#[derive(Debug, Default)]
pub struct Newest(Mutex<(i64, Option<String>)>);

/// Letters that nobody has seen. `None` means that there are none.
pub async fn unseen(app: &App, site: &SiteStatus) -> Option<Letters> {
    let (topic, tp, end) = topic(site).filter(|(topic, ..)| topic.waiting > 0)?;
    Some(Letters {
        unseen: topic.waiting,
        since_ms: topic.waiting_since_ms.unwrap_or_default(),
        newest: newest(app, tp, end - 1).await,
    })
}

/// The topic of the letters, its only partition, and the end of that partition.
pub fn topic(site: &SiteStatus) -> Option<(&TopicStatus, TopicPartition, i64)> {
    let status = site.topics.iter().find(|t| *t.topic.name == *LETTERS)?;
    let end = status.partitions.first()?.committed_end;
    Some((status, status.topic.partition(0), end))
}

/// Read once, and kept: the letter itself may go by retention.
async fn newest(app: &App, tp: TopicPartition, offset: i64) -> Option<String> {
    let known = || lock(&app.newest_letter.0);
    let (read, text) = known().clone();
    if read == offset && text.is_some() {
        return text;
    }
    let text = cloud_sync::letter_at(&app.site, tp, offset).await;
    *known() = (offset, text.clone());
    text
}
