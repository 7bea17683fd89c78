//! The read-only HTTP server of `fleet --listen`, which serves an HTML page, JSON and metrics.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use base::background;
use host::bind_failure::cannot_listen;
use host::failure::Failure;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};

use super::{Progress, Reader, Row, page::page};
use crate::http::{self, Body, Refused, full, respond};
use crate::server::hosts;
use crate::status::public;
use crate::{dashboard, metrics};

/// Starts listening for the rest of the program's life, and returns the bound addresses. `names`
/// are additional host names to accept in requests.
pub fn serve(reader: Reader, address: &str, names: &[String]) -> Result<Vec<SocketAddr>, Failure> {
    let listeners = door::bind("--listen", address);
    let listeners = listeners.map_err(|error| cannot_listen(&error, "--listen", 9884))?;
    let (shared, mut addresses) = (Arc::new((reader, names.to_vec())), Vec::new());
    for (address, listener) in listeners {
        let (shared, permits) = (shared.clone(), http::permits());
        let on_accept = move |stream, _| {
            let shared = shared.clone();
            http::serve(stream, &permits, move |request| {
                handle(shared.clone(), request)
            });
        };
        background::spawn(door::accept(listener, TcpListener::accept, on_accept)).detach();
        addresses.push(address);
    }
    Ok(addresses)
}

async fn handle(shared: Arc<(Reader, Vec<String>)>, request: Request<Incoming>) -> Response<Body> {
    let answered = answer(&shared.0, &shared.1, &request).await;
    let mut response =
        answered.unwrap_or_else(|Refused(status, refusal)| http::json(status, &refusal));
    dashboard::protect(response.headers_mut());
    response
}

/// The rows without any text that came from a server, because this port has no login.
fn public_rows(reader: &Reader) -> Vec<Row> {
    let mut rows = reader.rows();
    for alarm in rows.iter_mut().flat_map(|it| &mut it.record.alarm_texts) {
        if let Some(meaning) = public::replacement(&alarm.code, &alarm.message) {
            alarm.message = meaning;
            alarm.fix = "for the cause and the remedy: edge-broker fleet --show GATEWAY".to_owned();
        }
    }
    rows
}

async fn answer(
    reader: &Reader,
    names: &[String],
    request: &Request<Incoming>,
) -> Result<Response<Body>, Refused> {
    let (path, headers) = (request.uri().path(), request.headers());
    let host = headers.get("host").and_then(|it| it.to_str().ok());
    hosts::check(path, host.unwrap_or("localhost"), names)?;
    let progress = match reader.progress() {
        Progress::Failed(failure) => Progress::Failed(Failure {
            message: "central cannot be read; for the cause, run edge-broker fleet".to_owned(),
            ..failure
        }),
        progress => progress,
    };
    let ok_response = |kind, text: String| respond(StatusCode::OK, kind, full(text));
    let missing = || Refused::not_found("there are /, /fleet.json and /metrics");
    match (path, &progress) {
        ("/", _) => Ok(ok_response(
            "text/html; charset=utf-8",
            page(&public_rows(reader), &progress, reader.warning()),
        )),
        ("/style.css" | "/icon.svg", _) => dashboard::file(path, headers).await.ok_or_else(missing),
        // Old records would make every gateway look silent.
        (_, Progress::Failed(failure)) => Err(Refused::unavailable(&failure.message)),
        (_, Progress::Reading(_)) => Err(Refused::unavailable("the records are still being read")),
        ("/fleet.json", _) => http::ok(&public_rows(reader)),
        ("/metrics", _) => Ok(ok_response(
            metrics::CONTENT_TYPE,
            super::metrics::text(&reader.rows()),
        )),
        _ => Err(missing()),
    }
}
