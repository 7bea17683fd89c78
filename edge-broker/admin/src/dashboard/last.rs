//! The last value of one MQTT topic, for the page that watches it.

use bytes::Bytes;
use history::{Filter, Found};
use serde::Deserialize;
use serde_json::{Value, json};

use super::excerpt::Excerpt;
use super::visitor::Visitor;
use crate::App;
use crate::http::Refused;

/// The body of `api/messages/last`.
#[derive(Deserialize)]
pub struct LastRequest {
    /// An MQTT topic.
    mqtt: String,
}

/// Answers with the beginning of the payload. Its `place` is the request for all of it.
pub async fn answer(app: &App, visitor: &Visitor, query: LastRequest) -> Result<Value, Refused> {
    let topic = Bytes::from(query.mqtt.clone());
    if !visitor.topics().matches(&topic) {
        return Ok(json!({ "last": null, "unstored": false }));
    }
    let mut in_memory = app.broker.retained_in_memory();
    in_memory.retain(|message| message.publish.topic == topic);
    let last = match in_memory.first() {
        Some(message) if message.publish.payload.is_empty() => None,
        Some(message) => Some(describe(
            (&topic, &message.publish.payload),
            message.stored_ms,
            json!({ "retained": query.mqtt }),
        )),
        None => read(app, visitor, &topic, describe_found).await?,
    };
    let unstored = in_memory.is_empty() && app.broker.routes_now()().is_unstored(&topic);
    Ok(json!({ "last": last, "unstored": unstored }))
}

/// Converts the last value of a topic, if the visitor may read it.
pub async fn read<T: Send + 'static>(
    app: &App,
    visitor: &Visitor,
    topic: &Bytes,
    convert: fn(&Found<'_>) -> T,
) -> Result<Option<T>, Refused> {
    let (visitor, topic) = (visitor.clone(), topic.clone());
    let readable = visitor.topics();
    let filter = Filter::new(move |name| name == topic && readable.matches(name));
    let values = app.broker.history().last_values(filter, Bytes::new()).await;
    let mut values = values.map_err(Refused::unavailable)?;
    let convert = move |found: &Found<'_>| visitor.may_get(found.view).then(|| convert(found));
    while !values.is_done() {
        let read = values.next(convert.clone()).await;
        if let Some(last) = read.map_err(Refused::unavailable)?.pop() {
            return Ok(Some(last));
        }
    }
    Ok(None)
}

fn describe_found(found: &Found<'_>) -> Value {
    let place = if found.is_original() {
        let (at, topic) = (found.position, &*found.topic.name);
        json!({ "topic": topic, "partition": at.partition.partition, "offset": at.offset })
    } else {
        json!({ "last": String::from_utf8_lossy(found.mqtt_topic()) })
    };
    describe((found.mqtt_topic(), found.payload()), found.time_ms, place)
}

fn describe((topic, payload): (&[u8], &[u8]), timestamp_ms: i64, place: Value) -> Value {
    let mut last = json!(Excerpt::of(topic, Some(payload)));
    last["timestamp_ms"] = timestamp_ms.into();
    last["place"] = place;
    last
}
