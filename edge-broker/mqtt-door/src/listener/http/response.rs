//! Builds HTTP responses, and maps MQTT reason codes to status codes. Does no I/O.

use std::fmt::Display;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;

use crate::codec::packet::{Reason, Violation};

/// HTTP has no dates after the year 9999.
const DATE_MS_MAX: i64 = 253_402_300_799_000;

pub(super) struct Response {
    pub(super) status: u16,
    pub(super) body: Bytes,
    pub(super) modified_ms: Option<i64>,
    /// The origin of the web page that may read the response.
    pub(super) origin: Option<String>,
}

impl Response {
    pub(super) fn text(status: u16, text: &dyn Display) -> Response {
        Response {
            status,
            body: format!("{text}\n").into(),
            modified_ms: None,
            origin: None,
        }
    }

    pub(super) fn for_origin(self, origin: &Option<String>) -> Response {
        let origin = origin.clone();
        Response { origin, ..self }
    }

    pub(super) fn refusal(reason: Reason, text: &dyn Display) -> Response {
        let status = match reason {
            Reason::MALFORMED | Reason::PROTOCOL_ERROR | Reason::TOPIC_NAME_INVALID => 400,
            Reason::BAD_LOGIN => 401,
            Reason::NOT_AUTHORIZED => 403,
            Reason::PACKET_TOO_LARGE => 413,
            _ => 503,
        };
        Response::text(status, text)
    }

    pub(super) fn head(&self) -> String {
        // The publisher's own content type could make a browser run scripts.
        let content_type = match str::from_utf8(&self.body) {
            Ok(_) => "text/plain; charset=utf-8",
            Err(_) => "application/octet-stream",
        };
        let length = format!("Content-Length: {}\r\n", self.body.len());
        self.head_with(content_type, &length)
    }

    /// The head for a body of this type. `framing` has the header that says where the body ends.
    pub(super) fn head_with(&self, content_type: &str, framing: &str) -> String {
        let status = self.status;
        let phrase = match status {
            200 => "OK",
            400 => "Bad Request",
            401 => "Unauthorized\r\nWWW-Authenticate: Basic realm=\"edge-broker\"",
            403 => "Forbidden",
            404 => "Not Found",
            405 => "Method Not Allowed\r\nAllow: GET, POST",
            411 => "Length Required",
            413 => "Content Too Large",
            _ => "Service Unavailable",
        };
        let sharing = self.origin.as_ref().map_or_default(|origin| {
            format!(
                "Access-Control-Allow-Origin: {origin}\r\nVary: Origin\r\n\
                 Access-Control-Allow-Headers: Authorization\r\nAccess-Control-Max-Age: 600\r\n"
            )
        });
        let modified = self.modified_ms.map_or_default(|ms| {
            let time = UNIX_EPOCH + Duration::from_millis(ms.clamp(0, DATE_MS_MAX) as u64);
            format!("Last-Modified: {}\r\n", httpdate::fmt_http_date(time))
        });
        format!(
            "HTTP/1.1 {status} {phrase}\r\nConnection: close\r\nCache-Control: no-store\r\n\
             X-Content-Type-Options: nosniff\r\nContent-Type: {content_type}\r\n\
             {framing}{sharing}{modified}\r\n"
        )
    }
}

impl From<Violation> for Response {
    fn from(violation: Violation) -> Response {
        Response::refusal(violation.reason, &violation)
    }
}
