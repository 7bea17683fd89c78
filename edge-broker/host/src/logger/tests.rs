//! Which events are written, and how.

use std::collections::BTreeMap;
use std::time::Duration;

use log::{Level, Metadata};

use super::repeats::{Repeats, Verdict};
use super::{Event, Format, Log, filter, is_known, package_of};

/// The most detailed level at which `target` is logged.
fn level_of(target: &str, level: &str, modules: &[(&str, &str)]) -> Option<Level> {
    let modules: BTreeMap<String, String> = modules
        .iter()
        .map(|(name, level)| ((*name).into(), (*level).into()))
        .collect();
    let filter = filter(&Log {
        level: level.into(),
        modules,
        ..Log::default()
    });
    let metadata = |level| Metadata::builder().target(target).level(level).build();
    Level::iter()
        .filter(|it| filter.enabled(&metadata(*it)))
        .max()
}

fn event(message: &str, repeated: u64) -> Event<'_> {
    Event {
        unix_ms: 0,
        level: Level::Warn,
        module: "mqtt",
        message,
        repeated,
    }
}

#[test]
fn the_name_in_a_line_is_the_key_for_its_package_alone() {
    let targets = [
        ("mqtt_door::session", "mqtt"),
        ("kafka_door", "kafka"),
        ("device_door::client", "device"),
        ("door::tls", "door"),
        ("bridge::driver", "bridge"),
        ("cloud_sync::driver", "cloud_sync"),
        ("membership::join", "membership"),
    ];
    for (target, name) in targets {
        assert_eq!(package_of(target), name);
        assert!(is_known(name));
        for (other, _) in targets {
            let level = level_of(other, "info", &[(name, "debug")]).unwrap();
            assert_eq!(level == Level::Debug, other == target, "{name}: {other}");
            assert!(level >= Level::Info);
        }
    }
}

#[test]
fn package_names_fit_with_their_hyphen() {
    let level = level_of("cloud_sync", "info", &[("cloud-sync", "trace")]);
    assert_eq!(level, Some(Level::Trace));
}

#[test]
fn other_peoples_crates_are_quiet_unless_named() {
    let sled = |level, modules| level_of("sled::pagecache", level, modules);
    assert_eq!(sled("info", &[]), Some(Level::Warn));
    assert_eq!(sled("debug", &[("sled", "debug")]), Some(Level::Debug));
    assert_eq!(sled("off", &[]), None);
    assert_eq!(level_of("rustls::msgs", "info", &[]), Some(Level::Error));
}

#[test]
fn a_line_is_one_line_whatever_a_client_sends() {
    let line = event("client \"a\nb\u{1b}[31m\" refused", 0).line(Format::Text);
    assert_eq!(
        line,
        "1970-01-01T00:00:00.000Z warn  mqtt: client \"a\\nb\\u{1b}[31m\" refused\n"
    );
}

#[test]
fn the_journal_gets_a_priority_and_no_time() {
    assert_eq!(
        event("full", 3).line(Format::Journal),
        "<4>mqtt: full (and 3 times before, left out)\n"
    );
}

#[test]
fn json_is_one_object_per_line() {
    let line = event("a\nb", 2).line(Format::Json);
    let object: serde_json::Value = serde_json::from_str(line.trim_end()).unwrap();
    assert_eq!(object["message"], "a\nb");
    assert_eq!(object["level"], "warn");
    assert_eq!(object["left_out_before"], 2);
    assert_eq!(line.matches('\n').count(), 1);
}

#[test]
fn the_same_warning_is_said_once_an_interval() {
    let mut repeats = Repeats::new(Duration::from_secs(60));
    let mut observe = |message, at_s| repeats.observe("bridge", message, Duration::from_secs(at_s));
    assert_eq!(observe("a", 0), Verdict::Emit { suppressed: 0 });
    assert_eq!(observe("a", 1), Verdict::Suppress);
    assert_eq!(observe("b", 1), Verdict::Emit { suppressed: 0 });
    assert_eq!(observe("a", 59), Verdict::Suppress);
    assert_eq!(observe("a", 60), Verdict::Emit { suppressed: 2 });
}

#[test]
fn many_different_warnings_stay_within_memory() {
    let mut repeats = Repeats::new(Duration::from_secs(60));
    for number in 0..5_000 {
        repeats.observe("bridge", &number.to_string(), Duration::from_millis(number));
    }
    let last = repeats.observe("bridge", "4999", Duration::from_secs(5));
    assert_eq!(last, Verdict::Suppress);
    let forgotten = repeats.observe("bridge", "0", Duration::from_secs(5));
    assert_eq!(forgotten, Verdict::Emit { suppressed: 0 });
}
