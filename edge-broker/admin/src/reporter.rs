//! Sends the status records of one uplink: in an interval, and when the alarms change.

use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use bridge::upstream::Upstream;
use cloud_sync::{StatusTopic, TopicFailure};
use door::{background, lock};
use edge_site::Site;
use smol::channel::{Receiver, Sender, bounded};
use smol::{Task, Timer};
use uplink::clock::ServerClock;

use crate::report::Report;
use crate::status_record::StatusRecord;

/// Alarms that come and go cost one record in this time, after a burst of a few.
const CHANGE_INTERVAL_MS: u64 = 120_000;
const CHANGE_BURST: u64 = 5;

/// The wait after the first failure. It doubles up to the interval.
const RETRY_MS_MIN: u64 = 2000;

/// Records wait at most so long until the log has taken note of a date that central has corrected.
const MENDS_TIMEOUT: Duration = Duration::from_secs(5);
/// The site looks at the clock again after so long, and takes a change of this size for a leap.
const CLOCK_LOOK: Duration = Duration::from_secs(1);
const LEAP_MS: u64 = 1000;

static RUN: LazyLock<String> = LazyLock::new(|| format!("{:08x}", fastrand::u32(..)));

/// The destination of the records.
pub enum Outlet {
    Kafka(Box<KafkaOutlet>),
    /// Only the leader has a connection, so it reports for the whole site.
    Mqtt(Upstream),
}

/// The status topic of a cluster, whose answers also tell its time.
pub struct KafkaOutlet {
    topic: StatusTopic,
    clock: Arc<ServerClock>,
    site: Site,
    /// The date less the steady clock, at the last answer or else at the start.
    offset_ms: i64,
}

fn offset_ms() -> i64 {
    door::wall_ms() - door::date::steady_ms()
}

impl KafkaOutlet {
    pub fn new(topic: StatusTopic, clock: Arc<ServerClock>, site: Site) -> KafkaOutlet {
        KafkaOutlet {
            topic,
            clock,
            site,
            offset_ms: offset_ms(),
        }
    }

    /// After a leap of the date, waits until the log has the mends that follow from the answer.
    async fn await_mends(&mut self) {
        let before_ms = std::mem::replace(&mut self.offset_ms, offset_ms());
        if self.offset_ms.abs_diff(before_ms) > LEAP_MS {
            Timer::after(CLOCK_LOOK).await;
            // The first call has the site look at the clock, and its note goes with the next frame.
            let _ = self.site.ask(|_| ()).await;
            door::within(MENDS_TIMEOUT, self.site.flush()).await;
        }
    }

    /// Writes a record, and lets those go on who wait for the comparison of the clocks.
    async fn write(&mut self, name: &str, json: Vec<u8>) -> Option<TopicFailure> {
        self.clock.handle_request();
        let failure = self.topic.write(name, Some(json)).await.err();
        if failure.as_ref().is_none_or(|it| it.code.is_none()) {
            self.await_mends().await;
            self.clock.handle_answer();
        }
        failure
    }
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
            _task: background::spawn(send_when_due(outlet, newest, refusal.clone())),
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
        let wants_time = matches!(&outlet, Outlet::Kafka(kafka) if kafka.clock.is_due());
        if !wants_time && !schedule.is_due(now_ms(), &record) {
            continue;
        }
        let json = serde_json::to_vec(&record).unwrap_or_default();
        let is_sent = match &mut outlet {
            Outlet::Mqtt(upstream) => upstream.publish_status(json),
            Outlet::Kafka(kafka) => {
                let failure = kafka.write(&record.name, json).await;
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
