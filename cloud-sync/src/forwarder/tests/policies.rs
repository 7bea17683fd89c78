//! A central with rules of its own: codecs, retention, quotas, and errors that pass.

use kafka_wire::protocol::ErrorCode;

use super::*;
use crate::forwarder::outcome::{self, Outcome};

const DAY_MS: i64 = 86_400_000;
/// 2026-11-21.
const TODAY_MS: i64 = 1_795_219_200_000;

impl Bench {
    fn codec_in_flight(&self) -> Compression {
        let batch = &self.sent[0].1.parts[0].batch;
        batch.header().compression().unwrap()
    }

    fn alarm(&self, code: &str) -> Option<String> {
        let mut alarms = self.core.alarms(self.now).into_iter();
        Some(alarms.find(|alarm| alarm.code == code)?.message)
    }

    fn has_letter(&self) -> bool {
        let is_letter = |it: &Output| matches!(it, Output::DeadLetter { .. });
        self.others.iter().any(is_letter)
    }
}

fn compressing() -> Bench {
    let mut bench = Bench::new();
    bench.codec = Some(Compression::Zstd);
    bench.commit_and_linger(50);
    bench
}

#[test]
fn a_refused_codec_gives_way_to_gzip_and_then_to_none() {
    for code in [43, 76] {
        let mut bench = compressing();
        for codec in [Compression::Zstd, Compression::Gzip] {
            assert_eq!(bench.codec_in_flight(), codec);
            bench.answer_next(code);
            bench.pass(5);
        }
        assert_eq!(bench.codec_in_flight(), Compression::None);
        bench.answer_next(0);
        assert_eq!(bench.progress(), [50]);
        bench.commit_and_linger(100);
        assert_eq!(bench.codec_in_flight(), Compression::None, "it stays");
    }
}

#[test]
fn a_topic_that_is_refused_in_every_codec_parks_and_is_compressed_again_after_the_repair() {
    let mut bench = compressing();
    for _ in 0..3 {
        bench.answer_next(43);
        bench.pass(5);
    }
    assert_eq!(bench.state("a").0, TopicState::Parked);
    bench.core.handle_retry("a", bench.now);
    bench.pass(200);
    assert_eq!(bench.codec_in_flight(), Compression::Zstd);
}

/// Ten records with this stamp wait for a central that keeps records for a week.
fn stamped_at(stamped_ms: i64, wall_ms: i64, change: impl FnOnce(&mut Bench)) -> Bench {
    let mut bench = Bench::new();
    bench.core.handle_clock(wall_ms, true, bench.now);
    (bench.stamped_ms, bench.retention_ms) = (stamped_ms, Some(7 * DAY_MS));
    change(&mut bench);
    bench.commit_and_linger(10);
    bench
}

#[test]
fn records_that_central_will_delete_raise_an_alarm_that_outlasts_them() {
    let mut bench = stamped_at(TODAY_MS - 8 * DAY_MS - 60_000, TODAY_MS, |_| ());
    let said = bench.alarm("central.retention").unwrap();
    assert!(said.contains("delete 10 records of a"), "{said}");
    assert!(said.ends_with("8 days old, and its retention.ms is 7 days"));
    bench.answer_next(10);
    bench.pass(100);
    while !bench.sent.is_empty() {
        bench.answer_next(0);
    }
    assert_eq!(bench.state("a").0, TopicState::Idle);
    let after = bench.alarm("central.retention");
    assert_eq!(after, Some(said), "each record is counted once");
    assert_eq!(bench.core.alarms(bench.now + DAY_MS as Ms), []);
    bench.core.handle_retry("a", bench.now);
    assert_eq!(bench.alarm("central.retention"), None);
}

