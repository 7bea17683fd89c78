//! Answers the MQTT door's question whether a QoS 0 message needs a commit at once.
//!
//! A follower answers it too, because its commit reaches the leader's rules like any other.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use door::{lock, wall_ms};
use edge_site::{Now, Site};
use routes::{RuleInput, RuleTriggers};

use crate::engine::Triggers;
use crate::{RuleConfig, Zone};

pub struct SharedTriggers {
    site: Site,
    started: Instant,
    triggers: Mutex<Triggers>,
    /// Whether there is any trigger. If not, messages skip the lock and the clock.
    has_any: AtomicBool,
}

impl SharedTriggers {
    pub fn new(site: &Site) -> SharedTriggers {
        SharedTriggers {
            site: site.clone(),
            started: Instant::now(),
            triggers: Mutex::default(),
            has_any: AtomicBool::new(false),
        }
    }

    pub fn set(&self, configs: &[RuleConfig], site_name: &str, zone: &Zone) {
        let mut triggers = Triggers::default();
        for config in configs {
            // A rule with a mistake does not run, and raises its own alarm.
            if let Ok(rule) = config.compile_at(site_name, zone) {
                triggers.add(&config.from, rule);
            }
        }
        self.has_any.store(!triggers.is_empty(), Ordering::Relaxed);
        *lock(&self.triggers) = triggers;
    }
}

impl RuleTriggers for SharedTriggers {
    fn wants_commit(&self, input: &RuleInput<'_>) -> bool {
        if !self.has_any.load(Ordering::Relaxed) || self.site.is_wear_budget_spent() {
            return false;
        }
        let now = Now {
            mono_ms: self.started.elapsed().as_millis() as u64,
            wall_ms: wall_ms(),
        };
        lock(&self.triggers).handle_input(now, input)
    }
}
