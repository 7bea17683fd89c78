//! Sends the status records of one uplink: in an interval, and when the alarms change.

use std::sync::{Arc, LazyLock, Mutex};
use std::time::Instant;

use bridge::upstream::Upstream;
use cloud_sync::StatusTopic;
use door::lock;
use smol::Task;
use smol::channel::{Receiver, Sender, bounded};

use crate::report::Report;
use crate::status_record::StatusRecord;

/// Alarms that come and go cost one record in this time, after a burst of a few.
const CHANGE_INTERVAL_MS: u64 = 120_000;
const CHANGE_BURST: u64 = 5;

/// The wait after the first failure. It doubles up to the interval.
const RETRY_MS_MIN: u64 = 2000;

static RUN: LazyLock<String> = LazyLock::new(|| format!("{:08x}", fastrand::u32(..)));

/// The destination of the records.
pub enum Outlet {
    Kafka(Box<StatusTopic>),
    /// Only the leader has a connection, so it reports for the whole site.
    Mqtt(Upstream),
}

/// Reports until it is dropped.
pub struct Reporter {
    interval_s: u64,
    is_of_site: bool,
    records: Sender<StatusRecord>,
    /// Why central refused the last record.
    refusal: Arc<Mutex<Option<String>>>,
    _task: Task<()>,
}

impl Reporter {
    pub fn start(outlet: Outlet, interval_s: u64) -> Reporter {
        let ((records, newest), refusal) = (bounded(1), Arc::<Mutex<_>>::default());
        Reporter {
            interval_s,
            is_of_site: matches!(outlet, Outlet::Mqtt(_)),
            records,
            _task: smol::spawn(send_when_due(outlet, newest, refusal.clone())),
            refusal,
        }
    }

    /// Takes the gateway's report, about once a second.
    pub fn handle_report(&self, report: &Report) {
        let record = StatusRecord::of(report, &RUN, self.interval_s, self.is_of_site);
        drop(self.records.force_send(record));
    }

    /// A note for `status` while central refuses the records.
    pub fn note(&self) -> Option<String> {
        lock(&self.refusal).clone()
    }
}

async fn send_when_due(
    mut outlet: Outlet,
    records: Receiver<StatusRecord>,
    refusal: Arc<Mutex<Option<String>>>,
) {
    let (started, mut schedule) = (Instant::now(), Schedule::default());
    let now_ms = || started.elapsed().as_millis() as u64;
    while let Ok(record) = records.recv().await {
        if !schedule.is_due(now_ms(), &record) {
            continue;
        }
        let json = serde_json::to_vec(&record).unwrap_or_default();
        let is_sent = match &mut outlet {
            Outlet::Mqtt(upstream) => upstream.publish_status(json),
            Outlet::Kafka(topic) => {
                let failure = topic.write(&record.name, Some(json)).await.err();
                let refused = failure.as_ref().filter(|it| it.code.is_none());
                let note = refused
                    .map(|it| format!("fleet lacks this gateway: {}; {}", it.message, it.hint));
                *lock(&refusal) = note;
                failure.is_none()
            }
        };
        schedule.handle_outcome(now_ms(), record, is_sent);
    }
}

/// Decides when a record is sent. Pure.
#[derive(Default)]
struct Schedule {
    /// The last record that was sent, unless a later try has failed.
    sent: Option<StatusRecord>,
    due_ms: u64,
    retry_ms: u64,
    /// The time by which all changes so far are paid for.
    changes_paid_ms: u64,
}

impl Schedule {
    fn is_due(&self, now_ms: u64, record: &StatusRecord) -> bool {
        let differs = |sent: &StatusRecord| {
            (&sent.name, sent.verdict, &sent.alarms)
                != (&record.name, record.verdict, &record.alarms)
        };
        let may_change = self.changes_paid_ms < now_ms + CHANGE_BURST * CHANGE_INTERVAL_MS;
        now_ms >= self.due_ms || may_change && self.sent.as_ref().is_some_and(differs)
    }

    fn handle_outcome(&mut self, now_ms: u64, record: StatusRecord, is_sent: bool) {
        if now_ms < self.due_ms {
            self.changes_paid_ms = self.changes_paid_ms.max(now_ms) + CHANGE_INTERVAL_MS;
        }
        let interval_ms = record.interval_s * 1000;
        self.retry_ms = match is_sent {
            true => 0,
            false => (self.retry_ms * 2).max(RETRY_MS_MIN).min(interval_ms),
        };
        self.due_ms = now_ms + if is_sent { interval_ms } else { self.retry_ms };
        self.sent = is_sent.then_some(record);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a record is tried within an hour.
    fn tries(has_alarm: impl Fn(u64) -> bool, is_up: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut schedule = Schedule::default();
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
    fn a_new_alarm_is_sent_at_once_and_one_that_flaps_costs_little() {
        assert_eq!(
            tries(|second| second >= 310, |_| true)[..4],
            [0, 300, 310, 610]
        );
        assert!(tries(|second| second % 2 == 0, |_| true).len() <= 37);
    }

    #[test]
    fn a_record_that_fails_is_tried_again_ever_more_slowly() {
        assert_eq!(
            tries(|_| false, |second| second > 10)[..5],
            [0, 2, 6, 14, 314]
        );
        assert!(tries(|second| second % 2 == 0, |_| false).len() <= 20);
    }
}
