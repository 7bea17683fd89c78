//! Commands that retry, flush or skip an uplink's records, and that forget an uplink or a rule.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use edge_site::{Cursor, ForgetError, TopicPartition};
use host::nearest::nearest;
use smol::Timer;
use smol::stream::{self, Boxed, StreamExt};
use uplink::{TopicState, records_between};

use super::skipping::Skipping;
use super::{refuse_topic, unknown_topic};
use crate::App;
use crate::api::{ByName, Flushed, Forgotten, Named, Retried, SkipRequest, Skipped};
use crate::check::choose;
use crate::http::Refused;
use crate::uplinks::Uplink;

const PROGRESS_EVERY: Duration = Duration::from_millis(100);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);
const REMOVE_HINT: &str =
    "remove it there, on every gateway of the site, and run edge-broker reload";

/// An end offset for each partition.
pub(super) type Ends = Vec<(TopicPartition, i64)>;

/// Retries a topic on every uplink that forwards it.
pub async fn retry(app: &App, Named { topic }: Named) -> Result<Retried, Refused> {
    let (mut is_forwarded, mut was_parked) = (false, false);
    for uplink in app.uplinks.all() {
        let topics = uplink.client.status().topics;
        let state = topics.iter().find(|one| one.topic == topic);
        let state = state.map(|one| one.state);
        was_parked |= matches!(state, Some(TopicState::Parked | TopicState::HeldUp));
        is_forwarded |= uplink.client.retry(&topic);
        uplink.retry_denied();
    }
    if is_forwarded {
        return Ok(Retried { topic, was_parked });
    }
    if app.site.topics().get(&topic).is_none() {
        return Err(unknown_topic(app, &topic));
    }
    Err(
        Refused::conflict(format!("topic is not forwarded: {topic}"))
            .fix(format!("edge-broker topic set {topic} edge.forward=true"))
            .fix("also, central.bootstrap must name your Kafka cluster, or an [[uplink]] take it"),
    )
}

/// Returns the named uplink and its cursor. Fails if it has not begun to forward.
pub(super) fn forwarding(app: &App, name: &str) -> Result<(Arc<Uplink>, Cursor), Refused> {
    choose(&app.uplinks.configs(), Some(name))?;
    let cursor = app.site.cursor(name);
    let Some(uplink) = app.uplinks.get(name).filter(|_| cursor.is_ready()) else {
        let text = format!("the uplink has not begun to forward: {name}");
        return Err(Refused::unavailable(text).fix("to see why: edge-broker status"));
    };
    Ok((uplink, cursor))
}

/// Returns the named uplink, and the current end offset of each partition that it forwards.
async fn backlog(app: &App, name: &str) -> Result<(Arc<Uplink>, Ends), Refused> {
    let (uplink, cursor) = forwarding(app, name)?;
    // After the flush, a follower has applied every message that it has acknowledged.
    let _ = base::within(PROGRESS_TIMEOUT, app.site.flush()).await;
    let ends = cursor.watch().take().partitions.into_iter();
    Ok((
        uplink,
        ends.map(|(tp, marks)| (tp, marks.stable_end)).collect(),
    ))
}

/// Makes an uplink send its waiting records now, and streams the remaining count until it is zero.
pub async fn flush(app: &Arc<App>, ByName { name }: ByName) -> Result<Boxed<Flushed>, Refused> {
    let (uplink, ends) = backlog(app, &name).await?;
    uplink.retry_denied();
    uplink.client.flush().await.map_err(Refused::unavailable)?;
    Ok(follow(app.clone(), name, ends))
}

