//! Checks the uplinks, using the same steps as `uplink check`.
//!
//! An MQTT broker is contacted only if no gateway can be connected to it. Some brokers use the user
//! name or the certificate as the client id, and would disconnect that gateway.

use std::time::Instant;

use admin::check::{self, Checked};
use admin::report::{Forward, Report};
use admin::uplinks::UplinkConfig;
use host::units::show_count;

use super::files::CREDENTIALS;
use crate::line::{Line, Outcome};
use crate::subject::{Settings, State, Subject};

const CHECK: &str = "uplink";

/// Checks one uplink, and gives up at `until`.
pub fn check(
    uplink: &UplinkConfig,
    subject: &Subject,
    settings: &Settings,
    until: Instant,
) -> Line {
    let name = uplink.name();
    let line = check_offline(uplink, subject, settings).unwrap_or_else(|| {
        let site = settings.configuration.topics();
        let timeout = until.saturating_duration_since(Instant::now());
        let checking = Box::pin(check::check(uplink, &site));
        match smol::block_on(base::within(timeout, checking)) {
            Some(checked) => {
                let has_delivered = subject.report().is_some_and(|it| has_delivered(name, it));
                judge(&checked, has_delivered, &details_hint(name, subject))
            }
            None => timed_out(uplink, subject),
        }
    });
    line.about(name)
}

/// Returns the result for an uplink that cannot or must not be contacted, and otherwise `None`.
fn check_offline(uplink: &UplinkConfig, subject: &Subject, settings: &Settings) -> Option<Line> {
    let name = uplink.name();
    let skipped = |why: &str| Line::skipped(CHECK, format!("{name}: {why}"));
    if matches!(subject.state, State::Hidden) {
        return Some(skipped("the gateway runs as another user"));
    }
    if let Some(file) = uplink.check_files().first() {
        let path = settings.configuration.file_of_uplink(name, &file.key);
        return Some(
            match subject.report().is_none() && path.is_some_and(|it| it.starts_with(CREDENTIALS)) {
                true => skipped("systemd hands its files over only while the service runs"),
                false => Line::fail(CHECK, format!("{name}: {}", file.message), file.hint()),
            },
        );
    }
    match &subject.state {
        // Only a login at an MQTT broker can disconnect a gateway.
        _ if uplink.mqtt().is_none() => None,
        State::Stopped if !subject.has_joined() => None,
        State::Running(report) => Some(match forward(name, report) {
            Some(forward) if forward.reachable => connected(uplink, forward),
            Some(_) => skipped("the gateway is not connected yet"),
            None => skipped("the gateway that leads the site runs it"),
        }),
        _ => Some(skipped("a login could disconnect a gateway that runs it")),
    }
}

fn forward<'r>(name: &str, report: &'r Report) -> Option<&'r Forward> {
    let uplink = report.uplinks.iter().find(|uplink| uplink.name == name)?;
    uplink.forward.as_ref()
}

/// Whether the uplink works and has delivered a message, here or at the gateway that runs it.
fn has_delivered(name: &str, report: &Report) -> bool {
    let uplink = report.uplinks.iter().find(|uplink| uplink.name == name);
    let forward = uplink.and_then(|it| it.forward.as_ref().or(it.at_leader.as_ref()));
    forward.is_some_and(|it| it.reachable && it.forwarded > 0)
}

fn connected(uplink: &UplinkConfig, forward: &Forward) -> Line {
    let (name, addresses) = (uplink.name(), uplink.addresses().join(", "));
    let waiting = show_count(forward.waiting);
    Line::ok(
        CHECK,
        format!("{name}: connected to {addresses}; messages waiting: {waiting}"),
    )
}

fn details_hint(name: &str, subject: &Subject) -> String {
    let command = subject.command(&format!("uplink check {}", settings::shell_word(name)));
    format!("see every step: {command}")
}

/// The line for a check that timed out. On a slow link, the gateway may be forwarding anyway.
pub fn timed_out(uplink: &UplinkConfig, subject: &Subject) -> Line {
    let (name, addresses) = (uplink.name(), uplink.addresses().join(", "));
    let forward = subject.report().and_then(|report| forward(name, report));
    let outcome = match forward.is_some_and(|it| it.reachable && it.forwarded > 0) {
        true => Outcome::Warn,
        false => Outcome::Fail,
    };
    let fix = format!(
        "look at the link and its firewalls, and {}",
        details_hint(name, subject)
    );
    let line = Line::new(
        outcome,
        CHECK,
        format!("{name}: {addresses} did not answer in time"),
    );
    line.fix(fix).about(name)
}

/// Summarises the steps in one line, by reporting the first step with the worst outcome.
fn judge(checked: &Checked, has_delivered: bool, details_hint: &str) -> Line {
    let name = &checked.name;
    // The step `topics` only reports that there is no topic to try yet.
    let steps = checked.check.steps.iter().filter(|it| it.name != "topics");
    // The trial request of an HTTP uplink has no message, so a delivery proves more than it does.
    let steps = steps.filter(|it| {
        !(has_delivered && it.name == "request" && it.outcome == check::Outcome::Warning)
    });
    let worst = steps.rev().max_by_key(|step| step.outcome);
    let Some(step) = worst.filter(|step| step.outcome != check::Outcome::Ok) else {
        let guarantee = checked.check.guarantee.as_deref().unwrap_or_default();
        let addresses = checked.addresses.join(", ");
        return Line::ok(CHECK, format!("{name}: {addresses} answers, {guarantee}"));
    };
    let outcome = match step.outcome {
        check::Outcome::Failed => Outcome::Fail,
        _ => Outcome::Warn,
    };
    let fix = match step.fixes.is_empty() {
        true => details_hint.to_owned(),
        false => step.fixes.join("; "),
    };
    Line::new(
        outcome,
        CHECK,
        format!("{name}: {}: {}", step.name, step.detail),
    )
    .fix(fix)
}
