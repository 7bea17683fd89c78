//! Describes the site's gateways for the report, and derives the alarms about them.

use alarm_codes::AlarmCode;
use edge_site::{MemberStatus, SiteStatus};
use host::failure::Refusal;
use host::units::show_age;
use membership::{Exclusion, LinkState, RunningCopy};

use crate::report::{Alarm, Member, Report};

/// How long a gateway must be silent before an alarm is raised. A restart takes less time.
const AWAY_MS: u64 = 60_000;

/// A gateway counts as running if there was contact with it within this time.
const RECENT_CONTACT_MS: u64 = 2000;

/// A follower under load is always a few entries behind its leader, and still counts as caught up.
const BEHIND_ENTRIES_MAX: u64 = 16;

/// Lists all members. The list is empty if this gateway has never been in a site with others.
pub fn of(site: &SiteStatus) -> Vec<Member> {
    let newest = site.members.iter().map(|one| one.applied_index).max();
    let newest = newest.unwrap_or(0);
    let member = |one: &MemberStatus| Member {
        name: one.name.clone(),
        is_self: one.is_self,
        leads: one.leads,
        votes: one.votes,
        silent_ms: one.silent_ms,
        behind: newest - one.applied_index,
        spools: one.spools,
        may_fail: may_fail(one, site),
        addresses: one.addresses.clone(),
        ..Member::default()
    };
    site.members.iter().map(member).collect()
}

fn runs(one: &MemberStatus) -> bool {
    one.silent_ms.is_some_and(|ms| ms < RECENT_CONTACT_MS)
}

/// Whether the other gateways could continue automatically if `one` failed now.
fn may_fail(one: &MemberStatus, site: &SiteStatus) -> bool {
    let voters = site.members.iter().filter(|one| one.votes);
    let survivors = voters
        .clone()
        .filter(|other| other.id != one.id && runs(other));
    match (&survivors.collect::<Vec<_>>()[..], voters.count()) {
        ([only], 2) => only.may_go_on,
        (survivors, all) => survivors.len() > all / 2,
    }
}

/// Whether this gateway can store messages now. In a site, every gateway accepts messages, and
/// spools them on its own disk while there is no leader.
pub fn takes_messages(site: &SiteStatus) -> bool {
    let can_spool = site.members.len() > 1 && !site.read_only && site.fatal.is_none();
    site.ready || (can_spool && blocking_alarm(site).is_none())
}

/// Fails unless this gateway leads, or hears a leader, has nearly all of its log, and votes. A
/// spool that is still entering the log does not count, because every outage leaves one at the
/// gateway that has the clients.
pub fn check_caught_up(site: &SiteStatus) -> Result<(), String> {
    if !is_led_by_others(site) {
        return Ok(());
    }
    let mut others = site.members.iter().filter(|one| !one.is_self);
    // A gateway without a vote never campaigns, so Raft keeps naming a leader that has gone silent.
    let Some(leader) = others.find(|one| one.leads && runs(one)) else {
        return Err("this gateway has no leader".to_owned());
    };
    let behind = leader.applied_index.saturating_sub(site.committed_index);
    let name = &leader.name;
    if behind > BEHIND_ENTRIES_MAX {
        return Err(format!("this gateway is {behind} entries behind {name}"));
    }
    // A firewall can block only one direction. The leader of a pair is then still heard, and has
    // taken this gateway's vote.
    if !site.members.iter().any(|one| one.is_self && one.votes) {
        return Err(format!("{name} leads without this gateway's vote"));
    }
    Ok(())
}

/// The alarm that explains why this gateway cannot store messages, if one is raised.
pub fn blocking_alarm(site: &SiteStatus) -> Option<&edge_site::Alarm> {
    let stops = |code: AlarmCode| code.stops_storage() || code == AlarmCode::SiteSpool;
    let mut alarms = site.alarms.iter();
    alarms.find(|alarm| AlarmCode::parse(alarm.code).is_some_and(stops))
}

/// Whether another gateway forwards to central.
pub fn is_led_by_others(site: &SiteStatus) -> bool {
    site.members.len() > 1 && !site.leader
}

/// The reason why this gateway's messages cannot reach its site until somebody invites it again.
pub fn exclusion(members: &[Member], up_s: u64, links: &LinkState) -> Option<Exclusion> {
    // A gateway that has just joined may not have applied its own membership entry yet.
    let is_member = members.is_empty() || members.iter().any(|one| one.is_self);
    let removed = (!is_member && up_s * 1000 > AWAY_MS).then_some(Exclusion::Removed);
    links.exclusion.or(removed)
}

