//! Asks the site to commit at once the QoS 0 messages on which a rule is likely to act.
//!
//! A follower asks too, because its commit reaches the leader's rules like any other.

use std::time::Instant;

use base::wall_ms;
use edge_site::{Awaiting, Now, RationedBy, Site};

use crate::engine::Triggers;
use crate::{RuleConfig, Zone};

/// Returns `None` if no rule is in a hurry.
pub fn await_input(
    site: &Site,
    configs: &[RuleConfig],
    (site_name, zone): (&str, &Zone),
) -> Option<Awaiting> {
    let (mut triggers, started) = (Triggers::default(), Instant::now());
    for config in configs {
        // A rule with a mistake does not run, and raises its own alarm.
        if let Ok(rule) = config.compile_at(site_name, zone) {
            triggers.add(&config.from, rule);
        }
    }
    if triggers.is_empty() {
        return None;
    }
    Some(
        site.await_early_commits(RationedBy::Reader, move |message| {
            let now = Now {
                mono_ms: started.elapsed().as_millis() as u64,
                wall_ms: wall_ms(),
            };
            triggers.handle_input(now, message)
        }),
    )
}
