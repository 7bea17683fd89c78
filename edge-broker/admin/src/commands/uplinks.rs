//! Commands about uplinks: trying a topic again, and giving an uplink or a rule up.

use edge_site::ForgetError;
use host::nearest::nearest;
use uplink::TopicState;

use super::{refuse_topic, unknown_topic};
use crate::App;
use crate::api::{ByName, Forgotten, Named, Retried};
use crate::http::Refused;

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
