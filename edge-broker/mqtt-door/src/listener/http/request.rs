//! Parses the head of an HTTP request, and refuses requests that a web page may have sent. Does no
//! I/O.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use history::Subject;
use httparse::{EMPTY_HEADER, Status};

use super::query::{Login, Query, decode, has_password};

/// Browsers send all cookies of the host along, so a head can be large.
pub(super) const HEAD_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 64;
const PROXY_HEADERS: [&str; 4] = ["Forwarded", "X-Forwarded-For", "X-Real-IP", "Via"];

const MALFORMED: &str = "this is no valid HTTP/1 request: it needs a path, %20 for a space in the \
                         URL, and each header on one line; for MQTT use a listener without http = \
                         true, and for HTTPS set cert_file and key_file";
const USAGE: &str = "use GET or POST with /publish/TOPIC, or GET with /retained/TOPIC, \
                     /history/FILTER or /last/FILTER";
const OTHER_ORIGIN: &str = "a web page has sent this, and its origin is not in read_origins of \
                            [[mqtt.listener]]";
const WEB_PAGE: &str = "a web page may have sent this, because it has an Origin header or a \
                        User-Agent that begins with Mozilla/: use a POST with a body and without \
                        Origin";
const NO_QUESTION_MARK: &str = "PASSWORD is part of the path or of another field: end the path in \
                                the settings of the weather station with one question mark";
const BAD_HOST: &str = "the URL in the request line needs a host without USER:PASSWORD@: log in \
                        with Basic authentication, or with ID and PASSWORD in the query";
const NOT_RETAIN: &str = "a name in the query resembles retain: write retain=true, or rename it";

pub(super) const NO_LENGTH: Refusal = (411, "send the body with a Content-Length, or in chunks");

/// The status code of a refused request, and the remedy.
pub(super) type Refusal = (u16, &'static str);

/// What the head says about the body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Body {
    Length(usize),
    Chunked,
    /// A POST has neither a length nor chunks. That means no body, unless its sender forgot them.
    Undeclared {
        has_content_type: bool,
    },
}

impl Body {
    pub(super) fn declared_bytes(self) -> usize {
        match self {
            Body::Length(bytes) => bytes,
            Body::Chunked | Body::Undeclared { .. } => 0,
        }
    }
}

/// What a request asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Publish,
    Retained,
    Stored(Subject),
    /// A browser asks whether its page may read.
    Preflight,
}

impl Purpose {
    /// Returns the purpose of a path, and the topic or filter in it.
    fn of(path: &str) -> Option<(Purpose, &str)> {
        let stored = [Subject::History, Subject::Last].map(|it| (it.path(), Purpose::Stored(it)));
        let own = [
            ("/publish/", Purpose::Publish),
            ("/retained/", Purpose::Retained),
        ];
        let mut all = own.into_iter().chain(stored);
        all.find_map(|(prefix, purpose)| Some((purpose, path.strip_prefix(prefix)?)))
    }
}

pub(super) struct Request {
    pub(super) head_bytes: usize,
    pub(super) body: Body,
    pub(super) topic: String,
    /// The query as JSON, if that is the payload. Otherwise it is empty.
    pub(super) payload: String,
    /// The fields of the query, unless they are the payload.
    pub(super) properties: Vec<(String, String)>,
    /// Whether the query has anything but the retain flag and the login.
    pub(super) has_fields: bool,
    pub(super) login: Option<Login>,
    /// Whether the URL is the whole request. Any web page can make a browser send one of those.
    pub(super) is_only_url: bool,
    pub(super) purpose: Purpose,
    /// The origin of the web page that has sent it, which is one that may read.
    pub(super) origin: Option<String>,
    pub(super) is_http_1_0: bool,
    pub(super) retain: bool,
    pub(super) is_proxied: bool,
    pub(super) expects_continue: bool,
}

/// Returns `None` until the head is complete. `is_certified` means that a client certificate has
/// named the sender. Pages from `read_origins` may read.
pub(super) fn parse(
    received: &[u8],
    is_certified: bool,
    read_origins: &[String],
) -> Result<Option<Request>, Refusal> {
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
    let request = Head(head).interpret(head_bytes, is_certified, read_origins)?;
    if matches!(request.body, Body::Undeclared { .. }) {
        let has_body = request.expects_continue || is_body(&received[head_bytes..]);
        if has_body || !request.has_fields {
            return Err(NO_LENGTH);
        }
    }
    Ok(Some(request))
}

/// Whether bytes after the head are more than the extra line end that many Arduino sketches send.
pub(super) fn is_body(bytes: &[u8]) -> bool {
    bytes.iter().any(|it| !b"\r\n".contains(it))
}

struct Head<'a>(httparse::Request<'a, 'a>);

