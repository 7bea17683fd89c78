//! Finds the MQTT topics whose last payload has fields with the words that somebody types.
//!
//! No index has the names of fields, so the last values are read, within a budget.

use bytes::Bytes;
use history::{Filter, Found, History, LastValue};

use super::visitor::Visitor;
use super::words::Words;
use crate::http::Refused;

/// The most last values that one search reads, and the most bytes of their payloads.
const TOPICS_MAX: usize = 2000;
const BYTES_MAX: usize = 8 << 20;

/// The topics that have the words only together with their fields.
#[derive(Default)]
pub struct FieldMatches {
    pub topics: Vec<(Bytes, LastValue)>,
    /// Whether the budget ended before the topics did.
    pub is_cut: bool,
}

/// Searches the topics of `among` that do not have the words in their names.
pub async fn find(
    history: &History,
    words: &Words,
    visitor: &Visitor,
    among: Filter,
) -> Result<FieldMatches, Refused> {
    let mut matches = FieldMatches::default();
    if words.is_empty() {
        return Ok(matches);
    }
    let lacking = words.clone();
    let filter = Filter::new(move |topic| !lacking.are_in(topic) && among.matches(topic));
    let values = history.last_values(filter, Bytes::new()).await;
    let mut values = values.map_err(Refused::unavailable)?;
    let (mut count, mut bytes) = (0, 0);
    while !values.is_done() && count < TOPICS_MAX && bytes < BYTES_MAX {
        let mut places = values.next_places().await.map_err(Refused::unavailable)?;
        matches.is_cut = count + places.len() > TOPICS_MAX;
        places.truncate(TOPICS_MAX - count);
        count += places.len();
        let (words, visitor, names) = (words.clone(), visitor.clone(), places.iter());
        let examine = move |found: &Found<'_>| {
            let (topic, payload) = (found.mqtt_topic(), found.payload());
            let is_match =
                visitor.may_get(found.view) && words.find_field(topic, payload).is_some();
            Some((is_match, payload.len()))
        };
        let read = values
            .read(names.map(|it| it.1.clone()).collect(), examine)
            .await;
        for (place, read) in places.into_iter().zip(read.map_err(Refused::unavailable)?) {
            let (is_match, length) = read.unwrap_or_default();
            matches.topics.extend(is_match.then_some(place));
            bytes += length;
        }
    }
    matches.is_cut |= !values.is_done();
    Ok(matches)
}
