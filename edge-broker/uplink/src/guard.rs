//! Catches panics in an uplink, so that the gateway keeps serving its devices.

use std::{panic::AssertUnwindSafe, sync::OnceLock};

use smol::future::FutureExt;

use crate::{ConnectError, Failure, Label, Stage};

/// Runs the tasks of one uplink, and remembers the first one that panicked.
#[derive(Debug, Default)]
pub struct Guard {
    first_panic: OnceLock<String>,
}

impl Guard {
    /// Runs a task. If it panics, the future never resolves, so that callers do not mistake the
    /// work for complete.
    pub async fn run(&self, name: &str, work: impl Future<Output = ()>) {
        if AssertUnwindSafe(work).catch_unwind().await.is_err() {
            let why = format!("the {name} ended by an error of its own");
            log::error!("{why}");
            self.first_panic.get_or_init(|| why);
            smol::future::pending().await
        }
    }

    /// The failure for `status`, once a task has panicked.
    pub fn failure(&self, label: &Label) -> Option<Failure> {
        let error = ConnectError::new(Stage::Program, "forwarding", self.first_panic.get()?);
        Some(Failure::new(&error, 0, label))
    }
}
