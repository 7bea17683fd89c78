//! Serves the dashboard's static files, and adds security headers and compression to responses.

use std::io::Write;
use std::sync::OnceLock;

use base::background;
use bytes::Bytes;
use flate2::write::GzEncoder;
use flate2::{Compression, Crc};
use hyper::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, ETAG, HeaderMap, HeaderValue, IF_NONE_MATCH,
    VARY,
};
use hyper::{Response, StatusCode};
use serde_json::Value;

use crate::http::{Body, full, respond};

macro_rules! files {
    ($($name:literal)*) => {
        &[$(($name, include_bytes!(concat!("../../page/", $name)))),*]
    };
}

static FILES: &[(&str, &[u8])] = files!(
    "index.html" "icon.svg" "style.css"
    "app.js" "api.js" "dom.js" "format.js" "parts.js" "chart.js" "list.js" "payload.js"
    "overview.js" "clients.js" "topics.js" "messages.js" "series.js" "gateway.js"
    "tree.js" "opened.js" "dialogs.js" "present.js" "table.js" "connect.js" "watch.js"
    "retained.js" "rules.js"
    "uplot/uPlot.iife.min.js" "uplot/uPlot.min.css"
);

/// The ETag and gzip form of each file in `FILES`, computed at the first request.
static PACKED: OnceLock<Vec<Packed>> = OnceLock::new();

struct Packed {
    etag: String,
    gzip: Option<Bytes>,
}

/// Shorter responses are not compressed, because they fit into one packet anyway.
const COMPRESSED_BYTES_MIN: usize = 1200;

/// The Content Security Policy. The page needs no inline script or style, and never parses text as
/// HTML.
const POLICY: &str = "default-src 'self'; frame-ancestors 'self'; base-uri 'none'; \
                      form-action 'none'; object-src 'none'; require-trusted-types-for 'script'";

/// Adds the security headers that every response over TCP carries.
pub fn protect(headers: &mut HeaderMap) {
    for (name, value) in [
        ("content-security-policy", POLICY),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
        ("cross-origin-resource-policy", "same-origin"),
        ("cache-control", "no-store"),
    ] {
        let value = HeaderValue::from_static(value);
        headers.entry(name).or_insert(value);
    }
}

/// Serves a static file. Returns `None` if `path` does not name one.
pub async fn file(path: &str, request_headers: &HeaderMap) -> Option<Response<Body>> {
    let name = path.strip_prefix('/')?;
    let name = if name.is_empty() { "index.html" } else { name };
    let position = FILES.iter().position(|(known, _)| *known == name)?;
    let packed = &background::unblock(|| PACKED.get_or_init(pack)).await[position];
    let known = request_headers
        .get(IF_NONE_MATCH)
        .and_then(|it| it.to_str().ok());
    let gzip = packed.gzip.clone();
    let gzip = gzip.filter(|_| accepts_gzip(request_headers.get(ACCEPT_ENCODING)));
    let mut answer = match known.is_some_and(|known| known.contains(&packed.etag[2..])) {
        true => respond(StatusCode::NOT_MODIFIED, mime_type(name), full("")),
        false => encoded(mime_type(name), gzip, Bytes::from_static(FILES[position].1)),
    };
    let headers = answer.headers_mut();
    headers.insert(ETAG, HeaderValue::from_str(&packed.etag).ok()?);
    // The browser must revalidate each time, so that it never runs an old script against an updated
    // gateway.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
    Some(answer)
}

/// Builds a JSON response for `api/…`, compressed if that is worthwhile.
pub fn json(answer: &Value, encodings: Option<&HeaderValue>) -> Response<Body> {
    let plain = Bytes::from(answer.to_string());
    let is_worth_it = plain.len() >= COMPRESSED_BYTES_MIN && accepts_gzip(encodings);
    let gzip = is_worth_it.then(|| compress(&plain, Compression::default()));
    encoded("application/json", gzip.flatten(), plain)
}

fn encoded(mime: &'static str, gzip: Option<Bytes>, plain: Bytes) -> Response<Body> {
    let encoding = gzip.is_some().then(|| HeaderValue::from_static("gzip"));
    let mut answer = respond(StatusCode::OK, mime, full(gzip.unwrap_or(plain)));
    let header = encoding.map(|encoding| (CONTENT_ENCODING, encoding));
    answer.headers_mut().extend(header);
    answer
}

fn pack() -> Vec<Packed> {
    let pack_one = |(_, bytes): &(&str, &[u8])| {
        let mut checksum = Crc::new();
        checksum.update(bytes);
        Packed {
            etag: format!("W/\"{:x}-{:x}\"", bytes.len(), checksum.sum()),
            gzip: compress(bytes, Compression::best()),
        }
    };
    FILES.iter().map(pack_one).collect()
}

fn compress(bytes: &[u8], level: Compression) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), level);
    encoder.write_all(bytes).ok()?;
    encoder.finish().ok().map(Bytes::from)
}

fn accepts_gzip(encodings: Option<&HeaderValue>) -> bool {
    let listed = encodings.and_then(|it| it.to_str().ok());
    listed.unwrap_or_default().split(',').any(|encoding| {
        let (name, weight) = encoding.split_once(';').unwrap_or((encoding, ""));
        let weight = weight.trim().strip_prefix("q=");
        name.trim() == "gzip" && weight.is_none_or(|weight| weight.parse() != Ok(0.0))
    })
}

fn mime_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}
