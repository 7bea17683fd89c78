//! The presence messages of a gateway, beside the clients that are really connected.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::gateway::Gateway;
use crate::gateways::AGREED;
use crate::wait_until;

/// The key that turns presence on, within `[mqtt]`.
pub const PRESENCE: &str = "presence_topic = 'presence/{client}'\n";

/// The retained presence messages by client id.
pub fn retained(gateway: &Gateway) -> BTreeMap<String, Value> {
    let listed = gateway.json("retained presence/# -n 10000");
    let message = |item: &Value| {
        let message: Value = item["payload_begins"].as_str()?.parse().unwrap();
        Some((message["client"].as_str()?.to_owned(), message))
    };
    let items = listed["items"].as_array().unwrap();
    items.iter().filter_map(message).collect()
}

/// Waits until the retained message of a client says `online`, or gives this reason.
pub fn await_state(gateway: &Gateway, client: &str, state: &str) -> Value {
    let mut message = Value::Null;
    wait_until(&format!("{client} is {state}"), AGREED, || {
        message = retained(gateway).remove(client).unwrap_or_default();
        !message.is_null() && state_in(&message) == state
    });
    message
}

/// All that the topic `mqtt` has about a client: `online`, the reason of an offline, or `cleared`.
pub fn history(gateway: &Gateway, client: &str) -> Vec<String> {
    let (log, topic) = (gateway.log("mqtt"), format!("presence/{client}"));
    let messages = log.iter().filter(|one| one.key == topic);
    let state = |value: &str| value.parse().map_or("cleared".into(), |it| state_in(&it));
    messages.map(|one| state(&one.value)).collect()
}

fn state_in(message: &Value) -> String {
    assert_eq!(message["online"], message["reason"].is_null(), "{message}");
    message["reason"].as_str().unwrap_or("online").to_owned()
}

/// Whether each gateway has an online for just those clients that `clients` lists at any of them,
/// with the name of the right gateway.
pub fn equals_clients(gateways: &[&Gateway]) -> Result<(), String> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let mut connected = BTreeSet::new();
    for gateway in gateways {
        let status = gateway.status();
        let mut members = status["members"].as_array().into_iter().flatten();
        let own = members.find(|it| it["is_self"] == true);
        let name = text(own.map_or(&status["node"], |it| &it["name"]));
        let listed = gateway.json("clients --all -n 10000");
        let all = listed["items"].as_array().unwrap().iter();
        let clients = all.filter(|it| it["door"] != "kafka");
        connected.extend(clients.map(|it| (text(&it["client"]), name.clone())));
    }
    for gateway in gateways {
        let all = retained(gateway).into_iter();
        let online = all.filter(|(_, it)| it["online"] == true);
        let online = BTreeSet::from_iter(online.map(|(id, it)| (id, text(&it["gateway"]))));
        if online != connected {
            return Err(format!(
                "online are {online:?}, and connected {connected:?}"
            ));
        }
    }
    Ok(())
}
