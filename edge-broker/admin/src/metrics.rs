//! Renders the status report as OpenMetrics text for Prometheus, at `/metrics`.
//!
//! The text is built for each scrape from the same report as `status`, so the two cannot disagree.

use std::sync::atomic::AtomicU64;

use alarm_codes::AlarmCode;
use kafka_door::Metrics;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use smol::stream::{self, StreamExt};

use super::report::{AckTimes, Certificate, Member, Report, Rule, Topic, Uplink};
use crate::http::{Body, full, streamed};

pub(crate) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// If the Kafka door's metrics are shorter than this, the response is sent in one piece with a
/// `Content-Length`.
const UNSTREAMED_BYTES_MAX: usize = 256 << 10;

pub(crate) type Labels = Vec<(&'static str, String)>;

fn count(count: u64) -> Option<f64> {
    Some(count as f64)
}

/// Builds the response body from the Kafka door's metrics, followed by those of the report. A long
/// body is streamed.
pub async fn body(report: &Report, mut kafka: Metrics) -> Body {
    let (mut head, tail) = (String::new(), text(report));
    while head.len() < UNSTREAMED_BYTES_MAX {
        match kafka.next_page().await {
            Some(page) => head.push_str(&page),
            None => return full(head + &tail),
        }
    }
    let pages = stream::unfold(kafka, |mut kafka| async {
        Some((kafka.next_page().await?, kafka))
    });
    streamed(stream::once(head).chain(pages).chain(stream::once(tail)))
}

/// Renders the report's metrics, including the final `# EOF` line.
fn text(report: &Report) -> String {
    encoded(|page| {
        page.gateway_gauges(report);
        page.door_gauges(report);
        page.serial_gauges(report);
        page.log_gauges(report);
        page.central_gauges(report);
        page.local_counters(report);
        page.central_counters(report);
        page.uplink_tables(report);
        page.site_tables(report);
        page.message_tables(report);
    })
}

/// The text of the metrics that `fill` adds, whose names all begin with `edge_`.
pub(crate) fn encoded(fill: impl FnOnce(&mut Page<'_>)) -> String {
    let mut all = Registry::default();
    fill(&mut Page(all.sub_registry_with_prefix("edge")));
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = encode(&mut text, &all);
    text
}

/// Collects metrics in the order in which they are added. Metrics without a known value are
/// omitted.
pub(crate) struct Page<'r>(&'r mut Registry);

impl Page<'_> {
    fn gateway_gauges(&mut self, report: &Report) {
        let info = [
            label("version", &report.version),
            label("site", &report.site),
            label("node", &report.node),
        ];
        let help = "Always 1; its labels say which gateway this is";
        self.table("info", help, std::iter::once((info.concat(), 1.0)));
        let help = "Exit code of status: 0 OK, 1 DEGRADED, 2 NOT STORING";
        self.gauge("verdict", help, u64::from(report.verdict.degree.code()));
        let help = "Time until the log is full; infinite while no growth is known";
        let until_full_s = report
            .disk
            .room_s
            .map_or(f64::INFINITY, |until_full_s| until_full_s as f64);
        self.float("room_seconds", help, Some(until_full_s));
        let help = "Time until retention deletes an unsent message; infinite while none can expire";
        let retention_s = report.disk.retention_s.map_or(f64::INFINITY, |s| s as f64);
        self.float("retention_seconds", help, Some(retention_s));
        let help = "End of a listener's certificate, in seconds since 1970";
        let end = |one: &Certificate| (label("listener", &one.listener), one.end_ms as f64 / 1e3);
        let ends = report.certificates.iter().map(end);
        self.table("certificate_end_seconds", help, ends);
    }

    fn door_gauges(&mut self, report: &Report) {
        let (mqtt, devices) = (&report.devices, &report.device_door);
        let help = "Seconds since the gateway started";
        self.gauge("up_seconds", help, report.up_s);
        let help = "1 while the configuration file has the settings that run";
        let is_current = report.config.as_ref().map(|it| u64::from(it.is_current));
        self.gauge("config_current", help, is_current);
        let help = "Seconds since the last complete backup began";
        let age_s = report.backup.map(|it| it.age_ms(report.time_ms) / 1000);
        self.gauge("backup_age_seconds", help, age_s);
        let help = "MQTT clients connected";
        self.gauge("devices_connected", help, mqtt.connected);
        let help = "Sessions kept for MQTT clients";
        self.gauge("mqtt_sessions", help, mqtt.sessions);
        let help = "Those of them whose client is not connected";
        self.gauge("mqtt_sessions_away", help, mqtt.sessions_away);
        let help = "Messages that wait for a shared subscription, as far as they are counted";
        let row = |(filter, count): &(String, u64)| (label("filter", filter), *count as f64);
        self.table(
            "mqtt_shared_waiting",
            help,
            mqtt.shared_backlogs.iter().map(row),
        );
        let help = "Devices with firmware-client connected";
        self.gauge("device_door_connected", help, devices.connected);
        let help = "Time from PUBLISH to PUBACK, median";
        self.seconds("ack_p50_seconds", help, mqtt.ack_us_p50);
        let help = "Time from PUBLISH to PUBACK, 99th percentile";
        self.seconds("ack_p99_seconds", help, mqtt.ack_us_p99);
        let help = "Time from PUBLISH to PUBACK";
        self.0
            .register("ack_seconds", help, Histogram(mqtt.ack_times));
    }

    fn serial_gauges(&mut self, report: &Report) {
        let help = "0 while a serial port cannot be used, or has received only corrupt frames \
                    for a minute";
        let lines = report.serial_lines.iter();
        let lines = lines.map(|line| (label("path", &line.path), f64::from(u8::from(line.up))));
        self.table("device_line_up", help, lines);
    }

    fn log_gauges(&mut self, report: &Report) {
        let (log, disk, memory) = (&report.log, &report.disk, &report.memory);
        self.seconds("sync_p50_seconds", "One fdatasync, median", log.sync_us_p50);
        let help = "One fdatasync, 99th percentile";
        self.seconds("sync_p99_seconds", help, log.sync_us_p99);
        let help = "Bytes that the log takes on disk";
        self.gauge("log_bytes", help, log.bytes_used);
        let help = "Most bytes that the log may take";
        self.gauge("log_bytes_max", help, log.bytes_max);
        let help = "Number of the newest entry of the log";
        self.gauge("log_end_index", help, log.end);
        let help = "Number of the newest entry that readers see";
        self.gauge("log_committed_index", help, log.committed);
        let help = "Bytes received and not yet on disk";
        self.gauge("queue_bytes", help, log.queue_bytes);
        self.gauge("disk_free_bytes", "Free bytes of the disk", disk.free_bytes);
        let help = "Bytes that the wear budget allows at once; below 0 writes wait";
        let left = disk.wear_left_bytes.map(|bytes| bytes as f64);
        self.float("disk_write_budget_left_bytes", help, left);
        let help = "Memory of the process";
        self.gauge("memory_resident_bytes", help, memory.resident_bytes);
        let help = "Bytes in all buffers; memory.bytes_max is the limit";
        self.gauge("memory_buffers_bytes", help, memory.buffers_bytes);
    }

    fn central_gauges(&mut self, report: &Report) {
        if let Some(forward) = &report.forward {
            let reachable = u64::from(forward.reachable);
            self.gauge("central_reachable", "1 while central answers", reachable);
            let help = "Messages that central does not have yet";
            self.gauge("central_waiting_records", help, forward.waiting);
        }
        let help = "Records that central refused and nobody has seen";
        let unseen = report.letters.as_ref().map_or(0, |letters| letters.unseen);
        self.gauge("central_letters_unseen", help, unseen);
        let help = "Age of the oldest message that central does not have yet";
        let age_ms = report.forward.as_ref().and_then(|it| it.oldest_age_ms);
        let age_s = age_ms.map(|ms| ms as f64 / 1e3);
        self.float("central_oldest_seconds", help, age_s);
    }

    fn local_counters(&mut self, report: &Report) {
        let doors = [
            report.devices.counts.metrics(),
            report.device_door.counts.metrics(),
        ];
        for (name, help, value) in doors.concat() {
            self.counter(name, help, value);
        }
        let disk = &report.disk;
        let help = "Writes to the log, each with one fdatasync";
        self.counter("commits", help, report.log.commits);
        self.counter("records", "Messages written to the log", report.log.records);
        let help = "Bytes written to the disk";
        self.counter("disk_written_bytes", help, disk.written_bytes);
        let help = "Bytes of payload in them";
        self.counter("payload_bytes", help, disk.payload_bytes);
    }

    fn central_counters(&mut self, report: &Report) {
        if let Some(forward) = &report.forward {
            let help = "Messages that central has acknowledged";
            self.counter("central_records", help, forward.forwarded);
            let help = "Messages that central refused, kept in _dead_letter";
            self.counter("central_dead_letters", help, forward.dead_lettered);
        }
        if let Some(link) = &report.link {
            self.counter("link_sent_bytes", "Bytes sent to central", link.sent_bytes);
            let help = "Bytes received from central";
            self.counter("link_received_bytes", help, link.received_bytes);
        }
    }

    fn uplink_tables(&mut self, report: &Report) {
        let mut gauge = |name, help, value: fn(&Uplink) -> Option<f64>| {
            let row = |one: &Uplink| Some((label("uplink", &one.name), value(one)?));
            self.table(name, help, report.uplinks.iter().filter_map(row));
        };
        let help = "1 while its server answers";
        gauge("uplink_reachable", help, |one| {
            count(one.forward.as_ref()?.reachable.into())
        });
        let help = "Messages that it lacks";
        gauge("uplink_waiting_records", help, |one| count(one.waiting));
        let help = "Age of the oldest one";
        gauge("uplink_oldest_seconds", help, |one| {
            one.oldest_age_ms.map(|ms| ms as f64 / 1e3)
        });
        let mut counter = |name, help, value: fn(&Uplink) -> Option<u64>| {
            let row = |one: &Uplink| Some((label("uplink", &one.name), value(one)?));
            self.counters(name, help, report.uplinks.iter().filter_map(row));
        };
        let help = "Messages that it has delivered";
        counter("uplink_records", help, |one| {
            Some(one.forward.as_ref()?.forwarded)
        });
        let help = "Messages perhaps repeated";
        counter("uplink_perhaps_twice", help, |one| {
            Some(one.forward.as_ref()?.perhaps_twice)
        });
        let help = "Messages in _dead_letter";
        counter("uplink_dead_letters", help, |one| {
            Some(one.forward.as_ref()?.dead_lettered)
        });
        let help = "Bytes that it has sent";
        counter("uplink_sent_bytes", help, |one| Some(one.link?.sent_bytes));
        let help = "Bytes that it has received";
        counter("uplink_received_bytes", help, |one| {
            Some(one.link?.received_bytes)
        });
        let ends = report.uplinks.iter().flat_map(|one| {
            one.credentials.iter().map(|it| {
                let labels = [label("uplink", &one.name), label("key", &it.key)];
                (labels.concat(), it.end_ms as f64 / 1e3)
            })
        });
        let help = "End of an uplink's certificate or token, in seconds since 1970";
        self.table("uplink_certificate_end_seconds", help, ends);
        self.command_table(report);
        self.rule_tables(report);
    }

    fn command_table(&mut self, report: &Report) {
        let rows = report.uplinks.iter().flat_map(|one| {
            let counts = one.commands.iter();
            let counts = counts.flat_map(|it| {
                [
                    ("stored", it.stored),
                    ("expired", it.expired),
                    ("refused", it.refused),
                ]
            });
            counts.map(|(status, count)| {
                (
                    [label("uplink", &one.name), label("status", status)].concat(),
                    count,
                )
            })
        });
        self.counters("uplink_commands", "Commands that it has fetched", rows);
    }

    fn rule_tables(&mut self, report: &Report) {
        let rule = |one: &Rule| label("rule", &one.name);
        let rules = || report.rules.iter();
        let help = "Messages that it has not used up";
        let waiting = rules().map(|one| (rule(one), one.waiting as f64));
        self.table("rule_waiting_records", help, waiting);
        let mut counter = |name, help, value: fn(&Rule) -> u64| {
            self.counters(name, help, rules().map(|one| (rule(one), value(one))));
        };
        let help = "Messages that it has read";
        counter("rule_read_records", help, |one| one.counts.read);
        let help = "Their bytes";
        counter("rule_read_bytes", help, |one| one.counts.read_bytes);
        let help = "Messages that it has written";
        counter("rule_written_records", help, |one| one.counts.written);
        let help = "Their bytes";
        counter("rule_written_bytes", help, |one| one.counts.written_bytes);
        let help = "Messages that passed unchanged";
        counter("rule_unchanged_records", help, |one| {
            one.counts.unreadable + one.counts.without_room
        });
        let help = "Messages that it could not publish";
        counter("rule_skipped_records", help, |one| one.counts.skipped);
        let help = "Messages that were too old to publish";
        counter("rule_expired_records", help, |one| one.counts.expired);
        let help = "Messages that lacked a field";
        counter("rule_missing_field_records", help, |one| one.counts.missing);
        let help = "Messages with a field of the wrong type";
        counter("rule_mistyped_field_records", help, |one| {
            one.counts.mistyped
        });
    }

    /// A counter with one line for each set of labels.
    fn counters(&mut self, name: &str, help: &str, rows: impl Iterator<Item = (Labels, u64)>) {
        let table = Family::<Labels, Counter<u64, AtomicU64>>::default();
        for (labels, value) in rows {
            table.get_or_create(&labels).inc_by(value);
        }
        self.0.register(name, help, table);
    }

    fn site_tables(&mut self, report: &Report) {
        let raised = AlarmCode::ALL.iter().map(|code| {
            // Skip alarms relayed from the leader. It exports them itself, and one fault should
            // trigger only one alert.
            let own = report
                .alarms
                .iter()
                .filter(|alarm| alarm.gateway.is_empty());
            let alarms = own.filter(|alarm| alarm.code == *code);
            (label("code", code.as_str()), alarms.count() as f64)
        });
        self.table("alarm", "1 or more while an alarm is raised", raised);
        // The metrics of each gateway of the site, as this one sees it.
        let mut gauge = |name, help, value: fn(&Member) -> Option<f64>| {
            let row = |one: &Member| Some((label("gateway", &one.name), value(one)?));
            self.table(name, help, report.members.iter().filter_map(row));
        };
        let help = "1 for the gateway that leads";
        gauge("site_leads", help, |one| count(one.leads.into()));
        let help = "1 while it decides with the others";
        gauge("site_votes", help, |one| count(one.votes.into()));
        let help = "1 if the others go on without it";
        gauge("site_may_fail", help, |one| count(one.may_fail.into()));
        let help = "1 while messages wait on its disk";
        gauge("site_spools", help, |one| count(one.spools.into()));
        let help = "Entries that it lacks";
        gauge("site_behind_entries", help, |one| count(one.behind));
        let help = "Time since it was heard";
        gauge("site_silent_seconds", help, |one| {
            one.silent_ms.map(|ms| ms as f64 / 1e3)
        });
    }

    fn message_tables(&mut self, report: &Report) {
        let help = "Refusals to MQTT clients since the start, by the setting that decided";
        let limits = report.devices.limits.iter();
        let limits = limits.map(|one| (label("key", &one.key), one.count as f64));
        self.table("mqtt_limit_refusals", help, limits);
        let help = "Time that a user has waited for its quota, for the ten that waited longest";
        let waits = report.throttled_users.iter().map(|one| {
            let user = label("user", one.user.as_deref().unwrap_or_default());
            (user, one.throttled.throttled_ms as f64 / 1e3)
        });
        self.table("quota_throttled_seconds", help, waits);
        let help = "Bytes that a topic takes on disk";
        let stored = |one: &Topic| (label("topic", &one.name), one.stored_bytes as f64);
        self.table("topic_stored_bytes", help, report.topics.iter().map(stored));
        let help = "Messages of a topic that central does not have yet";
        let waiting = |one: &Topic| Some((label("topic", &one.name), one.waiting? as f64));
        let waiting = report.topics.iter().filter_map(waiting);
        self.table("topic_waiting_records", help, waiting);
        let help = "Messages lost or dropped before they were delivered, by cause";
        let entries = report.ledger.entries.iter().map(|one| {
            let mut labels = [label("cause", &one.cause), label("topic", &one.topic)].concat();
            if !one.uplink.is_empty() {
                labels.extend(label("uplink", &one.uplink));
            }
            (labels, one.count as f64)
        });
        self.table("ledger_records", help, entries);
    }

    fn float(&mut self, name: &str, help: &str, value: Option<f64>) {
        if let Some(value) = value {
            self.0.register(name, help, ConstGauge::new(value));
        }
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl Into<Option<u64>>) {
        self.float(name, help, value.into().and_then(count));
    }

    fn seconds(&mut self, name: &str, help: &str, us: Option<u64>) {
        self.float(name, help, us.map(|us| us as f64 / 1e6));
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.0.register(name, help, ConstCounter::new(value));
    }

    /// A gauge with one line for each set of labels. Rows with the same labels are added up.
    pub fn table(&mut self, name: &str, help: &str, rows: impl Iterator<Item = (Labels, f64)>) {
        let table = Family::<Labels, Gauge<f64, AtomicU64>>::default();
        for (labels, value) in rows {
            table.get_or_create(&labels).inc_by(value);
        }
        self.0.register(name, help, table);
    }
}

