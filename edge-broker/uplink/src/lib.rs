//! Internal to edge-broker: the parts that all kinds of uplinks share.
//!
//! An uplink sends the site's log to a remote server. Each kind has its own state machine and
//! protocol code, in `cloud-sync`, `bridge` or `sinks`. This package provides the supporting code:
//!
//! | job | start at |
//! |---|---|
//! | what each kind implements | [`Kind`], [`Client`] |
//! | the keys of the link | [`link_settings!`], [`tls_settings!`] |
//! | running only at the leader, stopping, and surviving a panic | [`Shell`] |
//! | naming an uplink and its keys in messages | [`Label`] |
//! | connecting, with a proxy and TLS | [`Dialer`], [`ConnectError`], [`Files`] |
//! | asking an HTTP server, and signing for AWS | [`http`], [`aws`] |
//! | getting a bearer token | [`token`] |
//! | knowing when a certificate or token ends | [`Credential`] |
//! | waiting, and trying again | [`timeout`], [`pace`], [`Backoff`], [`Denial`] |
//! | noticing that an idle server has stopped | [`IdleCloses`] |
//! | comparing clocks with the server | [`clock`] |
//! | counting bytes | [`Meter`] |
//! | keeping records that are refused, and sending again | [`dead_letter`], [`resend`] |
//! | reporting | [`UplinkStatus`], [`Problem`], [`check`] |

pub mod aws;
pub mod check;
pub mod clock;
mod closes;
mod credential;
pub mod dead_letter;
mod denial;
mod dialer;
mod error;
mod files;
mod guard;
pub mod http;
mod kind;
mod label;
pub mod leadership;
mod link_settings;
mod meter;
pub mod pace;
mod problem;
pub mod resend;
mod retry;
mod shell;
mod status;
pub mod timeout;
pub mod token;
pub mod url;

pub use crate::{
    closes::IdleCloses,
    credential::{CERTIFICATE_NOTICE_MS, Credential},
    denial::{DENIED_MS_MAX, Denial},
    dialer::{Dialed, Dialer, Proxy, Stream, TCP_KEEP_ALIVE_S, TlsOptions},
    error::{Cause, ConnectError, Stage, plain_message, quote},
    files::{FileProblem, Files},
    guard::Guard,
    kind::{Client, Kind, WrongKey},
    label::Label,
    meter::{Meter, Traffic},
    problem::Problem,
    retry::{Backoff, RETRY_MS_MAX, RETRY_MS_MIN, Tries},
    shell::Shell,
    status::{
        Alarm, ClockRefusal, Failure, Guarantee, LinkStatus, TopicState, TopicStatus, UplinkStatus,
        is_jump, records_between,
    },
};

/// Milliseconds on the monotonic clock.
pub type Ms = u64;

/// The header that carries the id of a command from central, in both the command and its receipt.
pub const COMMAND_HEADER: &str = edge_site::headers::text(edge_site::headers::COMMAND);
