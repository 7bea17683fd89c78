//! Stamps that central refuses: whose fault they are, and how long their records wait.

use super::*;

const HOUR: i64 = 3_600_000;
const INVALID_TIMESTAMP: i16 = 32;

const DAY: i64 = 24 * HOUR;

/// A gateway with 200 records that wait, and central's clock, which is right at 0.
struct Hours {
    bench: Bench,
    ahead_ms: i64,
    /// A time service has confirmed the clock.
    is_right: bool,
    /// Stamps that central takes, from its time on.
    takes: (i64, i64),
}

impl Hours {
    fn ahead(ahead_ms: i64) -> Hours {
        Hours::stamped(ahead_ms, ahead_ms)
    }

    fn stamped(ahead_ms: i64, stamped_ms: i64) -> Hours {
        let mut bench = Bench::new();
        bench.stamped_ms = stamped_ms;
        bench.commit_and_linger(200);
        let mut hours = Hours {
            bench,
            ahead_ms,
            is_right: true,
            takes: (i64::MIN / 2, HOUR),
        };
        hours.look();
        hours
    }

    fn look(&mut self) {
        let now = self.bench.now;
        self.bench
            .core
            .handle_clock(self.ahead_ms + now as i64, self.is_right, now);
        self.bench.settle();
    }

    /// Time passes; the clock is looked at now and then, as the driver does.
    fn pass_s(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.bench.now += 1_000;
            self.look();
        }
    }

    /// Refuses the oldest request from its record number `index` on, as Kafka does.
    fn refuse(&mut self, index: i32) {
        let text = self.out_of_range(index);
        self.refuse_for(vec![(index, Some(text))]);
    }

    fn out_of_range(&self, index: i32) -> String {
        let now = self.bench.now as i64;
        let (from, to) = self.takes;
        format!(
            "Timestamp 9 of message with offset {index} is out of range. The timestamp should be \
             within [{}, {}]",
            from + now,
            to.wrapping_add(now)
        )
    }

    fn refuse_for(&mut self, record_errors: Vec<(i32, Option<String>)>) {
        let (_, request) = self.bench.sent.remove(0);
        let answer = PartAnswer {
            error_code: INVALID_TIMESTAMP,
            record_errors,
            ..PartAnswer::default()
        };
        self.bench.respond(&request, &[answer]);
        self.bench.settle();
    }

    /// Central refuses whatever comes, for so long; how many times it was asked.
    fn refuse_for_s(&mut self, seconds: u64) -> usize {
        let mut asked = 0;
        for _ in 0..seconds {
            while !self.bench.sent.is_empty() {
                self.refuse(0);
                asked += 1;
            }
            self.pass_s(1);
        }
        asked
    }

    fn letters(&self) -> usize {
        let letters = |o: &&Output| matches!(o, Output::DeadLetter { .. });
        self.bench.others.iter().filter(letters).count()
    }

    fn refusal(&self) -> Option<(Option<i64>, TopicState)> {
        let refusal = self.bench.core.clock_refusal(self.bench.now)?;
        let latest = refusal.taken_ms.map(|(_, latest)| latest);
        Some((
            latest,
            self.bench.core.topic_status(self.bench.now)[0].state,
        ))
    }
}

/// A clock three hours ahead: twenty records were dead letters within a second.
#[test]
fn records_of_a_clock_that_is_ahead_wait_until_it_is_set() {
    let mut hours = Hours::ahead(3 * HOUR);
    let asked = hours.refuse_for_s(3_600);
    assert!(
        (12..=30).contains(&asked),
        "one record now and then: {asked}"
    );
    assert_eq!(hours.letters(), 0);
    let (latest, state) = hours.refusal().unwrap();
    assert!(latest.unwrap() > HOUR);
    assert_eq!(
        state,
        TopicState::Waiting,
        "not parked: nothing is wrong with the topic"
    );
    hours.ahead_ms = 0;
    hours.pass_s(3);
    assert_eq!(hours.refusal(), None);
    assert!(!hours.bench.sent.is_empty(), "tried as soon as it is set");
}