impl Head<'_> {
    fn interpret(
        &self,
        head_bytes: usize,
        is_certified: bool,
        read_origins: &[String],
    ) -> Result<Request, Refusal> {
        let target = without_host(self.0.path.unwrap_or_default())?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let (mut purpose, topic) = Purpose::of(path).ok_or((404, USAGE))?;
        let publishes = purpose == Purpose::Publish;
        match self.0.method {
            Some("GET") => {}
            Some("POST") if publishes => {}
            Some("OPTIONS") if !publishes && self.has("Origin") => purpose = Purpose::Preflight,
            _ => return Err((405, USAGE)),
        }
        let is_get = self.0.method != Some("POST");
        let body = self.body(is_get)?;
        let mut query = match Query::parse(query) {
            Ok(query) => query,
            Err(what) if purpose != Purpose::Retained => return Err((400, what)),
            Err(_) => Query::default(),
        };
        let has_body = matches!(body, Body::Chunked | Body::Length(1..));
        let is_only_url = is_get || !query.fields.is_empty() && !has_body;
        let origin = self.check_page(publishes, is_only_url, read_origins)?;
        if !is_get && query.misspells_retain() {
            return Err((400, NOT_RETAIN));
        }
        let topic = decode(topic).map_err(|what| (400, what))?;
        if has_password(&topic) || query.misplaces_password() {
            return Err((401, NO_QUESTION_MARK));
        }
        let mut login = self.login()?;
        if login.is_none() && !is_certified {
            login = query.take_login().filter(|(user, _)| !user.is_empty());
        }
        query.remove_password();
        let has_fields = !query.fields.is_empty();
        let mut request = Request {
            head_bytes,
            body,
            topic,
            payload: String::new(),
            properties: Vec::new(),
            has_fields,
            login,
            is_only_url,
            purpose,
            origin,
            is_http_1_0: self.0.version == Some(0),
            retain: query.retain,
            is_proxied: PROXY_HEADERS.into_iter().any(|name| self.has(name)),
            expects_continue: self.0.version == Some(1) && self.has("Expect"),
        };
        if publishes && (is_get || has_fields && !has_body) {
            request.payload = query.to_json()
        } else {
            request.properties = query.fields
        }
        Ok(request)
    }

    /// Refuses what a web page may have sent, except a read from one of `read_origins`. Returns the
    /// origin of that.
    fn check_page(
        &self,
        publishes: bool,
        is_only_url: bool,
        read_origins: &[String],
    ) -> Result<Option<String>, Refusal> {
        // An image tag sends no Origin, but it may carry a login that the browser remembers.
        let is_browser = (self.values("User-Agent")).any(|it| it.starts_with(b"Mozilla/"));
        let origin = self.values("Origin").next();
        if publishes && (origin.is_some() || is_browser && is_only_url) {
            return Err((403, WEB_PAGE));
        }
        let Some(origin) = origin else {
            return Ok(None);
        };
        let mut named = read_origins.iter().map(|it| it.trim_end_matches('/'));
        if !named.any(|it| it.as_bytes().eq_ignore_ascii_case(origin)) {
            return Err((403, OTHER_ORIGIN));
        }
        Ok(Some(String::from_utf8_lossy(origin).into_owned()))
    }

    /// Follows RFC 9112, section 6.3. A head that a proxy could read in another way is refused.
    fn body(&self, is_get: bool) -> Result<Body, Refusal> {
        let mut encodings = self.values("Transfer-Encoding");
        let mut lengths = self.values("Content-Length");
        let body = match (encodings.next(), lengths.next()) {
            (Some(_), Some(_)) => {
                return Err((400, "send Content-Length or Transfer-Encoding, not both"));
            }
            (Some(encoding), None) => {
                let is_chunked = encoding.eq_ignore_ascii_case(b"chunked");
                if !is_chunked || encodings.next().is_some() || self.0.version != Some(1) {
                    return Err((400, "Transfer-Encoding must be chunked, and needs HTTP/1.1"));
                }
                Body::Chunked
            }
            (None, Some(length)) => match String::from_utf8_lossy(length).parse::<u64>() {
                Ok(bytes) if lengths.all(|it| it == length) => {
                    Body::Length(usize::try_from(bytes).unwrap_or(usize::MAX))
                }
                _ => return Err((400, "Content-Length must be one number")),
            },
            (None, None) if is_get => Body::Length(0),
            (None, None) => Body::Undeclared {
                has_content_type: self.has("Content-Type"),
            },
        };
        if is_get && body != Body::Length(0) {
            return Err((400, "a GET cannot have a body: use POST"));
        }
        Ok(body)
    }

    /// Returns the user name and the password in the header. An empty name is no login.
    fn login(&self) -> Result<Option<Login>, Refusal> {
        let Some(header) = self.values("Authorization").next() else {
            return Ok(None);
        };
        let (user, password) = basic_login(header).ok_or((401, "use Basic authentication"))?;
        Ok((!user.is_empty()).then_some((user, password)))
    }

    fn values(&self, name: &'static str) -> impl Iterator<Item = &[u8]> {
        let all = self.0.headers.iter();
        all.filter_map(move |it| it.name.eq_ignore_ascii_case(name).then_some(it.value))
    }

    fn has(&self, name: &'static str) -> bool {
        self.values(name).next().is_some()
    }
}

/// Reduces a whole URL to its path and query (RFC 9112, section 3.2.2). Its host is ignored, like
/// the header `Host`.
fn without_host(target: &str) -> Result<&str, Refusal> {
    let Some((scheme, rest)) = target.split_once("://") else {
        return Ok(target);
    };
    if !scheme.eq_ignore_ascii_case("http") && !scheme.eq_ignore_ascii_case("https") {
        return Ok(target);
    }
    let (host, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    // RFC 9110, section 4.2, makes both an error.
    if host.is_empty() || host.starts_with(':') || host.contains('@') {
        return Err((400, BAD_HOST));
    }
    Ok(path)
}

fn basic_login(header: &[u8]) -> Option<Login> {
    let (scheme, encoded) = header.split_at_checked("Basic ".len())?;
    let credentials = BASE64.decode(encoded.trim_ascii()).ok()?;
    let colon = credentials.iter().position(|it| *it == b':')?;
    let login = (
        credentials[..colon].to_vec(),
        credentials[colon + 1..].to_vec(),
    );
    scheme.eq_ignore_ascii_case(b"Basic ").then_some(login)
}
