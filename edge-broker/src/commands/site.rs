//! `site invite|join|status|remove|promote`: shows and changes the membership of a site.

mod clients;

use std::io::{BufRead, IsTerminal};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use admin::api::{InviteToSite, Invited, JoinSite, JoinStep, RemoveFromSite, path};
use admin::client::Gateway;
use admin::report::{Member, Report};
use host::failure::{Exit, Failure};
use host::table::{Table, counted, wrap};
use host::units::{show_age, show_bytes, show_bytes_of, show_count};

use super::{print, print_json, tell};
use crate::cli::{Common, JoinArgs, SiteCommand};

/// How long `site join` waits for the restarted gateway to become a voter. This normally takes
/// seconds, but longer on a slow SD card.
const RESTART_MAX: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a caught-up gateway may wait to become a voter before a hint is printed. It takes this
/// long only if the referee is unreachable.
const PROMOTION_HINT_AFTER: Duration = Duration::from_secs(5);

/// The column at which output is wrapped.
const WIDTH: usize = 96;

/// Runs a `site` subcommand.
pub fn run(command: &SiteCommand) -> Result<ExitCode, Failure> {
    match command {
        SiteCommand::Invite { common, name } => invite(common, name.clone()),
        SiteCommand::Join(args) => join(args),
        SiteCommand::Status { common } => {
            let report: Report = common.gateway()?.get(path::STATUS)?;
            common.answer(&Site::of(&report), |_| render(&report))
        }
        SiteCommand::Remove { common, name, yes } => remove(common, name, *yes),
        SiteCommand::Promote { common, .. } => {
            common.gateway()?.ask::<_, ()>(path::PROMOTE, &())?;
            common.answer(&(), |()| "this gateway leads the site now\n".to_owned())
        }
    }
}

fn invite(common: &Common, name: Option<String>) -> Result<ExitCode, Failure> {
    let invited: Invited = common
        .gateway()?
        .ask(path::INVITE, &InviteToSite { name })?;
    let text = format!(
        "site {}   {}\n\nOn the gateway that shall join, within {} minutes:\n\n  \
         edge-broker site join {}\n",
        invited.site,
        invited.gateways.join(", "),
        invited.valid_s / 60,
        invited.token
    );
    common.answer(&invited, |_| text)
}

fn remove(common: &Common, name: &str, yes: bool) -> Result<ExitCode, Failure> {
    let gateway = common.gateway()?;
    let report: Report = gateway.get(path::STATUS)?;
    // The gateway itself refuses an unknown name, and its own.
    let member = report
        .members
        .iter()
        .find(|it| it.name == name && !it.is_self);
    if let Some(member) = member
        && !clients::confirm_removal(member, yes || common.json)?
    {
        return print("nothing was done\n");
    }
    let request = RemoveFromSite {
        name: name.to_owned(),
    };
    let done: RemoveFromSite = gateway.ask(path::REMOVE_GATEWAY, &request)?;
    common.answer(&done, |done| format!("{} is out of the site\n", done.name))
}

/// Joins a site, and waits until the gateway has restarted as a member.
fn join(args: &JoinArgs) -> Result<ExitCode, Failure> {
    let gateway = args.common.gateway()?;
    let request = JoinSite {
        token: token(&args.token)?,
        name: args.name.clone(),
        replaces: args.replaces.clone(),
        forget: args.forget,
    };
    if !clients::confirm_join(&gateway, &request, args)? {
        return print("nothing was done\n");
    }
    let common = &args.common;
    if !smol::block_on(follow(&gateway, &request, common.json))? {
        let text = "the gateway went away while it copied the log";
        return Err(Failure::new(Exit::NO_GATEWAY, text)
            .fix("it goes on with its next start; see edge-broker site status"));
    }
    let report = await_earlier_messages(&gateway, await_promotion(&gateway)?)?;
    clients::advise_on_tls(&report, common);
    common.answer(&Site::of(&report), |_| join_summary(&report))
}

