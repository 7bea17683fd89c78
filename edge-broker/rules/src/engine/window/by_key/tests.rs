//! Windows of own times and counters, which give the same rows after whichever step a rule ends.

use edge_site::{Record, RecordBatch, Unpacked};
use fastrand::Rng;
use kafka_wire::{BatchBuilder, Compression};
use routes::View;
use serde_json::{Value as Json, json};

use super::*;
use crate::RuleConfig;
use crate::engine::{Engine, Fed, Input, header, own_time_ms};

/// The beginning of a period, long before the arrival of all messages.
const ZERO_MS: i64 = 1_800_000_000_000;

fn config() -> RuleConfig {
    RuleConfig {
        each: "payload".into(),
        key: "item[0]".into(),
        timestamp: format!("{ZERO_MS} + item[1] * 1000"),
        window_s: 10,
        select: "count(*) AS n, increase(item[2]) AS kwh".into(),
        ..RuleConfig::default()
    }
}

fn message(offset: usize, payload: &Json) -> RecordBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        timestamp_ms: ZERO_MS + 86_400_000,
        key: None,
        value: Some(payload.to_string().into()),
        headers: Vec::new(),
    });
    builder.build(offset as i64, 0)
}

fn feed(engine: &mut Engine, batch: &RecordBatch) -> Fed {
    let unpacked = Unpacked::new(batch, 0);
    let (_, record) = unpacked.records().next().unwrap();
    engine.handle_record(Input::default(), &View::of_own(record.unwrap()))
}

/// The rows as `KEY SECOND PAYLOAD`. `crashes` decides after which step all memory is lost.
fn output(config: &RuleConfig, lists: &[Json], mut crashes: impl FnMut() -> bool) -> Vec<String> {
    let (mut states, mut progress, mut rows, mut mark) = (BTreeMap::new(), None, Vec::new(), 0);
    'run: loop {
        let mut engine = Engine::new(config.compile().unwrap());
        for (key, state) in &states {
            engine.handle_stored(*key, Option::as_deref(state));
        }
        progress
            .iter()
            .for_each(|it: &Vec<u8>| engine.restore_list(it));
        let mut next = mark;
        while next <= lists.len() {
            let fed = lists
                .get(next)
                .map(|it| feed(&mut engine, &message(next, it)));
            if fed.is_none() {
                engine.handle_time(
                    Now {
                        mono_ms: QUIET_MS,
                        wall_ms: i64::MAX,
                    },
                    |_| true,
                );
            }
            next += usize::from(fed != Some(Fed::InPart));
            while let Some(step) = engine.poll_step(true) {
                mark = step.marks.last().map_or(mark, |it| it.1 as usize);
                progress = step
                    .lists
                    .get(&0)
                    .map(|it| postcard::to_vec(it).unwrap())
                    .or(progress);
                states.extend(step.states);
                rows.extend(step.records.iter().map(|(_, row)| shown(row)));
                if crashes() {
                    continue 'run;
                }
            }
        }
        return rows;
    }
}

fn shown(row: &Record) -> String {
    let [key, value] =
        [&row.key, &row.value].map(|it| String::from_utf8_lossy(it.as_ref().unwrap()));
    let second = (own_time_ms(row).unwrap() - ZERO_MS) / 1000;
    let partial = header(row, headers::PARTIAL).map_or("", |_| " partial");
    format!("{key} {second} {value}{partial}")
}

#[test]
fn a_counter_goes_on_in_the_next_window_and_a_straggler_adds_nothing_to_it() {
    let lists = [
        json!([["a", 1, 100.1], ["a", 9, 104.3], ["b", 55, 7]]),
        json!([["a", 12, 110], ["a", 5, 102], ["a", 11, 108], ["a", 31, 2]]),
        json!([["a", 32, 2]]),
    ];
    let expected = [
        r#"a 0 {"n":2,"kwh":4.2}"#,
        r#"a 10 {"n":2,"kwh":5.7}"#,
        r#"a 0 {"n":1,"kwh":null} partial"#,
        r#"a 30 {"n":2,"kwh":2}"#,
        r#"b 50 {"n":1,"kwh":0}"#,
    ];
    assert_eq!(output(&config(), &lists, || false), expected);
}

#[test]
fn a_window_waits_until_its_period_is_past_and_its_key_is_quiet() {
    let closes = |mono_ms, wall_ms| {
        let mut engine = Engine::new(config().compile().unwrap());
        feed(&mut engine, &message(0, &json!([["a", 1, 1]])));
        engine.handle_time(Now { mono_ms, wall_ms }, |_| true);
        engine.has_output()
    };
    assert!(closes(QUIET_MS, ZERO_MS + 11_000));
    assert!(!closes(QUIET_MS - 1, i64::MAX) && !closes(u64::MAX, ZERO_MS + 10_999));
}

#[test]
fn the_rows_are_the_same_after_whichever_step_of_a_list_the_rule_is_interrupted() {
    let config = RuleConfig {
        // The state of 300 such rows fills a step.
        key: format!("item[0] || '{}'", "x".repeat(1000)),
        select: "count(*) AS n, increase(item[2]) AS kwh, last(key || key) IS NULL AS long".into(),
        ..config()
    };
    for seed in 0..3 {
        let (mut random, mut second) = (Rng::with_seed(seed), 100);
        let mut reading = |_| {
            second += 1;
            let late_s = if random.u8(..10) == 0 {
                random.i64(0..100)
            } else {
                0
            };
            json!([random.char('a'..='c'), second - late_s, second])
        };
        let lists = [5, 1500, 3, 400].map(|count| Json::from_iter((0..count).map(&mut reading)));
        let whole = output(&config, &lists, || false);
        let counts = whole
            .iter()
            .map(|row| row.split(['"', ':', ',']).nth(3).unwrap());
        assert_eq!(
            counts.map(|it| it.parse::<u32>().unwrap()).sum::<u32>(),
            1908
        );
        assert!(
            output(&config, &lists, || random.u8(..3) == 0) == whole,
            "{seed}"
        );
    }
}

#[test]
fn a_reading_that_waits_outlasts_its_window_and_a_crash() {
    let readings = [(1, 100), (2, 120), (9, 3), (11, 8), (12, 9000), (21, 9)];
    let lists = readings.map(|(second, kwh)| json!([["a", second, kwh]]));
    let expected = [
        r#"a 0 {"n":3,"kwh":20}"#,
        r#"a 10 {"n":2,"kwh":8}"#,
        r#"a 20 {"n":1,"kwh":1}"#,
    ];
    assert_eq!(output(&config(), &lists, || false), expected);
    assert_eq!(output(&config(), &lists, || true), expected);
}

#[test]
fn version_0_9_reads_a_track_with_and_without_its_window() {
    type OldTrack = (bool, Option<i64>, Vec<(Option<f64>, f64, u8)>);
    let mut engine = Engine::new(config().compile().unwrap());
    feed(&mut engine, &message(0, &json!([["a", 1, 5], ["a", 2, 7]])));
    for is_open in [true, false] {
        let states = engine.poll_step(true).unwrap().states;
        let state = states.into_values().flatten().next().unwrap();
        let (track, mut rest) = postcard::take_from_bytes::<OldTrack>(&state).unwrap();
        assert_eq!(track.2, [(Some(7.0), 2.0, 0)]);
        assert_eq!(Group::decode(&mut rest).is_some(), is_open);
        engine.handle_end();
    }
}
