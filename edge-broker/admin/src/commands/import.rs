//! Imports the messages and sessions that another broker stored.

use bytes::Bytes;

use crate::App;
use crate::api::{StoredMessage, TakeOver, TakenOver};
use crate::http::Refused;
use crate::record::Blob;

/// Imports the items that the gateway does not have yet. Returns one outcome per item, in order.
pub async fn take_over(app: &App, request: TakeOver) -> Result<Vec<TakenOver>, Refused> {
    let broker = &app.broker;
    let outcomes = match request {
        TakeOver::Retained(messages) => broker.take_over_retained(decode_messages(messages)?).await,
        TakeOver::Waiting(messages) => broker.take_over_waiting(decode_messages(messages)?).await,
        TakeOver::Sessions(sessions) => {
            let sessions = sessions.into_iter().map(|one| (one.client, one.kept));
            broker.take_over_sessions(sessions.collect()).await
        }
    };
    Ok(outcomes.into_iter().map(TakenOver::from).collect())
}

fn decode_messages(messages: Vec<StoredMessage>) -> Result<Vec<mqtt_door::StoredMessage>, Refused> {
    let message = |from: StoredMessage| {
        Ok(mqtt_door::StoredMessage {
            topic: from.topic,
            payload: bytes_of(&from.payload)?,
            qos: from.qos,
            retain: from.retain,
            properties: bytes_of(&from.properties)?,
            expiry_s: from.expiry_s,
            sender: from.sender,
            only_for: from.only_for,
        })
    };
    messages.into_iter().map(message).collect()
}

fn bytes_of(blob: &Blob) -> Result<Bytes, Refused> {
    let refused = || Refused::bad_request("hex digits are wrong");
    blob.bytes().map(Bytes::from).ok_or_else(refused)
}

impl From<mqtt_door::TakenOver> for TakenOver {
    fn from(outcome: mqtt_door::TakenOver) -> TakenOver {
        match outcome {
            mqtt_door::TakenOver::Done => TakenOver::Done,
            mqtt_door::TakenOver::Known => TakenOver::Known,
            mqtt_door::TakenOver::Refused(why) => TakenOver::Refused(why),
        }
    }
}
