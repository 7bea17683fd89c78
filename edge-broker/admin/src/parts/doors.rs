//! Implements `Part` for the three doors and for the user accounts.

use std::sync::Arc;

use alarm_codes::AlarmCode;
use device_door::Devices;
use door::Tls;
use kafka_door::Kafka;
use mqtt_door::Broker;
use smol::future::Boxed;
use users::Users;

use super::{Part, Snapshot};
use crate::report::{self, LimitReached, Report, ThrottledUser};
use crate::status::alarms;
use crate::status::rates::Rates;

const THROTTLED_USERS_MAX: usize = 10;

impl Part for Broker {
    fn reload(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move { self.reload_certificates().await })
    }

    fn status(&self, snapshot: &Snapshot<'_>, report: &mut Report) {
        report.devices = mqtt_metrics(self, snapshot.rates);
        let full = self
            .retained_full_by()
            .map(|key| alarms::of_retained(key, report.time_ms));
        report.alarms.extend(full);
        for door in self.open_doors() {
            check_certificate(&door.url, door.tls(), report);
        }
    }

    fn stop(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move { Broker::stop(&self).await })
    }
}

impl Part for Kafka {
    fn reload(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move { self.reload_certificates().await })
    }

    fn status(&self, _: &Snapshot<'_>, report: &mut Report) {
        for listener in self.listeners() {
            check_certificate(&listener.address.to_string(), listener.tls(), report);
        }
    }

    fn stop(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move { Kafka::stop(&self) })
    }
}

impl Part for Devices {
    fn status(&self, _: &Snapshot<'_>, report: &mut Report) {
        report.device_door = self.stats();
        for fault in self.faults() {
            let code = AlarmCode::DevicePort;
            let alarm = report::Alarm::new(code, report.time_ms, fault.message, fault.fix);
            report.alarms.push(alarm.about(&fault.path));
        }
        for (line, fault) in self.lines() {
            let (code, time_ms) = (AlarmCode::DeviceLine, report.time_ms);
            let alarm = fault.map(|it| report::Alarm::new(code, time_ms, it.message, it.fix));
            report.alarms.extend(alarm.map(|it| it.about(&line.path)));
            // If two sections configure the same path, only one can open the port. Report the line
            // that is down.
            match report
                .serial_lines
                .iter_mut()
                .find(|it| it.path == line.path)
            {
                Some(existing) if existing.up => *existing = line,
                Some(_) => {}
                None => report.serial_lines.push(line),
            }
        }
    }

    fn stop(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move { Devices::stop(&self) })
    }
}

impl Part for Users {
    fn reload(self: Arc<Self>) -> Boxed<()> {
        Box::pin(Users::reload(self))
    }

    fn status(&self, _: &Snapshot<'_>, report: &mut Report) {
        report
            .alarms
            .extend(alarms::of_accounts(&self.problems(), report.time_ms));
        let locked_out = alarms::of_locked_out(&self.accounts.locked_out(), report.time_ms);
        report.alarms.extend(locked_out);
        let mut throttled = self.accounts.throttled();
        while report.throttled_users.len() < THROTTLED_USERS_MAX
            && let Some(at) = (0..throttled.len()).max_by_key(|at| throttled[*at].1.throttled_ms)
        {
            let (user, throttled) = throttled.swap_remove(at);
            report
                .throttled_users
                .push(ThrottledUser { user, throttled });
        }
    }

    fn stop(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move { Users::stop(&self) })
    }
}

fn check_certificate(url: &str, tls: Option<&Arc<Tls>>, report: &mut Report) {
    let Some(tls) = tls else { return };
    let entry = |end_s: u64| report::Certificate {
        listener: url.to_owned(),
        end_ms: end_s.cast_signed().saturating_mul(1000),
    };
    report.certificates.extend(tls.not_after().map(entry));
    let certificate = (url, tls.fault(), tls.expiry());
    let alarm = alarms::of_certificate(certificate, &report.clock, report.time_ms);
    report.alarms.extend(alarm);
}

/// Limits the number of metric series for shared subscriptions, because clients choose their names.
const SHARED_BACKLOGS_MAX: usize = 100;

fn mqtt_metrics(broker: &Broker, rates: &Rates) -> report::Devices {
    let stats = broker.stats();
    let nonzero = |us: u64| (us > 0).then_some(us);
    let limits = broker.limits_reached().into_iter();
    let limits = limits.map(|(key, count)| LimitReached {
        key: key.to_owned(),
        count,
    });
    report::Devices {
        connected: stats.connected,
        sessions: stats.sessions,
        sessions_away: stats.sessions_away,
        shared_backlogs: broker.shared_backlogs(SHARED_BACKLOGS_MAX),
        in_per_s: rates.received_per_s(),
        counts: broker.counts(),
        limits: limits.collect(),
        ack_us_p50: nonzero(stats.puback_p50_us),
        ack_us_p99: nonzero(stats.puback_p99_us),
        ack_times: broker.ack_times(),
    }
}
