//! Implements `Part` for the rules.

use std::sync::Arc;

use alarm_codes::AlarmCode;
use edge_site::{CursorKind, CursorPhase, CursorStatus, Site};
use host::table::counted;
use rules::{Review, RuleConfig, RuleState, Rules, rule_name};
use smol::future::Boxed;

use super::{Part, Snapshot, site};
use crate::report::{self, Alarm, Report};

/// The rules of a gateway, and the log that has their cursors.
pub struct RulesPart(pub Arc<Rules>, pub Site);

impl Part for RulesPart {
    fn status(&self, _: &Snapshot<'_>, report: &mut Report) {
        let (states, now_ms) = (self.0.states(), report.time_ms);
        for cursor in self.1.cursors_of(CursorKind::Rule) {
            let name = rule_name(&cursor.name);
            let state = states.iter().find(|it| it.config.name == name);
            let config = state.map(|it| it.config.clone()).unwrap_or_default();
            let alarm = stop_reason(&cursor, state, now_ms).map(|(since_ms, cause, fix)| {
                let message = format!("the rule {name} has stopped, because {cause}");
                Alarm::new(AlarmCode::RuleStopped, since_ms, message, fix).about(name)
            });
            report.alarms.extend(alarm);
            report.alarms.extend(expiry_alarm(&config, now_ms));
            site::add_losses(&mut report.ledger, &cursor.ledger, &cursor.name);
            let review = state
                .map(|it| Review::of(&self.1, (&it.config, &it.zone), &it.counts, &it.warnings));
            report.rules.push(report::Rule {
                name: name.to_owned(),
                from: state.map(|it| it.config.from.clone()).unwrap_or_default(),
                publish: config.topic_expression(),
                to: config.to,
                waiting: cursor.waiting,
                counts: state.map(|it| it.counts).unwrap_or_default(),
                review: review.unwrap_or_default(),
            });
        }
    }

    fn stop(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move { self.0.set(&[], "") })
    }
}

/// The alarm for a rule that runs although it lacks `expiry_s`.
fn expiry_alarm(config: &RuleConfig, now_ms: i64) -> Option<Alarm> {
    let (name, mistake) = (&config.name, config.missing_expiry()?);
    let seconds = config.expiry_s_in_force();
    let message = format!("an outage of {seconds} seconds drops the output of the rule {name}");
    let fix = format!(
        "its {} {}; then run edge-broker reload",
        mistake.key, mistake.reason
    );
    Some(Alarm::new(AlarmCode::RuleExpiry, now_ms, message, fix).about(name))
}

/// If the rule has stopped, returns when it stopped, the cause and the remedy.
fn stop_reason(
    cursor: &CursorStatus,
    state: Option<&RuleState>,
    now_ms: i64,
) -> Option<(i64, String, String)> {
    let (name, waiting) = (rule_name(&cursor.name), counted(cursor.waiting, "message"));
    let (cause, fix) = match cursor.phase {
        CursorPhase::Missing => (
            format!("it is not in the configuration; it lacks {waiting}"),
            format!("put it back, or remove it for good: edge-broker rule forget {name}"),
        ),
        CursorPhase::AwaitsLeader => (
            "the leader has not added it to the log".into(),
            "give every gateway of the site the same rules, and reload them".into(),
        ),
        CursorPhase::NoRoom => (
            "the log has too many rules".into(),
            "give up those that edge-broker rule list shows as missing".into(),
        ),
        _ => {
            let (since_ms, cause) = state?.failure.clone()?;
            let fix = "fix the cause; its input is queued until then";
            return Some((since_ms, cause, fix.into()));
        }
    };
    Some((now_ms, cause, fix))
}
