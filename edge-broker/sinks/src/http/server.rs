//! Sends the HTTP uplink's requests and interprets the responses.

use std::sync::Arc;
use std::time::{Duration, Instant};

use alarm_codes::AlarmCode;
use base::background::{self, BoxFuture};
use base::{percent_decode, percent_encode};
use smol::lock::Mutex;
use uplink::check::{Check, Outcome, Step};
use uplink::clock::ServerClock;
use uplink::http::{Client, Closes, Request, Response};
use uplink::url::Url;
use uplink::{ConnectError, Kind, Label, Meter, Problem, Stage, quote};

use super::body::Body;
use super::config::HttpConfig;
use super::headers::{self, HEADERS_FILE, Headers};
use super::poster::Answer;
use super::refusal::{self, expired_points};
use super::secrets::parts_of_path;
use crate::link::{check_connection, retry_after_ms};
use crate::schedule::{Denied, Fault, FaultKind};

/// The file with the headers is read again after this time, and after each failure.
const HEADERS_AGE_MAX: Duration = Duration::from_secs(10);
/// Shorter parts of a header or the URL are not redacted. They cannot be secrets, and could occur
/// in any error message.
const SECRET_BYTES_MIN: usize = 6;
/// A tunnel or a TCP proxy accepts a connection, and closes it within this time if its server is
/// gone. A TLS handshake shows that without a wait.
const PROXY_CLOSE_WAIT: Duration = Duration::from_millis(200);
/// InfluxDB Cloud may refuse a whole request with this text. The request is then halved.
const TOO_OLD: &str = "outside of the retention period";

pub(super) struct Server {
    label: Label,
    url: Url,
    is_influx: bool,
    bad_message_statuses: Vec<u16>,
    headers_file: String,
    may_send_secrets: bool,
    session: Mutex<Session>,
    pub closes: Closes,
    /// Receives the server's time from the `Date` header of InfluxDB's responses.
    pub clock: Arc<ServerClock>,
}

struct Session {
    client: Client,
    headers: Option<(Instant, Headers)>,
}

impl Server {
    pub fn new(config: &HttpConfig, label: &Label, meter: &Arc<Meter>) -> Server {
        let url = config.url().expect("the configuration has been checked");
        let timeout = Duration::from_secs(config.http.timeout_s);
        let client = config.link.client(label, &url, timeout, meter);
        Server {
            label: label.clone(),
            url,
            is_influx: config.is_influx(),
            bad_message_statuses: config.http.bad_message_statuses.clone(),
            headers_file: config.http.headers_file.clone(),
            may_send_secrets: config.may_send_secrets(),
            clock: Arc::default(),
            closes: client.closes(),
            session: Mutex::new(Session {
                client,
                headers: None,
            }),
        }
    }

    /// Opens a connection. For InfluxDB, sends an empty write to learn the server's time.
    pub async fn connect(&self) -> Result<(), Fault> {
        if self.is_influx {
            let (response, server_message) = self.send("POST", Body::default()).await?;
            // A proxy answers in this way for a server that is gone.
            if matches!(response.status(), 502..=504) {
                return Err(self.fault(&response, &server_message));
            }
            return Ok(());
        }
        let connected = self.session.lock().await.client.connect().await;
        connected.map_err(|error| Fault::unconnected(&error, &self.label))?;
        if !self.url.is_https()
            && base::within(PROXY_CLOSE_WAIT, self.closes.next())
                .await
                .is_some()
        {
            let address = self.url.server.to_string();
            let error = ConnectError::new(Stage::Tcp, &address, "closed by the other side at once");
            return Err(Fault::unconnected(&error, &self.label));
        }
        Ok(())
    }

    /// Posts a body and classifies the response. Also returns the number of points that InfluxDB
    /// dropped for their time.
    pub async fn post(&self, body: Body) -> (Answer, u64) {
        let (response, mut server_message) = match self.send("POST", body.clone()).await {
            Ok(answered) => answered,
            Err(fault) => return (Answer::Failed(fault), 0),
        };
        let (status, text) = (response.status(), response.text());
        let is_too_old = !self.has_accepted(&response) && text.contains(TOO_OLD);
        let are_all_too_old =
            is_too_old && (body.records == 1 || oldest_allowed_ms(&text) > Some(body.latest_ms));
        let expired = expired_points(&server_message).or(are_all_too_old.then_some(body.records));
        if let Some(topic) = body.mqtt_topic.filter(|_| body.records == 1) {
            server_message += &format!(" (MQTT topic {})", quote(&topic));
        }
        let is_listed = self.bad_message_statuses.contains(&status);
        let answer = if self.has_accepted(&response) || expired.is_some() {
            Answer::Accepted
        } else if status != 413 && is_busy(&response, &server_message) {
            // Some servers throttle with 400, and only `Retry-After` tells that from a bad message.
            Answer::Failed(self.fault(&response, &server_message))
        } else if is_too_old || is_listed || is_about_content(status, &server_message) {
            let is_too_large = status == 413;
            Answer::Refused {
                server_message,
                is_too_large,
            }
        } else if matches!(status, 403 | 500) {
            // A firewall may return 403 for a particular payload, and an application 500.
            let mut fault = self.fault(&response, &server_message);
            fault.problem.remedies.push(self.advice_to_list(status));
            Answer::Error(fault)
        } else {
            Answer::Failed(self.fault(&response, &server_message))
        };
        (answer, expired.unwrap_or(0))
    }

