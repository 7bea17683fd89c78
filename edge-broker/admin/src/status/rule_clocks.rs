//! Raises the alarm for a gateway whose clock makes its messages look expired to the rules.

use alarm_codes::AlarmCode;
use host::units::show_age;
use rules::RuleConfig;

use crate::report::Alarm;

/// A smaller difference may be the time that the other gateway's status took to arrive.
const BEHIND_MS_MIN: u64 = 5000;

/// The leader's alarm about a `gateway` whose clock is `behind_ms` behind its own.
pub fn alarm(gateway: &str, behind_ms: i64, rules: &[RuleConfig], now_ms: i64) -> Option<Alarm> {
    let behind_ms = u64::try_from(behind_ms).ok()?;
    let expiring = rules
        .iter()
        .filter(|it| it.publishes() && it.expiry_s_in_force() > 0);
    let rule = expiring.min_by_key(|it| it.expiry_s_in_force())?;
    let expiry_ms = rule.expiry_s_in_force() * 1000;
    if behind_ms < BEHIND_MS_MIN.max(expiry_ms / 2) {
        return None;
    }
    let message = format!(
        "the clock of {gateway} is {} behind the leader's, and the rule {} ignores messages that \
         look older than {}",
        show_age(behind_ms),
        rule.name,
        show_age(expiry_ms)
    );
    let fix = format!("run timedatectl set-ntp true here and at {gateway}, or set their clocks");
    Some(Alarm::new(AlarmCode::RuleClock, now_ms, message, fix).about(gateway))
}