/// Starts the join and shows each step until the connection closes. Returns whether the gateway
/// announced its restart, in which case the close is expected.
async fn follow(gateway: &Gateway, request: &JoinSite, json: bool) -> Result<bool, Failure> {
    let mut lines = gateway.lines(path::JOIN, request).await?;
    let (mut screen, mut restarts) = (Screen::new(json), false);
    while let Ok(Some(line)) = lines.next().await {
        let step: JoinStep = serde_json::from_slice(&line)
            .map_err(|error| Failure::new(Exit::SOFTWARE, format!("an unknown step: {error}")))?;
        if let JoinStep::Refused(refusal) = step {
            return Err(Failure {
                code: Exit::REFUSED,
                message: refusal.error,
                fixes: refusal.fix,
            });
        }
        restarts |= matches!(step, JoinStep::Restarting { .. });
        screen.show(&step)?;
    }
    Ok(restarts)
}

/// Returns the token given on the command line, or reads it from standard input for `-`.
fn token(argument: &str) -> Result<String, Failure> {
    if argument != "-" {
        return Ok(argument.to_owned());
    }
    let input = std::io::stdin();
    if input.is_terminal() {
        tell("token: ");
    }
    let mut line = String::new();
    let read = input.lock().read_line(&mut line);
    read.map_err(|error| Failure::io(format!("no token can be read: {error}")))?;
    Ok(line)
}

/// Shows the steps of a join.
struct Screen {
    json: bool,
    is_terminal: bool,
    /// The copy progress last reported, in tenths. Used only if stderr is not a terminal.
    tenths: u64,
}

impl Screen {
    fn new(json: bool) -> Screen {
        Screen {
            json,
            is_terminal: std::io::stderr().is_terminal(),
            tenths: 0,
        }
    }

    fn show(&mut self, step: &JoinStep) -> Result<(), Failure> {
        if self.json {
            return print_json(step).map(drop);
        }
        match step {
            JoinStep::Copied { bytes, bytes_total } => {
                tell(&self.copied(*bytes, *bytes_total).unwrap_or_default());
            }
            step => tell(&base::escape_as(&(told(step) + "\n"), base::Syntax::Page)),
        }
        Ok(())
    }

    /// Formats the copy progress. A terminal gets one line that is overwritten, and a file gets a
    /// new line for every 10 %.
    fn copied(&mut self, bytes: u64, total: u64) -> Option<String> {
        let text = show_copied(bytes, total);
        if self.is_terminal {
            let end = if bytes == total { "\n" } else { "" };
            return Some(format!("\r{text}\u{1b}[K{end}"));
        }
        let tenths = (bytes * 10).checked_div(total).unwrap_or(0);
        let previous = std::mem::replace(&mut self.tenths, tenths);
        (tenths > previous).then(|| format!("{text}\n"))
    }
}

fn told(step: &JoinStep) -> String {
    match step {
        JoinStep::Welcome { site, name } => {
            format!("{site} takes this gateway in as {name}; it copies the log")
        }
        JoinStep::Note { text, fix } => format!("note: {text}\n  {fix}"),
        JoinStep::Restarting { own: 0, .. } => "the gateway starts again".to_owned(),
        JoinStep::Restarting { own, forget: true } => format!(
            "the gateway starts again, and drops {} that only it had",
            counted(*own, "message")
        ),
        JoinStep::Restarting { own, .. } => format!(
            "the gateway starts again; the site's log gets its {} of before",
            counted(*own, "message")
        ),
        JoinStep::Copied { .. } | JoinStep::Refused(_) => String::new(),
    }
}

