//! `/metrics`: the report as OpenMetrics text, for Prometheus.
//!
//! Made anew for each scrape from the same report as `status`, so the two cannot disagree.

use std::sync::atomic::AtomicU64;

use alarm_codes::AlarmCode;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use kafka_door::Metrics;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use smol::stream::{self, StreamExt};

use super::report::{Member, Report};
use crate::http::{Body, full};

/// With less text than this about the Kafka door, the answer is sent whole, with its length.
const WHOLE_BYTES_MAX: usize = 256 << 10;

type Labels = Vec<(&'static str, String)>;
type Table = Family<Labels, Gauge<f64, AtomicU64>>;

/// Name, help, and where in the report it is; a figure that is not known is left out.
type Figure<T, Of = Report> = (&'static str, &'static str, fn(&Of) -> Option<T>);

const GAUGES: &[Figure<f64>] = &[
    ("up_seconds", "Seconds since the gateway started", |r| {
        count(r.up_s)
    }),
    ("devices_connected", "MQTT clients connected", |r| {
        count(r.devices.connected)
    }),
    ("mqtt_sessions", "Sessions kept for MQTT clients", |r| {
        count(r.devices.sessions)
    }),
    (
        "mqtt_sessions_away",
        "Those of them whose client is not connected",
        |r| count(r.devices.sessions_away),
    ),
    (
        "device_door_connected",
        "Devices with firmware-client connected",
        |r| count(r.device_door.connected),
    ),
    (
        "ack_p50_seconds",
        "Time from PUBLISH to PUBACK, median",
        |r| seconds(r.devices.ack_us_p50),
    ),
    (
        "ack_p99_seconds",
        "Time from PUBLISH to PUBACK, 99th percentile",
        |r| seconds(r.devices.ack_us_p99),
    ),
    ("sync_p50_seconds", "One fdatasync, median", |r| {
        seconds(r.log.sync_us_p50)
    }),
    ("sync_p99_seconds", "One fdatasync, 99th percentile", |r| {
        seconds(r.log.sync_us_p99)
    }),
    ("log_bytes", "Bytes that the log takes on disk", |r| {
        count(r.log.bytes_used)
    }),
    ("log_bytes_max", "Most bytes that the log may take", |r| {
        count(r.log.bytes_max)
    }),
    (
        "log_end_index",
        "Number of the newest entry of the log",
        |r| count(r.log.end),
    ),
    (
        "log_committed_index",
        "Number of the newest entry that readers see",
        |r| count(r.log.committed),
    ),
    ("queue_bytes", "Bytes received and not yet on disk", |r| {
        count(r.log.queue_bytes)
    }),
    ("disk_free_bytes", "Free bytes of the disk", |r| {
        count(r.disk.free_bytes)
    }),
    (
        "disk_write_budget_left_bytes",
        "Bytes that the wear budget allows at once; below 0 writes wait",
        |r| r.disk.wear_left_bytes.map(|bytes| bytes as f64),
    ),
    ("memory_resident_bytes", "Memory of the process", |r| {
        r.memory.resident_bytes.and_then(count)
    }),
    (
        "memory_buffers_bytes",
        "Bytes in all buffers; memory.bytes_max is the limit",
        |r| count(r.memory.buffers_bytes),
    ),
    ("central_reachable", "1 while central answers", |r| {
        r.forward
            .as_ref()
            .and_then(|forward| count(forward.reachable.into()))
    }),
    (
        "central_waiting_records",
        "Messages that central does not have yet",
        |r| {
            r.forward
                .as_ref()
                .and_then(|forward| count(forward.waiting))
        },
    ),
    (
        "central_letters_unseen",
        "Records that central refused and nobody has seen",
        |r| count(r.letters.as_ref().map_or(0, |letters| letters.unseen)),
    ),
    (
        "central_oldest_seconds",
        "Age of the oldest message that central does not have yet",
        |r| r.forward.as_ref()?.oldest_age_ms.map(|ms| ms as f64 / 1e3),
    ),
];

const COUNTERS: &[Figure<u64>] = &[
    ("mqtt_publishes", "Messages received from devices", |r| {
        Some(r.devices.received)
    }),
    (
        "mqtt_publishes_refused",
        "Messages of devices that were refused",
        |r| Some(r.devices.refused),
    ),
    (
        "device_door_messages",
        "Messages received from devices with firmware-client",
        |r| Some(r.device_door.received),
    ),
    (
        "device_door_refused",
        "Messages of such devices that were refused for ever",
        |r| Some(r.device_door.refused),
    ),
    (
        "device_door_damaged_frames",
        "Frames of such devices that were damaged on the line",
        |r| Some(r.device_door.damaged),
    ),
    (
        "commits",
        "Writes to the log, each with one fdatasync",
        |r| Some(r.log.commits),
    ),
    ("records", "Messages written to the log", |r| {
        Some(r.log.records)
    }),
    (
        "mqtt_client_id_conflicts",
        "Connections closed because two devices have one client id",
        |r| Some(r.devices.id_conflicts),
    ),
    ("disk_written_bytes", "Bytes written to the disk", |r| {
        Some(r.disk.written_bytes)
    }),
    ("payload_bytes", "Bytes of payload in them", |r| {
        Some(r.disk.payload_bytes)
    }),
    (
        "central_records",
        "Messages that central has acknowledged",
        |r| Some(r.forward.as_ref()?.forwarded),
    ),
    (
        "central_dead_letters",
        "Messages that central refused, kept in _dead_letter",
        |r| Some(r.forward.as_ref()?.dead_lettered),
    ),
    ("link_sent_bytes", "Bytes sent to central", |r| {
        Some(r.link.as_ref()?.sent_bytes)
    }),
    ("link_received_bytes", "Bytes received from central", |r| {
        Some(r.link.as_ref()?.received_bytes)
    }),
];

/// Of each gateway of the site, as this one sees it.
const MEMBERS: &[Figure<f64, Member>] = &[
    ("site_leads", "1 for the gateway that leads", |one| {
        count(one.leads.into())
    }),
    ("site_votes", "1 while it decides with the others", |one| {
        count(one.votes.into())
    }),
    ("site_may_fail", "1 if the others go on without it", |one| {
        count(one.may_fail.into())
    }),
    ("site_spools", "1 while messages wait on its disk", |one| {
        count(one.spools.into())
    }),
    ("site_behind_entries", "Entries that it lacks", |one| {
        count(one.behind)
    }),
    ("site_silent_seconds", "Time since it was heard", |one| {
        one.silent_ms.map(|ms| ms as f64 / 1e3)
    }),
];

fn count(count: u64) -> Option<f64> {
    Some(count as f64)
}

fn seconds(us: Option<u64>) -> Option<f64> {
    us.map(|us| us as f64 / 1e6)
}

/// The body of an answer: the metrics of the Kafka door, then those of the report. A long one is
/// made while it is sent.
pub async fn body(report: &Report, mut kafka: Metrics) -> Body {
    let (mut first, last) = (String::new(), text(report));
    while first.len() < WHOLE_BYTES_MAX {
        match kafka.next_page().await {
            Some(page) => first.push_str(&page),
            None => return full(first + &last),
        }
    }
    let pages = stream::unfold(kafka, |mut kafka| async {
        Some((kafka.next_page().await?, kafka))
    });
    let texts = stream::once(first).chain(pages).chain(stream::once(last));
    StreamBody::new(texts.map(|text| Ok(Frame::data(text.into())))).boxed_unsync()
}

/// The metrics of the report, and the line that ends an answer.
fn text(report: &Report) -> String {
    let mut all = Registry::default();
    let registry = all.sub_registry_with_prefix("edge");
    for (name, help, figure) in GAUGES {
        if let Some(value) = figure(report) {
            registry.register(*name, *help, ConstGauge::new(value));
        }
    }
    for (name, help, figure) in COUNTERS {
        if let Some(value) = figure(report) {
            registry.register(*name, *help, ConstCounter::new(value));
        }
    }
    alarms(registry, report);
    members(registry, report);
    limits(registry, report);
    topics(registry, report);
    ledger(registry, report);
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = encode(&mut text, &all);
    text
}

fn alarms(registry: &mut Registry, report: &Report) {
    let table = Table::default();
    for code in AlarmCode::ALL.iter().map(|code| code.as_str()) {
        let raised = report
            .alarms
            .iter()
            .filter(|alarm| alarm.code == code)
            .count();
        table
            .get_or_create(&vec![("code", code.to_owned())])
            .set(raised as f64);
    }
    registry.register("alarm", "1 or more while an alarm is raised", table);
}

fn members(registry: &mut Registry, report: &Report) {
    for (name, help, figure) in MEMBERS {
        let table = Table::default();
        for member in &report.members {
            if let Some(value) = figure(member) {
                let labels = vec![("gateway", member.name.clone())];
                table.get_or_create(&labels).set(value);
            }
        }
        registry.register(*name, *help, table);
    }
}

fn limits(registry: &mut Registry, report: &Report) {
    let table = Table::default();
    for limit in &report.devices.limits {
        let labels = vec![("key", limit.key.clone())];
        table.get_or_create(&labels).set(limit.count as f64);
    }
    let help = "Refusals to MQTT clients since the start, by the setting that decided";
    registry.register("mqtt_limit_refusals", help, table);
}

fn topics(registry: &mut Registry, report: &Report) {
    let (waiting, stored) = (Table::default(), Table::default());
    for topic in &report.topics {
        let labels = vec![("topic", topic.name.clone())];
        stored.get_or_create(&labels).set(topic.stored_bytes as f64);
        if let Some(count) = topic.waiting {
            waiting.get_or_create(&labels).set(count as f64);
        }
    }
    registry.register(
        "topic_stored_bytes",
        "Bytes that a topic takes on disk",
        stored,
    );
    registry.register(
        "topic_waiting_records",
        "Messages of a topic that central does not have yet",
        waiting,
    );
}

fn ledger(registry: &mut Registry, report: &Report) {
    let table = Table::default();
    for entry in &report.ledger.entries {
        let labels = vec![
            ("cause", entry.cause.clone()),
            ("topic", entry.topic.clone()),
        ];
        table.get_or_create(&labels).inc_by(entry.count as f64);
    }
    registry.register(
        "ledger_records",
        "Messages lost or dropped before they were delivered, by cause",
        table,
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Alarm, Forward, LimitReached};

    #[test]
    fn every_alarm_is_a_line_raised_or_not() {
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
    fn what_settings_refuse_is_counted_by_their_keys() {
        let mut report = Report::default();
        report.devices.id_conflicts = 3;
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
    fn what_is_not_known_is_left_out() {
        let mut report = Report::default();
        assert!(!text(&report).contains("central_reachable"));
        assert!(!text(&report).contains("ack_p50"));
        report.forward = Some(Forward {
            waiting: 7,
            ..Forward::default()
        });
        assert!(text(&report).contains("edge_central_waiting_records 7.0\n"));
    }
}
