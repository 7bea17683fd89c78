//! Answers requests: health and status for everybody, commands on the socket only.
//!
//! Leaves the commands to `dispatch`, and HTTP itself to `http`.

use std::sync::Arc;

use hyper::body::Incoming;
use hyper::header::{ALLOW, CONNECTION, HOST, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};

use super::state::State;
use super::{dispatch, hosts};
use crate::App;
use crate::api::path;
use crate::http::{Body, Peer, Refused, full, json, respond};

/// Which door a request came through.
#[derive(Debug, Clone, Copy)]
pub enum Door {
    /// The Unix socket: whoever may open it may command.
    Socket,
    /// The TCP address, with the [`super::state::Rules::generation`] of its listener.
    Http(Peer, u64),
}

/// The methods of the paths that only read.
const READING: &str = "GET, HEAD";

/// Answers one request.
pub async fn handle(state: Arc<State>, door: Door, request: Request<Incoming>) -> Response<Body> {
    if let Err(Refused(status, refusal)) = admit(&state, door, &request) {
        let mut answer = json(status, &refusal);
        let close = HeaderValue::from_static("close");
        answer.headers_mut().insert(CONNECTION, close);
        return answer;
    }
    let answer = Box::pin(enter(&state, door, request)).await;
    answer.unwrap_or_else(|Refused(status, refusal)| {
        let mut answer = json(status, &refusal);
        if status == StatusCode::METHOD_NOT_ALLOWED {
            let allowed = HeaderValue::from_static(READING);
            answer.headers_mut().insert(ALLOW, allowed);
        }
        answer
    })
}

/// Checks that a request over TCP fits the settings as they are now.
fn admit(state: &State, door: Door, request: &Request<Incoming>) -> Result<(), Refused> {
    let Door::Http(peer, generation) = door else {
        return Ok(());
    };
    let rules = state.rules();
    if generation != rules.generation {
        let refused = Refused::unavailable("a reload has changed admin.http or its certificate");
        return Err(refused.fix("connect again"));
    }
    if rules.tls.is_some() && !peer.is_private() {
        let refused = Refused::bad_request("this port speaks TLS (admin.cert_file)");
        return Err(refused.fix("use https:// instead of http://"));
    }
    let host = request.headers().get(HOST);
    let host = host.and_then(|host| host.to_str().ok()).unwrap_or_default();
    hosts::check(request.uri().path(), host, &rules.settings.hosts)
}

/// Waits for the gateway to run. Not for `/health`: a watchdog must not end one that takes long to
/// open its log.
async fn enter(
    state: &State,
    door: Door,
    request: Request<Incoming>,
) -> Result<Response<Body>, Refused> {
    let (gate, name) = (&state.gate, request.uri().path());
    let app = match name {
        "/health" => gate.app(),
        _ => gate.wait().await,
    };
    match (app, name) {
        (Some(app), _) => route(app, door, request).await,
        (None, "/health") => Ok(lamp(Ok(()))),
        (None, "/ready") => Ok(lamp(Err(gate.why()))),
        (None, path::STATUS) => Ok(json(StatusCode::OK, &gate.report())),
        (None, _) => Err(Refused::unavailable(gate.why()).fix("ask again in a moment")),
    }
}

async fn route(
    app: &Arc<App>,
    door: Door,
    request: Request<Incoming>,
) -> Result<Response<Body>, Refused> {
    let (method, name) = (request.method().clone(), request.uri().path().to_owned());
    match (method, name.as_str()) {
        (Method::GET | Method::HEAD, "/health") => Ok(lamp(app.health())),
        (Method::GET | Method::HEAD, "/ready") => Ok(lamp(app.ready().await)),
        (Method::GET | Method::HEAD, "/metrics") => Ok(metrics(app).await),
        (Method::GET | Method::HEAD, path::STATUS) => Ok(json(StatusCode::OK, &app.report().await)),
        (_, "/health" | "/ready" | "/metrics" | path::STATUS) => Err(Refused::new(
            StatusCode::METHOD_NOT_ALLOWED,
            format!("this path only reads: {name}"),
        )
        .fix(format!("ask with {READING}"))),
        (method, _) => match door {
            Door::Socket if method == Method::POST => dispatch::command(app, &name, request).await,
            Door::Socket => Err(dispatch::unknown(&name)),
            Door::Http(..) => Err(Refused::not_found(format!("nothing here: {name}"))
                .fix("this address answers GET /health /ready /metrics /status")),
        },
    }
}

async fn metrics(app: &App) -> Response<Body> {
    const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    let body = crate::metrics::body(&app.report().await, app.kafka.metrics()).await;
    respond(StatusCode::OK, OPEN_METRICS, body)
}

/// `/health` and `/ready`: a word for people, a status for machines.
fn lamp(state: Result<(), String>) -> Response<Body> {
    let (status, text) = match state {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    };
    respond(status, "text/plain; charset=utf-8", full(text))
}
