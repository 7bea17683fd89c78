//! The traits through which a gateway uses each kind of uplink.
//!
//! A new kind implements these traits in a sibling module. It must also be added in these places:
//!
//! | Place | What it needs |
//! |---|---|
//! | [`Target`](super::Target) | A variant with its settings. |
//! | [`uplink::Protocol`] | A variant, and its cursor's kind. |
//! | [`edge_site::CursorKind`] | A variant at the end, and the format level that it needs. |
//! | `edge-broker/src/config/schema.rs` | Its sections, and the key that names its server. |
//! | `edge-broker/src/config/digests.rs` | The keys that the gateways of a site compare. |
//! | `edge-broker/src/config/changes.rs` | How a reload hides a secret in its address. |
//! | `edge-broker/uplink/src/error.rs` | The hints for a connection that fails. |
//! | `edge-broker/admin/src/status/uplink_alarms.rs` | The remedies in its alarms. |

use std::sync::Arc;

use cloud_sync::{CheckedTopic, Commands};
use door::background::BoxFuture;
use edge_site::{Cursor, Site};
use mqtt_door::Broker;
use sinks::archive::{History, Reader};
use uplink::check::Check;
use uplink::clock::ServerClock;
use uplink::resend::Resender;
use uplink::{Credential, FileProblem, Guarantee, Label, Protocol, Report};

use crate::reporter::Reporter;

/// The settings of one kind of uplink.
pub(crate) trait Kind: Sync {
    fn protocol(&self) -> Protocol;

    /// The addresses of the uplink's server.
    fn addresses(&self) -> Vec<String>;

    /// The delivery guarantee that the uplink is configured for, such as `exactly-once`.
    fn guarantee(&self) -> &'static str {
        Guarantee::AtLeastOnce.as_str()
    }

    /// Returns the invalid keys of the `[[uplink]]`, each with an explanation that is worded to
    /// follow the key's name.
    fn wrong_keys(&self) -> Vec<(String, String)>;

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

    /// The paths of the uplink's secrets and certificates. Those that are not set are empty.
    fn files(&self) -> Vec<&str>;

    /// Reads the uplink's certificates and tokens, and returns those that have a known expiry time.
    fn credentials(&self) -> Vec<Credential>;

    /// Reads the uplink's certificate, key and password files, and returns those that cannot be
    /// used.
    fn check_files(&self, label: &Label) -> Vec<FileProblem>;

    /// Tests each step of reaching the server, for `uplink check`. `site` lists only this uplink's
    /// topics.
    fn check<'a>(&'a self, name: &'a str, site: CheckedSite) -> BoxFuture<'a, Check>;

    /// Starts the uplink. An unreachable server raises an alarm, and is retried.
    fn start(&self, context: Context<'_>) -> Started;
}

/// A running uplink.
pub(crate) trait Client: Send + Sync {
    fn report(&self) -> Report;

    /// Moves the cursor to the progress that the report shows, if this uplink buffers its progress.
    fn record_progress(&self) {}

    /// Tries a topic again at once. Returns false if this uplink does not take the topic.
    fn retry<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, bool>;

    /// Tries again at once if a login, a right or a certificate was refused.
    fn retry_denied(&self);

    /// Cancels all backoff delays that followed failures and rejections.
    fn resume(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            for topic in self.report().status.topics {
                if topic.waiting_records > 0 {
                    self.retry(&topic.topic).await;
                }
            }
        })
    }

    /// Gives each record before `end` one more try, and makes dead letters of refused ones.
    fn skip<'a>(&'a self, _topic: &'a str, _partition: u32, _end: i64) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Sends lingering records now, if this kind of uplink lingers for longer than a moment.
    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The reader through which Kafka consumers fetch from the archive, if this uplink serves
    /// reads.
    fn reader(&self) -> Option<Arc<Reader>> {
        None
    }

    /// Stops sending, and waits a moment for the responses in flight.
    fn stop(&self) -> BoxFuture<'_, ()>;
}

/// The parts of the gateway that an uplink works with.
pub(crate) struct Context<'a> {
    pub site: &'a Site,
    pub broker: &'a Broker,
    pub history: &'a History,
    pub cursor: Cursor,
    pub clock: Arc<ServerClock>,
}

impl Context<'_> {
    /// The parts that an archive and an HTTP uplink need.
    pub fn for_sink(&self) -> sinks::Context {
        sinks::Context {
            site: self.site.clone(),
            cursor: self.cursor.clone(),
            routes: self.broker.routes_now(),
        }
    }
}

/// Makes a resender for each job.
pub(crate) type NewResender = Box<dyn Fn() -> Box<dyn Resender> + Send + Sync>;

/// The tasks of one uplink.
pub(crate) struct Started {
    pub client: Box<dyn Client>,
    pub new_resender: NewResender,
    pub commands: Option<Commands>,
    pub reporter: Option<Reporter>,
}

/// The site whose uplinks are checked.
#[derive(Debug, Clone, Default)]
pub struct CheckedSite {
    /// The site's name. `None` if it is not configured, and so is stored only in the data folder.
    pub name: Option<String>,
    /// The site's topics, whether they are forwarded or not.
    pub topics: Vec<CheckedTopic>,
    /// The number of gateways, or 0 if there is no site yet.
    pub gateways: usize,
    /// Whether to test central as the site's referee.
    pub has_central_referee: bool,
}
