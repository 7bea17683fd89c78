//! Programs that others wrote against ours: MQTT clients at the listener, Apache Kafka as central.
//!
//! Needs mosquitto, its clients, kcat, Java, Kafka's jars and paho-mqtt: `tests/run peers` brings
//! them. Plain `cargo test` does not run this. `EDGE_OUTAGE_S=60` keeps Kafka away for a minute.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod accounts;
mod bridge;
mod browser;
mod burst;
mod certificates;
mod cluster;
mod exactly_once;
mod forwarding;
mod login;
mod moving;
mod moving_bridge;
mod mqtt_clients;
mod outage;
mod parking;
mod policies;
mod referee;
mod restore;
mod slow_link;
mod takeover;
mod unanswered;
mod verify;
mod wrong_clock;
