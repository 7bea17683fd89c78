//! Dispatches each command path of the admin socket to its handler.

use std::sync::Arc;

use base::background;
use edge_site::ReadError;
use history::{Answer, Question};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use smol::stream::{self, Stream, StreamExt};

use crate::App;
use crate::api::{BODY_BYTES_MAX, ByName, JoinSite, MESSAGE_BODY_BYTES_MAX, RemoveFromSite, path};
use crate::check::{CheckRequest, Checked, CheckedSite, choose};
use crate::commands::{self, clients, devices, import, resend, users};
use crate::http::{Body, Refused, body, ok, parse, respond, streamed};
use crate::messages::{self, export::ExportRequest};
use crate::tail::{Query, Tail, TailError};
use crate::verify::{Verifier, VerifyRequest};

const JSON_LINES: &str = "application/x-ndjson";

/// Carries out one command.
pub async fn command(
    app: &Arc<App>,
    name: &str,
    request: Request<Incoming>,
) -> Result<Response<Body>, Refused> {
    let bytes_max = match name {
        path::IMPORT | path::PUBLISH | path::TAKE_OVER => MESSAGE_BODY_BYTES_MAX,
        _ => BODY_BYTES_MAX,
    };
    let body = body(request, bytes_max).await?;
    match name {
        path::ADD_DEVICE => ok(&devices::add(app, parse(&body)?).await?),
        path::DEVICES => ok(&devices::list(app).await?),
        path::REVOKE => ok(&devices::revoke(app, parse(&body)?).await?),
        path::ADD_USER => ok(&users::add(app, parse(&body)?).await?),
        path::USERS => ok(&users::list(app).await?),
        path::SET_USER => ok(&users::set(app, parse(&body)?).await?),
        path::PASSWORD => ok(&users::password(app, parse(&body)?).await?),
        path::REMOVE_USER => ok(&users::remove(app, parse(&body)?).await?),
        path::LAST_REMOVAL => ok(&users::last_removal(app, &parse::<ByName>(&body)?.name).await?),
        path::GUESTS => ok(&clients::guests(app).await),
        path::GROUPS => ok(&users::groups(app).await?),
        path::SET_GROUP => ok(&users::set_group(app, parse(&body)?).await?),
        path::REMOVE_GROUP => ok(&users::remove_group(app, parse(&body)?).await?),
        path::CLIENTS => ok(&clients::clients(app, parse(&body)?).await),
        path::ALL_CLIENTS => ok(&clients::all(app, parse(&body)?).await),
        path::GONE => ok(&clients::gone(app, &parse(&body)?)),
        path::SESSIONS => ok(&clients::sessions(app, parse(&body)?).await),
        path::SUBSCRIPTIONS => ok(&clients::subscriptions(app, parse(&body)?).await),
        path::RETAINED => ok(&clients::retained(app, parse(&body)?).await?),
        path::CLEAR_RETAINED => ok(&clients::clear_retained(app, parse(&body)?).await?),
        path::KICK => ok(&clients::kick(app, parse(&body)?).await?),
        path::TAKE_OVER => ok(&import::take_over(app, parse(&body)?).await?),
        path::TOPICS => ok(&commands::topics(app).await),
        path::CREATE => ok(&commands::create(app, parse(&body)?).await?),
        path::DESCRIBE => ok(&commands::describe(app, &parse(&body)?).await?),
        path::SET => ok(&commands::set(app, parse(&body)?).await?),
        path::DELETE => ok(&commands::delete(app, parse(&body)?).await?),
        path::PUBLISH => ok(&commands::publish(app, parse(&body)?).await?),
        path::RETRY => ok(&commands::uplinks::retry(app, parse(&body)?).await?),
        path::FORGET_UPLINK => ok(&commands::uplinks::forget(app, parse(&body)?).await?),
        path::FLUSH => Ok(json_lines(
            commands::uplinks::flush(app, parse(&body)?).await?,
        )),
        path::SKIP => Ok(json_lines(
            commands::uplinks::skip(app, parse(&body)?).await?,
        )),
        path::RESEND => Ok(json_lines(resend::resend(app, parse(&body)?).await?)),
        path::FORGET_ABANDONED => ok(&resend::forget_abandoned(app, parse(&body)?).await?),
        path::FORGET_RULE => ok(&commands::uplinks::forget_rule(app, parse(&body)?).await?),
        path::TRY_RULE => Ok(json_lines(crate::rule_trial::lines(app, &parse(&body)?)?)),
        path::LETTERS => ok(&commands::letters(app, parse(&body)?).await?),
        path::CHECK => ok(&check(app, parse(&body)?).await?),
        path::VERIFY => verify(app, parse(&body)?),
        backup::BackupRequest::PATH => commands::backup::backup(app, parse(&body)?),
        path::INVITE => ok(&app.membership.invite(&parse(&body)?).await?),
        path::PREVIEW_JOIN => ok(&commands::join::preview(app, &parse(&body)?).await?),
        path::JOIN => Ok(join(app, parse(&body)?)),
        path::REMOVE_GATEWAY => ok(&remove_gateway(app, parse(&body)?).await?),
        path::PROMOTE => ok(&app.membership.promote().await?),
        path::RELOAD => ok(&app.reload(parse(&body)?).await?),
        path::TAIL => tail(app, parse(&body)?).await,
        path::LAST => last(app, parse(&body)?).await,
        path::EXPORT => export(app, parse(&body)?).await,
        path::PREPARE_IMPORT => ok(&messages::import::prepare(app, parse(&body)?).await?),
        path::IMPORT => ok(&messages::import::store(&app.site, body).await?),
        path::WATCH => Ok(watch(app, parse(&body)?)),
        _ => Err(unknown(name)),
    }
}

