//! Routes admin requests. Health and status are served on both listeners, the dashboard only over
//! TCP, and commands only on the Unix socket.
//!
//! Commands are handled by `dispatch`, logins by `dashboard`, and HTTP itself by `http`.
//!
//! No request over TCP changes a setting, so the configuration file remains the only source of
//! settings.

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::body::Incoming;
use hyper::header::{ALLOW, CONNECTION, HOST, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};

use super::state::State;
use super::{dispatch, hosts, redirect};
use crate::App;
use crate::api::{BODY_BYTES_MAX, Ticket, path};
use crate::dashboard::{self, Visit};
use crate::http::{Body, Peer, Refused, body, full, json, ok, parse, respond};
use crate::status::{paths, public};

/// The listener on which a request arrived.
#[derive(Debug, Clone, Copy)]
pub enum Door {
    /// The Unix socket. Anyone who can open it may run every command.
    Socket,
    /// The TCP address, with the `generation` that the settings had when the connection was
    /// accepted.
    Http(Peer, u64),
}

impl Door {
    /// Whether the request comes from this machine, which may see paths without a login.
    fn is_local(self) -> bool {
        !matches!(self, Door::Http(peer, _) if !peer.address.is_loopback())
    }
}

/// The methods allowed on read-only paths.
const READ_METHODS: &str = "GET, HEAD";

/// Answers one request.
pub async fn handle(state: Arc<State>, door: Door, request: Request<Incoming>) -> Response<Body> {
    let admitted = admit(&state, door, &request);
    let closes = admitted.is_err();
    let answer = match admitted {
        Ok(()) if lacks_tls(&state, door) => {
            let port = base::lock(&state.addresses)
                .first()
                .map_or(0, SocketAddr::port);
            Ok(redirect::to_https(&request, host_of(&request), port))
        }
        Ok(()) => Box::pin(route_when_ready(&state, door, request)).await,
        Err(refused) => Err(refused),
    };
    let mut answer = answer.unwrap_or_else(|Refused(status, refusal)| json(status, &refusal));
    let is_wrong_method = answer.status() == StatusCode::METHOD_NOT_ALLOWED;
    let headers = answer.headers_mut();
    headers.extend(is_wrong_method.then_some((ALLOW, HeaderValue::from_static(READ_METHODS))));
    headers.extend(closes.then_some((CONNECTION, HeaderValue::from_static("close"))));
    if matches!(door, Door::Http(..)) {
        dashboard::protect(headers);
    }
    answer
}

/// Checks a request over TCP against the current listener settings and the allowed host names.
fn admit(state: &State, door: Door, request: &Request<Incoming>) -> Result<(), Refused> {
    let Door::Http(_, generation) = door else {
        return Ok(());
    };
    let active = state.active.get();
    if generation != active.generation {
        let refused = Refused::unavailable("a reload has changed admin.http or its certificate");
        return Err(refused.fix("connect again"));
    }
    let host = host_of(request);
    match &active.tls {
        Some(tls) if hosts::is_certified(host, tls) => Ok(()),
        _ => hosts::check(request.uri().path(), host, &active.settings.hosts),
    }
}

/// Whether another machine speaks plain HTTP although the port has a certificate.
fn lacks_tls(state: &State, door: Door) -> bool {
    matches!(door, Door::Http(peer, _) if !peer.is_private()) && state.active.get().tls.is_some()
}

fn host_of(request: &Request<Incoming>) -> &str {
    let host = request.headers().get(HOST);
    host.and_then(|host| host.to_str().ok()).unwrap_or_default()
}

/// Routes a request, waiting briefly if the gateway is still starting. `/health` does not wait, so
/// that a watchdog does not kill a gateway that is slow to open its log.
async fn route_when_ready(
    state: &State,
    door: Door,
    request: Request<Incoming>,
) -> Result<Response<Body>, Refused> {
    let (gate, name) = (&state.gate, request.uri().path().to_owned());
    if let Door::Http(peer, _) = door {
        if let Some(route) = name.strip_prefix("/api/") {
            let visit = visit(state, peer, &request);
            return state.dashboard.answer(&visit, route, request).await;
        }
        if let Some(file) = dashboard::file(&name, request.headers()).await {
            return check_read_method(request.method(), &name).map(|()| file);
        }
    }
    let app = match name.as_str() {
        "/health" => gate.app(),
        _ => gate.wait().await,
    };
    match (app, name.as_str()) {
        (Some(app), name) => route(state, app, (door, name), request).await,
        (None, "/health") => Ok(probe_response(Ok(()))),
        (None, "/ready") => Ok(probe_response(Err(gate.why()))),
        (None, path::STATUS) if door.is_local() => ok(&gate.report()),
        (None, path::STATUS) => ok(&paths::hide(gate.report(), None)),
        (None, _) => Err(Refused::unavailable(gate.why()).fix("ask again in a moment")),
    }
}

