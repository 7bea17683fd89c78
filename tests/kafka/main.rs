//! Kafka clients that others wrote, unmodified, at the Kafka door of a real gateway.
//!
//! Needs root, Java, Node.js, Python, Go and kcat: `tests/run kafka` brings the clients. Plain
//! `cargo test` does not run this. Tests whose names begin with `long_` are the group `kafka-long`.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod archive;
mod broker;
mod clients;
mod consumer_protocol;
mod failover;
mod introduction;
mod java_programs;
mod java_tools;
mod kills;
mod logins;
mod meeting;
mod quotas;
mod readme;
mod replication;
mod tours;
mod verifiable;
