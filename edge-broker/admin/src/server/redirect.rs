//! Redirects or refuses plain HTTP requests from other machines when the port has a certificate.

use hyper::header::{CONNECTION, HeaderValue, LOCATION};
use hyper::http::uri::Authority;
use hyper::{Method, Request, Response, StatusCode, Version};

use crate::http::{Body, Refused, json};

/// These paths are not redirected, because `curl --fail` and load balancers treat a redirect as
/// success.
const HEALTH_CHECKS: [&str; 2] = ["/health", "/ready"];

/// The headers by which a reverse proxy shows itself.
const PROXY_HEADERS: [&str; 4] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-proto",
    "x-real-ip",
];

/// Redirects GET and HEAD requests. Others are refused, so that the sender notices that the body
/// was not encrypted. The redirect is temporary, because a reload can turn TLS off.
pub fn to_https<B>(request: &Request<B>, host: &str, own_port: u16) -> Response<Body> {
    let refused = Refused::bad_request("this port speaks TLS (admin.cert_file)");
    let Refused(status, refusal) = refused
        .fix("use https:// instead of http://, and name the port")
        .fix("a reverse proxy has to do so, too; in nginx: proxy_pass https://…");
    let mut answer = json(status, &refusal);
    answer
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));
    if let Some(location) = location(request, host, own_port) {
        *answer.status_mut() = StatusCode::TEMPORARY_REDIRECT;
        answer.headers_mut().insert(LOCATION, location);
    }
    answer
}

fn location<B>(request: &Request<B>, host: &str, own_port: u16) -> Option<HeaderValue> {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let target = request.uri().path_and_query()?;
    if !reads || HEALTH_CHECKS.contains(&target.path()) || is_from_proxy(request) {
        return None;
    }
    // One port serves both schemes. Its number is taken from `Host`, because with port forwarding
    // only the client knows it. A `Host` without a number may also stand for a proxy's port 443.
    let authority: Authority = host.parse().ok()?;
    let name = authority.host();
    let port = authority.port_u16().or((own_port == 80).then_some(80))?;
    format!("https://{name}:{port}{target}").parse().ok()
}

/// Whether a reverse proxy seems to have sent the request. A redirect would then reach the browser,
/// although it is the proxy that has to change. No browser speaks HTTP/1.0, but nginx may.
fn is_from_proxy<B>(request: &Request<B>) -> bool {
    let has = |name: &&str| request.headers().contains_key(*name);
    request.version() == Version::HTTP_10 || PROXY_HEADERS.iter().any(has)
}
