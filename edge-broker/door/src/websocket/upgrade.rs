//! Validates and answers the HTTP request that opens a WebSocket (RFC 6455 §4.2). This module does
//! no I/O.

use core::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use httparse::{EMPTY_HEADER, Header, ParserConfig};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

/// The response to a valid upgrade request.
pub(super) struct Accepted {
    pub response: String,
    /// Whether the request comes through a proxy or from a remote web page. Such a client does not
    /// count as local, even if its address is.
    pub is_for_others: bool,
}

const PLAIN: &str = "this is MQTT without a WebSocket, and the port speaks WebSocket: connect with \
                     ws:// instead of mqtt://, or use a listener without websocket = true";
const TLS: &str = "this is TLS, and the port speaks WebSocket without it: connect with ws:// \
                   instead of wss://, or set cert_file and key_file";
const NO_REQUEST: &str = "the port speaks WebSocket, and this is something else";
const NO_WEBSOCKET: &str = "this is HTTP, and the port speaks MQTT over WebSocket: connect with an \
                            MQTT client; status and metrics are at the address admin.http";
const VERSION: &str = "the client speaks another version of WebSocket than 13";
const KEY: &str = "the request for a WebSocket has no good Sec-WebSocket-Key";
const PROTOCOL: &str = "the client of the WebSocket does not offer the subprotocol mqtt: set it in \
                        the client";

/// Returns the error message for a connection whose first byte does not start an HTTP request.
pub(super) fn non_http_message(first: u8) -> Option<&'static str> {
    match first {
        b'A'..=b'Z' => None,
        0x10 => Some(PLAIN),
        0x16 => Some(TLS),
        _ => Some(NO_REQUEST),
    }
}

/// The answer to a bad request.
#[derive(Debug)]
pub(super) struct Rejection {
    /// The HTTP response for the client.
    pub response: String,
    /// The mistake and its remedy, for the log.
    pub reason: &'static str,
}

/// Answers the complete head of an upgrade request.
pub(super) fn answer(request: &str) -> Result<Accepted, Rejection> {
    let head = normalize(request);
    let mut headers = vec![EMPTY_HEADER; head.lines().count()];
    let mut parsed = httparse::Request::new(&mut headers);
    let result = ParserConfig::default()
        .ignore_invalid_headers_in_requests(true)
        .parse_request(&mut parsed, head.as_bytes());
    let is_get = request.starts_with("GET ") && result.is_ok_and(|status| status.is_complete());
    let request = Request(if is_get { parsed.headers } else { &[] });
    let key = request.key();
    let key = key.map_err(|(status, reason)| Rejection {
        response: refusal(status, reason),
        reason,
    })?;
    let protocol = request.protocol();
    let protocol = protocol.map(|name| format!("Sec-WebSocket-Protocol: {name}\r\n"));
    let protocol = protocol.unwrap_or_default();
    Ok(Accepted {
        response: format!(
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Accept: {}\r\n{protocol}\r\n",
            accept_key(key)
        ),
        is_for_others: request.is_for_others(),
    })
}

/// Replaces the request line, because some clients send an empty path. Also replaces control
/// characters, because httparse would skip their header, which may be the one that reveals a proxy.
fn normalize(request: &str) -> String {
    let lines = request.split("\r\n").skip(1);
    let lines = lines.map(|line| line.replace(char::is_whitespace, " "));
    let lines = lines.map(|line| line.replace(char::is_control, "?") + "\r\n");
    format!("GET / HTTP/1.1\r\n{}", lines.collect::<String>())
}

/// Builds an HTTP error response that is readable in a browser.
pub(crate) fn refusal(status: &str, what: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
         Connection: close\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n\r\n{what}\n",
        what.len() + 1
    )
}

/// Computes the `Sec-WebSocket-Accept` value for a key (§4.2.2).
pub(super) fn accept_key(key: &str) -> String {
    let text = format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11");
    BASE64.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes()))
}

/// The headers of a GET request. Any other request has none here.
struct Request<'r>(&'r [Header<'r>]);

impl<'r> Request<'r> {
    /// Validates the request and returns its key, or else the HTTP status and the reason for
    /// refusing it.
    fn key(&self) -> Result<&'r str, (&'static str, &'static str)> {
        const UPGRADE: &str = "426 Upgrade Required";
        const BAD: &str = "400 Bad Request";
        if !(self.has("Upgrade", "websocket") && self.has("Connection", "upgrade")) {
            return Err((UPGRADE, NO_WEBSOCKET));
        }
        if !self.has("Sec-WebSocket-Version", "13") {
            return Err((UPGRADE, VERSION));
        }
        if self.offers_protocols() && self.protocol().is_none() {
            return Err((BAD, PROTOCOL));
        }
        let key = self.values("Sec-WebSocket-Key").next().unwrap_or_default();
        match BASE64.decode(key) {
            Ok(bytes) if bytes.len() == 16 => Ok(key),
            _ => Err((BAD, KEY)),
        }
    }

    /// The subprotocol to answer with. It keeps the client's spelling, because the client compares
    /// it. MQTT 3.1 clients offer `mqttv3.1`, but the MQTT version is taken from the CONNECT.
    fn protocol(&self) -> Option<&'r str> {
        ["mqtt", "mqttv3.1"].into_iter().find_map(|supported| {
            let mut offered = self.values("Sec-WebSocket-Protocol");
            offered.find(|name| name.eq_ignore_ascii_case(supported))
        })
    }

    /// Whether the client offers any subprotocol. A client that offers none is assumed to speak
    /// MQTT.
    fn offers_protocols(&self) -> bool {
        self.values("Sec-WebSocket-Protocol").next().is_some()
    }

    /// All values of a header, which may occur several times, each with a comma-separated list.
    fn values(&self, name: &'static str) -> impl Iterator<Item = &'r str> {
        let headers = self.0.iter();
        let named = headers.filter(move |header| header.name.eq_ignore_ascii_case(name));
        let lists = named.filter_map(|header| str::from_utf8(header.value).ok());
        let values = lists.flat_map(|list| list.split(','));
        values.map(str::trim).filter(|value| !value.is_empty())
    }

    fn has(&self, name: &'static str, value: &str) -> bool {
        let mut values = self.values(name);
        values.any(|found| found.eq_ignore_ascii_case(value))
    }

    /// Whether the request comes through a proxy, or from a web page that another machine served.
    ///
    /// Any web page can open a WebSocket to `localhost`, and must not be treated as a local
    /// program.
    fn is_for_others(&self) -> bool {
        let proxies = ["Forwarded", "X-Forwarded-For", "X-Real-IP", "Via"];
        let by_proxy = proxies
            .iter()
            .any(|name| self.values(name).next().is_some());
        let mut origins = self.values("Origin");
        by_proxy || origins.any(|origin| !is_local_origin(origin))
    }
}

/// Whether a page's origin is local, such as `http://localhost:3000`.
fn is_local_origin(origin: &str) -> bool {
    let host = origin.split_once("://").map_or("", |(_, host)| host);
    let host = match host.strip_prefix('[') {
        Some(host) => host.split(']').next(),
        None => host.split(':').next(),
    };
    let host = host.unwrap_or_default();
    let address = host.parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests;