#[test]
fn only_records_near_the_end_of_their_retention_raise_the_alarm() {
    let alarm = |bench: Bench| bench.alarm("central.retention");
    let of_age = |ms| stamped_at(TODAY_MS - ms, TODAY_MS, |_| ());
    assert_eq!(alarm(of_age(6 * DAY_MS)), None);
    assert!(alarm(of_age(7 * DAY_MS - 600_000)).is_some());
    assert!(alarm(stamped_at(5_000, 6_000, |_| ())).is_some(), "1970");
    let for_ever = stamped_at(0, TODAY_MS, |bench| bench.retention_ms = None);
    assert_eq!(alarm(for_ever), None);
    let untold = alarm(stamped_at(0, TODAY_MS, |bench| bench.limit = None));
    assert!(untold.unwrap().ends_with("which is 7 days by default"));
}

#[test]
fn a_backlog_is_judged_by_the_retention_of_today() {
    let mut bench = stamped_at(TODAY_MS, TODAY_MS, |_| ());
    bench.answer_next(0);
    bench.retention_ms = Some(DAY_MS);
    bench.now += 2 * DAY_MS as Ms;
    bench.commit_and_linger(20);
    assert!(bench.alarm("central.retention").is_some());
    assert_eq!(bench.sent.len(), 1);
}

#[test]
fn a_quota_is_waited_out_and_named() {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 200, 100);
    let (_, request) = bench.sent.remove(0);
    let (link, number, taken) = (request.link, request.number, [PartAnswer::default()]);
    let core = &mut bench.core;
    core.handle_produce_response(link, number, &taken, 45_000, bench.now);
    bench.pass(44_000);
    assert!(bench.sent.is_empty());
    assert_eq!(bench.core.reachability(bench.now).2, None);
    let said = bench.alarm("central.quota").unwrap();
    assert!(said.contains("broker 1 (b:9)") && said.contains("45 s"));
    bench.pass(1_100);
    bench.answer_next(0);
    bench.pass(11_000);
    assert_eq!(bench.alarm("central.quota"), None);
}

/// Azure Event Hubs says so when its throttling outlasts the request.
#[test]
fn a_policy_violation_is_tried_again_before_it_parks() {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 1, 100);
    bench.answer_next(44);
    bench.pass(200);
    assert_eq!(bench.sent.len(), 1);
    while bench.state("a").0 != TopicState::Parked {
        bench.answer_next(44);
        bench.pass(1_100);
        assert!(bench.now < 65_000);
    }
}

#[test]
fn a_record_is_called_corrupt_four_times_before_it_is_a_dead_letter() {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 1, 100);
    for (end, last) in [(2, 0), (3, 2)] {
        for code in [2, 2, 2, last] {
            assert!(!bench.has_letter());
            bench.answer_next(code);
            bench.pass(500);
        }
        assert_eq!(bench.has_letter(), last == 2);
        bench.commit_and_linger(end);
    }
    assert_eq!(bench.progress(), [1]);
}

#[test]
fn no_other_retriable_code_parks_or_makes_a_dead_letter() {
    let retriable = (0..200).filter(|code| ErrorCode(*code).retriable());
    for error_code in retriable.filter(|code| *code != outcome::CORRUPT_MESSAGE) {
        let answer = PartAnswer {
            error_code,
            ..PartAnswer::default()
        };
        let is_final = matches!(
            outcome::classify(&answer, "a", &uplink::Label::central()),
            Outcome::Park(_) | Outcome::Rejected(_) | Outcome::TooLarge
        );
        let is_final = is_final || outcome::is_creation_refused(error_code);
        assert!(!is_final, "{}", ErrorCode(error_code));
    }
}

/// There was always a topic to ask for or to create, so nobody asked for the limits of any.
#[test]
fn new_topics_that_keep_coming_do_not_hold_up_those_before() {
    let mut bench = Bench::new();
    (bench.query_ms, bench.creation) = (300, 0);
    bench.existing = Some(Vec::new());
    let mut topics = Vec::new();
    for id in 10..110 {
        topics.push(topic(id, &format!("t{id}"), Class::Normal));
        bench.core.handle_topics(topics.clone(), bench.now);
        bench.commit(tp(id, 0), 1);
        bench.pass(200);
        while !bench.sent.is_empty() {
            bench.answer_next(0);
        }
        let waiting = bench.core.waiting_records();
        assert!(waiting <= 20, "{waiting} wait, and five come each second");
    }
}
