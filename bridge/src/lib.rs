//! The MQTT bridge: an uplink that is a client of another MQTT broker.
//!
//! ```text
//!  log ──cursor──▶ driver ──▶ session (pure) ──▶ socket ──▶ broker      out lines
//!  log ◀──routes── driver ◀── session        ◀── socket ◀── broker      in lines
//! ```
//! Messages are sent at least once, in the order of each partition (see `position`). The log is the
//! only queue, and the cursor advances when a message is acknowledged by the broker or becomes a
//! dead letter. An incoming message is acknowledged once it is stored. In a site, the leader
//! handles both directions.
//!
//! The *out lines* and *in lines* are the entries of the uplink's `out` and `in` settings.

mod address;
mod arrivals;
mod check;
mod config;
mod dial;
mod driver;
mod fleet;
mod iot_hub;
mod kind;
mod limits;
mod mapping;
mod position;
mod probe;
mod problems;
mod profile;
mod session;
mod settings;

pub use self::check::check;
pub use self::config::{InConfig, MqttVersion, OutConfig, Profile, UpstreamConfig, UpstreamTls};
pub use self::driver::Bridge;
pub use self::fleet::{StatusMessage, follow_sites};

#[cfg(test)]
mod tests;
