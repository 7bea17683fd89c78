//! Kafka's protocol messages behind one facade.
//!
//! The structs are those of `kacrab-protocol` (generated from Kafka's own schemas) under Kafka's
//! names; nobody outside this folder names that crate. `Produce` requests and `Fetch` responses,
//! which carry megabytes of batches, are written by hand.
//!
//! A client encodes with [`request_frame`] and decodes with [`parse_response`]; a server takes
//! [`parse_request_header`], then [`Message::decode`] of the API it names, and answers with
//! [`response_frame`]. Sockets, retries and version negotiation belong to the callers; frames are
//! cut by [`split_frame`].
//!
//! # Reasons for kacrab-protocol
//!
//! These bytes come from a network, so a hostile count must not allocate.
//!
//! - `kafka-protocol` 0.18 allocates by the count on the wire: a Metadata body of four bytes asks
//!   for 154 GB and ends the process. It also merges record headers of one name; Kafka keeps them.
//! - `kacrab-protocol` 0.4 bounds every count by the bytes that are left. It has both directions of
//!   Kafka 4.3's messages, five small dependencies, no runtime and no `unsafe`.
//! - `rdkafka` brings a C library, its threads and OpenSSL. `rskafka` is tied to tokio and has no
//!   idempotent produce. Neither lets a stored batch pass unchanged.
//! - A generator of our own is about a thousand lines, to save a dependency that is pinned anyway.
//!
//! Its risks are its youth and its one author. So its version is pinned, and tests compare it with
//! `kafka-protocol` in both directions, for every message and version that both have.

mod error;
mod error_code;
mod fetch;
mod frame;
mod layout;
mod messages;
mod primitives;
mod produce;

pub use error::ProtocolError;
pub use error_code::ErrorCode;
pub use frame::{
    RequestHeader, parse_request_header, parse_response, request_frame, response_frame, split_frame,
};
pub use kacrab_protocol::generated::ApiKey;
pub use kacrab_protocol::{KafkaString, KafkaUuid};
pub use messages::*;