/// Waits until the restarted gateway is a voting member.
fn await_promotion(gateway: &Gateway) -> Result<Report, Failure> {
    let until = Instant::now() + RESTART_MAX;
    let (mut caught_up, mut hint_shown) = (None, false);
    loop {
        match gateway.get::<Report>(path::STATUS) {
            Ok(report) if report.members.iter().any(|one| one.is_self && one.votes) => {
                return Ok(report);
            }
            Ok(report) if (report.members.iter()).any(|one| one.is_self && one.behind == 0) => {
                let waited = caught_up.get_or_insert_with(Instant::now).elapsed();
                if waited >= PROMOTION_HINT_AFTER && !std::mem::replace(&mut hint_shown, true) {
                    tell(
                        "the gateway has the log, and waits for its vote: the second and the third \
                         gateway get it only while the site's referee answers, which is central \
                         by default\n  it gets its vote by itself, so you may press Ctrl-C\n",
                    );
                }
            }
            Err(failure) if failure.code != Exit::NO_GATEWAY => return Err(failure),
            _ => {}
        }
        if Instant::now() > until {
            let text = "the log is copied, and the gateway does not follow the site yet";
            return Err(Failure::refused(text).fix("edge-broker site status"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until the messages that the gateway stored before joining have been copied to the site's
/// log.
fn await_earlier_messages(gateway: &Gateway, mut report: Report) -> Result<Report, Failure> {
    let mut reported_at = Instant::now();
    while report.brings {
        if reported_at.elapsed().as_secs() >= 5 {
            reported_at = Instant::now();
            let left = counted(report.before_left, "message");
            tell(&format!("{left} of before left\n"));
        }
        std::thread::sleep(POLL_INTERVAL);
        report = gateway.get(path::STATUS)?;
    }
    Ok(report)
}

fn join_summary(report: &Report) -> String {
    let voters = report.members.iter().filter(|one| one.votes).count();
    let (site, all) = (&report.site, report.members.len());
    format!("member of {site}, {voters} of {all}\n")
}

/// The output of `site status --json`.
#[derive(serde::Serialize)]
struct Site<'r> {
    site: &'r str,
    /// Describes where a message is when it is acknowledged.
    acknowledged: String,
    members: &'r [Member],
    #[serde(skip_serializing_if = "Option::is_none")]
    joining: &'r Option<admin::report::Joining>,
    /// The number of messages from before the join that are not yet in the site's log.
    before_left: u64,
}

impl Site<'_> {
    fn of(report: &Report) -> Site<'_> {
        Site {
            site: &report.site,
            acknowledged: acknowledged(&report.members),
            members: &report.members,
            joining: &report.joining,
            before_left: report.before_left,
        }
    }
}

/// Describes where a message is stored when it is acknowledged at level `disk` or above.
pub fn acknowledged(members: &[Member]) -> String {
    let voters = members.iter().filter(|one| one.votes).count();
    let leader = members.iter().find(|one| one.leads);
    let spools = members.iter().any(|one| one.is_self && one.spools);
    match (leader, voters) {
        _ if members.len() < 2 => "on the disk of this gateway".to_owned(),
        (Some(_), _) if spools => "on the disk of this gateway, until the log takes it".to_owned(),
        (Some(leader), 0 | 1) => format!("on the disk of {} alone", leader.name),
        (Some(_), _) => "on the disks of two gateways".to_owned(),
        (None, _) => "on the disk of the gateway that took it, until one leads".to_owned(),
    }
}

/// Formats the line that lists the gateways whose failure the site can tolerate. It is empty for a
/// single gateway.
fn may_fail(members: &[Member]) -> String {
    let names = members.iter().filter(|one| one.may_fail);
    let names: Vec<&str> = names.map(|one| one.name.as_str()).collect();
    match (members.len(), &names[..]) {
        (0 | 1, _) => String::new(),
        (_, []) => "may fail = none\n".to_owned(),
        (_, names) => format!("may fail = {}\n", names.join(" or ")),
    }
}

fn render(report: &Report) -> String {
    let joining = report.joining.as_ref().map_or_else(String::new, |joining| {
        let copied = show_copied(joining.bytes, joining.bytes_total);
        format!("joins {}: {copied}\n\n", joining.site)
    });
    if report.members.is_empty() {
        return joining + NO_SITE_TEXT;
    }
    let leader = report.members.iter().find(|one| one.leads);
    let leader = leader.map_or("no gateway leads now".into(), |one| {
        format!("{} leads", one.name)
    });
    let mut text = format!(
        "{joining}site {}   {leader}\nacknowledged = {}\n{}\n{}",
        report.site,
        acknowledged(&report.members),
        may_fail(&report.members),
        table(&report.members)
    );
    if report.before_left > 0 {
        let left = counted(report.before_left, "message");
        text += &format!("\nthe site's log still gets {left} of before it joined\n");
    }
    let alarms = report.alarms.iter();
    for alarm in alarms.filter(|one| one.code.starts_with("site.")) {
        let lines = wrap(&format!("{}; {}", alarm.text(), alarm.fix), WIDTH);
        text += &format!("\n{}\n", lines.join("\n"));
    }
    text
}

const NO_SITE_TEXT: &str = "\
this gateway is in no site: its messages are on its own disk alone
  to add a second gateway: edge-broker site invite
";

fn show_copied(bytes: u64, total: u64) -> String {
    match total {
        0 => format!("copied {}", show_bytes(bytes)),
        total => format!("copied {}", show_bytes_of(bytes, total)),
    }
}

fn table(members: &[Member]) -> Table<'_, Member> {
    Table::of(members)
        .left("GATEWAY", |one| &one.name)
        .left("STATE", state)
        .right("BEHIND", behind)
        .left("HEARD", |one| match one.silent_ms {
            _ if one.is_self => "this one".to_owned(),
            None => "never".to_owned(),
            Some(0..AWAY_MS) => "now".to_owned(),
            Some(ms) => format!("{} ago", show_age(ms)),
        })
        .left("ADDRESSES", |one| one.addresses.join(" "))
}

/// A gateway is shown as away after it has been silent for this long.
const AWAY_MS: u64 = 2000;

fn is_present(one: &Member) -> bool {
    one.is_self || one.silent_ms.is_some_and(|ms| ms < AWAY_MS)
}

fn state(one: &Member) -> String {
    let role = match (one.leads, one.votes) {
        _ if !is_present(one) => return "away".to_owned(),
        (true, _) => "leads",
        (false, true) => "follows",
        (false, false) => "copies",
    };
    match one.spools {
        true => format!("{role}, spools"),
        false => role.to_owned(),
    }
}

/// Formats a member's lag. A small lag is hidden, because peers report their position only three
/// times a second.
fn behind(one: &Member) -> String {
    const LAG_SHOWN_MIN: u64 = 100;
    match one.behind {
        0..LAG_SHOWN_MIN => "-".to_owned(),
        behind => show_count(behind),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, leads: bool, votes: bool) -> Member {
        Member {
            name: name.into(),
            leads,
            votes,
            silent_ms: Some(100),
            addresses: vec!["10.0.0.1:4883".into()],
            ..Member::default()
        }
    }

    #[test]
    fn a_pair_says_who_leads_and_what_an_acknowledgement_means() {
        let mut report = Report {
            site: "plant-north".into(),
            members: vec![member("gw1", true, true), member("gw2", false, true)],
            ..Report::default()
        };
        report.members[1].is_self = true;
        report.members[1].behind = 1204;
        report.members[1].may_fail = true;
        let text = render(&report);
        let head = "site plant-north   gw1 leads\nacknowledged = on the disks of two gateways\n\
                    may fail = gw2\n\nGATEWAY";
        assert!(text.starts_with(head), "{text}");
        assert!(
            text.contains("gw2       follows    1 204   this one"),
            "{text}"
        );
        assert_eq!(join_summary(&report), "member of plant-north, 2 of 2\n");
    }

    #[test]
    fn a_gateway_without_power_is_away() {
        let mut one = member("gw1", false, false);
        assert_eq!(state(&one), "copies");
        one.silent_ms = Some(4000);
        assert_eq!(state(&one), "away");
        (one.silent_ms, one.is_self) = (None, true);
        assert_eq!(state(&one), "copies");
    }

    #[test]
    fn an_acknowledgement_is_worth_less_while_a_gateway_is_away() {
        let mut members = vec![member("gw1", true, true), member("gw2", false, false)];
        assert_eq!(acknowledged(&members), "on the disk of gw1 alone");
        members[1].votes = true;
        members[0].leads = false;
        assert!(acknowledged(&members).contains("until one leads"));
        assert_eq!(acknowledged(&[]), "on the disk of this gateway");
    }

    #[test]
    fn copy_progress_in_a_file_takes_ten_lines() {
        let mut screen = Screen {
            json: false,
            is_terminal: false,
            tenths: 0,
        };
        let lines = (0..=1000).filter_map(|bytes| screen.copied(bytes * 1000, 1_000_000));
        let lines: Vec<String> = lines.collect();
        assert_eq!(lines.len(), 10);
        assert_eq!(lines[0], "copied 100 kB of 1.0 MB\n");
    }
}