/// Adds the alarms about the site. An excluded gateway raises none about the other members, because
/// they are not really down, and the alarms would wrongly suggest promoting it.
pub fn add_alarms(report: &mut Report, links: LinkState) {
    const MISLEADING: [AlarmCode; 3] = [
        AlarmCode::SiteReferee,
        AlarmCode::SiteSingleCopy,
        AlarmCode::SiteSpooling,
    ];
    let now_ms = report.time_ms;
    if let Some(exclusion) = exclusion(&report.members, report.up_s, &links) {
        let alarms = &mut report.alarms;
        alarms.retain(|alarm| !MISLEADING.iter().any(|code| alarm.code == *code));
        return alarms.push(of_exclusion(exclusion, now_ms));
    }
    let port = links.fault.map(|Refusal { error, fix }| {
        let text = format!("the other gateways of the site cannot reach this one: {error}");
        Alarm::new(AlarmCode::SitePort, now_ms, text, fix.join("; "))
    });
    let copy = links.copy.map(|copy| of_copy(&copy, now_ms));
    let away = report.members.iter().filter_map(|one| away(one, report));
    let alarms: Vec<Alarm> = port.into_iter().chain(copy).chain(away).collect();
    report.alarms.extend(alarms);
}

fn of_exclusion(exclusion: Exclusion, now_ms: i64) -> Alarm {
    let code = match exclusion {
        Exclusion::Removed => AlarmCode::SiteRemoved,
        Exclusion::Copy => AlarmCode::SiteDuplicate,
    };
    let text = format!("{}: its messages stay on this disk", exclusion.text());
    Alarm::new(code, now_ms, text, Exclusion::FIX)
}

fn of_copy(RunningCopy { of, at, .. }: &RunningCopy, now_ms: i64) -> Alarm {
    let text = format!("a copy of the data folder of {of} runs at {at}, and is refused");
    let fix = format!(
        "stop that gateway; or make it a member: run edge-broker site invite here, and the command \
         that it prints on {at}"
    );
    Alarm::new(AlarmCode::SiteDuplicate, now_ms, text, fix)
}

/// The alarm for a single gateway with a route that requires two disks. `filter` is that route's
/// filter.
pub fn missing(report: &Report, filter: Option<&str>) -> Option<Alarm> {
    let filter = filter.filter(|_| report.members.len() < 2)?;
    let text = format!("messages to {filter} need a second gateway, but the site has only one");
    let fix = "add one: edge-broker site invite; or give that route ack = \"disk\"";
    Some(Alarm::new(
        AlarmCode::SiteSingleCopy,
        report.time_ms,
        text,
        fix,
    ))
}

fn away(member: &Member, report: &Report) -> Option<Alarm> {
    let silent_ms = member.silent_ms.unwrap_or(report.up_s * 1000);
    if silent_ms < AWAY_MS {
        return None;
    }
    let (name, since_ms) = (&member.name, report.time_ms - silent_ms as i64);
    let text = format!("{name} has been unreachable for {}", show_age(silent_ms));
    let fix = away_fix(name, &report.members);
    Some(Alarm::new(AlarmCode::SiteAway, since_ms, text, fix).about(name))
}

