//! The tree of MQTT topics with their last values.
//!
//! The publish path does no work for the tree. It is built on demand from the retained messages and
//! the end of the log, is shared by all pages, and is dropped when no longer used.
//!
//! Each refresh reads the new records, newest first and within a budget. What it does not reach is
//! kept as a gap and read later, so that large messages hide no value that came before them.

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use door::rights::{Action, Resource};
use edge_site::TopicPartition;
use routes::View;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::ROWS_MAX;
use super::messages::{self, FOLLOW_BYTES_MAX, SearchRequest, truncated};
use super::visitor::Visitor;
use super::walk::{Positions, Progress, Span, Walk};
use super::words::Words;
use crate::App;
use crate::api::ListRequest;
use crate::commands::clients;
use crate::http::Refused;
use crate::record::Blob;

/// The maximum number of topics. With this and the following limits, the tree takes 2 MB with
/// typical names, and 7 MB at most.
const TOPICS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 256;
const VALUE_BYTES_MAX: usize = 100;

const RETAINED_MAX: usize = 5000;
const LOOK_BACK_BYTES: usize = 8_000_000;
/// Beyond this many gaps, the two oldest are merged, and what lies between them is read again.
const GAPS_MAX: usize = 8;
const REFRESH_INTERVAL: Duration = Duration::from_millis(1900);
const UNUSED_MAX: Duration = Duration::from_secs(60);

/// Replaces `/` in the keys, so that a topic's children sort directly after it. No MQTT topic
/// contains this character.
const SEPARATOR: &str = "\0";

/// The body of `api/messages/tree`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct TreeRequest {
    /// An MQTT filter, or "".
    filter: String,
    /// With [`Words`], the rows are the topics that contain them, without branches.
    words: String,
    /// Whether to answer from the tree as it is, because somebody is typing.
    at_once: bool,
    /// The branches whose children are listed.
    open: HashSet<String>,
    skip: usize,
    /// Whether to read further back in the log, to find topics without recent messages.
    further: bool,
}

/// The last value of an MQTT topic.
#[derive(Serialize)]
struct LastValue {
    /// The pass over the log that this value belongs to.
    #[serde(skip)]
    pass: u64,
    /// The partition and offset of its record, or `None` if it comes from the retained messages.
    #[serde(skip)]
    position: Option<(TopicPartition, i64)>,
    /// Whether an empty retained message has cleared the topic. The entry is hidden rather than
    /// removed, so that no older value reappears.
    #[serde(skip)]
    is_cleared: bool,
    /// Whether this value was published with the retain flag.
    retained: bool,
    timestamp_ms: i64,
    value: Blob,
    value_bytes: u64,
}

#[derive(Serialize)]
struct Row<'t> {
    path: String,
    /// The number of levels above this row.
    depth: usize,
    /// The number of topics below this row.
    below: usize,
    last: Option<&'t LastValue>,
    /// The key of the first topic at or below this row.
    #[serde(skip)]
    first: &'t str,
}

/// The records that a pass did not reach within its budget.
struct Gap {
    pass: u64,
    after: Positions,
    before: Positions,
}

#[derive(Default)]
pub struct Tree {
    topics: BTreeMap<String, LastValue>,
    /// Whether a topic was left out because of a limit.
    is_truncated: bool,
    passes: u64,
    refreshed: Option<Instant>,
    /// The offsets from which the next refresh reads.
    after: Positions,
    /// The gaps before `after`, oldest first.
    gaps: Vec<Gap>,
    /// How far back the log has been read.
    scanned: Progress,
}

impl Tree {
    pub fn forget_if_unused(&mut self) {
        if self.refreshed.is_some_and(|at| at.elapsed() > UNUSED_MAX) {
            *self = Tree::default();
        }
    }

    pub async fn answer(
        &mut self,
        app: &App,
        visitor: &Visitor,
        query: &TreeRequest,
    ) -> Result<Value, Refused> {
        messages::check_filter(&query.filter)?;
        let words = Words::parse(&query.words)?;
        if !query.at_once || self.refreshed.is_none() {
            self.refresh(app, query.further).await?;
        }
        let is_shown = |name: &[u8]| {
            let fits = || door::fits(query.filter.as_bytes(), name, |_| ());
            (query.filter.is_empty() || fits())
                && words.are_in(name)
                && visitor.allows(Action::Read, Resource::Topic(name))
        };
        let rows = match words.is_empty() {
            true => self.rows(&query.open, is_shown),
            false => self.flat_rows(is_shown),
        };
        Ok(json!({
            "total": rows.len(),
            "items": Vec::from_iter(rows.iter().skip(query.skip).take(ROWS_MAX)),
            "complete": self.scanned.complete,
            "reached_ms": self.scanned.reached_ms,
            "cut": self.is_truncated,
        }))
    }

