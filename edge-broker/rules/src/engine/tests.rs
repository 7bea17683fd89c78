//! Deadbands and windows, and that a rule gives the same output wherever it is interrupted.

use edge_site::{Record, Unpacked};
use kafka_wire::{BatchBuilder, Compression};

use super::*;
use crate::RuleConfig;

/// The timestamp, the key and the payload of a message.
type Message = (i64, String, String);

fn deadband(bands: &[&str]) -> RuleConfig {
    RuleConfig {
        deadband: bands.iter().map(ToString::to_string).collect(),
        heartbeat_s: 10,
        ..RuleConfig::default()
    }
}

fn window() -> RuleConfig {
    RuleConfig {
        window_s: 10,
        select: "count(*) AS n, max(payload.t) AS t".into(),
        ..RuleConfig::default()
    }
}

fn engine(config: &RuleConfig) -> Engine {
    Engine::new(config.compile().unwrap())
}

fn feed(engine: &mut Engine, offset: usize, (timestamp_ms, key, payload): &Message) {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        timestamp_ms: *timestamp_ms,
        key: Some(key.clone().into()),
        value: Some(payload.clone().into()),
        headers: Vec::new(),
    });
    let batch = builder.build(offset as i64, 0);
    for (_, record) in Unpacked::new(&batch, 0).records() {
        engine.handle_record(Input::default(), &View::of_own(record.unwrap()));
    }
}

fn shown(step: &Step) -> impl Iterator<Item = String> {
    let text = |it: &Option<Bytes>| String::from_utf8_lossy(it.as_ref().unwrap()).into_owned();
    let records = step.records.iter();
    records.map(move |(_, it)| {
        format!(
            "{} {} {}",
            it.timestamp_ms / 1000,
            text(&it.key),
            text(&it.value)
        )
    })
}

/// Runs a rule over lines of `SECOND KEY PAYLOAD`, and gives lines of the same form.
fn run(config: &RuleConfig, lines: &[&str]) -> (Vec<String>, Counts) {
    let mut engine = engine(config);
    for (offset, line) in lines.iter().enumerate() {
        let parts: Vec<_> = line.splitn(3, ' ').collect();
        let timestamp_ms = parts[0].parse::<i64>().unwrap() * 1000;
        feed(
            &mut engine,
            offset,
            &(timestamp_ms, parts[1].into(), parts[2].into()),
        );
    }
    engine.handle_end();
    let step = engine.poll_step(true).unwrap();
    assert_eq!(step.marks, [(0, lines.len() as i64)]);
    (shown(&step).collect(), step.counts)
}

/// Asserts that the lines that begin with `+` are written, and no others.
#[track_caller]
fn assert_writes(config: &RuleConfig, lines: &[&str]) -> Counts {
    let written: Vec<_> = lines.iter().filter_map(|it| it.strip_prefix('+')).collect();
    let (output, counts) = run(config, lines);
    assert_eq!(output, written);
    counts
}

#[test]
fn a_deadband_compares_with_the_last_value_that_was_written() {
    let lines = [
        "+0 a 20.1",
        "+0 b 20.1",
        "1 a 20.4",
        "2 a 20.6",
        "+3 a 20.7",
        "12 a 20.7",
        "+13 a 20.7",
        "+2 a 20.7",
    ];
    assert_writes(&deadband(&["payload = 0.5"]), &lines);
}

#[test]
fn any_change_of_a_field_that_is_no_number_counts() {
    let lines = [
        r#"+0 a {"on":true,"t":1}"#,
        r#"1 a {"on":true,"t":2}"#,
        r#"+2 a {"on":false,"t":1}"#,
        r#"+3 a {"on":"x","t":1}"#,
        r#"+4 a {"t":1}"#,
        r#"5 a {"on":null,"t":1}"#,
    ];
    assert_writes(&deadband(&["payload.on = 5", "payload.t = 5"]), &lines);
}

#[test]
fn a_change_in_the_last_bit_of_a_long_whole_number_counts() {
    let lines = [
        "+0 a 9007199254740993",
        "1 a 9007199254740993",
        "+2 a 9007199254740992",
        "+3 a -9007199254740993",
        "+4 a -9007199254740992",
    ];
    assert_writes(&deadband(&["payload = 0"]), &lines);
}

