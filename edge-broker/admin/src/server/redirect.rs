//! The answer to another machine that speaks plain HTTP to a port with a certificate. Pure.

use hyper::header::{CONNECTION, HeaderValue, LOCATION};
use hyper::http::uri::Authority;
use hyper::{Method, Request, Response, StatusCode};

use crate::http::{Body, Refused, json};

/// `curl --fail` and load balancers take a redirect for success, so these paths get none.
const HEALTH_CHECKS: [&str; 2] = ["/health", "/ready"];

/// Redirects a request that only reads, and refuses any other: its sender has to learn that the
/// body was not encrypted. The redirect is temporary, because a reload can turn TLS off.
pub fn to_https<B>(request: &Request<B>, host: &str) -> Response<Body> {
    let refused = Refused::bad_request("this port speaks TLS (admin.cert_file)");
    let Refused(status, refusal) = refused.fix("use https:// instead of http://");
    let mut answer = json(status, &refusal);
    answer
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));
    if let Some(location) = location(request, host) {
        *answer.status_mut() = StatusCode::TEMPORARY_REDIRECT;
        answer.headers_mut().insert(LOCATION, location);
    }
    answer
}

fn location<B>(request: &Request<B>, host: &str) -> Option<HeaderValue> {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let target = request.uri().path_and_query()?;
    if !reads || HEALTH_CHECKS.contains(&target.path()) {
        return None;
    }
    // One port serves both schemes, and only the client knows its number behind a port forward.
    let authority: Authority = host.parse().ok()?;
    let (name, port) = (authority.host(), authority.port_u16().unwrap_or(80));
    format!("https://{name}:{port}{target}").parse().ok()
}
