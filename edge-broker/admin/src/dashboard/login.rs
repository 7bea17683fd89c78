//! Dashboard logins by password or by one-time ticket, and the session tokens issued for them.

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use base::lock;
use data_encoding::BASE64URL_NOPAD;
use door::accounts::{Access, Login};
use door::limits::Penalties;
use hyper::StatusCode;
use hyper::header::HeaderMap;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Visit;
use super::tokens::{Secret, Tokens};
use super::visitor::Visitor;
use crate::App;
use crate::api::Ticket;
use crate::http::{Peer, Refused};
use crate::level::Level;

/// The header that carries the session token. `Authorization` is avoided, because a reverse proxy
/// may use it for its own login.
const TOKEN_HEADER: &str = "x-edge-token";

const LOGIN_LIFETIME_MS: u64 = 12 * 3_600_000;
const LOGINS_MAX: usize = 64;
const LOGINS_PER_USER_MAX: usize = 8;
const TICKET_LIFETIME_MS: u64 = 60_000;
const TICKETS_MAX: usize = 16;

/// The maximum delay before a failed password login is answered.
const HOLD_MS_MAX: u64 = 16_000;

/// The body of `api/login`.
#[derive(Deserialize)]
#[serde(untagged, expecting = "a login has a ticket, or a user and a password")]
pub enum LoginRequest {
    Ticket { ticket: String },
    Password { user: String, password: String },
}

pub struct Logins {
    begun: Instant,
    tokens: Mutex<Tokens<Visitor>>,
    tickets: Mutex<Tokens<()>>,
    penalties: Mutex<Penalties>,
}

impl Logins {
    pub fn new() -> Logins {
        Logins {
            begun: Instant::now(),
            tokens: Mutex::new(Tokens::new(LOGIN_LIFETIME_MS, LOGINS_MAX)),
            tickets: Mutex::new(Tokens::new(TICKET_LIFETIME_MS, TICKETS_MAX)),
            penalties: Mutex::new(Penalties::new(HOLD_MS_MAX)),
        }
    }

    fn now_ms(&self) -> u64 {
        self.begun.elapsed().as_millis() as u64
    }

    pub fn ticket(&self) -> Result<Ticket, Refused> {
        let secret = new_secret()?;
        lock(&self.tickets).insert(self.now_ms(), secret, ());
        Ok(Ticket {
            ticket: BASE64URL_NOPAD.encode(&secret),
            valid_s: TICKET_LIFETIME_MS / 1000,
            ..Ticket::default()
        })
    }

    /// Ends the logins that have expired, and those of removed or locked users.
    pub fn sweep(&self) {
        lock(&self.tokens).retain(self.now_ms(), Visitor::renew);
    }

    /// Looks up the visitor by the request's session token.
    pub fn visitor(&self, visit: &Visit, headers: &HeaderMap) -> Option<Visitor> {
        let secret = token_in(headers).filter(|_| accepts_tokens(visit))?;
        self.sweep();
        lock(&self.tokens).get(self.now_ms(), &secret).cloned()
    }

    /// Describes who is logged in, and which features the page may offer.
    pub fn describe(&self, visit: &Visit, headers: &HeaderMap) -> Value {
        let visitor = self.visitor(visit, headers);
        let has = |level: &Level| visitor.as_ref().is_some_and(|it| it.has(*level));
        let levels = Level::ALL.into_iter().filter(has).map(Level::name);
        json!({
            "logged_in": visitor.is_some(),
            "user": visitor.as_ref().and_then(Visitor::user),
            "levels": Vec::from_iter(levels),
            "actions": visitor.is_some() && visit.allows_actions,
            "takes_passwords": visit.peer.is_private(),
        })
    }

    pub async fn log_in(
        &self,
        app: &App,
        visit: &Visit,
        headers: &HeaderMap,
        request: LoginRequest,
    ) -> Result<Value, Refused> {
        let from = address(visit.peer, headers);
        let visitor = match request {
            LoginRequest::Ticket { ticket } => self.redeem(&ticket, visit)?,
            LoginRequest::Password { .. } if !visit.peer.is_private() => {
                return Err(refuse_insecure());
            }
            LoginRequest::Password { user, password } => {
                let peer = (visit.peer.address, from.as_str());
                self.check_password(app, (&user, &password), peer).await?
            }
        };
        if !Level::ALL.into_iter().any(|level| visitor.has(level)) {
            log::warn!("dashboard: {visitor} at {from} is refused: it has no right under $admin");
            return Err(visitor.lacks(Level::View));
        }
        log::info!("dashboard: {visitor} at {from} logs in");
        let (secret, mut tokens) = (new_secret()?, lock(&self.tokens));
        tokens.evict_if_full(LOGINS_PER_USER_MAX, |other| other.user() == visitor.user());
        tokens.insert(self.now_ms(), secret, visitor);
        Ok(json!({ "token": BASE64URL_NOPAD.encode(&secret) }))
    }

