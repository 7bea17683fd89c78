//! Windows that are saved or large, and that give the same rows after whichever step a rule ends.

use edge_site::{Record, RecordBatch, Unpacked};
use fastrand::Rng;
use kafka_wire::{BatchBuilder, Compression};
use routes::View;

use super::*;
use crate::RuleConfig;
use crate::engine::{Engine, Input};

const SELECT: &str =
    "count(*) AS n, sum(payload.t) AS t, first(payload.s) AS a, last(payload.s) AS z";

fn engine(keys_max: usize) -> Engine {
    let config = RuleConfig {
        window_s: 10,
        select: SELECT.into(),
        keys_max,
        ..RuleConfig::default()
    };
    Engine::new(config.compile().unwrap())
}

fn message(offset: i64, timestamp_ms: i64, key: &str, payload: &str) -> RecordBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        timestamp_ms,
        key: Some(key.to_owned().into()),
        value: Some(payload.to_owned().into()),
        headers: Vec::new(),
    });
    builder.build(offset, 0)
}

fn feed(engine: &mut Engine, batch: &RecordBatch) {
    for (_, record) in Unpacked::new(batch, 0).records() {
        engine.handle_record(Input::default(), &View::of_own(record.unwrap()));
    }
}

/// The output. `happens` decides when windows are saved, and after which step all memory is lost.
fn output(messages: &[RecordBatch], mut happens: impl FnMut() -> bool) -> Vec<Record> {
    let mut states = BTreeMap::<KeyHash, Option<Vec<u8>>>::new();
    let mut records = Vec::new();
    let mut mark = 0;
    'run: loop {
        let mut engine = engine(10_000);
        for (key, state) in &states {
            engine.handle_stored(*key, state.as_deref());
        }
        engine.windows().unwrap().resume(&[mark], &|_, _, ms| ms);
        for at in mark as usize..=messages.len() {
            match messages.get(at) {
                Some(message) => feed(&mut engine, message),
                None => engine.handle_end(),
            }
            if happens() && happens() && happens() {
                engine.save_windows();
            }
            while let Some(step) = engine.poll_step(true) {
                assert!(step.bytes <= STEP_BYTES_MAX + 1000);
                mark = step.marks.last().map_or(mark, |it| it.1);
                states.extend(step.states);
                records.extend(step.records.into_iter().map(|it| it.1));
                if happens() {
                    continue 'run;
                }
            }
        }
        assert!(states.values().all(Option::is_none), "a state is left over");
        return records;
    }
}

#[test]
fn a_saved_window_gives_the_same_rows_after_whichever_step_it_is_interrupted() {
    for seed in 0..5 {
        let mut random = Rng::with_seed(seed);
        // Eight such keys fill a step.
        let keys = Vec::from_iter(('a'..='t').map(|it| it.to_string().repeat(110_000)));
        let drawn = |at: i64| {
            let payload = match random.u8(..8) {
                0 => "ON".to_owned(),
                t => format!(r#"{{"t":{t},"s":{at}}}"#),
            };
            message(at, at * 250, &keys[random.usize(..keys.len())], &payload)
        };
        let messages: Vec<_> = (0..100).map(drawn).collect();
        let whole = output(&messages, || false);
        assert!(output(&messages, || random.u8(..3) == 0) == whole, "{seed}");
    }
}

#[test]
fn first_and_last_take_any_value_but_null() {
    let large = format!(r#"{{"s":"{}"}}"#, "x".repeat(200_000));
    let payloads = [
        "{}",
        r#"{"s":"idle"}"#,
        r#"{"s":[9007199254740993]}"#,
        r#"{"s":null}"#,
        &large,
    ];
    let messages = Vec::from_iter((0..).zip(payloads).map(|(at, it)| message(at, 0, "a", it)));
    let values = output(&messages, || false)
        .into_iter()
        .map(|it| it.value.unwrap());
    let row = r#"{"n":4,"t":null,"a":"idle","z":[9007199254740993]}"#;
    assert_eq!(Vec::from_iter(values), [row]);
}

#[test]
fn a_window_closes_early_before_its_keys_outgrow_their_memory() {
    let (mut engine, mut rows) = (engine(100), 0);
    for at in 0..100 {
        feed(
            &mut engine,
            &message(at, 0, &format!("{at:>60000}").repeat(2), "{}"),
        );
        let steps = std::iter::from_fn(|| engine.poll_step(true));
        rows += steps.map(|step| step.records.len()).sum::<usize>();
        assert!((at as usize - rows) * 120_000 < super::super::GROUP_BYTES_MIN);
    }
}

#[test]
fn the_time_closes_no_window_to_which_another_rule_may_still_write() {
    let mut engine = engine(10);
    feed(&mut engine, &message(0, 5000, "a", "{}"));
    for (awaited_ms, is_open) in [(9999, true), (10_000, false)] {
        engine.windows().unwrap().settings().awaited_ms = awaited_ms;
        engine.handle_time(
            Now {
                mono_ms: 60_000,
                wall_ms: 60_000,
            },
            |_| true,
        );
        assert_eq!(engine.has_open_window(), is_open);
    }
}
