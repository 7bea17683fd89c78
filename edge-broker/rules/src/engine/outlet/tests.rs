//! The time and the marks with which the rows of windows are published.

use edge_site::{AppendRequest, Now, Unpacked};
use kafka_wire::{BatchBuilder, Compression};
use routes::{Appending, View};

use super::*;
use crate::RuleConfig;
use crate::engine::{Engine, Input};

/// The beginning of a period, an hour before the present.
const ZERO_MS: i64 = 1_800_000_000_000;
const NOW: Now = Now {
    mono_ms: 0,
    wall_ms: ZERO_MS + 3_600_000,
};

struct Unlimited;

impl Publisher for Unlimited {
    fn frame_bytes(&self, _: &RuleMessage) -> Option<usize> {
        Some(100)
    }

    fn append(&self, _: Vec<RuleMessage>, _: AppendRequest) -> Appending<'_> {
        unreachable!("an engine stores nothing")
    }
}

fn peaks() -> RuleConfig {
    RuleConfig {
        window_s: 10,
        select: "max(payload) AS peak".into(),
        ..RuleConfig::default()
    }
}

fn retaining(config: RuleConfig) -> RuleConfig {
    RuleConfig {
        publish: "'peak/' || key".into(),
        retain: true,
        ..config
    }
}

