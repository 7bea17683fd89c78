//! The public items of every library, compared with those of the last release.
//!
//! The comparison is that for a minor release, whatever the version says. Two changes are allowed,
//! and listed: a new field in a struct of settings, and a variant at the end of an enum that is
//! stored or sent. Run by `tests/run api`; `EDGE_API_BASELINE` names another commit.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod rustdoc;
mod semver;
mod signatures;

use rustdoc::Libraries;

/// The commit of version 0.2.0.
const RELEASED: &str = "03b1873";

#[test]
fn no_library_breaks_its_users() {
    let baseline = std::env::var("EDGE_API_BASELINE").unwrap_or(RELEASED.into());
    let (old, new) = (Libraries::of_commit(&baseline), Libraries::of_checkout());
    let mut breaks = signatures::changes(&old, &new);
    for name in old.names() {
        let (checks, findings) = semver::check(name, &old, &new);
        for finding in findings {
            match finding.allowance(name, &old, &new) {
                Some(kind) => println!("proved api: allowed in {name}, {kind}: {}", finding.item),
                None => breaks.push(format!("{name}: {}: {}", finding.lint, finding.text)),
            }
        }
        println!("proved api: {name}: {checks} checks against {baseline}");
    }
    assert!(
        breaks.is_empty(),
        "keep what {baseline} has beside anything new:\n  {}",
        breaks.join("\n  ")
    );
}
