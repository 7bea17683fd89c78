//! Sends the gateway's status records through one uplink, periodically and whenever the alarms
//! change.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Instant;

use base::background::BoxFuture;
use base::{background, lock};
use smol::Task;
use smol::channel::{Receiver, Sender, bounded};
use smol::future::FutureExt;
use uplink::{Backoff, Problem};

use crate::report::Report;
use crate::status_record::{InForce, StatusRecord};

/// Flapping alarms trigger at most one extra record in this interval, after a burst of
/// `CHANGE_BURST`.
const CHANGE_INTERVAL_MS: u64 = 120_000;
const CHANGE_BURST: u64 = 5;

/// The maximum delay after the first failure. It doubles with each failure, up to the reporting
/// interval.
const RETRY_MS_MIN: u64 = 2000;

/// A random id for this run of the process, by which `fleet` detects clones.
static RUN_ID: LazyLock<String> = LazyLock::new(|| format!("{:08x}", fastrand::u32(..)));

/// The destination of the records.
pub trait Outlet: Send {
    /// Whether only the leader has a connection, and so reports for the whole site.
    fn is_site_wide(&self) -> bool;

    /// Whether the outlet needs a record now, regardless of the schedule.
    fn is_due(&self) -> bool {
        false
    }

    /// The least wait before the next try, if the last one lacked a login, a right or a
    /// certificate.
    fn denied_wait_ms(&self) -> Option<u64> {
        None
    }

    /// Watches the outlet's own connection between two records. The future is dropped for each.
    fn watch(&mut self) -> BoxFuture<'_, Infallible> {
        Box::pin(std::future::pending())
    }

    /// Sends the record of the gateway with this name.
    fn write<'a>(&'a mut self, name: &'a str, json: Vec<u8>) -> BoxFuture<'a, Written>;
}

/// The outcome for one record.
pub enum Written {
    Sent,
    /// There is no connection. The uplink raises its own alarm for that.
    Unreachable,
    Refused(Problem),
}

/// Sends status records in the background until it is dropped.
pub struct Reporter {
    interval_s: u64,
    is_site_wide: bool,
    records: Sender<StatusRecord>,
    /// Why central refused the last record.
    refusal: Arc<Mutex<Option<String>>>,
    wants_retry: Arc<AtomicBool>,
    _task: Task<()>,
}

impl Reporter {
    pub fn start(outlet: Box<dyn Outlet>, interval_s: u64) -> Reporter {
        let ((records, newest), refusal) = (bounded(1), Arc::<Mutex<_>>::default());
        let wants_retry = Arc::<AtomicBool>::default();
        Reporter {
            interval_s,
            is_site_wide: outlet.is_site_wide(),
            records,
            _task: background::spawn(send_when_due(
                outlet,
                newest,
                refusal.clone(),
                wants_retry.clone(),
            )),
            refusal,
            wants_retry,
        }
    }

    /// Sends the next record at once if the last one lacked a login, a right or a certificate.
    pub fn retry_denied(&self) {
        self.wants_retry.store(true, Ordering::Relaxed);
    }

    /// Handles the gateway's latest report. Called about once a second.
    pub fn handle_report(&self, report: &Report, in_force: InForce<'_>) {
        let record = StatusRecord::of(
            report,
            in_force,
            &RUN_ID,
            self.interval_s,
            self.is_site_wide,
        );
        drop(self.records.force_send(record));
    }

    /// A note for `status` while central refuses the records.
    pub fn note(&self) -> Option<String> {
        lock(&self.refusal).clone()
    }
}

