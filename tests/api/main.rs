//! The public items of every library that is not internal, compared with those of the releases.
//!
//! The comparison is that for a minor release, whatever the version says. Two changes are allowed,
//! and listed: a new field in a struct of settings, and a variant at the end of an enum that is
//! stored or sent. A new public item has to be hidden, or in [`ADDITIONS`].
//!
//! Run by `tests/run api`; `EDGE_API_BASELINE` names another commit.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod rustdoc;
mod semver;
mod signatures;

use rustdoc::Libraries;

/// The commits of the versions 0.2.0 to 0.7.0.
///
/// The last one does not stand for those before it: a type that has become a struct of settings
/// since, or a stored enum, may grow against the last release but not against an earlier one.
const RELEASED: [&str; 6] = [
    "03b1873", "73b519c", "665590da", "68e5f4f5", "2cf190c8", "686cd9ac",
];

/// The public items that users need and that the last release lacks. Each has to stay for good.
const ADDITIONS: &[&str] = &[
    "bridge::MqttConfig::when_disk_fails",
    "bridge::RouteConfig::retain_in_memory",
    "bridge::WhenDiskFails",
    "bridge::upstream::OutConfig::age_s_max",
    "bridge::upstream::UpstreamConfig::refused_retry_ms_max",
    "bridge::upstream::UpstreamConfig::tcp_keep_alive_s",
    "cloud_sync::CentralConfig::refused_retry_ms_max",
    "cloud_sync::CentralConfig::tcp_keep_alive_s",
];

#[test]
fn no_library_breaks_its_users_or_grows_unnoticed() {
    let named = std::env::var("EDGE_API_BASELINE");
    let baselines = named.as_deref().map_or(RELEASED.to_vec(), |it| vec![it]);
    let new = Libraries::of_checkout();
    let breaks = baselines.iter().flat_map(|it| breaks_since(it, &new));
    let breaks: Vec<String> = breaks.collect();
    assert!(
        breaks.is_empty(),
        "keep what these commits have beside anything new:\n  {}",
        breaks.join("\n  ")
    );
    let last = Libraries::of_commit(RELEASED[RELEASED.len() - 1]);
    assert_eq!(
        signatures::additions(&last, &new),
        ADDITIONS,
        "make a new item private or #[doc(hidden)], or list it in ADDITIONS if users need it"
    );
}

fn breaks_since(baseline: &str, new: &Libraries) -> Vec<String> {
    let old = Libraries::of_commit(baseline);
    let mut breaks = signatures::changes(&old, new);
    for name in old.public_names() {
        let (checks, findings) = semver::check(name, &old, new);
        for finding in findings {
            match finding.allowance(name, &old, new) {
                Some(kind) => println!(
                    "proved api: allowed in {name} since {baseline}, {kind}: {}",
                    finding.item
                ),
                None => breaks.push(format!("{name}: {}: {}", finding.lint, finding.text)),
            }
        }
        println!("proved api: {name}: {checks} checks against {baseline}");
    }
    let with_commit = |text| format!("{baseline}: {text}");
    breaks.into_iter().map(with_commit).collect()
}
