//! Commands about uplinks: trying a topic again, flushing, and giving an uplink or a rule up.

use std::sync::Arc;
use std::time::Duration;

use edge_site::ForgetError;
use host::nearest::nearest;
use smol::Timer;
use smol::stream::{self, Boxed, StreamExt};
use uplink::{TopicState, records_between};

use super::{refuse_topic, unknown_topic};
use crate::App;
use crate::api::{ByName, Flushed, Forgotten, Named, Retried};
use crate::check::choose;
use crate::http::Refused;

const PROGRESS_EVERY: Duration = Duration::from_millis(100);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);
const REMOVE: &str = "remove it there, on every gateway of the site, and run edge-broker reload";

/// Tries a topic again, at every uplink that takes it.
pub async fn retry(app: &App, Named { topic }: Named) -> Result<Retried, Refused> {
    let (mut is_taken, mut was_parked) = (false, false);
    for uplink in app.uplinks.all() {
        let topics = uplink.report().status.topics;
        let state = topics.iter().find(|one| one.topic == topic);
        let state = state.map(|one| one.state);
        was_parked |= matches!(state, Some(TopicState::Parked | TopicState::HeldUp));
        is_taken |= uplink.retry(&topic).await;
    }
    if is_taken {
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

/// Ends the wait of an uplink's records, and tells how many of them it lacks, until it has all.
pub async fn flush(app: &Arc<App>, ByName { name }: ByName) -> Result<Boxed<Flushed>, Refused> {
    choose(&app.uplinks.configs(), Some(&name))?;
    let cursor = app.site.cursor(&name);
    let Some(uplink) = app.uplinks.get(&name).filter(|_| cursor.is_ready()) else {
        let text = format!("the uplink has not begun to forward: {name}");
        return Err(Refused::unavailable(text).fix("to see why: edge-broker status"));
    };
    // A follower has then applied all that it has acknowledged.
    let _ = door::within(PROGRESS_TIMEOUT, app.site.flush()).await;
    let ends = cursor.watch().take().partitions.into_iter();
    let ends: Vec<_> = ends.map(|(tp, marks)| (tp, marks.stable_end)).collect();
    uplink.flush().await.map_err(Refused::unavailable)?;
    let app = app.clone();
    let progress = move || {
        let mark = |tp| cursor.marks(tp)?.forwarded;
        let left = (ends.iter()).filter_map(|&(tp, end)| Some(records_between(mark(tp)?, end)));
        let report = app.uplinks.get(&name).map(|it| it.report().status);
        let problem = report.and_then(|it| {
            let of_topic = it.topics.into_iter().find_map(|topic| topic.reason);
            let of_link = it.failure.map(|it| format!("{}; {}", it.message, it.hint));
            of_link.or(of_topic)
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
        let goes_on = line.waiting > 0;
        Some((line, (goes_on.then_some(progress), false)))
    });
    Ok(lines.boxed())
}

/// Removes the cursor of an uplink that has left the configuration.
pub async fn forget(app: &App, ByName { name }: ByName) -> Result<Forgotten, Refused> {
    match app.site.forget_cursor(&name).await {
        Ok(waiting) => Ok(Forgotten { name, waiting }),
        Err(ForgetError::InUse) => {
            let text = format!("the uplink is still in the configuration: {name}");
            Err(Refused::conflict(text).fix(REMOVE))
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
        .fix(REMOVE)),
        Err(ForgetError::Failed(error)) => Err(refuse_topic(app, error)),
        Err(_) => {
            Err(Refused::not_found(format!("no such rule: {name}")).fix("edge-broker rule list"))
        }
    }
}
