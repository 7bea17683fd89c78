//! The uplink to an MQTT broker.

use bridge::{Upstream, UpstreamConfig};
use door::background::BoxFuture;
use uplink::check::Check;
use uplink::{Credential, FileProblem, Label, Protocol, Report};

use super::kind::{CheckedSite, Client, Context, Kind, Started};
use crate::reporter::{Outlet, Reporter, Written};

impl Kind for UpstreamConfig {
    fn protocol(&self) -> Protocol {
        Protocol::Mqtt
    }

    fn addresses(&self) -> Vec<String> {
        self.mqtt.clone()
    }

    fn wrong_keys(&self) -> Vec<(String, String)> {
        let problems = self.problems().into_iter();
        problems.map(|it| (it.key, it.reason)).collect()
    }

    fn filters(&self) -> Option<Vec<String>> {
        Some(bridge::out_filters(self))
    }

    fn signs_with_clock(&self) -> bool {
        !self.sas_key_file.is_empty()
    }

    fn files(&self) -> Vec<&str> {
        let secrets: [&str; 3] = [
            &self.password_file,
            &self.sas_key_file,
            &self.proxy_password_file,
        ];
        [&self.tls.files()[..], &secrets].concat()
    }

    fn credentials(&self) -> Vec<Credential> {
        let all = vec![
            Credential::of_chain("tls.cert_file", &self.tls.cert_file),
            Credential::of_authorities("tls.ca_file", &self.tls.ca_file),
            Credential::of_secret("password_file", &self.password_file),
        ];
        all.into_iter().flatten().collect()
    }

    fn check_files(&self, label: &Label) -> Vec<FileProblem> {
        bridge::check_files(label, self)
    }

    fn check<'a>(&'a self, name: &'a str, site: CheckedSite) -> BoxFuture<'a, Check> {
        Box::pin(async move {
            let site_name = site.name.as_deref().unwrap_or("site");
            bridge::check(self, name, site_name).await
        })
    }

    fn start(&self, context: Context<'_>) -> Started {
        let client = bridge::start(self.clone(), context.broker, context.cursor);
        let reporter = || Reporter::start(Box::new(client.clone()), self.status_interval_s);
        Started {
            commands: None,
            reporter: (!self.status_topic.is_empty()).then(reporter),
            client: Box::new(client.clone()),
            new_resender: Box::new(move || client.resender()),
        }
    }
}

impl Client for Upstream {
    fn report(&self) -> Report {
        Upstream::report(self)
    }

    fn record_progress(&self) {
        Upstream::record_progress(self);
    }

    fn retry_denied(&self) {
        Upstream::retry_denied(self);
    }

    fn retry<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(Upstream::retry(self, topic))
    }

    fn skip<'a>(&'a self, topic: &'a str, partition: u32, end: i64) -> BoxFuture<'a, ()> {
        Box::pin(async move { self.skip_before(topic, partition, end) })
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(Upstream::stop(self))
    }
}

impl Outlet for Upstream {
    fn is_site_wide(&self) -> bool {
        true
    }

    fn write<'a>(&'a mut self, _name: &'a str, json: Vec<u8>) -> BoxFuture<'a, Written> {
        Box::pin(std::future::ready(match self.publish_status(json) {
            true => Written::Sent,
            false => Written::Unreachable,
        }))
    }
}
