//! The web dashboard: its static files, its logins, and the endpoints under `api/`.
//!
//! ```text
//!  GET  /, /app.js …      the files of the page                 everybody
//!  POST api/…             status, history, connect, login …     everybody
//!  POST api/view/…        lists without payloads                $admin/view
//!  POST api/messages/…    payloads that the user may read       $admin/messages
//!  POST api/act/…         the five actions                      $admin/act and admin.actions
//! ```
//! The required access level is part of the path, so no route can omit the check. Requests are
//! JSON, which a page from another origin cannot send without CORS. The page's sources are in the
//! folder `page`.
//!
//! Each answer names the gateway's run in the header `x-edge-run`, and a result of `doctor` has its
//! `age_ms`. The page drops or greys answers by these two.
//!
//! The page polls, because polling works through any proxy and costs nothing while no page is open.
//! It consists of plain ES modules with a small renderer, so the build needs no Node.js and all
//! files fit into 200 kB.

mod actions;
mod connect;
mod excerpt;
mod fields;
mod files;
mod history;
mod last;
mod lists;
mod login;
mod messages;
mod outline;
mod secrets;
mod tokens;
mod tree;
mod visitor;
mod words;

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use base::{background, lock, within};
use door::Tls;
use hyper::body::Incoming;
use hyper::header::{ACCEPT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use serde::Serialize;
use serde_json::{Value, json};
use smol::future::Boxed;
use smol::lock::{Mutex as AsyncMutex, Semaphore};

pub use self::connect::access_note;
pub use self::files::{file, protect};
use self::history::{Columns, History, HistoryRequest};
use self::login::Logins;
pub use self::secrets::{has_secrets, without_secrets};
use self::visitor::Visitor;
use crate::App;
use crate::api::{Earlier, Setting, Ticket};
use crate::http::{self, Body, Peer, Refused, parse};
use crate::level::Level;
use crate::report::Report;
use crate::status::{paths, public};

/// The maximum number of rows in one response.
const ROWS_MAX: usize = 100;

/// The body size limit for routes that need no login.
const PUBLIC_BODY_BYTES_MAX: usize = 8 << 10;
/// The body size limit for routes that need a login.
const BODY_BYTES_MAX: usize = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of concurrent searches of the log.
const SEARCHES_MAX: usize = 2;
/// How long a further search waits for its turn.
const SEARCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// Pages share the report of the last sample while it is no older than this.
const REPORT_AGE_MAX: Duration = Duration::from_secs(2);

/// How long pages share a result of `doctor`. It is cached because `doctor` connects to the
/// uplinks' servers.
const EXAMINATION_AGE_MAX: Duration = Duration::from_secs(60);

/// What the page needs to print commands for this gateway.
#[derive(Serialize)]
pub struct Terminal {
    /// The flags by which a command finds this gateway, each after a space.
    pub flags: String,
    /// The configuration file that a reload reads.
    pub file: String,
    /// Whether the gateway runs with that file. If not, it has yet to be created.
    pub has_file: bool,
}

/// Callbacks for information that only the main binary's crate has. `serve` provides them.
pub trait Program: Send + Sync {
    /// Every key of the running configuration, with the source of its value.
    fn settings(&self) -> Vec<Setting>;

    /// How commands reach this gateway.
    fn terminal(&self) -> Terminal;

    /// Adds details to a report that only users with access to the data folder may see.
    fn explain(&self, report: &mut Report);

    /// Runs `doctor --json` inside the gateway. Blocks for a few seconds.
    fn doctor(&self, report: Report, request: Value) -> Value;
}

/// The context of one HTTP request.
pub struct Visit {
    /// The running gateway, or its startup report while it is still starting.
    pub app: Result<Arc<App>, Box<Report>>,
    pub peer: Peer,
    /// Whether the browser addressed a loopback host, as it does through a tunnel or a container's
    /// published port.
    pub targets_localhost: bool,
    /// The value of the setting `admin.actions`.
    pub allows_actions: bool,
    /// The certificate of this port.
    pub tls: Option<Arc<Tls>>,
}

/// The state of the dashboard, all of it in memory.
pub struct Dashboard {
    begun: Instant,
    /// Tells this process from the one before a restart.
    run: HeaderValue,
    program: OnceLock<Arc<dyn Program>>,
    logins: Logins,
    history: Mutex<History>,
    report: Mutex<Option<(Instant, Arc<Report>)>>,
    examination: Arc<AsyncMutex<Option<(Instant, Value)>>>,
    searches: Arc<Semaphore>,
}

impl Dashboard {
    pub fn new() -> Dashboard {
        Dashboard {
            begun: Instant::now(),
            run: RandomState::new().hash_one(base::wall_ms()).into(),
            program: OnceLock::new(),
            logins: Logins::new(),
            history: Mutex::default(),
            report: Mutex::default(),
            examination: Arc::default(),
            searches: Arc::new(Semaphore::new(SEARCHES_MAX)),
        }
    }

    /// Installs the callbacks. Later calls have no effect.
    pub fn set_program(&self, program: Arc<dyn Program>) {
        let _ = self.program.set(program);
    }

    /// Records the report that is sampled every second, and drops expired state.
    pub fn handle_sample(&self, app: &App, report: Report) {
        let delivered = app.broker.stats().publishes_out;
        lock(&self.history).handle_report(self.begun.elapsed().as_secs(), &report, delivered);
        *lock(&self.report) = Some((Instant::now(), Arc::new(report)));
        self.logins.sweep();
    }

    /// Issues a ticket for `edge-broker dashboard`. The caller fills in the address.
    pub fn ticket(&self) -> Result<Ticket, Refused> {
        self.logins.ticket()
    }

    /// The whole history, for the bundle of `doctor`.
    pub fn whole_history(&self) -> Value {
        let series = |day| self.history(&HistoryRequest { day, after_s: None });
        json!({ "hour": series(false), "day": series(true) })
    }

    /// Adds what happened before this process began to the charts.
    pub fn set_earlier(&self, earlier: Earlier) {
        lock(&self.history).set_earlier(earlier);
    }

    fn history(&self, request: &HistoryRequest) -> Columns {
        let zero_ms = base::wall_ms() - self.begun.elapsed().as_millis() as i64;
        lock(&self.history).columns(request, zero_ms)
    }

    pub fn settings(&self) -> Vec<Setting> {
        let program = self.program.get();
        program.map(|it| it.settings()).unwrap_or_default()
    }

    fn concealed_settings(&self) -> Vec<Setting> {
        let mut settings = self.settings();
        settings.iter_mut().for_each(Setting::conceal);
        settings
    }

    /// Extends a report for the CLI, which may see more about a rejected configuration file than
    /// the HTTP port shows.
    pub fn explained(&self, mut report: Report) -> Report {
        if let Some(program) = self.program.get() {
            program.explain(&mut report);
        }
        report
    }

    /// Runs the `doctor` checks inside the gateway.
    pub async fn doctor(&self, app: &App, request: Value) -> Value {
        let (program, report) = (self.program.get().cloned(), app.report().await);
        let report = self.explained(report);
        let examine = move || program.map(|program| program.doctor(report, request));
        background::unblock(examine).await.unwrap_or_default()
    }

    /// Like `doctor`, but caches the result for all pages. Only one examination runs at a time,
    /// even if the page that started it is closed.
    async fn shared_examination(self: &Arc<Self>, app: &Arc<App>) -> Value {
        let mut last = self.examination.lock_arc().await;
        let is_stale = |(at, _): &(Instant, Value)| at.elapsed() > EXAMINATION_AGE_MAX;
        if last.as_ref().is_none_or(is_stale) {
            let (dashboard, app) = (self.clone(), app.clone());
            let examine = async move {
                let found = dashboard.doctor(&app, Value::Null).await;
                *last = Some((Instant::now(), found));
            };
            background::spawn(examine).detach();
            last = self.examination.lock_arc().await;
        }
        let answer = |(at, found): &(Instant, Value)| {
            let age_ms = at.elapsed().as_millis() as u64;
            json!({ "age_ms": age_ms, "examination": found })
        };
        last.as_ref().map(answer).unwrap_or_default()
    }

    async fn report(&self, app: &App) -> Arc<Report> {
        let sampled = lock(&self.report).clone();
        match sampled.filter(|(at, _)| at.elapsed() <= REPORT_AGE_MAX) {
            Some((_, report)) => report,
            None => Arc::new(app.report().await),
        }
    }

    /// Answers a request for `api/{route}`.
    pub async fn answer(
        self: &Arc<Self>,
        visit: &Visit,
        route: &str,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Refused> {
        require_json_post(&request)?;
        let (level, name) = Level::of(route);
        let headers = request.headers().clone();
        self.admit(visit, &headers, level)?;
        let bytes_max = level.map_or(PUBLIC_BODY_BYTES_MAX, |_| BODY_BYTES_MAX);
        let body = within(BODY_TIMEOUT, http::body(request, bytes_max)).await;
        let timed_out = || Refused::new(StatusCode::REQUEST_TIMEOUT, "the request did not arrive");
        let body = body.ok_or_else(timed_out)??;
        // A right may have been taken away while the body arrived.
        let answer = match level.zip(self.admit(visit, &headers, level)?) {
            Some((Level::Messages, visitor)) if name == "payload" => {
                return Box::pin(self.payload(running(visit)?, visitor, &body)).await;
            }
            Some((level, visitor)) => {
                let response =
                    self.answer_logged_in(visit, visitor, (level, name), &headers, &body);
                Box::pin(response).await?
            }
            None => Box::pin(self.answer_public(visit, name, &headers, &body)).await?,
        };
        let mut response = files::json(&answer, headers.get(ACCEPT_ENCODING));
        (response.headers_mut()).insert("x-edge-run", self.run.clone());
        Ok(response)
    }

    /// Checks that the caller is logged in with the required `level`. Returns `None` for a route
    /// that needs no login.
    fn admit(
        &self,
        visit: &Visit,
        headers: &HeaderMap,
        level: Option<Level>,
    ) -> Result<Option<Visitor>, Refused> {
        let Some(level) = level else {
            return Ok(None);
        };
        let visitor = self.logins.visitor(visit, headers).ok_or_else(|| {
            Refused::new(StatusCode::UNAUTHORIZED, "this needs a login")
                .fix("log in, or open the link that this command prints: edge-broker dashboard")
        })?;
        visitor.check(level, visit.allows_actions)?;
        Ok(Some(visitor))
    }

    async fn answer_public(
        &self,
        visit: &Visit,
        name: &str,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<Value, Refused> {
        match name {
            "status" => {
                let visitor = self.logins.visitor(visit, headers);
                let sees_paths = visitor.is_some() || visit.peer.address.is_loopback();
                let status = match &visit.app {
                    Ok(app) => {
                        let mut report = self.report(app).await;
                        if !visitor.is_some_and(|it| it.has(Level::View)) {
                            report = Arc::new(public::report(Report::clone(&report)));
                        }
                        if !sees_paths {
                            let data = Some(&*app.facts.data);
                            report = Arc::new(paths::hide(Arc::unwrap_or_clone(report), data));
                        }
                        without_secrets(app, lists::overview(&report))
                    }
                    Err(starting) if sees_paths => lists::overview(starting),
                    Err(starting) => lists::overview(&paths::hide(Report::clone(starting), None)),
                };
                let login = self.logins.describe(visit, headers);
                let terminal = self.program.get().filter(|_| sees_paths);
                let terminal = terminal.map(|program| program.terminal());
                Ok(json!({ "status": status, "login": login, "terminal": terminal }))
            }
            "connect" => {
                let is_logged_in = self.logins.visitor(visit, headers).is_some();
                Ok(json!({ "listener": connect::describe(running(visit)?, is_logged_in) }))
            }
            "history" => Ok(json!(self.history(&parse(body)?))),
            "login" => {
                let (app, request) = (running(visit)?, parse(body)?);
                self.logins.log_in(app, visit, headers, request).await
            }
            "logout" => Ok(self.logins.log_out(headers)),
            _ => Err(no_route(name)),
        }
    }

    async fn answer_logged_in(
        self: &Arc<Self>,
        visit: &Visit,
        visitor: Visitor,
        route: (Level, &str),
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<Value, Refused> {
        let (app, tls) = (running(visit)?, visit.tls.as_ref());
        match route {
            (Level::View, "doctor") => Ok(without_secrets(app, self.shared_examination(app).await)),
            (Level::View, "doors") => Ok(lists::doors(app, &*self.report(app).await, tls)),
            (Level::View, "settings") => {
                Ok(lists::settings(self.concealed_settings(), &parse(body)?))
            }
            (Level::View, "routes") => Ok(lists::routes(self.settings(), &parse(body)?)),
            (Level::View, "topics") => Ok(lists::topics(&*self.report(app).await, &parse(body)?)),
            (Level::View, name) => {
                let answer = lists::answer(app, name, &parse(body)?).await?;
                Ok(if name == "log" {
                    without_secrets(app, answer)
                } else {
                    answer
                })
            }
            (Level::Messages, name) => self.read_log(app, visitor, name, body).await,
            (Level::Act, name) => {
                let who = format!("{visitor} at {}", login::address(visit.peer, headers));
                actions::act(app, (&visitor, &who), name, body).await
            }
        }
    }

    /// Answers with the bytes of one payload, under a type that no browser renders.
    async fn payload(
        &self,
        app: &Arc<App>,
        visitor: Visitor,
        body: &[u8],
    ) -> Result<Response<Body>, Refused> {
        let (app, request) = (app.clone(), parse(body)?);
        let read = async move { messages::payload(&app, &visitor, &request).await };
        let payload = http::full(self.run_search(Box::pin(read)).await?);
        Ok(http::respond(
            StatusCode::OK,
            "application/octet-stream",
            payload,
        ))
    }

    async fn read_log(
        &self,
        app: &Arc<App>,
        visitor: Visitor,
        name: &str,
        body: &[u8],
    ) -> Result<Value, Refused> {
        let app = app.clone();
        let (name, body) = (name.to_owned(), body.to_vec());
        let search = Box::pin(async move {
            match name.as_str() {
                "search" => messages::search(&app, &visitor, parse(&body)?).await,
                "series" => messages::series(&app, &visitor, parse(&body)?).await,
                "outline" => messages::outline(&app, &visitor, &parse(&body)?).await,
                "retained" => messages::retained(&app, &visitor, &parse(&body)?).await,
                "last" => last::answer(&app, &visitor, parse(&body)?).await,
                "tree" => tree::answer(&app, &visitor, parse(&body)?).await,
                _ => Err(no_route(&name)),
            }
        });
        self.run_search(search).await
    }

    /// Runs a search on a blocking thread, so that it does not delay the gateway's clients.
    async fn run_search<T: Send + 'static>(
        &self,
        search: Boxed<Result<T, Refused>>,
    ) -> Result<T, Refused> {
        let permit = within(SEARCH_WAIT_MAX, self.searches.acquire_arc()).await;
        let permit = permit.ok_or_else(|| {
            let text = format!("the gateway runs {SEARCHES_MAX} searches already");
            Refused::new(StatusCode::TOO_MANY_REQUESTS, text).fix("try again in a moment")
        })?;
        let run = move || {
            let _permit = permit;
            smol::block_on(search)
        };
        background::unblock(run).await
    }
}

/// Requires a JSON POST, as protection against CSRF. A form on another website can send a POST, but
/// not with this content type.
fn require_json_post(request: &Request<Incoming>) -> Result<(), Refused> {
    let kind = request.headers().get(CONTENT_TYPE);
    let is_json = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
    if request.method() == Method::POST && is_json {
        return Ok(());
    }
    Err(Refused::bad_request("the routes under api/ take JSON")
        .fix("send a POST with content-type: application/json"))
}

fn running(visit: &Visit) -> Result<&Arc<App>, Refused> {
    let app = visit.app.as_ref();
    app.map_err(|report| Refused::unavailable(&report.verdict.text).fix("ask again in a moment"))
}

fn no_route(name: &str) -> Refused {
    Refused::not_found(format!("nothing here: {name}"))
        .fix("load the page again: the gateway may have been updated")
}