/// The remedy for an unreachable gateway. A member can be removed only while the site has a leader,
/// and a gateway can be promoted only while it reaches no other.
fn away_fix(name: &str, members: &[Member]) -> String {
    let runs = |one: &&Member| one.silent_ms.is_some_and(|ms| ms < RECENT_CONTACT_MS);
    let running: Vec<&Member> = members.iter().filter(runs).collect();
    let remove = format!("edge-broker site remove {name}");
    let otherwise = match (running.iter().any(|one| one.leads), running.len()) {
        (true, _) => format!("if it does not come back: {remove}"),
        (false, 0 | 1) => format!(
            "if no other gateway comes back: edge-broker site promote --the-other-is-off, and \
             then {remove}"
        ),
        (false, _) => "it can be removed only while the site has a leader".to_owned(),
    };
    format!("check its power and network; {otherwise}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alarms(mut report: Report, exclusion: Option<Exclusion>) -> Vec<Alarm> {
        let links = LinkState {
            exclusion,
            ..LinkState::default()
        };
        add_alarms(&mut report, links);
        report.alarms
    }

    fn report(silent_ms: Option<u64>, up_s: u64) -> Report {
        let gw2 = Member {
            name: "gw2".into(),
            silent_ms,
            ..Member::default()
        };
        let gw1 = Member {
            is_self: true,
            silent_ms: Some(0),
            ..Member::default()
        };
        Report {
            members: vec![gw1, gw2],
            up_s,
            time_ms: 1_000_000_000,
            ..Report::default()
        }
    }

    #[test]
    fn only_a_gateway_that_stays_away_raises_an_alarm() {
        assert!(alarms(report(Some(20_000), 500), None).is_empty());
        assert!(alarms(report(None, 20), None).is_empty());
        let away = alarms(report(Some(300_000), 500), None);
        assert_eq!(away[0].code, "site.away");
        assert_eq!(away[0].message, "gw2 has been unreachable for 5 min");
        assert_eq!(away[0].since_ms, 1_000_000_000 - 300_000);
    }

    #[test]
    fn a_removal_is_advised_only_with_the_steps_that_make_it_possible() {
        let mut report = report(None, 500);
        let fix = |report: &Report| alarms(report.clone(), None).remove(0).fix;
        let both = "site promote --the-other-is-off, and then edge-broker site remove gw2";
        assert!(fix(&report).ends_with(both), "{}", fix(&report));
        report.members.push(Member {
            silent_ms: Some(100),
            ..Member::default()
        });
        assert!(!fix(&report).contains("edge-broker"), "{}", fix(&report));
        report.members[2].leads = true;
        assert!(fix(&report).ends_with("come back: edge-broker site remove gw2"));
    }

    #[test]
    fn a_removed_gateway_gives_no_advice_about_the_others() {
        let mut report = report(None, 500);
        let codes = ["site.referee", "site.spooling", "site.spool"];
        report.alarms = codes.map(|code| Alarm::new(code, 0, "", "")).into();
        let left = alarms(report, Some(Exclusion::Removed));
        let left: Vec<&str> = left.iter().map(|alarm| alarm.code.as_str()).collect();
        assert_eq!(left, ["site.spool", "site.removed"]);
    }

    #[test]
    fn a_gateway_may_fail_if_the_others_go_on() {
        let member = |id, may_go_on| MemberStatus {
            id,
            may_go_on,
            votes: true,
            silent_ms: Some(0),
            ..MemberStatus::default()
        };
        let may_fail = |members: &[MemberStatus]| {
            let members = members.to_vec();
            let members = of(&SiteStatus {
                members,
                ..SiteStatus::default()
            });
            members.iter().map(|one| one.may_fail).collect::<Vec<_>>()
        };
        let mut members = vec![member(1, true), member(2, true)];
        assert_eq!(may_fail(&members), [true, true]);
        // Without a referee, only the leader can continue alone.
        members[1].may_go_on = false;
        assert_eq!(may_fail(&members), [false, true]);
        members.push(member(3, false));
        assert_eq!(may_fail(&members), [true; 3]);
        members[1].silent_ms = None;
        assert_eq!(may_fail(&members), [false, true, false]);
    }

    #[test]
    fn a_follower_has_caught_up_while_it_hears_its_leader_and_lacks_little() {
        let check = |silent_ms, applied_index, votes| {
            let leader = MemberStatus {
                name: "gw2".into(),
                leads: true,
                silent_ms,
                applied_index,
                ..MemberStatus::default()
            };
            let own = MemberStatus {
                is_self: true,
                spools: true,
                votes,
                ..MemberStatus::default()
            };
            check_caught_up(&SiteStatus {
                members: vec![own, leader],
                committed_index: 100,
                ..SiteStatus::default()
            })
        };
        assert_eq!(check(Some(300), 90, true), Ok(()));
        assert_eq!(check(Some(300), 110, true), Ok(()));
        let behind = "this gateway is 400 entries behind gw2";
        assert_eq!(check(Some(300), 500, true), Err(behind.into()));
        for silent_ms in [None, Some(5000)] {
            let leaderless = "this gateway has no leader";
            assert_eq!(check(silent_ms, 100, true), Err(leaderless.into()));
        }
        let unheard = "gw2 leads without this gateway's vote";
        assert_eq!(check(Some(300), 100, false), Err(unheard.into()));
        assert_eq!(check_caught_up(&SiteStatus::default()), Ok(()));
    }

    #[test]
    fn every_gateway_of_a_site_takes_messages_whoever_leads() {
        let mut site = SiteStatus::default();
        assert!(!takes_messages(&site));
        site.members = vec![MemberStatus::default(); 2];
        assert!(takes_messages(&site));
        site.alarms.push(edge_site::Alarm {
            code: "storage.full",
            since_ms: 0,
            message: String::new(),
            fix: String::new(),
        });
        assert!(!takes_messages(&site));
    }
}