    /// The remedy for a server that answers a bad message with this status.
    fn advice_to_list(&self, status: u16) -> String {
        let mut statuses = self.bad_message_statuses.clone();
        statuses.push(status);
        format!(
            "if this server answers {status} to a bad message, write bad_message_statuses = \
             {statuses:?} into the [[uplink]] {}, and run edge-broker reload",
            self.label.name()
        )
    }

    /// Whether the write succeeded. InfluxDB's success response has no body, unlike a login page in
    /// front of it.
    fn has_accepted(&self, response: &Response) -> bool {
        response.is_success() && (!self.is_influx || response.is_whole && response.body.is_empty())
    }

    /// Sends a request. Returns the response and, unless it was accepted, a redacted error message.
    fn send(
        &self,
        method: &'static str,
        body: Body,
    ) -> BoxFuture<'_, Result<(Response, String), Fault>> {
        Box::pin(async move {
            let mut session = self.session.lock().await;
            let cached = session.headers.take();
            let (read_at, headers) = match cached.filter(|it| it.0.elapsed() < HEADERS_AGE_MAX) {
                Some(cached) => cached,
                None => (Instant::now(), self.read_headers().await?),
            };
            let mut request = Request::new(method, &self.url.path);
            let body_headers =
                (body.headers.into_iter()).map(|(name, value)| (name.to_owned(), value));
            request.headers = body_headers.chain(headers.iter().cloned()).collect();
            request.body = body.bytes;
            request.needs_response_body = false;
            let sent_ms = base::date::steady_ms();
            let response = session.client.send(&request).await;
            let response = response.map_err(|it| Fault::unanswered(&it, &self.label))?;
            let is_from_influx = self.is_influx && matches!(response.status(), 204 | 400 | 422);
            if let Some(date_s) = response.date_s().filter(|_| is_from_influx) {
                // The date is rounded down to a second.
                self.clock.handle_time(date_s * 1000, sent_ms - 1000);
            }
            if !self.has_accepted(&response) {
                let server_message = self.describe(&response, &headers);
                return Ok((response, server_message));
            }
            session.headers = Some((read_at, headers));
            Ok((response, String::new()))
        })
    }

    async fn read_headers(&self) -> Result<Headers, Fault> {
        let (label, path) = (self.label.clone(), self.headers_file.clone());
        let may_send_secrets = self.may_send_secrets;
        let read = background::unblock(move || headers::read(&label, &path, may_send_secrets));
        read.await.map_err(|why| {
            let remedy = "repair the named file; it is read again at the next try";
            let problem = Problem::new(AlarmCode::CentralAuth, why, remedy);
            Fault::new(FaultKind::Other, problem)
        })
    }

    /// Formats the status and the server's reason. Secrets are redacted, because some servers echo
    /// a token or the URL.
    fn describe(&self, response: &Response, headers: &Headers) -> String {
        let reason = refusal::reason(&response.text());
        let mut reason = Vec::from_iter(reason.split_whitespace()).join(" ");
        let (path, query) = self
            .url
            .path
            .split_once('?')
            .unwrap_or((&self.url.path, ""));
        let path = parts_of_path(path).filter(|_| !self.is_influx);
        let parameters = query.split('&').filter_map(|it| it.split_once('='));
        let is_public = |name: &str| ["db", "rp", "org", "bucket", "precision"].contains(&name);
        let values = parameters
            .filter(|(name, _)| !is_public(name))
            .map(|it| it.1);
        let tokens = headers::secrets(headers).filter_map(|it| it.split(' ').next_back());
        for secret in [query].into_iter().chain(values).chain(tokens).chain(path) {
            // A login page quotes the URL percent-encoded, as the address to return to.
            let bytes = secret.as_bytes();
            for form in [secret, &percent_decode(bytes), &percent_encode(bytes)] {
                if form.len() >= SECRET_BYTES_MIN {
                    reason = reason.replace(form, "[left out]");
                }
            }
        }
        let colon = if reason.is_empty() { "" } else { ": " };
        quote(&format!("{}{colon}{reason}", response.status_line()))
    }

    /// Builds the fault for an error response that does not reject the request's content.
    fn fault(&self, response: &Response, server_message: &str) -> Fault {
        let url = self.label.address_key();
        let (alarm, remedy) = match response.status() {
            401 | 403 | 407 => {
                let file = self.label.key(HEADERS_FILE);
                let remedy = format!("check the token in {file}, and its rights at the server");
                (AlarmCode::CentralAuth, remedy)
            }
            429 => {
                let remedy = format!(
                    "raise the server's limit, or {}",
                    self.label.key("linger_ms")
                );
                (AlarmCode::CentralQuota, remedy)
            }
            500 => (
                AlarmCode::CentralDegraded,
                "look at the server's log".into(),
            ),
            408 | 501.. => (
                AlarmCode::CentralUnreachable,
                format!("it is tried again by itself; if it stays, check the server and {url}"),
            ),
            200..=299 => {
                let remedy = format!("InfluxDB answers 204: check {url}, and any login page");
                (AlarmCode::CentralUnreachable, remedy)
            }
            300..=399 => {
                let remedy = format!("no redirect is followed: write the final URL in {url}");
                (AlarmCode::CentralUnreachable, remedy)
            }
            _ => {
                let remedy = format!("check {url} and {}", self.label.key("format"));
                (AlarmCode::CentralUnreachable, remedy)
            }
        };
        // A proxy returns 408 or 504 when a request takes too long.
        let kind = match response.status() {
            408 | 504 => FaultKind::Cut,
            500 => FaultKind::Refused,
            _ => FaultKind::Other,
        };
        let message = format!("{}: {server_message}", self.url.server);
        Fault {
            // A 502 comes from a proxy whose own connection failed, not from the server.
            is_response: response.status() != 502,
            retry_after_ms: retry_after_ms(response),
            denied: match response.status() {
                401 | 407 => Some(Denied::Login),
                403 => Some(Denied::Right),
                _ => None,
            },
            ..Fault::new(kind, Problem::new(alarm, message, remedy))
        }
    }
}