/// The error for an unknown command path.
pub fn unknown(name: &str) -> Refused {
    Refused::not_found(format!("nothing here: {name}"))
        .fix("the command and the gateway may be of different versions")
}

async fn remove_gateway(app: &App, request: RemoveFromSite) -> Result<RemoveFromSite, Refused> {
    app.membership.remove(&request.name).await?;
    Ok(request)
}

/// Checks the uplinks that this gateway runs.
async fn check(app: &App, request: CheckRequest) -> Result<Vec<Checked>, Refused> {
    let mut site = CheckedSite::of(&app.site);
    site.set_packet_bytes_max(app.broker.packet_bytes_max());
    site.has_central_referee = app.membership.has_central_referee();
    let mut checked = Vec::new();
    for uplink in choose(&app.uplinks.configs(), request.name.as_deref())? {
        checked.push(crate::check::check(&uplink, &site).await);
    }
    Ok(checked)
}

/// Streams a verification's progress, and then its result. It is cancelled if the client
/// disconnects.
fn verify(app: &App, request: VerifyRequest) -> Result<Response<Body>, Refused> {
    let lines = Verifier::new(&app.site, &app.uplinks.configs(), request)?.lines()?;
    Ok(json_lines(lines))
}

fn json_lines(lines: impl Stream<Item = impl serde::Serialize> + Send + 'static) -> Response<Body> {
    let lines = lines.map(|line| serde_json::to_string(&line).unwrap_or_default() + "\n");
    respond(StatusCode::OK, JSON_LINES, streamed(lines))
}

/// Joins a site, and streams one line per step. The join continues if the client disconnects.
fn join(app: &App, request: JoinSite) -> Response<Body> {
    let (sender, steps) = smol::channel::bounded(8);
    background::spawn(app.membership.clone().join(request, sender)).detach();
    json_lines(steps)
}

async fn export(app: &App, query: ExportRequest) -> Result<Response<Body>, Refused> {
    let chunks = messages::export::chunks(app.broker.history().clone(), query).await?;
    Ok(respond(StatusCode::OK, JSON_LINES, streamed(chunks)))
}

async fn last(app: &App, filter: ByName) -> Result<Response<Body>, Refused> {
    door::check_filter(&filter.name).map_err(Refused::bad_request)?;
    let question = Question::for_all_last_values(filter.name);
    let answer = Answer::open(app.broker.history(), question, Arc::new(|_| true)).await;
    let chunks = stream::unfold(
        answer.map_err(Refused::unavailable)?,
        |mut answer| async move { Some((answer.next_chunk().await.ok()??, answer)) },
    );
    Ok(respond(StatusCode::OK, JSON_LINES, streamed(chunks)))
}

/// Streams a device's frames, one per line.
fn watch(app: &App, device: ByName) -> Response<Body> {
    let lines = app.devices.watch(device.name).map(|line| line + "\n");
    respond(StatusCode::OK, "text/plain; charset=utf-8", streamed(lines))
}

/// Streams lines as they are read. The next read starts when the socket has taken the last one.
async fn tail(app: &Arc<App>, query: Query) -> Result<Response<Body>, Refused> {
    commands::check_not_secret(query.topic.as_deref())?;
    let tail = Tail::open(app.broker.history().clone(), query)
        .await
        .map_err(|error| match error {
            TailError::UnknownTopic(name) => commands::no_topic_to_read(&app.site, "tail", &name),
            TailError::UnknownPartition(number) => {
                Refused::not_found(format!("no such partition: {number}"))
            }
            TailError::Filter(reason) => Refused::bad_request(reason),
            TailError::Read(error) => refuse_read(&error),
        })?;
    let chunks = stream::unfold(tail, |mut tail| async move {
        Some((tail.next_chunk().await?, tail))
    });
    Ok(respond(StatusCode::OK, JSON_LINES, streamed(chunks)))
}

/// Converts a read error into a response. A damaged store repairs itself within seconds, so the
/// details of the damage are only logged.
fn refuse_read(error: &ReadError) -> Refused {
    match error {
        ReadError::Storage(reason) => {
            log::warn!("edge-broker tail finds no message to begin with: {reason}");
            Refused::unavailable("no message found to begin with: the log is damaged there")
                .fix("the gateway repairs it within seconds: try again, or use --from-beginning")
                .fix("to see which messages were lost: edge-broker status")
        }
        other => Refused::unavailable(other),
    }
}