async fn send_when_due(
    mut outlet: Box<dyn Outlet>,
    records: Receiver<StatusRecord>,
    refusal: Arc<Mutex<Option<String>>>,
    wants_retry: Arc<AtomicBool>,
) {
    let started = Instant::now();
    let mut schedule = Schedule::new(fastrand::u64(..));
    let now_ms = || started.elapsed().as_millis() as u64;
    loop {
        let watch = async { match outlet.watch().await {} };
        let Ok(record) = records.recv().or(watch).await else {
            return;
        };
        if wants_retry.swap(false, Ordering::Relaxed) && outlet.denied_wait_ms().is_some() {
            schedule.due_ms = 0;
        }
        if !outlet.is_due() && !schedule.is_due(now_ms(), &record) {
            continue;
        }
        let json = serde_json::to_vec(&record).unwrap_or_default();
        let written = outlet.write(&record.name, json).await;
        *lock(&refusal) = match &written {
            Written::Refused(why) => Some(format!(
                "fleet lacks this gateway: {}; {}",
                why.message,
                why.remedy()
            )),
            Written::Sent | Written::Unreachable => None,
        };
        schedule.handle_outcome(now_ms(), record, matches!(written, Written::Sent));
        if let Some(wait_ms) = outlet.denied_wait_ms() {
            schedule.due_ms = schedule.due_ms.max(now_ms() + wait_ms);
        }
    }
}

/// Decides when the next record is due.
#[derive(Default)]
struct Schedule {
    /// The last record that was sent, unless a later try has failed.
    sent: Option<StatusRecord>,
    due_ms: u64,
    backoff: Backoff,
    failures: u32,
    /// Rate-limits records sent ahead of schedule. Each one moves this time forward by
    /// `CHANGE_INTERVAL_MS`, and it may be up to `CHANGE_BURST` intervals in the future.
    burst_refilled_ms: u64,
}

impl Schedule {
    fn new(seed: u64) -> Schedule {
        Schedule {
            backoff: Backoff::new(RETRY_MS_MIN, u64::MAX, seed),
            ..Schedule::default()
        }
    }

    fn is_due(&self, now_ms: u64, record: &StatusRecord) -> bool {
        let differs = |sent: &StatusRecord| {
            (&sent.name, sent.verdict, &sent.alarms)
                != (&record.name, record.verdict, &record.alarms)
        };
        let may_send_early = self.burst_refilled_ms < now_ms + CHANGE_BURST * CHANGE_INTERVAL_MS;
        now_ms >= self.due_ms || may_send_early && self.sent.as_ref().is_some_and(differs)
    }

    fn handle_outcome(&mut self, now_ms: u64, record: StatusRecord, is_sent: bool) {
        if now_ms < self.due_ms {
            self.burst_refilled_ms = self.burst_refilled_ms.max(now_ms) + CHANGE_INTERVAL_MS;
        }
        let interval_ms = record.interval_s * 1000;
        self.failures = if is_sent {
            0
        } else {
            self.failures.saturating_add(1)
        };
        let wait_ms = match self.failures {
            0 => interval_ms,
            failures => self.backoff.wait_within(failures, interval_ms),
        };
        self.due_ms = now_ms + wait_ms;
        self.sent = is_sent.then_some(record);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a record is tried within an hour.
    fn tries(has_alarm: impl Fn(u64) -> bool, is_up: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut schedule = Schedule::new(7);
        let is_tried = |&second: &u64| {
            let record = StatusRecord {
                interval_s: 300,
                alarms: Vec::from_iter(has_alarm(second).then(|| "storage.full".to_owned())),
                ..StatusRecord::default()
            };
            let is_due = schedule.is_due(second * 1000, &record);
            if is_due {
                schedule.handle_outcome(second * 1000, record, is_up(second));
            }
            is_due
        };
        (0..3600).filter(is_tried).collect()
    }

    #[test]
    fn a_new_alarm_is_sent_at_once_and_a_flapping_one_is_rate_limited() {
        assert_eq!(
            tries(|second| second >= 310, |_| true)[..4],
            [0, 300, 310, 610]
        );
        assert!(tries(|second| second % 2 == 0, |_| true).len() <= 37);
    }

    #[test]
    fn a_failed_record_is_retried_with_backoff() {
        let failed = tries(|second| second % 2 == 0, |_| false);
        for (count, pair) in failed.windows(2).enumerate() {
            let longest_s = (2 << count).min(300);
            assert!(
                (longest_s / 2..=longest_s).contains(&(pair[1] - pair[0])),
                "{failed:?}"
            );
        }
        let mut sent = tries(|_| false, |second| second > 10);
        sent.retain(|second| *second > 10);
        assert_eq!(sent[1] - sent[0], 300);
    }
}