/// Parses the start of the retention period from an error of InfluxDB Cloud.
fn oldest_allowed_ms(text: &str) -> Option<i64> {
    let (_, rest) = text.split_once("minimum acceptable timestamp is ")?;
    host::times::parse_date(rest.get(.."2026-01-01T00:00:00".len())?)
}

/// Whether an error says that the server is busy, as InfluxDB does when its cache is full.
fn is_busy(response: &Response, server_message: &str) -> bool {
    response.retry_after_s().is_some() || server_message.contains("cache-max-memory-size")
}

/// Whether a message may have caused the refusal. A server with a unique key returns 409 for a
/// repeat, and some releases of InfluxDB 2 return 500 for a bad point.
fn is_about_content(status: u16, server_message: &str) -> bool {
    matches!(status, 400 | 409 | 413 | 422)
        || status == 500 && server_message.contains("field type conflict")
}

/// Implements the `uplink check` command. InfluxDB is sent an empty write. A webhook might act on
/// any POST, so it is sent a HEAD, which proves less.
pub fn check<'a>(config: &'a HttpConfig, name: &'a str) -> BoxFuture<'a, Check> {
    Box::pin(steps(config, name))
}

async fn steps(config: &HttpConfig, name: &str) -> Check {
    let server = Server::new(
        config,
        &Label::new(name, config.protocol()),
        &Arc::default(),
    );
    let mut check = check_connection(&mut server.session.lock().await.client, &server.url).await;
    if !check.has_passed() {
        return check;
    }
    let is_influx = server.is_influx;
    let method = if is_influx { "POST" } else { "HEAD" };
    let step_of = |outcome, Fault { problem, .. }| {
        Step::new(outcome, "request", problem.message.clone()).fix(problem.remedy())
    };
    check.push(match server.send(method, Body::default()).await {
        Err(fault) => step_of(Outcome::Failed, fault),
        Ok((response, server_message)) => match response.status() {
            _ if is_influx && server.has_accepted(&response) => {
                Step::ok("request", "a write without lines is accepted")
            }
            200..=299 | 405 | 501 if !is_influx => Step::ok(
                "request",
                "it answers; only the first POST shows if it takes them",
            ),
            400 | 422
                if is_influx
                    && ["point", "empty", "line"]
                        .iter()
                        .any(|it| server_message.contains(it)) =>
            {
                let detail = format!("a write without lines gets {server_message}");
                Step::warning("request", detail).fix("that is fine if it only misses the lines")
            }
            400 | 403 | 404 if !is_influx => {
                let detail = format!("HEAD gets {server_message}");
                Step::warning("request", detail).fix("that is fine if the URL only takes POST")
            }
            _ => step_of(Outcome::Failed, server.fault(&response, &server_message)),
        },
    });
    if !is_influx && server.url.shown().ends_with("/write") {
        let step = Step::warning(
            "format",
            "the URL looks like InfluxDB's, which takes no JSON",
        );
        check.push(step.fix("if it is, set format = \"influx\""));
    }
    check.guarantee = check.has_passed().then(|| "at-least-once".into());
    check
}
