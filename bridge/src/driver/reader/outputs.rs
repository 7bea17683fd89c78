//! Reads the retained outputs of rules, in pages that follow the pages of retained messages.
//!
//! These outputs are rarely needed, so they have no index in memory. Reading a page scans the whole
//! compacted topic in which the rules store them.

use std::collections::BTreeMap;

use bytes::Bytes;
use edge_site::{CursorKind, OnDamage, ReadError};
use routes::{RETAINED_OUTPUTS, View};

use super::{Bridge, MESSAGES_BYTES_MAX, READ_BYTES_MAX, convert};
use crate::session::{Outgoing, RetainedPage};

/// The prefix of a `rest_after` value that continues in the outputs. No MQTT topic contains it.
pub(super) const PAGE_PREFIX: &[u8] = b"\0";

/// A page under construction. It holds the messages whose topics sort first, up to
/// `MESSAGES_BYTES_MAX`.
#[derive(Default)]
struct Page {
    by_topic: BTreeMap<Bytes, Outgoing>,
    bytes: usize,
    /// The page's last topic, once later ones were left out.
    last: Option<Bytes>,
}

impl Page {
    fn replace(&mut self, topic: Bytes, message: Option<Outgoing>) {
        self.bytes += message.as_ref().map_or(0, Outgoing::bytes);
        let older = match message {
            Some(message) => self.by_topic.insert(topic, message),
            None => self.by_topic.remove(&topic),
        };
        self.bytes -= older.map_or(0, |older| older.bytes());
        while self.bytes > MESSAGES_BYTES_MAX && self.by_topic.len() > 1 {
            self.bytes -= self.by_topic.pop_last().map_or(0, |(_, last)| last.bytes());
            self.last = self
                .by_topic
                .last_key_value()
                .map(|(topic, _)| topic.clone());
        }
    }
}

/// Reads a page with the latest output of each MQTT topic that sorts after `after`.
pub(super) async fn read(bridge: &Bridge, after: &[u8]) -> Result<RetainedPage, ReadError> {
    let site = bridge.local.site();
    let Some(tp) = site
        .topics()
        .get(RETAINED_OUTPUTS)
        .map(|it| it.partition(0))
    else {
        return Ok(RetainedPage::default());
    };
    let cursors = site.cursors_of(CursorKind::Rule);
    let rule_exists = |view: &View<'_>| {
        let mut names = cursors.iter().filter_map(|it| it.name.split_once(':'));
        names.any(|(_, rule)| view.rule() == Some(rule.as_bytes()))
    };
    let reader = site.partition_reader(tp, OnDamage::Fail);
    let marks = site.marks(tp).unwrap_or_default();
    let mut offsets = marks.start..marks.stable_end;
    let mut page = Page::default();
    while !offsets.is_empty() {
        let chunk = reader.read(offsets.clone(), READ_BYTES_MAX).await?;
        chunk.each_record(&mut |record| {
            let view = View::of_own(record);
            let topic = view.topic().unwrap_or_default();
            let is_in_page = topic > after && page.last.as_deref().is_none_or(|it| topic <= it);
            if is_in_page && rule_exists(&view) && is_forwarded(bridge, &view) {
                let topic = Bytes::copy_from_slice(topic);
                let current = Some(view).filter(|view| is_current(bridge, view));
                page.replace(
                    topic,
                    current.and_then(|it| convert(bridge, it, tp, record.offset)),
                );
            }
        });
        if chunk.gap.is_some() {
            // The rules have rewritten the topic, so the values from the gap are at its end now.
            offsets.end = site.marks(tp).unwrap_or_default().stable_end;
        }
        offsets.start = chunk.offsets.end.max(offsets.start + 1);
        smol::future::yield_now().await;
    }
    Ok(RetainedPage {
        messages: page.by_topic.into_values().collect(),
        rest_after: page.last.map(|last| [PAGE_PREFIX, &last].concat().into()),
    })
}

/// Whether the uplink forwards the topic of the log that the output was written to.
fn is_forwarded(bridge: &Bridge, view: &View<'_>) -> bool {
    let key = view.record.key.and_then(|key| str::from_utf8(key).ok());
    let topics = bridge.local.site().topics();
    let topic = key.and_then(|key| topics.get(key.split_once('/')?.0));
    topic.is_some_and(|topic| bridge.shell.cursor.takes(topic))
}

/// Whether an output is still valid. It lapses when its input's retained message is removed, even
/// if no rule saw the removal.
fn is_current(bridge: &Bridge, view: &View<'_>) -> bool {
    let is_retained = |topic| bridge.local.retained_entry(topic).logged.is_some();
    view.record.value.is_some() && view.covered_by().any(is_retained)
}
