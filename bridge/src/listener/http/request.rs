//! Parses the head of an HTTP request, and refuses requests that a web page may have sent. Does no
//! I/O.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use httparse::{EMPTY_HEADER, Status};
use serde_json::{Number, Value};
use uplink::url::percent_decode;

/// Browsers send all cookies of the host along, so a head can be large.
pub(super) const HEAD_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 64;
const PROXY_HEADERS: [&str; 4] = ["Forwarded", "X-Forwarded-For", "X-Real-IP", "Via"];

const MALFORMED: &str = "this is no valid HTTP/1 request: it needs a path, %20 for a space in the \
                         URL, and each header on one line; for MQTT use a listener without http = \
                         true, and for HTTPS set cert_file and key_file";
const USAGE: &str = "use GET or POST with /publish/TOPIC, or GET with /retained/TOPIC";
const WEB_PAGE: &str = "a web page may have sent this, because it has an Origin header or a \
                        User-Agent that begins with Mozilla/: use a POST without Origin";

/// The status code of a refused request, and the remedy.
pub(super) type Refusal = (u16, &'static str);

#[derive(Default)]
pub(super) struct Request {
    pub(super) head_bytes: usize,
    pub(super) body_bytes: usize,
    pub(super) topic: String,
    /// The payload of a GET that publishes, which is its query as JSON.
    pub(super) payload: String,
    /// The user name and the password.
    pub(super) login: Option<(Vec<u8>, Vec<u8>)>,
    pub(super) publishes: bool,
    pub(super) retain: bool,
    pub(super) is_get: bool,
    pub(super) is_proxied: bool,
    pub(super) expects_continue: bool,
}

/// Returns `None` until the head is complete.
pub(super) fn parse(received: &[u8]) -> Result<Option<Request>, Refusal> {
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Request::new(&mut headers);
    let head_bytes = match head.parse(&received[..received.len().min(HEAD_BYTES_MAX)]) {
        Ok(Status::Complete(bytes)) => bytes,
        Ok(Status::Partial) if received.len() < HEAD_BYTES_MAX => return Ok(None),
        Ok(Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
            return Err((400, "the head has more than 16384 bytes or 64 headers"));
        }
        Err(_) => return Err((400, MALFORMED)),
    };
    let values = |name: &'static str| {
        let all = head.headers.iter();
        all.filter_map(move |it| it.name.eq_ignore_ascii_case(name).then_some(it.value))
    };
    let has = |name| values(name).next().is_some();
    let target = head.path.unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let (publishes, topic) = match path.strip_prefix("/publish/") {
        Some(topic) => (true, topic),
        None => (false, path.strip_prefix("/retained/").ok_or((404, USAGE))?),
    };
    let is_get = match head.method {
        Some("GET") => true,
        Some("POST") if publishes => false,
        _ => return Err((405, USAGE)),
    };
    // An image tag sends no Origin, but it may carry a login that the browser remembers.
    let is_browser = values("User-Agent").any(|it| it.starts_with(b"Mozilla/"));
    if has("Origin") || is_browser && is_get && publishes {
        return Err((403, WEB_PAGE));
    }
    if has("Transfer-Encoding") || !is_get && !has("Content-Length") {
        return Err((411, "send the body with a Content-Length, not in chunks"));
    }
    let length = values("Content-Length").next().unwrap_or(b"0");
    let is_consistent = values("Content-Length").all(|it| it == length);
    let body_bytes = match String::from_utf8_lossy(length).parse::<u64>() {
        Ok(1..) if is_get => return Err((400, "a GET cannot have a body: use POST")),
        Ok(bytes) if is_consistent => usize::try_from(bytes).unwrap_or(usize::MAX),
        _ => return Err((400, "Content-Length must be one number")),
    };
    let login = values("Authorization").next();
    let login = login.map(|it| basic_login(it).ok_or((401, "use Basic authentication")));
    let mut request = Request {
        head_bytes,
        body_bytes,
        topic: decode(topic)?,
        login: login.transpose()?,
        publishes,
        is_get,
        is_proxied: PROXY_HEADERS.into_iter().any(has),
        expects_continue: head.version == Some(1) && has("Expect"),
        ..Request::default()
    };
    if publishes {
        request.read_query(query)?;
    }
    Ok(Some(request))
}

impl Request {
    fn read_query(&mut self, query: &str) -> Result<(), Refusal> {
        let mut fields = Vec::new();
        for pair in query.replace('+', " ").split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            match (&*decode(name)?, &*decode(value)?) {
                ("", "") => {}
                ("retain", "true" | "1") => self.retain = true,
                ("retain", "false" | "0") => self.retain = false,
                ("retain", _) => return Err((400, "retain must be true or false")),
                (name, value) if self.is_get => {
                    fields.push(format!("{}:{}", Value::from(name), to_json(value)));
                }
                _ => return Err((400, "the query of a POST takes only retain: use the body")),
            }
        }
        if self.is_get {
            self.payload = format!("{{{}}}", fields.join(","));
        }
        Ok(())
    }
}

/// Converts a query value to JSON. Decimal numbers are copied verbatim, while serial numbers such
/// as `007` and `12E4` remain strings.
fn to_json(value: &str) -> String {
    let is_decimal = value.bytes().all(|it| b"-.0123456789".contains(&it));
    let is_number = is_decimal && value.parse::<Number>().is_ok();
    match is_number || matches!(value, "true" | "false" | "null") {
        true => value.to_owned(),
        false => Value::from(value).to_string(),
    }
}

fn decode(text: &str) -> Result<String, Refusal> {
    let decoded = percent_decode(text.as_bytes());
    match decoded.contains(char::REPLACEMENT_CHARACTER) {
        true => Err((400, "the URL must be encoded in UTF-8")),
        false => Ok(decoded),
    }
}

fn basic_login(header: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, encoded) = header.split_at_checked("Basic ".len())?;
    let credentials = BASE64.decode(encoded.trim_ascii()).ok()?;
    let colon = credentials.iter().position(|it| *it == b':')?;
    let login = (
        credentials[..colon].to_vec(),
        credentials[colon + 1..].to_vec(),
    );
    scheme.eq_ignore_ascii_case(b"Basic ").then_some(login)
}
