//! The five actions that the dashboard can perform. Each is logged with the user, the address and
//! the outcome.
//!
//! `$admin/act` does not override the user's other rules. Publishing and clearing also need the
//! right to publish to the topics concerned.

use door::rights::{Action, Resource};
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::no_route;
use super::visitor::Visitor;
use crate::App;
use crate::api::{ClearRetained, Kick, LettersRequest, Named, Publish};
use crate::commands::{self, clients};
use crate::http::{Refused, parse};
use crate::record::Blob;

/// The body of `api/act/clear`.
#[derive(Deserialize)]
struct ClearRequest {
    filter: String,
    /// The number that the user has confirmed. Without it, the messages are only counted.
    count: Option<u64>,
}

/// The body of `api/act/publish`.
#[derive(Deserialize)]
struct PublishRequest {
    topic: String,
    value: Blob,
    #[serde(default)]
    retain: bool,
}

/// Carries out an action. `who` names the visitor and its address.
pub async fn act(
    app: &App,
    (visitor, who): (&Visitor, &str),
    name: &str,
    body: &[u8],
) -> Result<Value, Refused> {
    let entry = |what: String| AuditEntry::new(format!("{who} {what}"));
    match name {
        "retry" => {
            let request: Named = parse(body)?;
            let entry = entry(format!("retries the topic {:.256?}", request.topic));
            entry.close(commands::uplinks::retry(app, request).await)
        }
        "seen" => {
            let entry = entry("marks the dead letters as seen".to_owned());
            entry.close(commands::letters(app, LettersRequest { seen: true }).await)
        }
        "kick" => kick(app, parse(body)?, entry).await,
        "clear" => clear(app, visitor, parse(body)?, entry).await,
        "publish" => {
            let request: PublishRequest = parse(body)?;
            let how = if request.retain { " and retains" } else { "" };
            let entry = entry(format!(
                "publishes{how} a message on {:.256?}",
                request.topic
            ));
            entry.close(publish(app, visitor, request).await)
        }
        _ => Err(no_route(name)),
    }
}

/// The log line for an action. It is written on drop, so disconnecting cannot hide an action.
struct AuditEntry {
    what: String,
    outcome: String,
}

impl AuditEntry {
    fn new(what: String) -> AuditEntry {
        let outcome = "the browser left before the end".to_owned();
        AuditEntry { what, outcome }
    }

    fn close<T: serde::Serialize>(mut self, result: Result<T, Refused>) -> Result<Value, Refused> {
        self.outcome = match &result {
            Ok(_) => "done".to_owned(),
            Err(refused) => format!("refused, {:.256}", refused.1.error),
        };
        result.map(|answer| json!(answer))
    }
}

impl Drop for AuditEntry {
    fn drop(&mut self) {
        log::info!("dashboard: {}: {}", self.what, self.outcome);
    }
}

async fn kick(
    app: &App,
    request: Kick,
    entry: impl Fn(String) -> AuditEntry,
) -> Result<Value, Refused> {
    if request.only_count {
        return Ok(json!(clients::kick(app, request).await?));
    }
    let more = if request.forget {
        " and its session"
    } else {
        ""
    };
    let entry = entry(format!("kicks the client {:.256?}{more}", request.client));
    entry.close(clients::kick(app, request).await)
}

async fn clear(
    app: &App,
    visitor: &Visitor,
    ClearRequest { filter, count }: ClearRequest,
    entry: impl Fn(String) -> AuditEntry,
) -> Result<Value, Refused> {
    door::check_filter(&filter).map_err(Refused::bad_request)?;
    let may_write = |resource| visitor.allows(Action::Write, resource);
    let topics = filter.as_bytes();
    let is_allowed = may_write(Resource::Filter(topics)) && may_write(Resource::Records(topics));
    let found = match is_allowed {
        true => Ok(app.broker.retained(&filter, 0).await.total),
        false => Err(may_not_publish(visitor, &filter)),
    };
    let Some(count) = count else {
        return Ok(json!({ "count": found? }));
    };
    let entry = entry(format!(
        "clears {count} retained messages of {filter:.256?}"
    ));
    entry.close(match found {
        Ok(found) if found <= count => clients::clear_retained(app, ClearRetained { filter }).await,
        Ok(found) => {
            let text = format!("{found} retained messages match by now, not {count}");
            Err(Refused::conflict(text).fix("nothing was cleared: count them again"))
        }
        Err(refused) => Err(refused),
    })
}

async fn publish(app: &App, visitor: &Visitor, request: PublishRequest) -> Result<Value, Refused> {
    if !visitor.allows(Action::Write, Resource::Topic(request.topic.as_bytes())) {
        return Err(may_not_publish(visitor, &request.topic));
    }
    let message = Publish {
        topic: request.topic,
        mqtt: true,
        retain: request.retain,
        partition: None,
        key: None,
        headers: Vec::new(),
        value: request.value,
    };
    Ok(json!(commands::publish(app, message).await?))
}

fn may_not_publish(visitor: &Visitor, topics: &str) -> Refused {
    let text = format!("{visitor} may not publish to {topics:.256?}");
    let user = settings::shell_word(visitor.user().unwrap_or_default());
    Refused::new(StatusCode::FORBIDDEN, text)
        .fix("its rules are shown by: edge-broker user list")
        .fix(format!(
            "to add one: edge-broker user set {user} --add --publish FILTER"
        ))
}
