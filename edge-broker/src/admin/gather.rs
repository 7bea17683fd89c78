//! Fills the report: asks site, MQTT door, forwarder and machine, each once.
//!
//! Decides nothing but which figures are known; the verdict is `verdict`'s.

use cloud_sync::CentralStatus;
use edge_site::{Marks, SiteStatus};

use super::alarms;
use super::rates::Rates;
use super::report::*;
use super::verdict::{sort_alarms, verdict};
use super::{App, Facts, letters, members};
use crate::machine;
use crate::peers::swap;

/// Below this many acknowledged messages a percentile says nothing.
const SYNCS_MIN: u64 = 1;

/// A wear figure of less than this long is a start-up artefact.
const WEAR_S_MIN: u64 = 60;

/// Everything at this moment.
pub async fn report(app: &App) -> Report {
    let site = app.site.status().await;
    let central = app.central.status();
    let now_ms = machine::wall_ms();
    let up_s = app.started.elapsed().as_secs();
    let letters = letters::unseen(app, &site).await;
    let rates = app.rates();
    let mut report = Report {
        version: env!("CARGO_PKG_VERSION").into(),
        pid: std::process::id(),
        site: site.name.clone(),
        node: app.facts.node.clone(),
        up_s,
        time_ms: now_ms,
        clock: Clock {
            synced: machine::clock_synced(),
            trusted: machine::clock_trusted(),
        },
        doors: app.facts.doors.clone(),
        devices: devices(app, &rates),
        device_door: app.devices.stats(),
        log: log(&site),
        forward: forward(&site, &central, &rates, now_ms),
        letters,
        disk: disk(&app.facts, &site, &rates, up_s),
        link: central.configured.then_some(central.link),
        memory: Memory {
            resident_bytes: machine::resident_bytes(),
            buffers_bytes: app.site.memory().bytes() as u64,
            bytes_max: app.facts.memory_bytes_max,
        },
        members: members::of(&site),
        joining: app.peering.joining(),
        before_left: app.peering.left(),
        brings: app.peering.brings(),
        topics: topics(&site, &central, &rates),
        ledger: ledger(&site),
        ..Report::default()
    };
    report.alarms = alarms::gather(&site, &central, &report);
    let of_memory = alarms::of_memory(&report, app.site.memory());
    report.alarms.extend(of_memory);
    let full_by = app.bridge.retained_full_by();
    report
        .alarms
        .extend(full_by.map(|key| alarms::of_retained(key, now_ms)));
    members::add_alarms(&mut report, app.peering.standing());
    let wants_site = app.facts.wants_site.as_deref();
    report.alarms.extend(members::missing(&report, wants_site));
    let former_log = Some(swap::before(&app.facts.data)).filter(|folder| folder.exists());
    let merging = former_log.map(|folder| alarms::of_former_log(&report, &folder));
    report.alarms.extend(merging);
    alarms::add_files(&mut report.alarms, &app.file_problems(), now_ms);
    let doors = app.bridge.doors().iter();
    let certificates = doors.filter_map(|door| {
        let tls = door.tls()?;
        Some((door.url.as_str(), tls.fault(), tls.not_after()))
    });
    let kafka = app.kafka.listeners.iter().zip(&app.facts.doors.kafka);
    let certificates = certificates.chain(kafka.filter_map(|(door, address)| {
        let tls = door.tls()?;
        Some((address.as_str(), tls.fault(), tls.not_after()))
    }));
    alarms::add_certificates(&mut report.alarms, certificates, &report.clock, now_ms);
    report.alarms.extend(app.rejected().clone());
    let of_accounts = alarms::of_accounts(&app.users.problems(), now_ms);
    report.alarms.extend(of_accounts);
    let known = app.alarms();
    for alarm in &mut report.alarms {
        // Some do not know since when they are; then it is since they were met first.
        let met_ms = known.since_ms(alarm).unwrap_or(alarm.since_ms);
        alarm.since_ms = alarm.since_ms.min(met_ms);
    }
    drop(known);
    sort_alarms(&mut report.alarms);
    report.verdict = verdict(&report, members::takes_messages(&site));
    report
}

fn devices(app: &App, rates: &Rates) -> Devices {
    let Some(stats) = app.device_stats() else {
        return Devices::default();
    };
    let known = |us: u64| (us > 0).then_some(us);
    let limits = app.bridge.limits_reached().into_iter();
    let limits = limits.map(|(key, count)| LimitReached {
        key: key.to_owned(),
        count,
    });
    Devices {
        connected: stats.connected,
        sessions: stats.sessions,
        sessions_away: stats.sessions_away,
        in_per_s: rates.received_per_s(),
        received: stats.publishes_in,
        refused: stats.publishes_refused,
        id_conflicts: stats.id_conflicts,
        limits: limits.collect(),
        ack_us_p50: known(stats.puback_p50_us),
        ack_us_p99: known(stats.puback_p99_us),
    }
}