#[test]
fn what_a_rule_cannot_read_passes_and_is_counted() {
    let deep = format!("+2 a {}{}", "[".repeat(5000), "]".repeat(5000));
    let lines = [
        "+0 a ON",
        "+1 a ON",
        &deep,
        r#"+3 a {"event":1}"#,
        "4 noise ON",
    ];
    let mut config = deadband(&["payload.t = 1"]);
    config.filter = "key <> 'noise'".into();
    assert_eq!(assert_writes(&config, &lines).unreadable, 4);
    config.filter = "payload.t IS NOT NULL AND key <> 'noise'".into();
    let counts = assert_writes(&config, &["0 a ON", "1 a {}", "2 noise ON", "+3 a "]);
    assert_eq!((counts.skipped, counts.skipped_unparsed), (1, 1));
    config.filter = "payload.event = 1 OR topic IS NULL".into();
    assert_writes(&config, &[r#"+0 a {"event":1}"#, "+1 a ON"]);
}

#[test]
fn keys_beyond_the_limit_pass_until_an_old_one_makes_room() {
    let config = RuleConfig {
        keys_max: 1,
        ..deadband(&["payload = 1"])
    };
    let lines = ["+0 a 1", "+1 b 1", "+2 b 1", "3 a 1", "+12 b 1", "13 b 1"];
    assert_eq!(assert_writes(&config, &lines).without_room, 2);
    let (output, counts) = run(
        &RuleConfig {
            keys_max: 1,
            ..window()
        },
        &["0 a {}", "1 b {}"],
    );
    assert_eq!(output, [r#"0 a {"n":1,"t":null}"#]);
    assert_eq!((counts.without_room, counts.skipped_over_limit), (0, 1));
}

#[test]
fn a_late_message_joins_the_open_window_unless_the_clock_was_set_back() {
    let lines = [
        r#"59 a {"t":-1}"#,
        "60 a {}",
        "59 a {}",
        "61 a ",
        "62 a ON",
        "5 a {}",
    ];
    let expected = [
        r#"50 a {"n":1,"t":-1}"#,
        "61 a ",
        r#"60 a {"n":2,"t":null}"#,
        r#"0 a {"n":1,"t":null}"#,
    ];
    assert_eq!(run(&window(), &lines).0, expected);
}

#[test]
fn the_time_closes_a_window_only_at_the_end_of_its_partition() {
    let closes = |mono_ms, wall_ms, is_at_end| {
        let mut engine = engine(&window());
        feed(&mut engine, 0, &(5000, "a".into(), "{}".into()));
        engine.handle_time(Now { mono_ms, wall_ms }, |_| is_at_end);
        engine.poll_step(true).is_some()
    };
    assert!(closes(1000, 11_000, true) && closes(11_000, 0, true));
    assert!(!closes(5000, 10_999, true) && !closes(999, 11_000, true));
    assert!(!closes(11_000, 11_000, false));
}

#[test]
fn no_step_outgrows_a_frame() {
    let mut echo = window();
    echo.select = "key, key || key AS twice, count(*) AS n".into();
    for config in [deadband(&["payload = 1"]), window(), echo] {
        let mut engine = engine(&config);
        for offset in 0..3000 {
            let payload = if offset % 100 == 0 {
                "x".repeat(100_000)
            } else {
                "1".into()
            };
            feed(
                &mut engine,
                offset,
                &(0, format!("{offset:\u{1}>300}"), payload),
            );
        }
        engine.handle_end();
        let steps: Vec<_> = std::iter::from_fn(|| engine.poll_step(true)).collect();
        assert!(steps.iter().all(|it| it.bytes <= steps::STEP_BYTES_MAX));
        let handled = steps.iter().map(|it| it.counts.written + it.counts.skipped);
        assert_eq!(handled.sum::<u64>(), 3000);
    }
}

#[test]
fn the_output_is_the_same_wherever_a_rule_is_interrupted() {
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let config = [deadband(&["payload.t = 2"]), window()][seed as usize % 2].clone();
        let message = |at: i64| {
            let payload = Some(random.u8(..6)).filter(|it| *it > 0);
            let payload = payload.map_or("ON".into(), |it| format!("{{\"t\":{it}}}"));
            (at * 700, random.char('a'..='c').to_string(), payload)
        };
        let messages: Vec<Message> = (0..100).map(message).collect();
        let whole = with_crashes(&config, &messages, || false);
        assert_eq!(
            with_crashes(&config, &messages, || random.u8(..20) == 0),
            whole,
            "{seed}"
        );
    }
}

/// `happens` decides when steps are stored, and when all that is not stored is lost.
fn with_crashes(
    config: &RuleConfig,
    messages: &[Message],
    mut happens: impl FnMut() -> bool,
) -> Vec<String> {
    let (mut stored, mut mark) = (Vec::<Step>::new(), 0);
    'run: loop {
        let mut engine = engine(config);
        for (key, state) in stored.iter().flat_map(|step| &step.states) {
            engine.handle_stored(*key, state.as_deref());
        }
        for (offset, message) in messages.iter().enumerate().skip(mark) {
            feed(&mut engine, offset, message);
            if let Some(step) = engine.poll_step(happens() || happens()) {
                mark = step.marks[0].1 as usize;
                stored.push(step);
            }
            if happens() {
                continue 'run;
            }
        }
        engine.handle_end();
        stored.extend(engine.poll_step(true));
        return stored.iter().flat_map(shown).collect();
    }
}

#[test]
fn a_reading_from_before_the_last_one_passes_a_deadband_and_leaves_it_alone() {
    let config = RuleConfig {
        timestamp: "1800000000000 + payload[0]".into(),
        ..deadband(&["payload[1] = 1"])
    };
    let lines = ["+0 a [5,10]", "+0 a [1,20]", "0 a [6,10]", "+0 a [7,20]"];
    assert_writes(&config, &lines);
}