fn readings(all: &[(&'static str, i64, u32)]) -> Vec<Record> {
    let record = |(key, second, value): &(&'static str, i64, u32)| Record {
        timestamp_ms: ZERO_MS + second * 1000,
        key: Some((*key).into()),
        value: Some(value.to_string().into()),
        headers: Vec::new(),
    };
    all.iter().map(record).collect()
}

fn run(config: &RuleConfig, records: &[Record], windows_ms: i64) -> Step {
    run_with_spool(config, records, windows_ms, records.len())
}

/// The records from the position `spooled` on come from a spool.
fn run_with_spool(
    config: &RuleConfig,
    records: &[Record],
    windows_ms: i64,
    spooled: usize,
) -> Step {
    let publisher: Arc<dyn Publisher> = Arc::new(Unlimited);
    let mut engine = Engine::with_publisher(config.compile().unwrap(), &publisher);
    engine.set_clock(Clock {
        wall_ms: NOW.wall_ms,
        windows_ms,
        unconfirmed: None,
    });
    let mut builder = BatchBuilder::new(Compression::None);
    for record in records {
        builder.push(record);
    }
    for (at, record) in Unpacked::new(&builder.build(0, 0), 0).records() {
        engine.set_spool_clock((at as usize >= spooled).then_some(0));
        let input = Input {
            now: NOW,
            ..Input::default()
        };
        engine.handle_record(input, &View::of_own(record.unwrap()));
    }
    let mono_ms = 3_600_000;
    engine.handle_time(Now { mono_ms, ..NOW }, |_| true);
    engine.handle_timers(mono_ms);
    engine.poll_step(true).unwrap()
}

/// The messages as `TOPIC SECOND PAYLOAD`, followed by what is special about each.
fn shown(step: &Step) -> Vec<String> {
    let line = |message: &RuleMessage| {
        assert_eq!(message.timestamp_ms, NOW.wall_ms, "expiry counts from it");
        let [topic, payload] = [&message.topic, &message.payload].map(|it| it.escape_ascii());
        let second = (message.own_time_ms.unwrap() - ZERO_MS) / 1000;
        let partial = message.partial.map(|it| format!(" {it:?}"));
        let partial = partial.unwrap_or_default();
        let retain = if message.retain { "" } else { " unretained" };
        format!("{topic} {second} {payload}{partial}{retain}")
    };
    step.messages.iter().map(line).collect()
}

fn bare(config: RuleConfig, payload: &str) -> RuleConfig {
    RuleConfig {
        select: String::new(),
        payload: payload.into(),
        ..retaining(config)
    }
}

#[test]
fn a_published_row_has_the_time_at_which_its_window_begins() {
    let input = readings(&[("a", 3, 1), ("a", 15, 2)]);
    let step = run(&bare(peaks(), "max(payload)"), &input, 0);
    assert_eq!(shown(&step), ["peak/a 0 1", "peak/a 10 2"]);
    let step = run(&bare(peaks(), "increase(payload)"), &input, 0);
    assert_eq!(shown(&step), ["peak/a 0 0", "peak/a 10 1"]);
}

#[test]
fn a_row_for_an_older_period_is_not_retained_unless_it_is_the_newest_of_its_key() {
    let input = readings(&[("a", 30, 95), ("a", 1, 21), ("b", 2, 22)]);
    let expected = ["peak/a 30 95", "peak/a 0 21 Late unretained", "peak/b 0 22"];
    let config = bare(peaks(), "max(payload)");
    assert_eq!(shown(&run(&config, &input, 0)), expected);
    let by_key = RuleConfig {
        timestamp: "timestamp".into(),
        ..config
    };
    let mut rows = shown(&run(&by_key, &input, 0));
    rows.rotate_right(1);
    assert_eq!(rows, expected);
}

#[test]
fn a_row_from_a_clock_that_was_ahead_makes_no_other_late() {
    let input = readings(&[("a", 9000, 95), ("a", 1, 21)]);
    let step = run(&bare(peaks(), "max(payload)"), &input, 0);
    assert!(step.messages.len() == 2 && step.messages.iter().all(|it| it.retain));
}

#[test]
fn a_reading_with_an_own_time_in_the_future_makes_no_punctual_one_late() {
    let config = RuleConfig {
        timestamp: "timestamp + (payload - 21) * 10000".into(),
        ..bare(peaks(), "max(payload)")
    };
    let input = readings(&[("a", 0, 95), ("a", 1, 21)]);
    let expected = ["peak/a 740 95 Incomplete", "peak/a 0 21 Incomplete"];
    assert_eq!(shown(&run(&config, &input, 0)), expected);
}

#[test]
fn an_old_reading_of_a_fast_clock_is_late() {
    let config = RuleConfig {
        timestamp: "timestamp + CASE WHEN payload = 95 THEN 60000 ELSE -600000 END".into(),
        ..bare(peaks(), "max(payload)")
    };
    let input = readings(&[("a", 0, 95), ("a", 1, 21)]);
    let expected = ["peak/a -600 21 Late unretained", "peak/a 60 95"];
    assert_eq!(shown(&run(&config, &input, 0)), expected);
}

#[test]
fn a_reading_that_has_arrived_hours_earlier_is_late_only_from_a_spool() {
    let config = RuleConfig {
        timestamp: "timestamp + 1".into(),
        ..bare(peaks(), "max(payload)")
    };
    let input = readings(&[("a", 0, 95), ("a", -7200, 21)]);
    let expected = ["peak/a -7200 21 Late unretained", "peak/a 0 95"];
    assert_eq!(shown(&run_with_spool(&config, &input, 0, 1)), expected);
    assert!(run(&config, &input, 0).messages.iter().all(|it| it.retain));
}

#[test]
fn a_reading_without_a_usable_time_makes_none_of_a_slow_clock_late() {
    let config = RuleConfig {
        timestamp: "CASE WHEN payload = 20 THEN 12 ELSE timestamp - 600000 END".into(),
        ..bare(peaks(), "max(payload)")
    };
    let input = readings(&[("a", 0, 20), ("a", 1, 95), ("a", 11, 96)]);
    let expected = [
        "peak/a 0 20 Incomplete",
        "peak/a -600 95 Incomplete",
        "peak/a -590 96",
    ];
    assert_eq!(shown(&run(&config, &input, 0)), expected);
}

/// The rows of a device that dates a payload of 21 an hour back, and a higher one a minute later.
fn rows_of_older_readings(input: &[(&'static str, i64, u32)]) -> Vec<String> {
    let older = "timestamp - 3600000 + (payload - 21) * 60000";
    let config = RuleConfig {
        timestamp: format!("CASE WHEN payload = 95 THEN timestamp + 1 ELSE {older} END"),
        ..bare(peaks(), "max(payload)")
    };
    shown(&run(&config, &readings(input), 0))
}

#[test]
fn a_key_follows_a_clock_that_has_gone_back() {
    let rows = rows_of_older_readings(&[("a", 0, 95), ("a", 10, 21), ("a", 20, 21)]);
    let expected = [
        "peak/a 0 95 Incomplete",
        "peak/a -3590 21 Incomplete",
        "peak/a -3580 21",
    ];
    assert_eq!(rows, expected);
}

#[test]
fn the_readings_of_a_buffer_or_a_spool_stay_late() {
    let buffer = [("a", 0, 95), ("a", 10, 21), ("a", 20, 22), ("a", 30, 23)];
    let spool = [("a", 40, 95), ("a", 10, 21), ("a", 20, 21), ("a", 30, 21)];
    for input in [buffer, spool] {
        let rows = rows_of_older_readings(&input);
        let late = rows.iter().filter(|it| it.ends_with("Late unretained"));
        assert_eq!((rows.len(), late.count()), (4, 3), "{rows:?}");
    }
}

#[test]
fn a_buffer_that_is_replayed_between_live_readings_stays_late() {
    let input = [(0, 95), (30, 95), (40, 21), (50, 21), (60, 95)].map(|(at, it)| ("a", at, it));
    let rows = rows_of_older_readings(&input);
    let late = rows.iter().filter(|it| it.ends_with("21 Late unretained"));
    assert_eq!(late.count(), 2, "{rows:?}");
}

#[test]
fn a_second_rule_publishes_rows_with_their_times_and_marks() {
    let input = readings(&[("a", 30, 95), ("a", 1, 21), ("a", 45, 96)]);
    let rows = run(&peaks(), &input, 0).records.into_iter();
    let mut rows = Vec::from_iter(rows.map(|(_, row)| row));
    rows[2].headers.push(Partial::Incomplete.header());
    let mut config = bare(RuleConfig::default(), "payload.peak");
    let expected = [
        "peak/a 30 95",
        "peak/a 0 21 Late unretained",
        "peak/a 40 96 Incomplete",
    ];
    assert_eq!(shown(&run(&config, &rows, 10_000)), expected);
    config.deadband = vec!["payload.peak = 5".into()];
    assert_eq!(shown(&run(&config, &rows, 10_000)), expected[..1]);
}

#[test]
fn a_held_output_has_the_time_and_the_mark_of_the_row_with_which_it_began() {
    let input = readings(&[("a", 13, 95), ("a", 25, 96)]);
    let rows = run(&peaks(), &input, 0).records.into_iter();
    let mut rows = Vec::from_iter(rows.map(|(_, row)| row));
    let config = RuleConfig {
        deadband: vec!["payload.peak = 5".into()],
        hold_s: 60,
        ..bare(RuleConfig::default(), "payload.peak")
    };
    assert_eq!(shown(&run(&config, &rows, 10_000)), ["peak/a 10 95"]);
    rows[0].headers.push(Partial::Incomplete.header());
    assert_eq!(
        shown(&run(&config, &rows, 10_000)),
        ["peak/a 10 95 Incomplete"]
    );
}