fn log(site: &SiteStatus) -> Log {
    let synced = site.sync.commits >= SYNCS_MIN;
    Log {
        end: site.last_index,
        durable: site.durable_index,
        committed: site.committed_index,
        bytes_used: site.storage.bytes_used,
        bytes_max: site.storage.bytes_max,
        bytes_kept: site.storage.bytes_kept,
        slices: site.storage.slices as u64,
        oldest_age_ms: site.storage.oldest_age_ms,
        sync_us_p50: synced.then_some(site.sync.sync_us_p50),
        sync_us_p99: synced.then_some(site.sync.sync_us_p99),
        commits: site.sync.commits,
        records: site.sync.records,
        queue_bytes: site.queue.bytes as u64,
        queue_bytes_max: site.queue.bytes_max as u64,
        opened_clean: site.open.clean,
        opened_in_ms: site.open.opened_in_ms,
    }
}

fn forward(
    site: &SiteStatus,
    central: &CentralStatus,
    rates: &Rates,
    now_ms: i64,
) -> Option<Forward> {
    if !central.configured || members::is_led_by_others(site) {
        return None;
    }
    let waits = |topic: &&edge_site::TopicStatus| topic.topic.config.forward;
    let waiting = site.topics.iter().filter(waits);
    let oldest = waiting.filter_map(|topic| topic.waiting_since_ms).min();
    let waiting = central.topics.iter().map(|topic| topic.waiting_records);
    let waiting = waiting.sum();
    Some(Forward {
        reachable: central.reachable,
        since_ms: central.since_ms,
        guarantee: central.guarantee.to_string(),
        forwarded: central.records_forwarded,
        waiting,
        out_per_s: rates.forwarded_per_s(),
        oldest_age_ms: age(oldest, now_ms).filter(|_| waiting > 0),
        next_try_ms: central.next_try_ms,
        dead_lettered: central.records_dead_lettered,
    })
}

fn disk(facts: &Facts, site: &SiteStatus, rates: &Rates, up_s: u64) -> Disk {
    let (bytes, free_bytes) = machine::filesystem(&facts.data).unwrap_or_default();
    let storage = &site.storage;
    let room = storage.bytes_max.saturating_sub(storage.bytes_kept);
    let may_go = storage.bytes_used.saturating_sub(storage.bytes_kept);
    let free_room = free_bytes.saturating_sub(storage.free_bytes_min) + may_go;
    let per_day = (site.wear.gb_per_day * 1e9) as u64;
    Disk {
        free_bytes,
        bytes,
        free_bytes_min: site.storage.free_bytes_min,
        written_bytes: site.wear.bytes_written,
        payload_bytes: site.wear.bytes_payload,
        written_bytes_per_day: (up_s >= WEAR_S_MIN).then_some(per_day),
        written_bytes_per_day_max: (site.wear.gb_per_day_max * 1e9) as u64,
        wear_budget: facts.wear_budget.clone(),
        wear_left_bytes: site.wear.left_bytes,
        room_s: rates.room_s(room.min(free_room)),
    }
}

fn topics(site: &SiteStatus, central: &CentralStatus, rates: &Rates) -> Vec<Topic> {
    let one = |status: &edge_site::TopicStatus| {
        let name = status.topic.name.to_string();
        let forwarded = central.topics.iter().find(|topic| topic.topic == name);
        let forwarded = forwarded.filter(|_| status.topic.config.forward);
        Topic {
            in_per_s: rates.topic_per_s(&name),
            stored_bytes: status.bytes_stored,
            waiting: forwarded.map(|topic| topic.waiting_records),
            central_topic: forwarded.map(|topic| topic.central_topic.clone()),
            state: forwarded
                .map_or("local", |topic| topic.state.as_str())
                .to_owned(),
            reason: forwarded.and_then(|topic| topic.reason.clone()),
            parked_ms: forwarded.and_then(|topic| topic.parked_ms),
            partitions: partitions(&status.partitions),
            name,
        }
    };
    site.topics.iter().map(one).collect()
}

/// Marks in the shape of the report.
pub fn partitions(marks: &[Marks]) -> Vec<Partition> {
    let one = |(number, marks): (usize, &Marks)| Partition {
        partition: number as u32,
        start: marks.start,
        committed_end: marks.committed_end,
        end: marks.end,
        forwarded: marks.forwarded,
    };
    marks.iter().enumerate().map(one).collect()
}

fn ledger(site: &SiteStatus) -> Ledger {
    let sum = |on_purpose: bool| {
        let entries = site
            .ledger
            .iter()
            .filter(|entry| entry.cause.is_on_purpose() == on_purpose);
        entries.map(|entry| entry.count).sum()
    };
    let one = |entry: &edge_site::LossEntry| LedgerEntry {
        cause: entry.cause.to_string(),
        words: entry.cause.words().to_owned(),
        chosen: entry.cause.is_chosen(),
        topic: entry.topic_name.clone(),
        count: entry.count,
        first_ms: entry.first_ms,
        last_ms: entry.last_ms,
    };
    Ledger {
        lost: sum(false),
        shed: sum(true),
        entries: site.ledger.iter().map(one).collect(),
        lost_offsets: site.lost.clone(),
    }
}

fn age(since_ms: Option<i64>, now_ms: i64) -> Option<u64> {
    since_ms.map(|since| (now_ms - since).max(0) as u64)
}
