//! The one definition of a site that is ready for a test: every gateway has caught up, has heard
//! every other, and has an empty spool.
//!
//! A harness waits for that after a start, a join, a healed cut or a jump of the clocks. It is
//! judged by the members in each gateway's status, so it also holds for the programs of releases.

use std::time::{Duration, Instant};

use serde_json::Value;

/// A gateway may have to copy the log first.
const TIMEOUT: Duration = Duration::from_secs(120);

/// After this silence, a gateway counts as absent, and no QoS 0 message is relayed to it.
const SILENT_MS: u64 = 1000;

/// The members of a site as one gateway sees them, in the form of `site status --json`. It is
/// empty if that gateway does not answer.
pub type View = Vec<Value>;

/// Waits until the site is settled. `look` returns a view for each gateway that belongs to it.
#[track_caller]
pub fn settle(mut look: impl FnMut() -> Vec<View>) {
    let begun = Instant::now();
    while let Err(why) = check(&look()) {
        let waited = begun.elapsed();
        assert!(waited < TIMEOUT, "not settled within {TIMEOUT:?}: {why}");
        // A look can start a program for each gateway, so a long wait asks less often.
        let pause_ms = (waited.as_millis() as u64 / 10).clamp(10, 100);
        std::thread::sleep(Duration::from_millis(pause_ms));
    }
}

/// One look of [`settle`], for a harness that has other work while it waits.
pub fn check(views: &[View]) -> Result<(), String> {
    // A gateway that has never been in a site lists no members.
    if matches!(views, [only] if only.is_empty()) {
        return Ok(());
    }
    let first_leader = views.first().and_then(leader);
    for (number, view) in (1..).zip(views) {
        let flaw = if view.len() != views.len() {
            Some("another number of members")
        } else if leader(view).is_none() {
            Some("no leader")
        } else if leader(view) != first_leader {
            Some("another leader than the first one")
        } else {
            view.iter().find_map(flaw_of)
        };
        if let Some(flaw) = flaw {
            let (count, members) = (views.len(), Value::from(view.clone()));
            return Err(format!(
                "gateway {number} of {count} sees {flaw}: {members}"
            ));
        }
    }
    Ok(())
}

fn leader(view: &View) -> Option<&Value> {
    let leader = view.iter().find(|member| member["leads"] == true)?;
    Some(&leader["name"])
}

fn flaw_of(member: &Value) -> Option<&'static str> {
    let is_self = member["is_self"] == true;
    let is_heard = (member["silent_ms"].as_u64()).is_some_and(|ms| ms < SILENT_MS);
    if member["votes"] != true {
        Some("a member without a vote")
    } else if !is_self && !is_heard {
        Some("a silent member")
    } else if is_self && member["behind"] != 0 {
        // Only its own figure counts. That of another is as old as a heartbeat, and under load it
        // is never 0.
        Some("itself behind")
    } else if member["spools"] == true {
        Some("a spool with messages")
    } else {
        None
    }
}
