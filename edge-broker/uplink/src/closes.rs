//! Decides whether the end of an idle connection is a reason to check that the server still runs.
//!
//! A server that stops closes its connections. But so do servers and routers that are well, after a
//! fixed idle time, and a new connection after each of those would multiply an idle site's traffic.
//! So the idle time of each close is remembered until a check fails. A later close after the same
//! time is routine, and costs nothing.

use crate::Ms;

/// The check waits this long, so that one serves all the connections that end together.
const CHECK_AFTER_MS: Ms = 250;
/// Closes within this time have one cause. No idle timeout is shorter.
const TOGETHER_MS: Ms = 1000;
/// After this many checks that have found nothing wrong, no close causes another one.
const NEEDLESS_MAX: usize = 4;
/// An idle time is forgotten when it has not occurred for this long.
const MEMORY_MS: Ms = 86_400_000;

/// The closes of one uplink's idle connections since its server last failed.
#[derive(Debug, Default)]
pub struct IdleCloses {
    /// The idle time of each, and when it occurred last.
    harmless: Vec<(Ms, Ms)>,
    together_until: Ms,
}

impl IdleCloses {
    /// Handles the end of a connection that was idle for `idle_ms`. Returns when to check the
    /// server, if at all.
    pub fn handle_close(&mut self, idle_ms: Ms, now: Ms) -> Option<Ms> {
        if now < self.together_until {
            return Some(now + CHECK_AFTER_MS);
        }
        self.harmless.retain(|(_, at)| now < at + MEMORY_MS);
        let is_same = |known: Ms| known >= TOGETHER_MS && known.abs_diff(idle_ms) <= known / 10;
        if let Some((_, at)) = self.harmless.iter_mut().find(|it| is_same(it.0)) {
            *at = now;
            return None;
        }
        if self.harmless.len() >= NEEDLESS_MAX {
            return None;
        }
        self.harmless.push((idle_ms, now));
        self.together_until = now + TOGETHER_MS;
        Some(now + CHECK_AFTER_MS)
    }

    /// Records that the server has failed, so the closes were not harmless.
    pub fn handle_failure(&mut self) {
        self.harmless.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The checks in a month in which a connection is closed every five minutes.
    fn checks(mut idle_ms: impl FnMut() -> Ms) -> usize {
        let mut closes = IdleCloses::default();
        let times = (0..30 * MEMORY_MS).step_by(300_000);
        times
            .filter_map(|now| closes.handle_close(idle_ms(), now))
            .count()
    }

    #[test]
    fn an_idle_timeout_costs_one_check_and_any_other_closes_four_a_day() {
        let mut random = fastrand::Rng::with_seed(1);
        assert_eq!(checks(|| random.u64(60_000..63_000)), 1);
        assert!(checks(|| random.u64(..300_000)) <= 30 * NEEDLESS_MAX);
        assert_eq!(checks(|| 0), 30 * NEEDLESS_MAX);
    }

    #[test]
    fn a_close_at_another_time_or_after_a_failure_is_checked() {
        let mut closes = IdleCloses::default();
        assert!(closes.handle_close(60_000, 0).is_some());
        assert!(closes.handle_close(60_000, 100_000).is_none());
        assert!(closes.handle_close(20_000, 200_000).is_some());
        closes.handle_failure();
        assert!(closes.handle_close(20_000, 300_000).is_some());
    }
}
