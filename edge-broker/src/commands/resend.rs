//! `uplink resend NAME`: starts a resend job, shows its progress and prints the result.

use std::process::ExitCode;

use admin::api::{REPEATED_MAX, ResendMode, ResendRequest, Resent, path};
use base::escape;
use host::failure::{Exit, Failure};
use host::table::counted;
use host::times;
use host::units::{show_bytes, show_count};

use super::progress::Progress;
use crate::cli::resend::ResendArgs;

/// Runs the command. The exit code is 1 unless every requested message was delivered or
/// deliberately skipped.
pub fn run(args: &ResendArgs) -> Result<ExitCode, Failure> {
    let modes = [
        (args.dead_letters, ResendMode::DeadLetters),
        (args.missing, ResendMode::Missing),
        (args.abandoned, ResendMode::Abandoned),
        (args.since.is_some(), ResendMode::Since),
    ];
    let time = |text| times::flag("--since", text, base::wall_ms());
    let request = ResendRequest {
        uplink: args.name.clone(),
        mode: modes
            .iter()
            .find_map(|(is_on, mode)| is_on.then_some(*mode)),
        topic: args.topic.clone(),
        since_ms: args.since.as_deref().map(time).transpose()?,
        dry_run: args.dry_run,
        cancel: args.cancel,
        force: args.force,
    };
    let display = Progress::new();
    let done = smol::block_on(follow(args, &request, &display));
    display.clear();
    let done = done?;
    if let Some(problem) = &done.problem {
        let text = format!("the messages cannot be counted: {problem}");
        let fix = format!("try the connection: edge-broker uplink check {}", args.name);
        return Err(Failure::new(Exit::UNAVAILABLE, text).fix(fix));
    }
    let _ = args.common.answer(&done, result)?;
    let is_complete = done.refused + done.gone + done.unchecked == 0 && !done.cancelled;
    Ok(match is_complete || args.cancel {
        true => ExitCode::SUCCESS,
        false => ExitCode::from(Exit::DEGRADED),
    })
}

async fn follow(
    args: &ResendArgs,
    request: &ResendRequest,
    display: &Progress,
) -> Result<Resent, Failure> {
    let mut lines = args.common.gateway()?.lines(path::RESEND, request).await?;
    let name = escape(&args.name);
    let mut is_first = !request.dry_run;
    let mut problem = None;
    while let Ok(Some(line)) = lines.next().await
        && let Ok(status) = serde_json::from_slice::<Resent>(&line)
    {
        if status.done {
            return Ok(status);
        }
        if std::mem::take(&mut is_first) {
            display.println(&format!("{name}: {}", duplicates_note(status.mode)));
            display.println(&format!(
                "it goes on without this command; to end it: edge-broker uplink resend {name} \
                 --cancel"
            ));
        }
        if let Some(new) = status
            .problem
            .as_ref()
            .filter(|_| status.problem != problem)
        {
            display.println(&format!("{name}: waiting: {}", escape(new)));
        }
        let messages = counted(status.sent, "message");
        display.show(&format!("{name}: {} %, {messages}", status.percent));
        problem = status.problem;
    }
    let text = "the gateway ended its answer before the result";
    let fix = match request.dry_run {
        true => "run it again".to_owned(),
        false => format!("it goes on after a restart: edge-broker uplink resend {name} --wait"),
    };
    Err(Failure::new(Exit::NO_GATEWAY, text).fix(fix))
}

/// Describes which messages the server may receive twice.
fn duplicates_note(mode: ResendMode) -> String {
    match mode {
        ResendMode::Since => "this repeats each message of the period that the server has".into(),
        _ => format!(
            "a restart or a lost connection may repeat up to {} messages",
            show_count(REPEATED_MAX)
        ),
    }
}

fn result(done: &Resent) -> String {
    let verb = match done {
        Resent { dry_run: true, .. } => "would send",
        _ if done.cancelled => "cancelled after",
        _ => "sent",
    };
    let mut text = format!(
        "{}: {verb} {}, {}\n",
        escape(&done.uplink),
        counted(done.sent, "message"),
        show_bytes(done.bytes)
    );
    let refusal = escape(done.refusal.as_deref().unwrap_or_default());
    let refused = format!("refused by the server, the last one at {refusal}");
    let unchecked = format!(
        "left out, since they might replace a newer value: {}\n  \
         to send them all the same, run the command again with --force",
        escape(done.doubt.as_deref().unwrap_or_default())
    );
    let lines = [
        (done.may_repeat, "may repeat what the server already had"),
        (done.superseded, "left out, so that a newer value stays"),
        (done.skipped, "left out: expired, or no longer forwarded"),
        (done.gone, "no longer in the log"),
        (done.refused, &refused),
        (done.unchecked, &unchecked),
    ];
    for (count, description) in lines.into_iter().filter(|(count, _)| *count > 0) {
        text += &format!("  {} {description}\n", show_count(count));
    }
    if let Some(topic) = &done.may_lack_earlier {
        text += &format!(
            "  the server may also lack earlier messages, which have left the log, as in {}\n",
            escape(topic)
        );
    }
    if done.mode == ResendMode::DeadLetters && done.sent > 0 && !done.dry_run {
        text += "to clear the alarm: edge-broker uplink letters --seen\n";
    }
    text
}
