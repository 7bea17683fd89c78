//! Redirects or refuses plain HTTP requests from other machines when the port has a certificate.

use hyper::header::{CONNECTION, HeaderValue, LOCATION};
use hyper::http::uri::Authority;
use hyper::{Method, Request, Response, StatusCode};

use crate::http::{Body, Refused, json};

/// These paths are not redirected, because `curl --fail` and load balancers treat a redirect as
/// success.
const HEALTH_CHECKS: [&str; 2] = ["/health", "/ready"];

/// Redirects GET and HEAD requests. Others are refused, so that the sender notices that the body
/// was not encrypted. The redirect is temporary, because a reload can turn TLS off.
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
    // One port serves both schemes. Its number is taken from `Host`, because with port forwarding
    // only the client knows it.
    let authority: Authority = host.parse().ok()?;
    let (name, port) = (authority.host(), authority.port_u16().unwrap_or(80));
    format!("https://{name}:{port}{target}").parse().ok()
}
