//! SQLite as the oracle of rules: drawn expressions and windows give the same rows in both.
//!
//! The table is named `payload`, so one text serves as the rule and as the query.

use std::process::Command;

use fastrand::Rng;
use kafka_wire::{Compression, Record};
use serde_json::{Value, json};

use test_support::clock::wall_ms;
use test_support::gateway::Gateway;
use test_support::process::Process;
use test_support::raw_kafka::topics::batch_of;
use test_support::{proved, scratch, setting, tools};

const WINDOW_S: i64 = 10;

/// Each kind of expression with its forms. A capital after `$` stands for a smaller one of a kind.
const NUMBERS: &[&str] = &[
    "payload.a",
    "payload.b",
    "2.0",
    "0.0",
    "0.25",
    "NULL",
    "($N + $N)",
    "($N - $N * $N)",
    "($N / $N)",
    "(- $N)",
    "abs($N)",
    "round($N)",
    "coalesce($N, $N)",
    "(length($T) + 0.0)",
    "CASE WHEN $C THEN $N WHEN $C THEN $N END",
    "CASE WHEN $C THEN $N ELSE $N END",
];
const TEXTS: &[&str] = &[
    "payload.s",
    "key",
    "'ab'",
    "''",
    "'B'",
    "NULL",
    "($T || $T)",
    "lower($T)",
    "upper($T)",
    "coalesce($T, $T)",
];
const CONDITIONS: &[&str] = &[
    "payload.a > 0.0",
    "payload.s IS NULL",
    "payload.b <= payload.a",
    "TRUE",
    "FALSE",
    "NULL",
    "$N < $N",
    "$N = ($N)",
    "$N <> ($N)",
    "$N >= $N",
    "$T = ($T)",
    "$T > $T",
    "$N IS NOT NULL",
    "$N BETWEEN $N AND $N",
    "$N NOT BETWEEN $N AND $N",
    "$N IN ($N, $N)",
    "$T NOT IN ($T, $T)",
    "$T LIKE 'a%'",
    "$T NOT LIKE '%b_'",
    "$T LIKE '%a%b%'",
    "NOT ($C)",
    "($C AND $C)",
    "($C OR $C AND $C)",
];
/// The first forms of each kind have no smaller expression in them.
const LEAVES: usize = 6;

fn draw(form: &str, depth: u32, random: &mut Rng) -> String {
    let mut parts = form.split('$');
    let mut text = parts.next().unwrap().to_owned();
    for part in parts {
        let forms = match &part[..1] {
            "N" => NUMBERS,
            "T" => TEXTS,
            _ => CONDITIONS,
        };
        let form = forms[random.usize(..if depth == 0 { LEAVES } else { forms.len() })];
        text += &(draw(form, depth.saturating_sub(1), random) + &part[1..]);
    }
    text
}

/// The keys of a rule, and the query that means the same.
fn rule_and_query(is_window: bool, random: &mut Rng) -> (String, String) {
    let (fields, window_s, rest) = match is_window {
        false => (
            "$N AS f0, $T AS f1, $C AS f2",
            0,
            "ORDER BY rowid".to_owned(),
        ),
        true => {
            let window = format!("timestamp / {}, key", WINDOW_S * 1000);
            let fields = "key AS f0, count(*) AS f1, count($T) AS f2, sum($N) AS f3, \
                          avg($N) AS f4, max($N) - min($N) AS f5";
            (
                fields,
                WINDOW_S,
                format!("GROUP BY {window} ORDER BY {window}"),
            )
        }
    };
    let (select, filter) = (draw(fields, 3, random), draw("$C OR $C", 3, random));
    let rule = format!("select = {select:?}\nwhere = {filter:?}\nwindow_s = {window_s}");
    (
        rule,
        format!("SELECT {select} FROM payload WHERE {filter} {rest}"),
    )
}

/// Stores messages, and returns them as rows of the table.
fn messages(gateway: &Gateway, random: &mut Rng) -> Vec<Value> {
    let (mut rows, mut records, begin_ms) = (Vec::new(), Vec::new(), wall_ms() - 600_000);
    for at in 0..60 {
        let [a, b] =
            [(); 2].map(|()| Some(f64::from(random.i8(-9..9)) / 4.0).filter(|it| *it < 1.5));
        let text = [None, Some("ab"), Some("aBb"), Some(""), Some("bab")][random.usize(..5)];
        let (timestamp_ms, key) = (begin_ms + at * 900, random.char('a'..='c').to_string());
        let mut payload = json!({"a": a, "b": b, "s": text});
        payload
            .as_object_mut()
            .unwrap()
            .retain(|name, it| name == "b" || !it.is_null());
        rows.push(json!([timestamp_ms, key, a, b, text]));
        let (key, value) = (Some(key.into()), Some(payload.to_string().into()));
        records.push(Record {
            timestamp_ms,
            key,
            value,
            headers: Vec::new(),
        });
    }
    let mut kafka = gateway.kafka();
    kafka.create("raw", 1, &[]);
    kafka
        .produce("raw", &batch_of(Compression::Lz4, &records))
        .unwrap();
    rows
}

/// SQLite has 1 and 0 for true and false, and adds with more digits.
fn is_alike(ours: &Value, theirs: &Value) -> bool {
    match (
        ours.as_f64().or(ours.as_bool().map(f64::from)),
        theirs.as_f64(),
    ) {
        (Some(ours), Some(theirs)) => (ours - theirs).abs() <= 1e-9 * theirs.abs().max(1.0),
        _ => ours == theirs,
    }
}

#[test]
fn drawn_rules_give_the_rows_of_sqlite() {
    let (gateway, dir, mut random) = (
        Gateway::fresh(),
        scratch(),
        Rng::with_seed(setting("EDGE_SEED", 1)),
    );
    let rows = messages(&gateway, &mut random);
    let drawn = (0..setting("EDGE_RULES", 200)).map(|at| rule_and_query(at % 3 == 0, &mut random));
    let (rules, queries): (Vec<_>, Vec<_>) = drawn.unzip();
    let mut python = Command::new(tools::python());
    python.arg(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/interop/sqlite.py"
    ));
    let job = json!({"rows": rows, "queries": queries}).to_string();
    let expected: Vec<Vec<Vec<Value>>> =
        serde_json::from_str(&Process::fed(&mut python, &job).finish().concat()).unwrap();
    let file = dir.path().join("rule.toml");
    for (rule, expected) in rules.iter().zip(&expected) {
        std::fs::write(
            &file,
            format!("[[rule]]\nname = 'r'\nfrom = 'raw'\nto = 'out'\n{rule}"),
        )
        .unwrap();
        let trial = gateway.json(&format!("rule try r -n 1000 --config {}", file.display()));
        let output = trial["output"].as_array().unwrap();
        assert_eq!(output.len(), expected.len(), "{rule}");
        for (ours, theirs) in output.iter().zip(expected) {
            let ours: Value = ours["payload"].as_str().unwrap().parse().unwrap();
            let is_same = |(at, field)| is_alike(&ours[format!("f{at}")], field);
            assert!(
                theirs.iter().enumerate().all(is_same),
                "{rule}\n{ours}\n{theirs:?}"
            );
        }
    }
    let count: usize = expected.iter().map(Vec::len).sum();
    assert!(count > 10 * rules.len());
    proved!(
        "{} drawn rules give the {count} rows that SQLite gives",
        rules.len()
    );
}
