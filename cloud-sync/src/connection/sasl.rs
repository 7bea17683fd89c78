//! Logging in: PLAIN, SCRAM and OAUTHBEARER over Kafka's SaslHandshake and SaslAuthenticate.

use std::time::{Duration, Instant};

use base::background;
use door::scram::Hash;
use kafka_wire::{
    Bytes,
    protocol::{ErrorCode, SaslAuthenticateRequest, SaslHandshakeRequest},
};
use ring::rand::{SecureRandom, SystemRandom};
use uplink::{Cause, ConnectError, Dialer, Stage, quote, token::Tokens};

use super::{Connection, scram};
use crate::config::{CentralConfig, Mechanism, PASSWORD_FILE, SaslConfig};

const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
const SASL_AUTHENTICATION_FAILED: i16 = 58;
const NONCE_BYTES: usize = 24;

/// Terminates each part of an OAUTHBEARER message. Sent on its own, it acknowledges a refusal (RFC
/// 7628).
const SEPARATOR: &str = "\u{1}";

/// The login of one uplink.
#[derive(Debug)]
pub(super) struct Login {
    config: SaslConfig,
    tokens: Option<Tokens>,
}

impl Login {
    pub fn new(config: &CentralConfig) -> Self {
        Self {
            config: config.sasl.clone(),
            tokens: config.token_source().unwrap_or_default().map(Tokens::new),
        }
    }

    /// Returns why this login must not be used on a connection that others can read.
    pub fn plaintext_risk(&self, prefix: &str) -> Option<String> {
        self.config.mechanism.plaintext_risk(prefix)
    }

    /// Logs in as configured; without a mechanism there is nothing to do.
    pub async fn run(
        &self,
        connection: &mut Connection,
        dialer: &Dialer,
    ) -> Result<(), ConnectError> {
        let hash = match self.config.mechanism {
            Mechanism::None => return Ok(()),
            Mechanism::OAuthBearer => return self.token_log_in(connection, dialer).await,
            Mechanism::Plain => None,
            Mechanism::ScramSha256 => Some(Hash::Sha256),
            Mechanism::ScramSha512 => Some(Hash::Sha512),
        };
        let (user, path) = (&self.config.user, &self.config.password_file);
        let password = dialer
            .read_secret(PASSWORD_FILE, path, &connection.address)
            .await?;
        handshake(connection, self.config.mechanism).await?;
        match hash {
            None => exchange(connection, format!("\0{user}\0{password}").into())
                .await
                .map(drop),
            Some(hash) => scram_log_in(connection, hash, user, &password).await,
        }
    }

    async fn token_log_in(
        &self,
        connection: &mut Connection,
        dialer: &Dialer,
    ) -> Result<(), ConnectError> {
        let address = connection.address.clone();
        let refused = |reason: String| ConnectError::new(Stage::Sasl, &address, reason);
        let tokens = self.tokens.as_ref();
        let tokens = tokens.ok_or_else(|| refused("no token source is named".into()))?;
        let token = tokens.get(dialer, &address).await?;
        handshake(connection, Mechanism::OAuthBearer).await?;
        let mut parts = vec!["n,,".to_owned(), format!("auth=Bearer {token}")];
        parts.extend(self.config.extensions.iter().cloned());
        let message = parts.join(SEPARATOR) + SEPARATOR + SEPARATOR;
        let (reason, is_denied) = match exchange(connection, message.into()).await {
            Ok(challenge) if challenge.is_empty() => return Ok(()),
            // Kafka sends a refusal without an error code, and fails once it is acknowledged.
            Ok(challenge) => {
                let _ = exchange(connection, SEPARATOR.into()).await;
                (String::from_utf8_lossy(&challenge).into_owned(), true)
            }
            Err(error) if error.stage == Stage::Sasl => (error.reason, error.is_denied),
            Err(error) => return Err(error),
        };
        tokens.discard(&token).await;
        let reason = quote(&reason.replace(&token, "[left out]"));
        let error = refused(format!("the token is refused: {reason}"));
        Err(error.because(Cause::TokenRefused).denied_if(is_denied))
    }
}

async fn handshake(connection: &mut Connection, mechanism: Mechanism) -> Result<(), ConnectError> {
    let version = connection.version::<SaslHandshakeRequest>(1)?;
    let request = SaslHandshakeRequest::default().with_mechanism(mechanism.to_string().into());
    let answer = connection
        .ask(version, &request)
        .await
        .map_err(close_as_refusal)?;
    let reason = match answer.error_code {
        0 => return Ok(()),
        UNSUPPORTED_SASL_MECHANISM => {
            let offered: Vec<_> = answer.mechanisms.iter().map(ToString::to_string).collect();
            format!("{mechanism} is not offered, but: {}", offered.join(", "))
        }
        code => ErrorCode(code).to_string(),
    };
    let error = ConnectError::new(Stage::Sasl, &connection.address, reason);
    Err(error.denied_if(answer.error_code == UNSUPPORTED_SASL_MECHANISM))
}

async fn scram_log_in(
    connection: &mut Connection,
    hash: Hash,
    user: &str,
    password: &str,
) -> Result<(), ConnectError> {
    let address = connection.address.clone();
    let refused = |why: String| ConnectError::new(Stage::Sasl, &address, why);
    let mut nonce = [0; NONCE_BYTES];
    let filled = SystemRandom::new().fill(&mut nonce);
    filled.map_err(|_| refused("the system has no randomness".into()))?;
    let (started, first) = scram::start(hash, user, password, &nonce);
    let challenge =
        text(&exchange(connection, first.into_bytes().into()).await?).map_err(refused)?;
    // The derivation takes milliseconds of CPU by design.
    let proving = background::unblock(move || started.prove(&challenge)).await;
    let (proven, last) = proving.map_err(refused)?;
    let verdict = text(&exchange(connection, last.into_bytes().into()).await?).map_err(refused)?;
    proven.check(&verdict).map_err(refused)
}

fn text(bytes: &Bytes) -> Result<String, String> {
    String::from_utf8(bytes.to_vec()).map_err(|_| "server's message is not text".into())
}

/// Sends one token and returns the server's.
async fn exchange(connection: &mut Connection, token: Bytes) -> Result<Bytes, ConnectError> {
    let version = connection.version::<SaslAuthenticateRequest>(2)?;
    let request = SaslAuthenticateRequest::default().with_auth_bytes(token);
    let sent_at = Instant::now();
    let answer = connection
        .ask(version, &request)
        .await
        .map_err(close_as_refusal)?;
    if answer.error_code != 0 {
        let error_text = answer
            .error_message
            .map(|text| format!(": {text}"))
            .unwrap_or_default();
        let reason = format!("{}{error_text}", ErrorCode(answer.error_code));
        let error = ConnectError::new(Stage::Sasl, &connection.address, reason);
        return Err(error.denied_if(answer.error_code == SASL_AUTHENTICATION_FAILED));
    }
    if answer.session_lifetime_ms > 0 {
        let lifetime = Duration::from_millis(answer.session_lifetime_ms as u64);
        connection.lease.expires_at = Some(sent_at + lifetime * 9 / 10);
    }
    Ok(answer.auth_bytes)
}

/// Reports a connection that the broker closed during the login as a refused login.
fn close_as_refusal(error: ConnectError) -> ConnectError {
    match error.stage {
        Stage::Broken => ConnectError {
            stage: Stage::Sasl,
            ..error
        },
        _ => error,
    }
}