#[test]
fn stamps_that_are_possible_by_now_are_sent_although_nobody_sets_the_clock() {
    let mut hours = Hours::ahead(3 * HOUR);
    hours.refuse_for_s(60);
    while hours.bench.sent.is_empty() {
        hours.pass_s(1);
    }
    assert_eq!(hours.bench.in_flight()[0].3, 1, "one record asks for all");
    while hours.bench.in_flight()[0].3 < 4 {
        hours.bench.answer_next(0);
    }
    let from = hours.bench.progress().last().copied();
    hours.refuse(3);
    while hours.bench.in_flight().first().is_some_and(|p| p.3 != 3) {
        // Batches sent after it are out of order there.
        hours.bench.answer_next(45);
    }
    assert_eq!(
        hours.bench.in_flight()[0].3,
        3,
        "those before it go at once"
    );
    hours.bench.answer_next(0);
    assert_eq!(
        hours.bench.progress().last().copied(),
        from.map(|from| from + 3)
    );
    assert!(hours.refusal().is_some(), "the clock is as wrong as before");
}

#[test]
fn a_stamp_that_is_impossible_by_both_clocks_is_its_senders_fault() {
    let mut hours = Hours::ahead(0);
    hours.refuse(4);
    assert_eq!(
        hours.letters(),
        0,
        "just started: the corrections may be missing yet"
    );
    hours.refuse_for_s(10);
    assert_eq!(hours.letters(), 1);
    assert_eq!(hours.refusal(), None);
}

/// Some brokers do not name the stamps that they take.
#[test]
fn without_a_range_the_stamps_themselves_tell() {
    for (wall_ms, letters) in [(HOUR, 0), (-HOUR, 1), (8 * DAY, 1)] {
        let mut hours = Hours::stamped(wall_ms, 0);
        hours.pass_s(60);
        hours.bench.answer_next(INVALID_TIMESTAMP);
        while hours
            .bench
            .in_flight()
            .first()
            .is_some_and(|part| part.3 > 1)
        {
            hours.bench.answer_next(INVALID_TIMESTAMP);
        }
        if !hours.bench.sent.is_empty() {
            hours.bench.answer_next(INVALID_TIMESTAMP);
        }
        hours.bench.pass(5);
        assert_eq!(hours.letters(), letters, "clock at {wall_ms}");
    }
}

/// Without a limit Kafka prints "now + Long.MAX", which overflows: no stamp was within that range,
/// so a record that was too old blocked its partition for ever, and the clock was blamed.
#[test]
fn a_record_that_is_too_old_is_a_letter_also_while_the_clock_is_ahead() {
    for (ahead_ms, after_ms) in [(0, i64::MAX), (3 * HOUR, i64::MAX), (3 * HOUR, HOUR)] {
        let mut hours = Hours::stamped(ahead_ms, -8 * DAY);
        hours.takes = (-7 * DAY, after_ms);
        hours.refuse_for_s(60);
        assert_eq!(hours.letters(), 1, "{ahead_ms} ahead, limit {after_ms}");
        assert_eq!(hours.refusal(), None);
    }
}

#[test]
fn the_range_is_found_among_other_refusals() {
    let mut hours = Hours::stamped(0, -2 * HOUR);
    hours.takes.0 = -HOUR;
    hours.pass_s(6);
    hours.refuse(0);
    hours.pass_s(3);
    let range = hours.out_of_range(0);
    hours.refuse_for(vec![(0, Some("no key".into())), (0, Some(range))]);
    assert_eq!(hours.letters(), 1);
}

/// The old leader's "not leader" stood on: leaders were asked for every five seconds, and the
/// status spoke of them instead of the clock.
#[test]
fn what_stood_in_the_way_before_is_over_once_a_stamp_is_refused() {
    let mut hours = Hours::ahead(3 * HOUR);
    let now = hours.bench.now;
    hours.bench.core.park_for(tp(1, 0), "no leader".into(), now);
    hours.bench.answer_next(6);
    hours.pass_s(31);
    hours.bench.answer_next(6);
    hours.pass_s(1);
    hours.refuse_for_s(10);
    let queries = hours.bench.queries;
    hours.refuse_for_s(200);
    assert_eq!(hours.bench.queries, queries);
    assert_eq!(hours.refusal().unwrap().1, TopicState::Waiting);
}

/// A boot ended three hours ahead, the next one is right and no time service has said so yet: only
/// then are the records of before corrected. They were letters five seconds after the start.
#[test]
fn refused_stamps_wait_two_minutes_for_a_time_service_that_runs() {
    for confirmed_s in [60, 600] {
        let mut hours = Hours::stamped(0, 3 * HOUR);
        hours.is_right = false;
        hours.refuse_for_s(confirmed_s);
        assert_eq!(hours.letters(), usize::from(confirmed_s > 120));
        assert_eq!(hours.refusal(), None, "the clock is right");
        hours.is_right = true;
        hours.pass_s(3);
        let asks = hours.bench.sent.len();
        assert_eq!(asks, usize::from(confirmed_s < 120), "tried at once");
    }
}