    async fn refresh(&mut self, app: &App, further: bool) -> Result<(), Refused> {
        // Start afresh if a topic was deleted from the log, so that its values disappear too.
        if self
            .after
            .keys()
            .any(|name| app.site.topics().get(name).is_none())
        {
            *self = Tree::default();
        }
        let mut query = SearchRequest::default();
        if further && self.refreshed.is_some() {
            query.before = Some(self.scanned.before.clone());
            self.scanned = self.read(app, &query, 0, LOOK_BACK_BYTES).await?.0;
            return Ok(());
        }
        match self.refreshed {
            Some(at) if at.elapsed() < REFRESH_INTERVAL => return Ok(()),
            Some(_) => {
                self.follow(app).await?;
                self.read_gaps(app).await?;
            }
            None => {
                (self.scanned, self.after) = self.read(app, &query, 0, LOOK_BACK_BYTES).await?;
                self.add_retained(app).await?;
            }
        }
        self.refreshed = Some(Instant::now());
        Ok(())
    }

    /// Reads the records that have arrived since the last refresh.
    async fn follow(&mut self, app: &App) -> Result<(), Refused> {
        self.passes += 1;
        let query = SearchRequest {
            after: Some(self.after.clone()),
            ..SearchRequest::default()
        };
        let (progress, ends) = self
            .read(app, &query, self.passes, FOLLOW_BYTES_MAX)
            .await?;
        let after = std::mem::replace(&mut self.after, ends);
        if !progress.complete {
            self.gaps.push(Gap {
                pass: self.passes,
                after,
                before: progress.before,
            });
        }
        if self.gaps.len() > GAPS_MAX {
            let second = self.gaps.remove(1);
            self.gaps[0].before = second.before;
        }
        Ok(())
    }

    /// Reads the gaps, newest first, until one of them outlasts the budget.
    async fn read_gaps(&mut self, app: &App) -> Result<(), Refused> {
        let mut bytes_left = LOOK_BACK_BYTES;
        while let Some(gap) = self.gaps.last() {
            let query = SearchRequest {
                after: Some(gap.after.clone()),
                before: Some(gap.before.clone()),
                ..SearchRequest::default()
            };
            let (progress, _) = self.read(app, &query, gap.pass, bytes_left).await?;
            bytes_left = bytes_left.saturating_sub(progress.read_bytes);
            if let Some(gap) = self.gaps.pop()
                && !progress.complete
            {
                let before = progress.before;
                self.gaps.push(Gap { before, ..gap });
                break;
            }
        }
        Ok(())
    }

