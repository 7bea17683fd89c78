//! Logs of all gateways, compared with each other and with what devices know, round by round.
//!
//! A record has the same offset everywhere and for ever. An acknowledged message is there once, or
//! as often as its device sent it. Messages that a device sent by way of one gateway keep their
//! order.

use std::collections::BTreeMap;
use std::fmt::{Display, Formatter};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use test_support::gateway::{Gateway, Stored};
use test_support::load::{Id, Insist, Report, Sendings, Verdict, compare, identity, value};

/// All logs are the same within this time, once nothing is wrong.
const SAME: Duration = Duration::from_secs(120);
/// Numbers that a device may use in one round.
const ROUND: u32 = 1 << 20;

/// Knowledge of all rounds.
#[derive(Default)]
pub struct Ledger {
    rounds: u32,
    /// A hash of each record, by offset.
    seen: Vec<u64>,
    /// Copies of messages of earlier rounds that may still come.
    due: BTreeMap<Id, u32>,
    acked: usize,
    repeats: usize,
}

impl Ledger {
    /// The first number of a new round.
    pub fn next_round(&mut self) -> u32 {
        self.rounds += 1;
        (self.rounds - 1) * ROUND
    }

    /// Waits until all gateways have the same new records, and judges them.
    pub fn check(&mut self, gateways: &[&Gateway], report: &Report) {
        let until = Instant::now() + SAME;
        let (new, verdict) = loop {
            let why = match self.new_records(gateways) {
                Err(why) => why,
                Ok(new) => {
                    let verdict = self.judge(&new, report);
                    if verdict.lost.is_empty() {
                        break (new, verdict);
                    }
                    let first = &verdict.lost[..verdict.lost.len().min(10)];
                    format!("{} acknowledged are lost: {first:?}", verdict.lost.len())
                }
            };
            assert!(Instant::now() < until, "round {}: {why}", self.rounds);
            std::thread::sleep(Duration::from_millis(500));
        };
        verdict.insist(&format!("round {}", self.rounds));
        self.acked += report.acked.len();
        self.repeats += verdict.repeats;
        self.take(&new, report);
    }

    /// Records since the last round, if all gateways have the same.
    fn new_records(&self, gateways: &[&Gateway]) -> Result<Vec<Stored>, String> {
        let from = self.seen.len() as i64;
        let logs = gateways.iter().map(|one| one.log_from("mqtt", from));
        let logs: Option<Vec<_>> = logs.collect();
        let mut logs = logs.ok_or("a gateway does not answer")?.into_iter();
        let first = logs.next().expect("a gateway");
        for (number, log) in (2..).zip(logs) {
            differ(&first, &log).map_err(|why| format!("logs 1 and {number}: {why}"))?;
        }
        Ok(first)
    }

    fn judge(&self, new: &[Stored], report: &Report) -> Verdict {
        let mut due = self.due.clone();
        let fresh = new.iter().filter(|one| {
            let late = identity(&one.value).and_then(|id| due.get_mut(&id));
            let late = late.filter(|left| **left > 0);
            late.map(|left| *left -= 1).is_none()
        });
        let records = fresh.map(|one| {
            let id = identity(&one.value)?;
            let bytes = one.value.len();
            let sent = report.sent.get(&id)?;
            (one.value == value(id.0, id.1, bytes)).then_some((id, sent.doors))
        });
        let copies = |id| report.sent.get(&id).map_or(0, |sent| sent.times - 1);
        compare(records, report.acked.iter().copied(), copies)
    }

    /// Notes records, and copies that may still come.
    fn take(&mut self, new: &[Stored], report: &Report) {
        let often = report.sent.iter();
        let often = often.filter(|(id, sent)| sent.times > 1 || !report.acked.contains(id));
        let left = |(id, sent): (&Id, &Sendings)| (*id, sent.times);
        self.due.extend(often.map(left));
        for record in new {
            self.seen.push(hash(record));
            if let Some(left) = identity(&record.value).and_then(|id| self.due.get_mut(&id)) {
                *left = left.saturating_sub(1);
            }
        }
    }

    /// Compares whole logs with each other, and with all that was seen in them.
    pub fn finish(&self, gateways: &[&Gateway]) {
        for (number, gateway) in (1..).zip(gateways) {
            let log = gateway.log("mqtt");
            let first = log.first().map_or(0, |one| one.offset);
            assert_eq!(
                log.len() as i64 + first,
                self.seen.len() as i64,
                "log {number}"
            );
            for record in &log {
                let seen = self.seen[record.offset as usize];
                assert_eq!(hash(record), seen, "log {number} has changed: {record:?}");
            }
        }
    }
}

impl Display for Ledger {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let Ledger { acked, repeats, .. } = self;
        write!(
            f,
            "{acked} acked, lost 0, twice 0, {repeats} repeated by devices"
        )
    }
}

fn hash(record: &Stored) -> u64 {
    let mut hasher = DefaultHasher::new();
    (record.offset, &record.key, &record.value).hash(&mut hasher);
    hasher.finish()
}

fn differ(one: &[Stored], other: &[Stored]) -> Result<(), String> {
    let mut pairs = one.iter().zip(other);
    if let Some((here, there)) = pairs.find(|(here, there)| here != there) {
        return Err(format!("{here:?} is {there:?}"));
    }
    match one.len() == other.len() {
        true => Ok(()),
        false => Err(format!("{} and {} new records", one.len(), other.len())),
    }
}
