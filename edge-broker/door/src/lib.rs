//! The parts that every door of the gateway needs, whatever its protocol.
//!
//! ```text
//!  address ─▶ bind ─▶ accept ─▶ PendingPermit ─▶ Layers ─▶ Stream ─▶ login ─▶ its protocol
//!                        │                                TLS, WebSocket
//!                        └─▶ limits: arrivals, permits, penalties, takeovers, log throttling
//!  login ─▶ accounts: who it is (passwords) ─▶ rights: what it may do
//! ```
//! The doors for MQTT, Kafka and devices use this package, and other packages ask it about rights
//! and filters. It knows none of the three protocols.

mod access;
pub mod accounts;
mod admission;
mod certified;
pub mod counters;
pub mod departures;
mod layers;
pub mod limits;
mod listen;
mod listeners;
pub mod mosquitto;
pub mod passwords;
mod pattern;
mod pending;
mod permits;
pub mod quota;
pub mod rates;
mod refused;
pub mod rights;
pub mod scram;
mod socket;
pub mod stall;
mod stream;
mod tls;
mod trie;
mod unix;
mod websocket;

pub use access::{check_filter, fits};
pub use admission::{Anonymous, ClientCertificate, ClientIdentity, TlsKeys};
pub use layers::{Layers, Opened};
pub use listen::{BindError, accept, accept_when, bind};
pub use listeners::{Endpoint, Listener, ListenerPlan, Listeners, Socket};
pub use pattern::{Pattern, stands_for};
pub use pending::{PendingConnections, PendingPermit};
pub use permits::{AddressPermit, AddressPermits};
pub use refused::Refused;
pub use socket::recheck_sockets;
pub use stream::{Duplex, Stream, linger};
pub use tls::{Tls, TlsFiles};
pub use trie::{Trie, filter_matches, filters_overlap};
pub use unix::bind_unix;
pub use websocket::client::{UpgradeError, open_websocket};