    /// Makes one pass over the log. Returns how far back it got, and the end offsets of the
    /// partitions.
    async fn read(
        &mut self,
        app: &App,
        query: &SearchRequest,
        pass: u64,
        bytes_max: usize,
    ) -> Result<(Progress, Positions), Refused> {
        let (spans, ends) = messages::spans(app, &messages::topics(app, "")?, query).await;
        let pick = |span: &Span, view: &View<'_>| {
            // Skip the output of rules and withheld copies, which are not the device's own value.
            // Also skip records that need read rights to other MQTT topics, because all visitors
            // share the tree and only a value's own topic is checked.
            if view.rule().is_some() || view.is_withheld() || view.input_topics().next().is_some() {
                return None;
            }
            let key = self.key_for(std::str::from_utf8(view.topic()?).ok()?)?;
            let partition = span.topic.partition(span.partition);
            let current = self.topics.get(&key);
            if current.is_none_or(|it| it.is_before(view, partition, pass)) {
                self.topics
                    .insert(key, LastValue::of(view, partition, pass));
            }
            None::<()>
        };
        let (_, progress) = Walk::new(app, bytes_max, pick).run(spans, 1).await;
        Ok((progress, ends))
    }

    async fn add_retained(&mut self, app: &App) -> Result<(), Refused> {
        let all = ListRequest {
            pattern: "#".to_owned(),
            count_max: RETAINED_MAX,
            ..ListRequest::default()
        };
        let list = clients::retained(app, all).await?;
        self.is_truncated |= list.total > list.items.len() as u64;
        for message in list.items {
            let bytes = message.payload_begins.as_ref().and_then(Blob::bytes);
            if let Some((key, bytes)) = self.key_for(&message.topic).zip(bytes) {
                self.topics.entry(key).or_insert(LastValue {
                    pass: 0,
                    position: None,
                    is_cleared: false,
                    retained: true,
                    timestamp_ms: message.stored_ms.unwrap_or_default(),
                    value: truncated(&bytes, VALUE_BYTES_MAX),
                    value_bytes: message.payload_bytes.unwrap_or_default(),
                });
            }
        }
        Ok(())
    }

    /// Returns the key for a topic, or `None` if the topic would exceed one of the tree's limits.
    fn key_for(&mut self, name: &str) -> Option<String> {
        let key = (name.len() <= NAME_BYTES_MAX).then(|| name.replace('/', SEPARATOR));
        let key = key.filter(|key| self.topics.len() < TOPICS_MAX || self.topics.contains_key(key));
        self.is_truncated |= key.is_none();
        key
    }

    /// The rows from the top down: the first levels, and the children of the open branches.
    fn rows(&self, open: &HashSet<String>, is_shown: impl Fn(&[u8]) -> bool) -> Vec<Row<'_>> {
        // `trail` holds the index in `rows` of each level of the previous topic.
        let (mut rows, mut trail) = (Vec::<Row<'_>>::new(), Vec::<usize>::new());
        for (key, last) in self.topics.iter().filter(|(_, last)| !last.is_cleared) {
            let name = key.replace(SEPARATOR, "/");
            let ends = name
                .match_indices('/')
                .map(|(at, _)| at)
                .chain([name.len()]);
            let ends = is_shown(name.as_bytes()).then_some(ends).into_iter();
            for (depth, path) in ends.flatten().map(|end| &name[..end]).enumerate() {
                if trail.get(depth).is_none_or(|at| rows[*at].path != path) {
                    trail.truncate(depth);
                    trail.push(rows.len());
                    rows.push(Row::new(path, depth, key));
                }
                let row = &mut rows[trail[depth]];
                match path == name {
                    true => row.last = Some(last),
                    false => row.below += 1,
                }
                if !open.contains(path) {
                    break;
                }
            }
        }
        rows.iter_mut().for_each(|row| self.shorten(row, open));
        rows
    }

    /// One row for each topic, with its whole name.
    fn flat_rows(&self, is_shown: impl Fn(&[u8]) -> bool) -> Vec<Row<'_>> {
        let mut rows = Vec::new();
        for (key, last) in self.topics.iter().filter(|(_, last)| !last.is_cleared) {
            let name = key.replace(SEPARATOR, "/");
            if is_shown(name.as_bytes()) {
                let last = Some(last);
                rows.push(Row {
                    last,
                    ..Row::new(&name, 0, key)
                });
            }
        }
        rows
    }

    /// Replaces a closed branch that contains a single topic with that topic, so that its value is
    /// visible at once.
    fn shorten<'t>(&'t self, row: &mut Row<'t>, open: &HashSet<String>) {
        if row.below == 1 && row.last.is_none() && !open.contains(&row.path) {
            row.path = row.first.replace(SEPARATOR, "/");
            (row.below, row.last) = (0, self.topics.get(row.first));
        }
    }
}

impl<'t> Row<'t> {
    fn new(path: &str, depth: usize, first: &'t str) -> Row<'t> {
        Row {
            path: path.to_owned(),
            depth,
            below: 0,
            last: None,
            first,
        }
    }
}

impl LastValue {
    /// Whether a record is later than this value. Within a partition the offset decides, because
    /// a client chooses its own timestamps. Otherwise the pass does, and then the timestamp.
    fn is_before(&self, view: &View<'_>, partition: TopicPartition, pass: u64) -> bool {
        match self.position {
            Some((own, offset)) if own == partition => offset < view.record.offset,
            _ => (self.pass, self.timestamp_ms) < (pass, view.record.timestamp_ms),
        }
    }

    fn of(view: &View<'_>, partition: TopicPartition, pass: u64) -> LastValue {
        let record = &view.record;
        let value = record.value.unwrap_or_default();
        LastValue {
            pass,
            position: Some((partition, record.offset)),
            is_cleared: value.is_empty() && view.is_retained(),
            retained: view.is_retained(),
            timestamp_ms: record.timestamp_ms,
            value: truncated(value, VALUE_BYTES_MAX),
            value_bytes: value.len() as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_follow_their_branch_and_hidden_topics_are_not_counted() {
        let mut tree = Tree::default();
        for name in ["a-b", "a/x/1", "a", "a/x/2", "a/secret", "/lead", "a//y"] {
            let last = LastValue {
                pass: 0,
                position: None,
                is_cleared: false,
                retained: false,
                timestamp_ms: 0,
                value: Blob::new(b""),
                value_bytes: 0,
            };
            let key = tree.key_for(name).unwrap();
            tree.topics.insert(key, last);
        }
        let open = HashSet::from(["a".to_owned(), String::new()]);
        let rows = tree.rows(&open, |name| name != b"a/secret");
        let rows = Vec::from_iter(
            rows.iter()
                .map(|it| (&*it.path, it.below, it.last.is_some())),
        );
        let expected = [
            ("", 1, false),
            ("/lead", 0, true),
            ("a", 3, true),
            ("a//y", 0, true),
            ("a/x", 2, false),
            ("a-b", 0, true),
        ];
        assert_eq!(rows, expected);
        assert!(tree.key_for(&"x".repeat(257)).is_none() && tree.is_truncated);
    }
}