/// Retries the records of an uplink's blocked topics once, turning rejected ones into dead letters.
/// Streams progress as `flush` does.
pub async fn skip(app: &Arc<App>, request: SkipRequest) -> Result<Boxed<Skipped>, Refused> {
    let SkipRequest { name, dry_run } = request;
    let (uplink, mut ends) = backlog(app, &name).await?;
    if uplink.config.archive().is_some() {
        let text = format!("an archive has no dead letters, so it cannot skip messages: {name}");
        return Err(Refused::conflict(text).fix(format!("edge-broker uplink check {name}")));
    }
    if !app.site.lead().is_here {
        let fix = "run this at the leader, which edge-broker site status names";
        return Err(Refused::conflict("only the leader of a site runs its uplinks").fix(fix));
    }
    let (before, table) = (uplink.client.status(), app.site.topics());
    let is_blocked = |name: &str| before.blocked.iter().any(|it| it == name);
    ends.retain(|(tp, _)| table.by_id(tp.topic).is_some_and(|it| is_blocked(&it.name)));
    let blocked = before.topics.iter().filter(|it| is_blocked(&it.topic));
    let blocked: Vec<_> = blocked.map(crate::parts::uplinks::topic).collect();
    let stopped = Arc::new(OnceLock::new());
    if !dry_run {
        for topic in blocked.iter().map(|it| &it.name) {
            log::warn!("uplink {name}: skipping the refused messages of {topic}");
        }
        Skipping::start(app.clone(), uplink.clone(), ends.clone(), stopped.clone());
    }
    let letters_before = before.records_dead_lettered;
    let lines = follow(app.clone(), name, ends).map(move |progress| Skipped {
        blocked: blocked.clone(),
        stopped: stopped.get().cloned(),
        dead_letters: (uplink.client.status().records_dead_lettered).saturating_sub(letters_before),
        progress,
    });
    let lines = lines.scan(false, |is_over, line| {
        (!std::mem::replace(is_over, line.stopped.is_some())).then_some(line)
    });
    Ok(lines.boxed())
}

/// Streams the number of records before `ends` that the uplink has yet to forward, until it is
/// zero.
fn follow(app: Arc<App>, name: String, ends: Ends) -> Boxed<Flushed> {
    let cursor = app.site.cursor(&name);
    let progress = move || {
        let mark = |tp| cursor.marks(tp)?.forwarded;
        let left = (ends.iter()).filter_map(|&(tp, end)| Some(records_between(mark(tp)?, end)));
        let report = app.uplinks.get(&name).map(|it| it.client.status());
        let problem = report.and_then(|it| {
            let topic_problem = it.topics.into_iter().find_map(|topic| topic.reason);
            let link_problem = it.failure.map(|it| format!("{}; {}", it.message, it.hint));
            link_problem.or(topic_problem)
        });
        Flushed {
            uplink: name.clone(),
            waiting: left.sum(),
            problem,
        }
    };
    let lines = stream::unfold((Some(progress), true), |(progress, is_first)| async move {
        let progress = progress?;
        if !is_first {
            Timer::after(PROGRESS_EVERY).await;
        }
        let line = progress();
        let has_more = line.waiting > 0;
        Some((line, (has_more.then_some(progress), false)))
    });
    lines.boxed()
}

/// Removes the cursor of an uplink that has left the configuration.
pub async fn forget(app: &App, ByName { name }: ByName) -> Result<Forgotten, Refused> {
    match app.site.forget_cursor(&name).await {
        Ok(waiting) => Ok(Forgotten { name, waiting }),
        Err(ForgetError::InUse) => {
            let text = format!("the uplink is still in the configuration: {name}");
            Err(Refused::conflict(text).fix(REMOVE_HINT))
        }
        Err(ForgetError::Failed(error)) => Err(refuse_topic(app, error)),
        Err(_) => {
            let cursors = app.site.cursors();
            let near = nearest(&name, cursors.iter().map(|one| &*one.name));
            let near = near.map(|near| format!("; did you mean {near}?"));
            let text = format!("no such uplink: {name}{}", near.unwrap_or_default());
            Err(Refused::not_found(text).fix("edge-broker uplink list"))
        }
    }
}

/// Removes the cursor of a rule that has left the configuration.
pub async fn forget_rule(app: &App, ByName { name }: ByName) -> Result<Forgotten, Refused> {
    match app.site.forget_cursor(&rules::cursor_name(&name)).await {
        Ok(waiting) => Ok(Forgotten { name, waiting }),
        Err(ForgetError::InUse) => Err(Refused::conflict(format!(
            "the rule is still in the configuration: {name}"
        ))
        .fix(REMOVE_HINT)),
        Err(ForgetError::Failed(error)) => Err(refuse_topic(app, error)),
        Err(_) => {
            Err(Refused::not_found(format!("no such rule: {name}")).fix("edge-broker rule list"))
        }
    }
}
