//! Checks that the site's other gateways and its referee are reachable.

use admin::report::{Member, Report};
use host::units::show_age;

use crate::line::Line;
use crate::subject::{State, Subject};

const SITE: &str = "site";
const REFEREE: &str = "referee";

/// A gateway that is silent for longer is reported as unreachable, even if it is only restarting.
/// Gateways normally exchange messages several times a second.
const SILENT_MS_MAX: u64 = 5000;

/// Checks the other gateways and the referee.
pub fn check(subject: &Subject) -> Vec<Line> {
    let mut lines = match &subject.state {
        State::Running(report) => judge_members(report),
        State::Stopped if !subject.has_joined() => vec![single_gateway()],
        _ => vec![Line::skipped(
            SITE,
            "only a running gateway knows the others",
        )],
    };
    lines.extend(referee(subject));
    lines
}

fn single_gateway() -> Line {
    Line::ok(SITE, "a single gateway")
}

fn judge_members(report: &Report) -> Vec<Line> {
    let others = || report.members.iter().filter(|member| !member.is_self);
    let silence = |member: &Member| member.silent_ms.unwrap_or(report.up_s * 1000);
    let unreachable = |member: &Member| {
        let (name, addresses) = (&member.name, member.addresses.join(", "));
        let detail = format!(
            "{name} has been unreachable for {}",
            show_age(silence(member))
        );
        let fix = format!("check its power, and that UDP gets through to {addresses}");
        Line::fail(SITE, detail, fix).about(name)
    };
    let silent = others().filter(|member| silence(member) > SILENT_MS_MAX);
    let mut lines: Vec<Line> = silent.map(unreachable).collect();
    if lines.is_empty() {
        let names: Vec<&str> = others().map(|member| member.name.as_str()).collect();
        lines.push(match others().all(|member| member.silent_ms.is_some()) {
            _ if names.is_empty() => single_gateway(),
            true => Line::ok(SITE, format!("it hears {}", names.join(", "))),
            false => Line::skipped(SITE, "the gateway has only just started"),
        });
    }
    lines
}

/// Checks the referee, which matters only in a site that has two gateways or is about to.
fn referee(subject: &Subject) -> Option<Line> {
    let settings = subject.settings.as_ref()?;
    let gateways = subject.report().map_or(0, |report| report.members.len());
    let has_central = settings.uplinks.iter().any(|it| it.kafka().is_some());
    Some(match settings.referee.as_str() {
        _ if gateways > 2 => Line::ok(REFEREE, "three or more gateways need none"),
        "auto" | "none" | "central" if gateways < 2 => return None,
        "auto" | "central" if has_central => Line::ok(
            REFEREE,
            "it is the central cluster, and has raised no alarm",
        ),
        "auto" | "none" | "central" => Line::warn(
            REFEREE,
            "there is none, so a person may have to promote one gateway when the other fails",
            "name a third machine in site.referee, and run there: edge-broker referee",
        ),
        address => match membership::probe_referee(address, &subject.data) {
            Ok(()) => Line::ok(REFEREE, format!("it answers at {address}")),
            Err(why) => Line::fail(
                REFEREE,
                why,
                "let UDP through to it or correct site.referee; if it is off, start it there: \
                 sudo systemctl start edge-broker-referee",
            ),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Outcome::{Fail, NotChecked, Ok};

    #[test]
    fn a_silent_gateway_is_named_before_its_alarm_is_raised() {
        let outcome = |silent_ms, up_s| {
            let own = Member {
                is_self: true,
                ..Member::default()
            };
            let other = Member {
                silent_ms,
                ..Member::default()
            };
            let report = Report {
                members: vec![own, other],
                up_s,
                ..Report::default()
            };
            judge_members(&report)[0].outcome
        };
        assert_eq!(outcome(Some(200), 100), Ok);
        assert_eq!(outcome(Some(9000), 100), Fail);
        assert_eq!(outcome(None, 100), Fail);
        assert_eq!(outcome(None, 1), NotChecked);
    }
}