/// Exports a histogram whose buckets were counted elsewhere, which the library's own type cannot
/// do.
#[derive(Debug)]
struct Histogram(AckTimes);

impl EncodeMetric for Histogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
        let AckTimes { counts, sum_us, .. } = self.0;
        let bounds = AckTimes::BOUNDS_US.map(|us| match us {
            u64::MAX => f64::INFINITY,
            us => us as f64 / 1e6,
        });
        let buckets: Vec<_> = bounds.into_iter().zip(counts).collect();
        let (sum, count) = (sum_us as f64 / 1e6, counts.iter().sum());
        encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

pub(crate) fn label(name: &'static str, value: &str) -> Labels {
    vec![(name, value.to_owned())]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Alarm, Forward, LimitReached};

    #[test]
    fn every_alarm_is_exported_even_if_not_raised() {
        let alarm = Alarm {
            code: "topic.parked".into(),
            ..Alarm::default()
        };
        let report = Report {
            alarms: vec![alarm.clone(), alarm],
            ..Report::default()
        };
        let text = text(&report);
        assert!(
            text.contains("edge_alarm{code=\"topic.parked\"} 2.0\n"),
            "{text}"
        );
        assert!(
            text.contains("edge_alarm{code=\"storage.full\"} 0.0\n"),
            "{text}"
        );
        assert!(text.ends_with("# EOF\n"));
    }

    #[test]
    fn limit_refusals_are_labelled_by_setting() {
        let mut report = Report::default();
        report.devices.counts.id_conflicts = 3;
        report.devices.limits = vec![LimitReached {
            key: "mqtt.packet_bytes_max".into(),
            count: 2,
        }];
        let text = text(&report);
        for line in [
            "edge_mqtt_limit_refusals{key=\"mqtt.packet_bytes_max\"} 2.0\n",
            "edge_mqtt_client_id_conflicts_total 3\n",
        ] {
            assert!(text.contains(line), "{line} is not in {text}");
        }
    }

    #[test]
    fn each_gateway_of_a_site_has_its_lines() {
        let mut report = Report::default();
        report.members.push(Member {
            name: "gw2".into(),
            behind: 7,
            ..Member::default()
        });
        let text = text(&report);
        assert!(text.contains("edge_site_behind_entries{gateway=\"gw2\"} 7.0\n"));
        assert!(!text.contains("edge_site_silent_seconds{"), "never heard");
    }

    #[test]
    fn exports_name_verdict_time_until_full_certificates_and_ack_times() {
        let mut report = Report::default();
        (report.version, report.site) = ("0.3.0".into(), "hall \"7\"".into());
        report.verdict.degree = crate::report::Degree::NotStoring;
        report.disk.room_s = Some(3600);
        report.certificates.push(Certificate {
            listener: "mqtts://[::]:8883".into(),
            end_ms: 1_795_252_323_000,
        });
        report.devices.ack_times.counts[1] = 3;
        report.devices.ack_times.counts[15] = 1;
        let text = text(&report);
        for line in [
            r#"edge_info{version="0.3.0",site="hall \"7\"",node=""} 1.0"#,
            "edge_verdict 2.0",
            "edge_room_seconds 3600.0",
            r#"edge_certificate_end_seconds{listener="mqtts://[::]:8883"} 1795252323.0"#,
            r#"edge_ack_seconds_bucket{le="0.001"} 3"#,
            r#"edge_ack_seconds_bucket{le="+Inf"} 4"#,
            "edge_ack_seconds_count 4",
        ] {
            assert!(text.lines().any(|it| it == line), "no {line} in {text}");
        }
    }

    #[test]
    fn unknown_values_are_omitted() {
        let mut report = Report::default();
        assert!(text(&report).contains("edge_room_seconds inf\n"));
        assert!(!text(&report).contains("central_reachable"));
        assert!(!text(&report).contains("ack_p50"));
        report.forward = Some(Forward {
            waiting: 7,
            ..Forward::default()
        });
        assert!(text(&report).contains("edge_central_waiting_records 7.0\n"));
    }
}
