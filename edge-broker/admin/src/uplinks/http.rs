//! The uplink to a server that takes POST requests.

use std::sync::Arc;

use door::background::BoxFuture;
use sinks::http::{self, Http, HttpConfig};
use uplink::check::Check;
use uplink::{Credential, FileProblem, Label, Protocol, Report};

use super::kind::{CheckedSite, Client, Context, Kind, Started};

impl Kind for HttpConfig {
    fn protocol(&self) -> Protocol {
        Protocol::Http
    }

    fn addresses(&self) -> Vec<String> {
        vec![self.address()]
    }

    fn wrong_keys(&self) -> Vec<(String, String)> {
        HttpConfig::wrong_keys(self)
    }

    fn linger_ms(&self) -> u64 {
        HttpConfig::linger_ms(self)
    }

    fn files(&self) -> Vec<&str> {
        self.link.files(&self.http.headers_file)
    }

    fn credentials(&self) -> Vec<Credential> {
        self.link.credentials()
    }

    fn check_files(&self, label: &Label) -> Vec<FileProblem> {
        HttpConfig::check_files(self, label)
    }

    fn check<'a>(&'a self, name: &'a str, _: CheckedSite) -> BoxFuture<'a, Check> {
        http::check(self, name)
    }

    fn start(&self, context: Context<'_>) -> Started {
        let client = Http::start(self, context.for_sink(), context.clock);
        Started {
            commands: None,
            reporter: None,
            client: Box::new(client.clone()),
            new_resender: Box::new(move || client.resender()),
        }
    }
}

impl Client for Arc<Http> {
    fn report(&self) -> Report {
        Http::report(self)
    }

    fn retry_denied(&self) {
        self.sink.retry_denied();
    }

    fn retry<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(std::future::ready(self.sink.retry(topic)))
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        self.sink.flush();
        Box::pin(std::future::ready(Ok(())))
    }

    fn skip<'a>(&'a self, topic: &'a str, partition: u32, end: i64) -> BoxFuture<'a, ()> {
        Box::pin(async move { self.sink.skip(topic, partition, end) })
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.sink.stop())
    }
}
