//! The archive uplink, which writes each record exactly once to an S3 bucket or a folder, in
//! objects of gzipped JSON lines.
//!
//! | job | start at |
//! |---|---|
//! | the names and the content of objects | `name`, `object` |
//! | writing each record once | `writer`, which `term` carries out |
//! | the two kinds of storage | `store`, `s3`, `folder` |
//! | knowing which objects there are, without the network | `index` |
//! | Kafka consumers that read from it | [`History`], `reader` |
//! | commands | [`check()`], [`init`], [`export`], [`verify`], `resend` |

mod check;
mod config;
pub mod export;
mod folder;
mod history;
mod index;
mod name;
mod object;
mod reader;
mod resend;
mod s3;
mod store;
mod target;
mod term;
pub mod verify;
mod writer;

use std::sync::Arc;

use base::background::BoxFuture;
use uplink::resend::Resender;
use uplink::{Client, Guarantee, Kind, Shell, UplinkStatus};

pub use self::check::check;
pub use self::config::{ArchiveConfig, ArchiveSettings};
pub use self::folder::{Initialised, init};
pub use self::history::History;
use self::index::Index;
pub use self::reader::{Fetched, Reader};
use self::store::Store;
use crate::schedule::Limits;
use crate::{Context, Sink};
pub use uplink::is_jump;

/// A running archive uplink.
pub struct Archive {
    sink: Arc<Sink>,
    /// The archive's reader, which exists if `serve_reads` is set.
    pub reader: Option<Arc<Reader>>,
    config: ArchiveConfig,
    store: Store,
    index: Arc<Index>,
}

impl Archive {
    /// Starts the uplink. If the archive is unreachable, it raises an alarm and retries.
    pub fn start(config: ArchiveConfig, context: Context, history: &History) -> Arc<Archive> {
        let limits = Limits {
            linger_ms: config.linger_ms(),
            batch_bytes_max: config.archive.object_bytes_max,
        };
        let sink = Sink::new(context, config.protocol(), limits, &config.link);
        let (sink, index) = (Arc::new(sink), history.index.clone());
        // Reads have a connection of their own, so that neither direction waits for the other.
        let store = || Store::new(&config, &sink.shell.label, &sink.shell.meter);
        let reader = || Arc::new(Reader::new(sink.clone(), store(), index.clone()));
        let archive = Arc::new(Archive {
            reader: config.archive.serve_reads.then(reader),
            store: store(),
            sink,
            index,
            config,
        });
        let running = archive.clone();
        let term = move |plans| Box::pin(term::run(running.clone(), plans)) as _;
        archive.sink.spawn(Box::new(term));
        archive
    }
}

impl Client for Archive {
    fn shell(&self) -> &Shell {
        &self.sink.shell
    }

    fn retry(&self, topic: &str) -> bool {
        self.sink.retry(topic)
    }

    fn retry_denied(&self) {
        self.sink.retry_denied();
    }

    fn status(&self) -> UplinkStatus {
        let mut status = self.sink.status();
        status.guarantee = Guarantee::ExactlyOnce;
        (status.alarms).extend(self.reader.as_ref().and_then(|it| it.alarm()));
        status
    }

    /// Asks the leader, which may be another gateway, to write all pending records immediately.
    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            if !self.sink.site().lead().is_here {
                return self.index.request_flush(self.sink.name()).await;
            }
            self.sink.flush();
            Ok(())
        })
    }

    fn resender(self: Arc<Self>) -> Box<dyn Resender> {
        Box::new(resend::ArchiveResender::new(self))
    }
}
