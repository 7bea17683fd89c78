//! The tree of MQTT topics with their last values.
//!
//! The tree is made for each request from the places of the last values. Only the payloads of the
//! rows that are shown are read.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use door::rights::{Action, Resource};
use history::{Filter, Found, LastValues};
use mqtt_door::message::Message;
use routes::Routes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::excerpt::{decoded, truncated};
use super::messages;
use super::visitor::Visitor;
use super::words::Words;
use super::{ROWS_MAX, fields};
use crate::App;
use crate::http::Refused;
use crate::record::Blob;

/// The maximum number of topics. With this and the next limit, the tree takes 2 MB with typical
/// names, and 4 MB at most.
const TOPICS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 256;
const VALUE_BYTES_MAX: usize = 100;

/// Replaces `/` in the keys, so that a topic's children sort directly after it. No MQTT topic
/// contains this character.
const SEPARATOR: &str = "\0";

/// The body of `api/messages/tree`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct TreeRequest {
    /// An MQTT filter, or "".
    filter: String,
    /// With [`Words`], the rows are the topics that have them in their name or in the names of
    /// their fields, without branches.
    words: String,
    /// The branches whose children are listed.
    open: HashSet<String>,
    skip: usize,
}

/// The last value of an MQTT topic.
#[derive(Serialize)]
struct LastValue {
    /// Whether this value was published with the retain flag.
    retained: bool,
    /// Whether there may be a newer value, which its route has delivered without storing it.
    unstored: bool,
    timestamp_ms: i64,
    /// The bytes of the payload before `value`.
    skipped_bytes: usize,
    value: Blob,
    value_bytes: u64,
}

/// Where the last value of a topic is.
enum Place {
    Logged(history::LastValue),
    /// A retained message that the log does not have.
    Memory(Arc<Message>),
}

struct Row<'t> {
    path: String,
    /// The number of levels above this row.
    depth: usize,
    /// The number of topics below this row.
    below: usize,
    last: Option<&'t Place>,
    /// The key of the first topic at or below this row.
    first: &'t str,
}

#[derive(Default)]
struct Tree {
    topics: BTreeMap<String, Place>,
    /// Whether a topic was left out because of a limit.
    is_truncated: bool,
}

pub async fn answer(app: &App, visitor: &Visitor, query: TreeRequest) -> Result<Value, Refused> {
    messages::check_filter(&query.filter)?;
    let words = Words::parse(&query.words)?;
    let (wanted, readable) = (query.filter, visitor.topics());
    let among = Filter::new(move |name| {
        (wanted.is_empty() || door::fits(wanted.as_bytes(), name, |_| ())) && readable.matches(name)
    });
    let (typed, named) = (words.clone(), among.clone());
    let by_name = Filter::new(move |name| typed.are_in(name) && named.matches(name));
    let history = app.broker.history();
    let values = history.last_values(by_name, Bytes::new()).await;
    let mut values = values.map_err(Refused::unavailable)?;
    let mut tree = Tree::default();
    while !values.is_done() && tree.topics.len() < TOPICS_MAX {
        for (topic, place) in next_readable(&mut values, visitor).await? {
            tree.set(&topic, Some(Place::Logged(place)));
        }
    }
    tree.is_truncated |= !values.is_done();
    let by_field = fields::find(history, &words, visitor, among.clone()).await?;
    for (topic, place) in by_field.topics {
        tree.set(&topic, Some(Place::Logged(place)));
    }
    for message in app.broker.retained_in_memory() {
        let (topic, payload) = (&message.publish.topic, &message.publish.payload);
        let has_words = || words.are_in(topic) || words.find_field(topic, payload).is_some();
        if among.matches(topic) {
            let may_read = message.may_be_read(|it| visitor.allows(Action::Read, it));
            let is_shown = !payload.is_empty() && may_read && has_words();
            tree.set(topic, is_shown.then(|| Place::Memory(message.clone())));
        }
    }
    let rows = if words.is_empty() {
        tree.rows(&query.open)
    } else {
        tree.flat_rows()
    };
    let routes = app.broker.routes_now()();
    let shown = Vec::from_iter(rows.iter().skip(query.skip).take(ROWS_MAX));
    let items = with_values(&shown, &mut values, visitor, &words, &routes).await?;
    Ok(json!({
        "total": rows.len(),
        "items": items,
        "cut": tree.is_truncated,
        "fields_cut": by_field.is_cut,
        "unstored": unstored_filters(&routes, visitor, &words),
    }))
}

/// The next topics with their places. Only its record shows whether a denial covers a rule's
/// output, so the records are read for a visitor who has any.
async fn next_readable(
    values: &mut LastValues,
    visitor: &Visitor,
) -> Result<Vec<(Bytes, history::LastValue)>, Refused> {
    let mut found = values.next_places().await.map_err(Refused::unavailable)?;
    if !visitor.allows(Action::Read, Resource::Records(b"#")) {
        let (places, visitor) = (found.iter().map(|it| it.1.clone()), visitor.clone());
        let check = move |it: &Found<'_>| visitor.may_get(it.view).then_some(());
        let checked = values.read(places.collect(), check).await;
        let mut checked = checked.map_err(Refused::unavailable)?.into_iter();
        found.retain(|_| checked.next().flatten().is_some());
    }
    Ok(found)
}

