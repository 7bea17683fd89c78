//! Programs that others wrote against ours: MQTT clients at the listener, Apache Kafka as central.
//!
//! Needs mosquitto, its clients, kcat, Java, Kafka's jars and paho-mqtt: `tests/run peers` brings
//! them. Plain `cargo test` does not run this. `EDGE_OUTAGE_S=60` keeps Kafka away for a minute.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod support;

#[path = "peers/accounts.rs"]
mod accounts;
#[path = "peers/browser.rs"]
mod browser;
#[path = "peers/burst.rs"]
mod burst;
#[path = "peers/cluster.rs"]
mod cluster;
#[path = "peers/forwarding.rs"]
mod forwarding;
#[allow(dead_code)]
#[path = "site/gateways.rs"]
mod gateways;
#[path = "peers/login.rs"]
mod login;
#[path = "peers/moving.rs"]
mod moving;
#[path = "peers/mqtt_clients.rs"]
mod mqtt_clients;
#[path = "peers/outage.rs"]
mod outage;
#[path = "peers/parking.rs"]
mod parking;
#[path = "peers/referee.rs"]
mod referee;
#[path = "peers/slow_link.rs"]
mod slow_link;
#[path = "peers/takeover.rs"]
mod takeover;
#[path = "peers/wrong_clock.rs"]
mod wrong_clock;
