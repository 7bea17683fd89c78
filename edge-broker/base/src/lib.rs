//! The plumbing that most packages need: locks, clocks, tasks, files, certificates and safe text.
//!
//! It knows no protocol, no client and no log. What only concerns clients is in the package `door`.

mod address;
pub mod background;
mod broadcast;
pub mod certificate;
pub mod ciphers;
pub mod date;
mod escape;
mod files;
mod live;
mod percent;
pub mod pki;
mod random;
pub mod reactor;
mod signal;
mod system;
mod text;
pub mod tick;
mod within;

pub use address::{is_loopback, is_multicast_name, parse_address, resolve};
pub use broadcast::Broadcast;
pub use certificate::{Expiry, NOTICE_MS_MAX, common_name, expiry, host_names, not_after};
pub use escape::{Syntax, escape, escape_as, is_printable_ascii, is_refused_in_mqtt, toml_string};
pub use files::{Stamp, read_secret, replace_file, why_unreadable};
pub use files::{is_exposed, is_image, read_text};
pub use live::Live;
pub use percent::{percent_decode, percent_encode};
pub use pki::pem::{certificates, private_key};
pub use random::random;
pub use reactor::{spawn, wake_after_turn};
pub use signal::Signal;
pub use system::{lock, wall_ms};
pub use text::text_reader;
pub use within::within;
