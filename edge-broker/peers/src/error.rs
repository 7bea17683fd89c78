//! The error for a socket or a file of this machine that cannot be used.

use std::fmt;
use std::io;

/// A local socket or file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {what}: {error}")]
pub struct OpenError {
    /// The socket address or the path.
    pub what: String,
    /// The error from the operating system.
    pub error: io::Error,
}

impl OpenError {
    pub(crate) fn of(what: &dyn fmt::Display) -> impl FnOnce(io::Error) -> OpenError + use<> {
        let what = what.to_string();
        move |error| OpenError { what, error }
    }
}
