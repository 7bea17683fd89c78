//! Programs that others wrote against ours: MQTT clients at the listener, Apache Kafka as central.
//!
//! Needs mosquitto, its clients, kcat, Java, Kafka's jars and paho-mqtt: `tests/run interop` brings
//! them. Plain `cargo test` does not run this. `EDGE_OUTAGE_S=60` keeps Kafka away for a minute.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod accounts;
mod bridge;
mod browser;
mod burst;
mod certificates;
mod ciphers;
mod cluster;
mod commands_and_rules;
mod exactly_once;
mod fleet;
mod forwarding;
mod http;
mod login;
mod moving;
mod moving_bridge;
mod mqtt_clients;
mod outage;
mod parking;
mod policies;
mod proxies;
mod rabbitmq;
mod referee;
mod restore;
mod rules_beside_sqlite;
mod shared_kafka;
mod slow_link;
mod takeover;
mod tokens;
mod unanswered;
mod verify;
mod websocket;
mod wrong_clock;
