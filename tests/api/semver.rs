//! Runs cargo-semver-checks on one library, and tells the allowed findings from the others.

use std::path::PathBuf;
use std::process::Command;

use crate::rustdoc::{Item, Libraries, root};

/// Enums that are sent or stored without serde. Those with serde are found by their traits.
const ENCODED_BY_HAND: [(&str, &str); 7] = [
    ("cloud_sync", "Mechanism"),
    ("edge_site", "PeerMessage"),
    ("firmware_client", "Denial"),
    ("firmware_client", "Down"),
    ("firmware_client", "Level"),
    ("firmware_client", "Refusal"),
    ("firmware_client", "Up"),
];

/// One item that fails one check.
pub struct Finding {
    pub lint: String,
    /// The whole line of the report.
    pub text: String,
    /// Its second word, such as `MqttConfig.hold_s_max` or `LossCause:Expired`.
    pub item: String,
}

/// Gives the number of checks that ran, and what they found.
pub fn check(name: &str, old: &Libraries, new: &Libraries) -> (u32, Vec<Finding>) {
    let tools = std::env::var_os("EDGE_BROKER_TEST_TOOLS");
    let tools = tools.map_or(root().join("target/test-tools"), PathBuf::from);
    let mut tool = Command::new(tools.join("semver-checks-0.51.0/bin/cargo-semver-checks"));
    tool.args(["semver-checks", "--release-type=minor", "--color=never"]);
    tool.arg("--baseline-rustdoc").arg(old.file(name));
    tool.arg("--current-rustdoc").arg(new.file(name));
    let out = tool
        .output()
        .expect("tests/run api installs cargo-semver-checks");
    let [report, progress] = [&out.stdout, &out.stderr].map(|it| String::from_utf8_lossy(it));
    let findings = findings_in(&report);
    assert_eq!(
        out.status.success(),
        findings.is_empty(),
        "{name}: {report}{progress}"
    );
    let before = progress.split_once(" checks: ").expect(&progress).0;
    (
        before.rsplit(' ').next().unwrap().parse().unwrap(),
        findings,
    )
}

fn findings_in(report: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    for failure in report.split("--- failure ").skip(1) {
        let lint = failure.split(':').next().unwrap();
        let lines = failure.split_once("Failed in:\n").expect(failure).1.lines();
        let lines: std::collections::BTreeSet<&str> =
            lines.take_while(|line| !line.is_empty()).collect();
        findings.extend(lines.into_iter().map(|line| {
            Finding {
                lint: lint.to_owned(),
                text: line.trim().to_owned(),
                item: line
                    .split_whitespace()
                    .nth(1)
                    .unwrap_or_default()
                    .to_owned(),
            }
        }));
    }
    findings
}

impl Finding {
    /// The kind of allowed change that this is, if it is one.
    pub fn allowance(&self, library: &str, old: &Libraries, new: &Libraries) -> Option<&str> {
        if ["struct_missing", "enum_missing", "function_missing"].contains(&&self.lint[..]) {
            let is_kept = has_moved(
                library,
                self.item.rsplit(':').next()?.trim_end_matches(','),
                old,
                new,
            )?;
            return is_kept.then_some("an item that is re-exported from another package");
        }
        let name = self.item.split(['.', ':']).next()?;
        let (old, new) = (
            old.types_named(library, name),
            new.types_named(library, name),
        );
        let mut versions = old
            .into_iter()
            .flat_map(|old| new.iter().map(move |new| (old, *new)));
        match &self.lint[..] {
            "constructible_struct_adds_field" => {
                let is_allowed = versions.any(|(old, _)| is_settings(old));
                is_allowed.then_some("a new field of settings")
            }
            "enum_variant_added" => {
                let is_allowed = versions.any(|(old, new)| {
                    is_stored_or_sent(library, old) && variants(new).starts_with(&variants(old))
                });
                is_allowed.then_some("a variant at the end of a stored or sent enum")
            }
            _ => None,
        }
    }
}

/// Whether a library re-exports an item with the traits, fields and variants that it had, which
/// cargo-semver-checks cannot see. `signatures` compares the types and the methods.
fn has_moved(library: &str, name: &str, old: &Libraries, new: &Libraries) -> Option<bool> {
    let mut members = new.root(library)?.items("/items").into_iter();
    let new = new.target_of(members.find(|it| it.kind() == "use" && it.name() == name)?)?;
    if new.kind() == "function" {
        return Some(true);
    }
    let old = *old.types_named(library, name).first()?;
    let fields = |item: Item| item.items("/kind/plain/fields").len();
    let has_traits = old.traits().all(|name| new.implements(name));
    let has_fields = is_settings(old) || fields(old) == fields(new);
    Some(has_traits && has_fields && variants(old) == variants(new))
}

/// Users of such a struct write `..Default::default()`, so a new field does not break them.
fn is_settings(item: Item) -> bool {
    let is_named_so = ["Config", "Settings"]
        .iter()
        .any(|end| item.name().ends_with(end));
    item.implements("Settings") || is_named_so && item.implements("Default")
}

fn is_stored_or_sent(library: &str, item: Item) -> bool {
    item.implements("Deserialize") || ENCODED_BY_HAND.contains(&(library, item.name()))
}

fn variants(item: Item<'_>) -> Vec<&str> {
    item.items("/variants")
        .into_iter()
        .map(Item::name)
        .collect()
}