    /// Redeems a ticket. One that was sent over an insecure connection is refused, but still
    /// invalidated.
    fn redeem(&self, ticket: &str, visit: &Visit) -> Result<Visitor, Refused> {
        let take = |secret| lock(&self.tickets).take(self.now_ms(), &secret);
        match decode(ticket.as_bytes()).and_then(take) {
            _ if !accepts_tokens(visit) => Err(refuse_insecure()),
            Some(()) => Ok(Visitor::Operator),
            None => {
                let text = "this link has been used, or is older than a minute";
                let refused = Refused::new(StatusCode::UNAUTHORIZED, text);
                Err(refused.fix("print a new one: edge-broker dashboard"))
            }
        }
    }

    /// Checks a password. Failed attempts are counted together with those at the other doors, and
    /// each refusal is delayed longer than the last.
    async fn check_password(
        &self,
        app: &App,
        (user, password): (&str, &str),
        (address, from): (IpAddr, &str),
    ) -> Result<Visitor, Refused> {
        let login = Login {
            user: Some(user),
            password: Some(password.as_bytes()),
            client_id: "",
            certificate: None,
            anonymous: door::Anonymous::No,
            address: Some(address),
        };
        let denied = match Access::log_in(&app.users.accounts, login).await {
            Ok(access) => return Ok(Visitor::User(access)),
            Err(denied) => denied,
        };
        log::warn!("dashboard: a login at {from} is refused: {denied}");
        let hold_ms = lock(&self.penalties).hold_ms(self.now_ms(), address.to_string().as_bytes());
        smol::Timer::after(Duration::from_millis(hold_ms)).await;
        Err(match denied.why.is_temporary() {
            true => Refused::new(StatusCode::TOO_MANY_REQUESTS, denied.why.words())
                .fix("try again in a minute"),
            false => Refused::new(
                StatusCode::UNAUTHORIZED,
                "the name or the password is wrong",
            ),
        })
    }

    pub fn log_out(&self, headers: &HeaderMap) -> Value {
        let take = |secret| lock(&self.tokens).take(self.now_ms(), &secret);
        json!({ "logged_out": token_in(headers).and_then(take).is_some() })
    }
}

/// Formats the peer's address for the log. For a proxy on this machine, it adds the client address
/// from `X-Forwarded-For`.
pub fn address(peer: Peer, headers: &HeaderMap) -> String {
    let forwarded = || {
        let listed = headers.get_all("x-forwarded-for").iter().next_back()?;
        let last = listed.to_str().ok()?.rsplit(',').next()?;
        last.trim().parse::<IpAddr>().ok()
    };
    match forwarded().filter(|_| peer.address.is_loopback()) {
        Some(client) => format!("{} (for {client})", peer.address),
        None => peer.address.to_string(),
    }
}

/// Whether tickets and tokens are accepted on this connection. A browser that addresses localhost
/// is talking to its own machine, even if a container's published port gives it a different peer
/// address. Anyone can claim that host name, so it is not enough for password logins.
fn accepts_tokens(visit: &Visit) -> bool {
    visit.peer.is_private() || visit.targets_localhost
}

fn refuse_insecure() -> Refused {
    let text = "logins are accepted only over HTTPS, or from the gateway's own machine";
    Refused::new(StatusCode::FORBIDDEN, text)
        .fix("use the SSH tunnel that this command prints: edge-broker dashboard")
        .fix("or set admin.cert_file and admin.key_file")
        .fix("a proxy in another container needs those, too, and has to connect with https://")
}

fn token_in(headers: &HeaderMap) -> Option<Secret> {
    decode(headers.get(TOKEN_HEADER)?.as_bytes())
}

fn decode(text: &[u8]) -> Option<Secret> {
    BASE64URL_NOPAD.decode(text).ok()?.try_into().ok()
}

fn new_secret() -> Result<Secret, Refused> {
    base::random().map_err(Refused::unavailable)
}
