//! The two traits that each kind of uplink implements: one for its settings, one for its task.

use std::sync::Arc;

use base::background::BoxFuture;
use edge_site::CursorKind;

use crate::resend::Resender;
use crate::{Backoff, FileProblem, Files, Guarantee, Label, Shell, UplinkStatus};

/// A setting that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrongKey {
    /// The key within the uplink's table, such as `tls.key_file` or `out[1].filter`.
    pub key: String,
    /// The mistake and its remedy, worded to follow the key in a sentence.
    pub reason: String,
}

impl WrongKey {
    /// A key and what is wrong with it.
    pub fn new(key: impl Into<String>, reason: impl Into<String>) -> Self {
        Self {
            key: key.into(),
            reason: reason.into(),
        }
    }
}

/// The settings of one kind of uplink.
pub trait Kind: Sync {
    /// The protocol. Its name is also the key that names the server in an `[[uplink]]`.
    fn protocol(&self) -> CursorKind;

    /// The addresses of the uplink's server, for display.
    fn addresses(&self) -> Vec<String>;

    /// The delivery guarantee that the uplink is configured for.
    fn guarantee(&self) -> Guarantee {
        Guarantee::AtLeastOnce
    }

    /// Returns all mistakes in the `[[uplink]]`, so that they can be fixed in one go.
    fn wrong_keys(&self) -> Vec<WrongKey>;

    /// The waits between the tries of a connection.
    fn backoff(&self, seed: u64) -> Backoff {
        Backoff::standard(seed)
    }

    /// The longest time for which the uplink holds messages back in order to batch them.
    fn linger_ms(&self) -> u64 {
        0
    }

    /// The filters on local MQTT topics that select the records to send. `None` means all records.
    fn filters(&self) -> Option<Vec<String>> {
        None
    }

    /// Whether logins are signed with the current time, and so fail while the clock is wrong. This
    /// is false for an archive, which signs with the server's time if that differs.
    fn signs_with_clock(&self) -> bool {
        false
    }

    /// The uplink's secrets and certificates.
    fn files(&self) -> Files<'_>;

    /// Reads the uplink's files, and returns those that cannot be used.
    fn check_files(&self, label: &Label) -> Vec<FileProblem> {
        self.files().check(label)
    }
}

/// A running uplink.
pub trait Client: Send + Sync {
    /// The parts that all kinds have in common.
    fn shell(&self) -> &Shell;

    /// The current state. It has no topics while another gateway leads.
    fn status(&self) -> UplinkStatus;

    /// Moves the cursor to the progress that the status shows, if this uplink buffers its progress.
    fn record_progress(&self) {}

    /// Tries a topic again at once. Returns false if this uplink does not take the topic.
    fn retry(&self, topic: &str) -> bool;

    /// Tries again at once if a login, a right or a certificate was refused.
    fn retry_denied(&self);

    /// Cancels all backoff delays that followed failures and rejections.
    fn resume(&self) {
        for topic in self.status().topics {
            if topic.waiting_records > 0 {
                self.retry(&topic.topic);
            }
        }
    }

    /// Gives each record before `end` one more try, and makes dead letters of refused ones.
    fn skip(&self, _topic: &str, _partition: u32, _end: i64) {}

    /// Sends lingering records now, if this kind of uplink lingers for longer than a moment.
    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Creates the resender for one job of `uplink resend`.
    fn resender(self: Arc<Self>) -> Box<dyn Resender>;
}
