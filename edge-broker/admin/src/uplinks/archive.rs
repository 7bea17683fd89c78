//! The uplink to an archive, in a bucket or in a folder.

use std::sync::Arc;

use door::background::BoxFuture;
use sinks::archive::{self, Archive, ArchiveConfig, Reader};
use uplink::check::Check;
use uplink::{Credential, FileProblem, Label, Protocol, Report};

use super::kind::{CheckedSite, Client, Context, Kind, Started};

impl Kind for ArchiveConfig {
    fn protocol(&self) -> Protocol {
        ArchiveConfig::protocol(self)
    }

    fn addresses(&self) -> Vec<String> {
        vec![self.address()]
    }

    fn guarantee(&self) -> &'static str {
        "exactly-once"
    }

    fn wrong_keys(&self) -> Vec<(String, String)> {
        ArchiveConfig::wrong_keys(self)
    }

    fn linger_ms(&self) -> u64 {
        self.interval_ms()
    }

    fn files(&self) -> Vec<&str> {
        self.link.files(&self.archive.aws_credentials_file)
    }

    fn credentials(&self) -> Vec<Credential> {
        ArchiveConfig::credentials(self)
    }

    fn check_files(&self, label: &Label) -> Vec<FileProblem> {
        ArchiveConfig::check_files(self, label)
    }

    fn check<'a>(&'a self, name: &'a str, site: CheckedSite) -> BoxFuture<'a, Check> {
        let partitions = site.topics.iter().map(|it| u64::from(it.partitions)).sum();
        archive::check(self, name, partitions)
    }

    fn start(&self, context: Context<'_>) -> Started {
        let client = Archive::start(self.clone(), context.for_sink(), context.history);
        Started {
            commands: None,
            reporter: None,
            client: Box::new(client.clone()),
            new_resender: Box::new(move || client.resender()),
        }
    }
}

impl Client for Arc<Archive> {
    fn report(&self) -> Report {
        Archive::report(self)
    }

    fn retry_denied(&self) {
        self.sink.retry_denied();
    }

    fn retry<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(std::future::ready(self.sink.retry(topic)))
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(Archive::flush(self))
    }

    fn reader(&self) -> Option<Arc<Reader>> {
        self.reader.clone()
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.sink.stop())
    }
}
