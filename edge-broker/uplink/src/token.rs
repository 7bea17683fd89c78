//! Obtains bearer tokens for SASL OAUTHBEARER from a token server, an Amazon MSK signature, a file
//! or a command.
//!
//! All connections of an uplink share one token, which is renewed after four fifths of its
//! lifetime. Tokens from a file or a signature are cheap to obtain, so they are not reused.
//!
//! The lifetime comes from `expires_in` or the token's own claims, and defaults to a minute. If a
//! renewal fails, the old token is used until it expires. A command may run for 30 seconds and
//! print 64 KiB. Secrets and tokens never leave the machine without TLS.

mod command;
pub mod msk;
mod oauth;
mod response;

use std::fmt;
use std::time::Instant;

use base::{background, wall_ms};
use smol::lock::Mutex;

pub use self::oauth::ClientCredentials;
use self::response::Token;
use crate::{Cause, ConnectError, Dialer, Stage};

/// The key of the client's secret within the uplink's table.
pub const SECRET_FILE: &str = "sasl.secret_file";
/// The key of a file that holds a token.
pub const TOKEN_FILE: &str = "sasl.token_file";
/// The key of the file with AWS access keys.
pub const AWS_CREDENTIALS_FILE: &str = "sasl.aws_credentials_file";

/// The source of tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenSource {
    /// A token server.
    Server(ClientCredentials),
    /// A signature for Amazon MSK.
    Msk(msk::Signer),
    /// A file that another program keeps up to date.
    File(String),
    /// A program and its arguments.
    Command(Vec<String>),
}

/// The tokens of one uplink.
pub struct Tokens {
    source: TokenSource,
    /// Locked while a token is fetched, so that concurrent connections share one request.
    cached: Mutex<Option<CachedToken>>,
}

struct CachedToken {
    text: String,
    renew_at: Instant,
    expires_at: Instant,
}

/// Why a source gave no token.
struct NoToken {
    why: String,
    /// Whether the token server refused the client, or a certificate was not accepted.
    is_denied: bool,
}

impl From<String> for NoToken {
    fn from(why: String) -> Self {
        let is_denied = false;
        Self { why, is_denied }
    }
}

impl Tokens {
    /// Creates an empty cache. The first token is fetched on demand.
    pub fn new(source: TokenSource) -> Self {
        let cached = Mutex::new(None);
        Self { source, cached }
    }

    /// Returns a token for the connection to `address`. Requests to a token server use the proxy
    /// and meter of `dialer`.
    pub async fn get(&self, dialer: &Dialer, address: &str) -> Result<String, ConnectError> {
        let mut cached = self.cached.lock().await;
        let requested_at = Instant::now();
        if let Some(cached) = cached
            .as_ref()
            .filter(|cached| requested_at < cached.renew_at)
        {
            return Ok(cached.text.clone());
        }
        match self.fetch(dialer).await {
            Ok(Token { text, lifetime }) => {
                *cached = Some(CachedToken {
                    text: text.clone(),
                    renew_at: requested_at + lifetime * 4 / 5,
                    expires_at: requested_at + lifetime,
                });
                Ok(text)
            }
            Err(NoToken { why, is_denied }) => {
                let valid = cached.as_ref().filter(|it| Instant::now() < it.expires_at);
                let cause = match self.source {
                    TokenSource::Server(_) => Cause::TokenServer,
                    TokenSource::Command(_) => Cause::TokenCommand,
                    TokenSource::Msk(_) | TokenSource::File(_) => Cause::TokenFile,
                };
                let error = ConnectError::new(Stage::Token, address, format!("no token {why}"));
                valid
                    .map(|cached| cached.text.clone())
                    .ok_or(error.because(cause).denied_if(is_denied))
            }
        }
    }

    /// Forgets a token that a broker has refused, so that the next connection gets another one.
    pub async fn discard(&self, token: &str) {
        self.cached
            .lock()
            .await
            .take_if(|cached| cached.text == token);
    }

    /// Fetches a new token. The error names the source and the reason.
    async fn fetch(&self, dialer: &Dialer) -> Result<Token, NoToken> {
        let from = |key| move |why| format!("from {}: {why}", dialer.label().key(key)).into();
        match &self.source {
            TokenSource::Server(server) => Box::pin(server.fetch(dialer)).await,
            TokenSource::Msk(signer) => {
                let text = read(&signer.credentials_file).await;
                let signed = text.and_then(|text| signer.sign(&text, wall_ms() / 1000));
                signed
                    .map(Token::single_use)
                    .map_err(from(AWS_CREDENTIALS_FILE))
            }
            TokenSource::File(path) => {
                let token = read(path).await.and_then(|it| Token::parse(&it, wall_ms()));
                let token = token.map(|token| Token::single_use(token.text));
                token.map_err(from(TOKEN_FILE))
            }
            TokenSource::Command(argv) => {
                let output = command::output(argv, command::TIMEOUT).await;
                let token = output.and_then(|output| Token::parse(&output, wall_ms()));
                token.map_err(|why| format!("from the command: {why}").into())
            }
        }
    }
}

/// Never shows the token.
impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(f)
    }
}

/// Returns the expiry time of the JSON Web Token in `text`, in Unix seconds.
pub(crate) fn end_s(text: &str) -> Option<i64> {
    Token::parse(text, 0).ok()?.end_s()
}

async fn read(path: &str) -> Result<String, String> {
    let path = path.to_owned();
    background::unblock(move || base::read_secret(&path)).await
}

#[cfg(test)]
mod tests;
