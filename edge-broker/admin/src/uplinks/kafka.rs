//! The uplink to a Kafka cluster, with its commands and its status records.

use std::convert::Infallible;
use std::sync::Arc;

use alarm_codes::AlarmCode;
use base::background::BoxFuture;
use cloud_sync::{CentralConfig, CloudSync, Command, StatusTopic};
use edge_site::{Record, Site};
use uplink::check::{Check, Step};
use uplink::clock::{ServerClock, await_corrections, offset_ms};
use uplink::{Denial, Problem};

use super::target::{CheckedSite, Context, Extras};
use crate::reporter::{Outlet, Reporter, Written};

pub(super) fn start(
    config: &CentralConfig,
    from: Context<'_>,
    extras: &mut Extras,
) -> Arc<CloudSync> {
    let context = cloud_sync::Context {
        site: from.site.clone(),
        cursor: from.cursor,
        clock: from.clock.clone(),
        grown_limit: Box::new(from.broker.grown_limit()),
        routes: from.broker.routes_now(),
    };
    let client = CloudSync::start(config.clone(), context);
    extras.commands = (config.commands.is_on()).then(|| client.fetch_commands(encode));
    if !config.status_topic.is_empty() {
        let outlet = StatusOutlet {
            topic: client.status_topic(),
            clock: from.clock,
            site: from.site.clone(),
            offset_ms: offset_ms(),
            denial: Denial::default(),
            denied_ms_max: config.refused_retry_ms_max,
        };
        extras.reporter = Some(Reporter::start(Box::new(outlet), config.status_interval_s));
    }
    client
}

fn encode(command: &Command<'_>) -> Result<Record, &'static str> {
    mqtt_door::command_record(&command.record, command.topic, command.id, command.expiry_s)
}

pub(super) async fn check(config: &CentralConfig, name: &str, site: CheckedSite) -> Check {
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
    let mut check = cloud_sync::check(config, name, site_name, &topics, referee).await;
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
            let now = base::date::steady_ms().unsigned_abs();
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
