//! The uplink to a Kafka cluster, with its commands and its status records.

use std::convert::Infallible;
use std::sync::Arc;

use alarm_codes::AlarmCode;
use cloud_sync::{CentralConfig, CloudSync, Command, StatusTopic};
use door::background::BoxFuture;
use edge_site::{Record, Site};
use uplink::check::{Check, Step};
use uplink::clock::{ServerClock, await_corrections, offset_ms};
use uplink::{Credential, Denial, FileProblem, Label, Problem, Protocol, Report, token};

use super::kind::{CheckedSite, Client, Context, Kind, Started};
use crate::reporter::{Outlet, Reporter, Written};

impl Kind for CentralConfig {
    fn protocol(&self) -> Protocol {
        Protocol::Kafka
    }

    fn addresses(&self) -> Vec<String> {
        self.bootstrap.clone()
    }

    fn guarantee(&self) -> &'static str {
        self.guarantee.as_str()
    }

    fn wrong_keys(&self) -> Vec<(String, String)> {
        if self.bootstrap.is_empty() {
            let reason = r#"is empty: name a server, as in "kafka-1.example.com:9092""#;
            return vec![("kafka".into(), reason.into())];
        }
        let uplink_key = |key: &str| match key.trim_start_matches("central.") {
            "bootstrap" => "kafka".to_owned(),
            key => key.to_owned(),
        };
        let problems = self.problems_with_prefix("").into_iter();
        problems
            .map(|it| (uplink_key(&it.key), it.reason))
            .collect()
    }

    fn linger_ms(&self) -> u64 {
        self.linger_ms.max(self.linger_ms_high)
    }

    fn signs_with_clock(&self) -> bool {
        !self.sasl.aws_credentials_file.is_empty()
    }

    fn files(&self) -> Vec<&str> {
        let sasl = &self.sasl;
        let secrets: [&str; 6] = [
            &sasl.password_file,
            &sasl.secret_file,
            &sasl.token_file,
            &sasl.token_ca_file,
            &sasl.aws_credentials_file,
            &self.proxy_password_file,
        ];
        [&self.tls.files()[..], &secrets].concat()
    }

    fn credentials(&self) -> Vec<Credential> {
        let all = vec![
            Credential::of_chain("tls.cert_file", &self.tls.cert_file),
            Credential::of_authorities("tls.ca_file", &self.tls.ca_file),
            Credential::of_secret("sasl.password_file", &self.sasl.password_file),
            Credential::of_secret(token::TOKEN_FILE, &self.sasl.token_file),
            Credential::of_secret(token::AWS_CREDENTIALS_FILE, &self.sasl.aws_credentials_file),
        ];
        all.into_iter().flatten().collect()
    }

    fn check_files(&self, label: &Label) -> Vec<FileProblem> {
        cloud_sync::check_files_of(label, self)
    }

    fn check<'a>(&'a self, name: &'a str, site: CheckedSite) -> BoxFuture<'a, Check> {
        Box::pin(check(self, name, site))
    }

    fn start(&self, context: Context<'_>) -> Started {
        let Context {
            site,
            broker,
            cursor,
            clock,
            ..
        } = context;
        let limit = Box::new(broker.grown_limit());
        let client =
            cloud_sync::start_with_limit(self.clone(), site.clone(), cursor, clock.clone(), limit);
        let reporter = || {
            let outlet = StatusOutlet {
                topic: client.status_topic(self),
                clock,
                site: site.clone(),
                offset_ms: offset_ms(),
                denial: Denial::default(),
                denied_ms_max: self.refused_retry_ms_max,
            };
            Reporter::start(Box::new(outlet), self.status_interval_s)
        };
        Started {
            commands: (self.commands.is_on()).then(|| client.fetch_commands(self, site, encode)),
            reporter: (!self.status_topic.is_empty()).then(reporter),
            client: Box::new(client.clone()),
            new_resender: {
                let config = self.clone();
                let site = site.clone();
                Box::new(move || client.resender(&config, &site))
            },
        }
    }
}

impl Client for CloudSync {
    fn report(&self) -> Report {
        CloudSync::report(self)
    }

    fn retry_denied(&self) {
        CloudSync::retry_denied(self);
    }

    fn retry<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(CloudSync::retry(self, topic))
    }

    fn resume(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { CloudSync::resume(self) })
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            CloudSync::flush(self).await;
            Ok(())
        })
    }

    fn skip<'a>(&'a self, topic: &'a str, partition: u32, end: i64) -> BoxFuture<'a, ()> {
        Box::pin(self.skip_before(topic, partition, end))
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(CloudSync::stop(self))
    }
}

fn encode(command: &Command<'_>) -> Result<Record, &'static str> {
    mqtt_door::command_record(&command.record, command.topic, command.id, command.expiry_s)
}

async fn check(config: &CentralConfig, name: &str, site: CheckedSite) -> Check {
    let referee = site.without_referee();
    let mut topics = site.topics;
    let remark = if site.name.is_none() && config.topic.contains("{site}") {
        topics.clear();
        let step = Step::warning(
            "topics",
            "not checked: their names there need the site's name",
        );
        Some(step.fix("set site.name, or check again while the gateway runs"))
    } else {
        (topics.is_empty()).then(|| Step::warning("topics", "this uplink takes no topic yet"))
    };
    let site_name = site.name.as_deref().unwrap_or_default();
    let mut check = cloud_sync::check_with_referee(config, name, site_name, &topics, referee).await;
    if check.guarantee.is_some() {
        check.steps.extend(remark);
    }
    check
}

/// Writes status records to a cluster's status topic. The responses also reveal the cluster's time.
struct StatusOutlet {
    topic: StatusTopic,
    clock: Arc<ServerClock>,
    site: Site,
    /// The wall clock minus the monotonic clock, as of the last response or else of startup.
    offset_ms: i64,
    denial: Denial,
    denied_ms_max: u64,
}

impl Outlet for StatusOutlet {
    fn is_site_wide(&self) -> bool {
        false
    }

    fn is_due(&self) -> bool {
        self.clock.is_due()
    }

    fn denied_wait_ms(&self) -> Option<u64> {
        let wait_ms = self.denial.wait_ms(self.denied_ms_max);
        self.denial.is_current().then_some(wait_ms)
    }

    fn watch(&mut self) -> BoxFuture<'_, Infallible> {
        Box::pin(self.topic.watch())
    }

    /// Writes a record, and then releases the tasks that are waiting for the clock comparison.
    fn write<'a>(&'a mut self, name: &'a str, json: Vec<u8>) -> BoxFuture<'a, Written> {
        Box::pin(async move {
            self.clock.handle_request();
            let outcome = self.topic.write(name, Some(json)).await;
            let now = door::date::steady_ms().unsigned_abs();
            match &outcome {
                Ok(()) => self.denial = Denial::default(),
                Err(failure) => self.denial.handle_failure(failure.is_denied(), now),
            }
            let written = match outcome {
                Ok(()) => Written::Sent,
                Err(failure) if failure.code.is_some() => return Written::Unreachable,
                Err(failure) => Written::Refused(Problem::new(
                    AlarmCode::CentralDegraded,
                    failure.message,
                    failure.hint,
                )),
            };
            let before_ms = std::mem::replace(&mut self.offset_ms, offset_ms());
            await_corrections(&self.site, before_ms).await;
            self.clock.handle_answer();
            written
        })
    }
}