/// The filters of the routes whose messages may be missing from the tree, because they are only
/// delivered.
fn unstored_filters(routes: &Routes, visitor: &Visitor, words: &Words) -> Vec<String> {
    let unstored = routes.summaries("").into_iter().filter(|it| !it.store_qos0);
    let filters = unstored.map(|route| route.filter).filter(|filter| {
        words.are_in(filter) && visitor.allows(Action::Read, Resource::PartOf(filter))
    });
    let filters = filters.map(|filter| String::from_utf8_lossy(filter).into_owned());
    filters.take(ROWS_MAX).collect()
}

/// Reads the values of some rows.
async fn with_values(
    rows: &[&Row<'_>],
    values: &mut LastValues,
    visitor: &Visitor,
    words: &Words,
    routes: &Routes,
) -> Result<Vec<Value>, Refused> {
    let logged = rows.iter().filter_map(|row| match row.last? {
        Place::Logged(place) => Some(place.clone()),
        Place::Memory(_) => None,
    });
    let (visitor, typed) = (visitor.clone(), words.clone());
    let convert = move |found: &Found<'_>| {
        let value = LastValue {
            retained: found.view.is_retained(),
            ..LastValue::new(found.mqtt_topic(), found.payload(), found.time_ms, &typed)
        };
        visitor.may_get(found.view).then_some(value)
    };
    let read = values.read(logged.collect(), convert).await;
    let mut read = read.map_err(Refused::unavailable)?.into_iter();
    let items = rows.iter().map(|row| {
        let last = row.last.and_then(|place| match place {
            Place::Logged(_) => Some(LastValue {
                unstored: routes.is_unstored(&row.path.clone().into()),
                ..read.next()??
            }),
            Place::Memory(it) => {
                let (topic, payload) = (&it.publish.topic, &it.publish.payload);
                Some(LastValue::new(topic, payload, it.stored_ms, words))
            }
        });
        json!({ "path": row.path, "depth": row.depth, "below": row.below, "last": last })
    });
    Ok(items.collect())
}

impl Tree {
    /// Adds or removes a topic, unless it would exceed one of the tree's limits.
    fn set(&mut self, name: &[u8], place: Option<Place>) {
        let key = String::from_utf8_lossy(name).replace('/', SEPARATOR);
        self.topics.remove(&key);
        if name.len() > NAME_BYTES_MAX || self.topics.len() >= TOPICS_MAX {
            self.is_truncated = true;
        } else if let Some(place) = place {
            self.topics.insert(key, place);
        }
    }

    /// The rows from the top down: the first levels, and the children of the open branches.
    fn rows(&self, open: &HashSet<String>) -> Vec<Row<'_>> {
        // `trail` holds the index in `rows` of each level of the previous topic.
        let (mut rows, mut trail) = (Vec::<Row<'_>>::new(), Vec::<usize>::new());
        for (key, last) in &self.topics {
            let name = key.replace(SEPARATOR, "/");
            let ends = name
                .match_indices('/')
                .map(|(at, _)| at)
                .chain([name.len()]);
            for (depth, path) in ends.map(|end| &name[..end]).enumerate() {
                if trail.get(depth).is_none_or(|at| rows[*at].path != path) {
                    trail.truncate(depth);
                    trail.push(rows.len());
                    rows.push(Row::new(path, depth, key));
                }
                let row = &mut rows[trail[depth]];
                if path == name {
                    row.last = Some(last)
                } else {
                    row.below += 1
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
    fn flat_rows(&self) -> Vec<Row<'_>> {
        let rows = self.topics.iter().map(|(key, last)| Row {
            last: Some(last),
            ..Row::new(&key.replace(SEPARATOR, "/"), 0, key)
        });
        rows.collect()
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
    /// A retained value. If a field has the words, the value begins at that field.
    fn new(topic: &[u8], payload: &[u8], timestamp_ms: i64, words: &Words) -> LastValue {
        let payload = &*decoded(topic, payload);
        let skipped_bytes = words.find_field(topic, payload).unwrap_or(0);
        LastValue {
            retained: true,
            unstored: false,
            timestamp_ms,
            skipped_bytes,
            value: truncated(&payload[skipped_bytes..], VALUE_BYTES_MAX),
            value_bytes: payload.len() as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_follow_their_branch() {
        let mut tree = Tree::default();
        for name in ["a-b", "a/x/1", "a", "a/x/2", "/lead", "a//y"] {
            tree.set(name.as_bytes(), Some(Place::Memory(Arc::default())));
        }
        let open = HashSet::from(["a".to_owned(), String::new()]);
        let rows = tree.rows(&open);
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
        tree.set(&[b'x'; 257], Some(Place::Memory(Arc::default())));
        assert!(tree.topics.len() == 6 && tree.is_truncated);
    }
}
