//! Implements `uplink resend`, which starts, follows or cancels a job from any gateway of the site.

use std::sync::Arc;
use std::time::Duration;

use edge_site::PartitionPlan;
use edge_site::resend::{Cause, ResendChange};
use smol::Timer;
use smol::lock::Semaphore;
use smol::stream::{self, Boxed, StreamExt};

use super::unknown_topic;
use crate::App;
use crate::api::{ByName, Forgotten, ResendMode, ResendRequest, Resent};
use crate::http::Refused;
use crate::resend::{Job, Runner, plan, store};
use crate::uplinks::Uplink;

const PROGRESS_EVERY: Duration = Duration::from_millis(200);

/// Allows one dry run at a time, to bound memory use.
static DRY_RUN: Semaphore = Semaphore::new(1);

/// Streams the job's progress, ending with its result. A real job continues if the client
/// disconnects, but a dry run stops.
pub async fn resend(app: &Arc<App>, request: ResendRequest) -> Result<Boxed<Resent>, Refused> {
    let uplink = check(app, &request)?;
    if request.dry_run {
        let busy = || Refused::conflict("another dry run is running").fix("wait until it ends");
        let permit = DRY_RUN.try_acquire().ok_or_else(busy)?;
        // The last second's forwarded offsets may not be in the log yet. A dry run can do without
        // them, so a failure to store them is ignored.
        let _ = app.uplinks.store_progress().await;
        let state = app.resends.refresh().await;
        let job = plan::job(&app.site, &state, &request).await;
        let runner = Runner::new(&app.uplinks, &uplink, job.map_err(Refused::unavailable)?);
        let lines = stream::unfold(Box::new((runner, permit)), |mut run| async move {
            Some((run.0.count().await?, run))
        });
        return Ok(lines.boxed());
    }
    let first = submit(app, &request).await?;
    let start = (app.clone(), first.clone());
    let later = stream::unfold(start, |(app, last)| async move {
        let next = next_progress(&app, &last).await?;
        Some((next.clone(), (app, next)))
    });
    Ok(stream::once(first).chain(later).boxed())
}

/// Validates the request, and returns the uplink that it names.
fn check(app: &App, request: &ResendRequest) -> Result<Arc<Uplink>, Refused> {
    let name = &request.uplink;
    let (uplink, cursor) = super::uplinks::forwarding(app, name)?;
    if let Some(topic) = &request.topic {
        let found = app.site.topics().get(topic).cloned();
        if !cursor.takes(&*found.ok_or_else(|| unknown_topic(app, topic))?) {
            let text = format!("topic is not forwarded to {name}: {topic}");
            let fix = "to see which topics are forwarded: edge-broker topic list";
            return Err(Refused::conflict(text).fix(fix));
        }
    }
    // This only tests for support. The future from `missing` is not awaited, so nothing is read.
    let placeholder = PartitionPlan::OF_CURSOR;
    if request.mode == Some(ResendMode::Missing)
        && uplink
            .client
            .clone()
            .resender()
            .missing(placeholder, 0)
            .is_none()
    {
        let text = format!("--missing needs a server that can be read back, unlike that of {name}");
        let fix = format!("send a period again: edge-broker uplink resend {name} --since 1h");
        return Err(Refused::conflict(text).fix(fix));
    }
    Ok(uplink)
}

/// Writes a new or cancelled job to the log, or finds the one to follow.
async fn submit(app: &App, request: &ResendRequest) -> Result<Resent, Refused> {
    let name = &request.uplink;
    if request.mode.is_some() || request.cancel {
        prepare_write(app).await?;
    }
    let mut started_job = None;
    loop {
        let state = app.resends.refresh().await;
        let mut job = Job::of(&state, name);
        let is_open = job.is_running() || started_job == Some(job.report.job);
        let mut changes = Vec::new();
        match request.mode {
            None if job.report.job == 0 => {
                let text = format!("nothing has been sent again to this uplink: {name}");
                return Err(Refused::not_found(text).fix("edge-broker uplink resend --help"));
            }
            None if request.cancel && is_open => changes = job.cancel(),
            Some(_) if !is_open => {
                let planned = plan::job(&app.site, &state, request).await;
                job = planned.map_err(Refused::unavailable)?;
                started_job = Some(job.report.job);
            }
            Some(_) if !includes(&job.report, request) => {
                return Err(
                    Refused::conflict(format!("another resend is running for {name}"))
                        .fix(format!(
                            "wait for it: edge-broker uplink resend {name} --wait"
                        ))
                        .fix(format!(
                            "or end it: edge-broker uplink resend {name} --cancel"
                        )),
                );
            }
            _ => return Ok(job.progress(&state)),
        }
        // The next iteration detects whether a concurrent request was stored first.
        let saved = store::save(&app.site, &mut job, changes).await;
        saved.map_err(Refused::unavailable)?;
    }
}

/// Whether `job` covers the request. An earlier start time is accepted, because the same
/// `--since 1h` means a later time when the command is repeated.
fn includes(job: &Resent, request: &ResendRequest) -> bool {
    Some(job.mode) == request.mode
        && job.topic == request.topic
        && job.force == request.force
        && job.since_ms <= request.since_ms
}

/// Checks that there is a leader, and writes the latest forwarded offsets to it.
async fn prepare_write(app: &App) -> Result<(), Refused> {
    if !app.site.has_leader() {
        return Err(Refused::unavailable(edge_site::Refused::NoLeader));
    }
    let stored = app.uplinks.store_progress().await;
    stored.map_err(Refused::unavailable)
}

async fn next_progress(app: &App, last: &Resent) -> Option<Resent> {
    if last.done {
        return None;
    }
    Timer::after(PROGRESS_EVERY).await;
    let state = app.resends.refresh().await;
    let job = Job::of(&state, &last.uplink);
    let reports = [job.progress(&state), job.previous];
    reports.into_iter().find(|it| it.job == last.job)
}

/// Gives up on an uplink's abandoned records, which a configuration change left unsent. This clears
/// their alarm, but they remain counted in the ledger.
pub async fn forget_abandoned(app: &App, ByName { name }: ByName) -> Result<Forgotten, Refused> {
    let state = app.resends.refresh().await;
    let mut changes = Vec::new();
    let mut waiting = 0;
    for one in &state.abandoned {
        let is_final = !one.is_on_trial && one.cause != Cause::Trial;
        if let Some(count) = one.count.filter(|_| is_final && one.uplink == name) {
            changes.push(ResendChange::Counted(one.number, 0));
            waiting += count;
        }
    }
    if changes.is_empty() {
        let text = format!("no messages of this uplink are abandoned: {name}");
        return Err(Refused::not_found(text).fix("to see the alarms: edge-broker status"));
    }
    let committed = store::commit(&app.site, changes).await;
    committed.map_err(Refused::unavailable)?;
    Ok(Forgotten { name, waiting })
}
