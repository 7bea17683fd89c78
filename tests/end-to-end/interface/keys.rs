//! Keys of the configuration, each with values that `check-config` accepts.
//!
//! The values are the default, every choice, and both ends of a range. A key that is read but has
//! no effect any more does not count as accepted.

use std::path::Path;

use serde_json::Value;

use super::Facts;
use test_support::gateway::program;
use test_support::scratch;

const UPLINKS: [&str; 2] = [
    "name = 'a'\nmqtt = 'mqtts://a'",
    "name = 'a'\nkafka = 'a:1'",
];
const RULES: [&str; 3] = [
    "name = 'a'\nfrom = 'b'\nto = 'c'\ndeadband = { payload = 0 }",
    "name = 'a'\nfrom = 'b'\nto = 'c'\nwindow_s = 1\nselect = 'count(*) AS n'",
    "name = 'a'\nfrom = 'b'\npublish = \"'c'\"\ndeadband = { payload = 0 }\nexpiry_s = 0",
];

/// Tries the released values, and when a release is recorded, those of today as well.
pub fn observe(released: &Facts) -> Facts {
    let folder = scratch();
    let file = folder.path().join("one-key.toml");
    let mut tried = released.clone();
    if std::env::var_os("EDGE_RECORD").is_some() {
        tried.extend(of_today(&file));
    }
    tried.retain(|fact| {
        let answer = check(&file, fact);
        answer["ok"] == true && answer["notes"] == Value::Array(Vec::new())
    });
    tried
}

/// The answer to a file with nothing but this fact, such as `key [mqtt] hold_s_max = 60`.
fn check(file: &Path, fact: &str) -> Value {
    let (section, line) = fact["key ".len()..].split_once(' ').unwrap();
    // An uplink needs a name and a server, and the key may belong to either kind. A rule needs
    // its topics, and the key may belong to a deadband, a window or a rule that publishes.
    let (list, kinds) = match section {
        "[[rule]]" => ("[[rule]]", &RULES[..]),
        _ if section.contains("[uplink") => ("[[uplink]]", &UPLINKS[..]),
        _ => return answer(file, &format!("{section}\n{line}\n")),
    };
    let answers = kinds.iter().map(|needed| {
        let needed = needed.lines();
        let needed = needed.filter(|it| it.split(' ').next() != line.split(' ').next());
        let needed: String = needed.map(|it| format!("{it}\n")).collect();
        let section = section.replace(list, "");
        answer(file, &format!("{list}\n{needed}{section}\n{line}\n"))
    });
    let rank = |it: &Value| (it["ok"] != true, it.to_string().contains("unknown key"));
    answers.min_by_key(rank).unwrap()
}

fn answer(file: &Path, text: &str) -> Value {
    std::fs::write(file, text).unwrap();
    let out = program()
        .args(["check-config", "--json"])
        .arg(file)
        .output();
    serde_json::from_slice(&out.unwrap().stdout).unwrap()
}

fn of_today(file: &Path) -> Facts {
    std::fs::write(file, "").unwrap();
    let out = program()
        .args(["check-config", "--effective"])
        .arg(file)
        .output();
    let text = String::from_utf8(out.unwrap().stdout).unwrap();
    let (mut facts, mut section) = (Facts::new(), "");
    for line in text.lines().filter(|line| !line.starts_with(' ')) {
        let line = line
            .trim_start_matches("# ")
            .split(" #")
            .next()
            .unwrap()
            .trim();
        if line.starts_with('[') {
            section = line;
        } else if let Some((name, default)) = line.split_once(" = ") {
            let fact = |value: &str| format!("key {section} {name} = {value}");
            let refusal = check(file, &fact("[[]]"));
            let allowed = refusal["problems"][0]["allowed"]
                .as_str()
                .unwrap_or_default();
            facts.insert(fact(default));
            facts.extend(values_in(allowed).map(|value| fact(&value)));
        }
    }
    facts
}

/// The values in a sentence such as `allowed: a size such as "16MiB", 1MiB to 64MiB`.
fn values_in(allowed: &str) -> impl Iterator<Item = String> {
    allowed.split([' ', ',']).filter_map(|word| {
        let is_quoted = word.len() > 1 && word.starts_with('"') && word.ends_with('"');
        if is_quoted || word.parse::<f64>().is_ok() || word.parse::<bool>().is_ok() {
            return Some(word.to_owned());
        }
        word.ends_with("iB").then(|| format!("\"{word}\""))
    })
}
