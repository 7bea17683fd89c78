//! Internal to edge-broker: the parts that the Kafka uplink and the MQTT uplink share.
//!
//! An uplink sends the site's log to a server elsewhere. Each kind has a core and a protocol of its
//! own, in `cloud-sync` and in `bridge`. This package has what lies around them:
//!
//! | job | start at |
//! |---|---|
//! | naming an uplink and its keys in messages | [`Label`] |
//! | connecting, with TLS | [`Dialer`], [`ConnectError`], [`check_tls_files`] |
//! | waiting, and trying again | [`timeout`], [`pace`], [`Backoff`] |
//! | counting bytes | [`Meter`] |
//! | keeping records that are refused | [`dead_letter`] |
//! | running only at the leader, and surviving a panic | [`leadership`], [`Guard`] |
//! | reporting | [`Report`], [`check`] |
//!
//! The types that `cloud-sync` re-exports are released under its name, and must stay as they are.

pub mod check;
pub mod dead_letter;
mod dialer;
mod error;
mod files;
mod guard;
mod label;
pub mod leadership;
mod meter;
pub mod pace;
mod report;
mod retry;
mod status;
pub mod timeout;

pub use crate::{
    dialer::{Dialed, Dialer, Stream, TlsOptions},
    error::{ConnectError, Stage, plain_words},
    files::{FileProblem, check_secret_file, check_tls_files},
    guard::Guard,
    label::{Label, Protocol},
    meter::{Meter, Traffic},
    report::{Alarm, Report},
    retry::{Backoff, Tries},
    status::{
        CentralStatus, ClockRefusal, Failure, Guarantee, LinkStatus, TopicState, TopicStatus,
        records_between,
    },
};

/// Milliseconds on the monotonic clock.
pub type Ms = u64;
