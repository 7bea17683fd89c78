//! Kafka clients that others wrote, unmodified, at the Kafka door of a real gateway.
//!
//! Needs root, Java, Node.js, Python, Go and kcat: `tests/run kafka` brings the clients. Plain
//! `cargo test` does not run this. Tests whose names begin with `long_` are the group `kafka-long`.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod support;

#[path = "kafka/broker.rs"]
mod broker;
#[path = "kafka/clients.rs"]
mod clients;
#[path = "kafka/consumer_protocol.rs"]
mod consumer_protocol;
#[path = "kafka/failover.rs"]
mod failover;
#[allow(dead_code)]
#[path = "site/gateways.rs"]
mod gateways;
#[path = "kafka/introduction.rs"]
mod introduction;
#[path = "kafka/java_programs.rs"]
mod java_programs;
#[path = "kafka/java_tools.rs"]
mod java_tools;
#[path = "kafka/kills.rs"]
mod kills;
#[path = "kafka/logins.rs"]
mod logins;
#[path = "kafka/meeting.rs"]
mod meeting;
#[path = "kafka/readme.rs"]
mod readme;
#[path = "kafka/running.rs"]
mod running;
#[path = "kafka/tours.rs"]
mod tours;
#[path = "kafka/verifiable.rs"]
mod verifiable;
