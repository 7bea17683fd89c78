//! The parts that every door of the gateway needs, whatever its protocol.
//!
//! ```text
//!  address ─▶ bind ─▶ accept ─▶ PendingPermit ─▶ Layers ─▶ Stream ─▶ login ─▶ its protocol
//!                        │                                TLS, WebSocket
//!                        └─▶ limits: arrivals, permits, penalties, takeovers, log throttling
//!  login ─▶ accounts: who it is (passwords) ─▶ rights: what it may do
//! ```
//! Every door and the link to central use this package. It knows no protocol. Of our other packages
//! it depends only on `settings`, for the names of values.

mod access;
pub mod accounts;
mod address;
mod admission;
pub mod background;
mod broadcast;
mod certificate;
pub mod ciphers;
pub mod counters;
pub mod date;
pub mod departures;
mod escape;
mod files;
mod layers;
pub mod limits;
mod listen;
mod listeners;
mod live;
pub mod mosquitto;
pub mod passwords;
mod pattern;
mod pending;
mod permits;
pub mod pki;
pub mod quota;
mod random;
pub mod rates;
mod reactor;
mod refused;
pub mod rights;
pub mod scram;
mod signal;
mod socket;
mod stream;
mod system;
pub mod tick;
mod tls;
mod trie;
mod unix;
mod websocket;
mod within;

pub use access::{check_filter, fits};
pub use address::*;
pub use admission::{Anonymous, ClientCertificate, ClientIdentity, TlsKeys};
pub use broadcast::Broadcast;
pub use certificate::{Expiry, NOTICE_MS_MAX, expiry};
pub use certificate::{common_name, host_names, not_after};
pub use escape::{Syntax, escape, escape_as, is_printable_ascii, is_refused_in_mqtt, toml_string};
pub use files::{Stamp, read_secret, replace_file, why_unreadable};
pub use files::{is_exposed, is_image, read_text, text_reader};
pub use layers::{Layers, Opened};
pub use listen::{BindError, accept, accept_when, bind};
pub use listeners::{Endpoint, Listener, ListenerPlan, Listeners, Socket};
pub use live::Live;
pub use pattern::{Pattern, stands_for};
pub use pending::{PendingConnections, PendingPermit};
pub use permits::{AddressPermit, AddressPermits};
pub use pki::pem::{certificates, private_key};
pub use random::random;
pub use reactor::{spawn, wake_after_turn};
pub use refused::Refused;
pub use settings::shell_word;
pub use signal::Signal;
pub use socket::recheck_sockets;
pub use stream::{Duplex, Stream, linger};
pub use system::{lock, wall_ms};
pub use tls::{Tls, TlsFiles};
pub use trie::{Trie, filter_matches, filters_overlap};
pub use unix::bind_unix;
pub use websocket::client::{UpgradeError, open_websocket};
pub use within::within;