fn visit(state: &State, peer: Peer, request: &Request<Incoming>) -> Visit {
    let (active, app) = (state.active.get(), state.gate.app().cloned());
    Visit {
        app: app.ok_or_else(|| Box::new(state.gate.report())),
        peer,
        targets_localhost: hosts::is_loopback(host_of(request)),
        allows_actions: active.settings.actions,
        tls: active.tls.clone(),
    }
}

async fn route(
    state: &State,
    app: &Arc<App>,
    (door, name): (Door, &str),
    request: Request<Incoming>,
) -> Result<Response<Body>, Refused> {
    if matches!(name, "/health" | "/ready" | "/metrics" | path::STATUS) {
        check_read_method(request.method(), name)?;
    }
    let board = &state.dashboard;
    let probe = |outcome: Result<(), String>| match outcome {
        Err(why) if !door.is_local() => {
            probe_response(Err(paths::hide_in_reason(why, &app.facts.data)))
        }
        outcome => probe_response(outcome),
    };
    match (door, name) {
        (_, "/health") => Ok(probe(health(app).await)),
        (_, "/ready") => Ok(probe(app.ready(asks_caught_up(&request)).await)),
        (_, "/metrics") => Ok(metrics(app).await),
        (Door::Socket, path::STATUS) => ok(&board.explained(app.report().await)),
        (_, path::STATUS) => {
            let mut report = public::report(app.report().await);
            if !door.is_local() {
                report = paths::hide(report, Some(&app.facts.data));
            }
            if dashboard::has_secrets(app) {
                ok(&dashboard::without_secrets(app, serde_json::json!(report)))
            } else {
                ok(&report)
            }
        }
        (Door::Http(..), _) => Err(Refused::not_found(format!("nothing here: {name}"))
            .fix("this address answers GET / /health /ready /metrics /status")),
        _ if request.method() != Method::POST => Err(dispatch::unknown(name)),
        (_, path::TICKET) => ok(&ticket(state)?),
        (_, path::HISTORY) => ok(&board.whole_history()),
        (_, path::EARLIER_HISTORY) => {
            board.set_earlier(parse(&body(request, BODY_BYTES_MAX).await?)?);
            ok(&())
        }
        (_, path::LOG) => ok(&host::logger::recent()),
        (_, path::SETTINGS) => ok(&board.settings()),
        (_, path::DOCTOR) => {
            let options = parse(&body(request, BODY_BYTES_MAX).await?)?;
            ok(&board.doctor(app, options).await)
        }
        _ => dispatch::command(app, name, request).await,
    }
}

/// Whether a request is for `/ready?caught_up`.
fn asks_caught_up(request: &Request<Incoming>) -> bool {
    let query = request.uri().query().unwrap_or_default();
    query.split('&').any(|word| word == "caught_up")
}

fn check_read_method(method: &Method, name: &str) -> Result<(), Refused> {
    if matches!(*method, Method::GET | Method::HEAD) {
        return Ok(());
    }
    let text = format!("this path only reads: {name}");
    Err(Refused::new(StatusCode::METHOD_NOT_ALLOWED, text).fix(format!("ask with {READ_METHODS}")))
}

fn ticket(state: &State) -> Result<Ticket, Refused> {
    let active = state.active.get();
    let address = base::lock(&state.addresses).first().copied();
    let address = address.ok_or_else(|| {
        Refused::conflict("the dashboard is off, because admin.http is empty")
            .fix("set admin.http = \"localhost:9883\", then: edge-broker reload")
    })?;
    Ok(Ticket {
        address: address.to_string(),
        tls: active.tls.is_some(),
        actions: active.settings.actions,
        ..state.dashboard.ticket()?
    })
}

async fn metrics(app: &App) -> Response<Body> {
    let body = crate::metrics::body(&app.report().await, app.kafka.metrics()).await;
    respond(StatusCode::OK, crate::metrics::CONTENT_TYPE, body)
}

/// Checks liveness. It first runs a task on the doors' thread, so it does not return while that
/// thread hangs.
async fn health(app: &App) -> Result<(), String> {
    base::spawn(async {}).await;
    app.health()
}

/// The response for `/health` and `/ready`: status 200 with `ok`, or status 503 with the reason.
fn probe_response(state: Result<(), String>) -> Response<Body> {
    let (status, text) = match state {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    };
    respond(status, "text/plain; charset=utf-8", full(text))
}
