//! Lists the connected and the disconnected clients across all three doors.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use base::background;
use device_door::ConnectedDevice;
use door::accounts::Throttled;
use door::departures::{Departure, keep_newest};
use kafka_door::KafkaClient;
use mqtt_door::{ClientInfo, ClientOrder};

use super::clients::ITEMS_MAX;
use crate::App;
use crate::api::{ClientKind, Connected, Gone, Guests, List, ListRequest};

/// Lists the connected clients whose ids match the pattern.
pub async fn all(app: &App, request: ListRequest) -> List<Connected> {
    let (pattern, count_max) = (request.matcher(), request.count_max.min(ITEMS_MAX));
    let order = request.order;
    let mqtt = app.broker.clients(pattern.clone(), order, count_max).await;
    let (kafka, devices) = (app.kafka.clients(), app.devices.connected());
    let broker = app.broker.clone();
    background::unblock(move || {
        let kafka = kafka.into_iter().map(Connected::from);
        let others = kafka.chain(devices.into_iter().map(Connected::from));
        let is_match = |one: &Connected| pattern.matches(one.client.as_bytes());
        let mut items = Vec::from_iter(others.filter(is_match));
        let total = items.len() as u64 + mqtt.total;
        items.extend(mqtt.rows.into_iter().map(|info| Connected {
            throttled: broker.throttled(&info.client_id),
            ..info.into()
        }));
        items.sort_by(|one, other| {
            let by_rate = order.compare_rates(one.in_per_s, other.in_per_s);
            by_rate.then(sort_key(order, one).cmp(&sort_key(order, other)))
        });
        items.truncate(count_max);
        List { total, items }
    })
    .await
}

/// Lists the clients that the next user would disconnect.
pub async fn guests(app: &App) -> Guests {
    let mut guests = Guests::default();
    if !app.users.accounts.tables().is_open_until_a_user() {
        return guests;
    }
    let everybody = door::Pattern::exact("*");
    let mqtt = app
        .broker
        .clients(everybody, ClientOrder::Id, ITEMS_MAX)
        .await;
    let mqtt = mqtt.rows.into_iter().filter(|it| it.is_guest);
    guests
        .here
        .extend(mqtt.map(|it| (ClientKind::Mqtt, it.client_id)));
    // A Kafka client has several connections.
    let kafka = app.kafka.clients().into_iter().filter(|it| it.is_guest);
    let kafka = BTreeSet::from_iter(kafka.map(|it| it.id));
    guests
        .here
        .extend(kafka.into_iter().map(|id| (ClientKind::Kafka, id)));
    let members = app.report().await.members.into_iter();
    let others = members.filter(|it| !it.is_self && it.mqtt_clients != Some(0));
    guests.gateways.extend(others.map(|it| it.name));
    guests
}

/// Lists the clients that disconnected or were refused, newest first. Some have no id, so the
/// pattern is also matched against the user, the address and the reason, and against the word
/// `refused` or `left`.
pub fn gone(app: &App, request: &ListRequest) -> List<Gone> {
    let doors = [
        (ClientKind::Mqtt, app.broker.departures()),
        (ClientKind::Kafka, app.kafka.departures()),
        (ClientKind::Device, app.devices.departures()),
    ];
    let pattern = request.matcher();
    let is_match = |one: &Departure| {
        let event = if one.is_refusal { "refused" } else { "left" };
        let texts = [&*one.client, &one.address, &one.reason, event];
        let mut texts = texts.into_iter().chain(one.user.as_deref());
        texts.any(|text| pattern.matches(text.as_bytes()))
    };
    let mut items = Vec::new();
    for (door, departures) in doors {
        items.extend(
            departures
                .into_iter()
                .filter(is_match)
                .map(|it| to_gone(door, it)),
        );
    }
    items.sort_by_key(|one| Reverse(one.time_ms));
    keep_newest(&mut items, |one| one.refused);
    let total = items.len() as u64;
    items.truncate(request.count_max);
    List { total, items }
}

/// Ends a period of the clients' recent rates, at every door.
pub fn turn_rates(app: &App) {
    app.broker.turn_rates();
    app.kafka.turn_rates();
    app.devices.turn_rates();
}

/// The sort key of a client. It gives the same order as in the list of MQTT clients.
fn sort_key(order: ClientOrder, one: &Connected) -> (Reverse<u64>, &str, &str) {
    let figure = match order {
        ClientOrder::Id => 0,
        ClientOrder::Newest => u64::MAX - one.connected_ms,
        ClientOrder::In => one.messages_in,
        ClientOrder::Out => one.messages_out,
        ClientOrder::Held => one.held_bytes.unwrap_or(0),
    };
    (Reverse(figure), &one.client, &one.address)
}

fn to_gone(door: ClientKind, departure: Departure) -> Gone {
    Gone {
        time_ms: departure.time_ms,
        door,
        client: departure.client,
        user: departure.user,
        address: departure.address,
        refused: departure.is_refusal,
        count: departure.count,
        reason: departure.reason,
    }
}

impl From<ClientInfo> for Connected {
    fn from(info: ClientInfo) -> Connected {
        Connected {
            door: ClientKind::Mqtt,
            client: info.client_id,
            user: info.user,
            address: info.address.to_string(),
            protocol: format!("MQTT {}", info.mqtt_version),
            connected_ms: info.connected_ms,
            messages_in: info.messages_in,
            in_per_s: info.in_per_s,
            messages_out: info.messages_out,
            held_bytes: Some(info.held_bytes),
            subscriptions: Some(info.subscriptions),
            throttled: Throttled::default(),
        }
    }
}

impl From<KafkaClient> for Connected {
    fn from(client: KafkaClient) -> Connected {
        Connected {
            door: ClientKind::Kafka,
            client: client.id,
            user: client.user,
            address: client.address.to_string(),
            protocol: "Kafka".to_owned(),
            connected_ms: client.connected_ms,
            messages_in: client.records_in,
            in_per_s: client.in_per_s,
            messages_out: client.records_out,
            throttled: client.throttled,
            held_bytes: None,
            subscriptions: None,
        }
    }
}

impl From<ConnectedDevice> for Connected {
    fn from(device: ConnectedDevice) -> Connected {
        Connected {
            door: ClientKind::Device,
            client: device.name,
            user: None,
            address: device.line,
            protocol: "device".to_owned(),
            connected_ms: device.connected_ms,
            messages_in: device.messages_in,
            in_per_s: device.in_per_s,
            messages_out: device.messages_out,
            throttled: Throttled::default(),
            held_bytes: None,
            subscriptions: None,
        }
    }
}
