//! Internal to edge-broker: the parts that all kinds of uplinks share.
//!
//! An uplink sends the site's log to a remote server. Each kind has its own state machine and
//! protocol code, in `cloud-sync`, `bridge` or `sinks`. This package provides the supporting code:
//!
//! | job | start at |
//! |---|---|
//! | naming an uplink and its keys in messages | [`Label`] |
//! | connecting, with a proxy and TLS | [`Dialer`], [`ConnectError`], [`check_tls_files`] |
//! | asking an HTTP server, and signing for AWS | [`http`], [`aws`] |
//! | getting a bearer token | [`token`] |
//! | knowing when a certificate or token ends | [`Credential`] |
//! | waiting, and trying again | [`timeout`], [`pace`], [`Backoff`], [`Denial`] |
//! | noticing that an idle server has stopped | [`IdleCloses`] |
//! | comparing clocks with the server | [`clock`] |
//! | counting bytes | [`Meter`] |
//! | keeping records that are refused, and sending again | [`dead_letter`], [`resend`] |
//! | running only at the leader, and surviving a panic | [`leadership`], [`Guard`] |
//! | reporting | [`Report`], [`Problem`], [`check`] |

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
mod label;
pub mod leadership;
mod meter;
pub mod pace;
mod problem;
mod report;
pub mod resend;
mod retry;
mod status;
pub mod timeout;
mod tls_settings;
pub mod token;
pub mod url;

pub use crate::{
    closes::IdleCloses,
    credential::{CERTIFICATE_NOTICE_MS, Credential},
    denial::{DENIED_MS_MAX, Denial},
    dialer::{Dialed, Dialer, Proxy, Stream, TCP_KEEP_ALIVE_S, TlsOptions},
    error::{Cause, ConnectError, Stage, plain_message, quote},
    files::{FileProblem, check_secret_file, check_tls_files},
    guard::Guard,
    label::{Label, Protocol},
    meter::{Meter, Traffic},
    problem::Problem,
    report::{Alarm, Report},
    retry::{Backoff, Tries},
    status::{
        CentralStatus, ClockRefusal, Failure, Guarantee, LinkStatus, TopicState, TopicStatus,
        is_jump, records_between,
    },
};

/// Milliseconds on the monotonic clock.
pub type Ms = u64;

/// The header that carries the id of a command from central, in both the command and its receipt.
pub const COMMAND_HEADER: &str = edge_site::headers::text(edge_site::headers::COMMAND);
