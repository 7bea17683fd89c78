//! The login of a client: by SASL, by its certificate, or without a name where that is allowed.
//!
//! ```text
//! SaslHandshake PLAIN ─▶ name and password ────────────────────────▶ logged in
//! SaslHandshake SCRAM ─▶ name, nonce ─▶ salt, nonce ─▶ proof ─▶ signature, logged in
//! any other request ───▶ certificate, or anonymous ────────────────▶ logged in
//! ```
//! `door::accounts` holds the users and verifies passwords and proofs.

use bytes::Bytes;
use door::accounts::{Access, Challenge, Login, Why};
use door::scram::Hash;
use kafka_wire::protocol::ErrorCode;

use crate::client::{Client, Closed};
use crate::error::ApiError;

/// The client gets the same message for an unknown user as for a wrong password. The gateway's log
/// distinguishes them.
const FAILED: &str = "the user name or the password is wrong; the gateway's log says more";

/// The SASL mechanisms that every listener accepts.
pub const MECHANISMS: [(&str, Option<Hash>); 3] = [
    ("PLAIN", None),
    (Hash::Sha256.mechanism(), Some(Hash::Sha256)),
    (Hash::Sha512.mechanism(), Some(Hash::Sha512)),
];

/// The state of a client's SASL exchange.
pub enum Sasl {
    /// No exchange is in progress: it has either not begun or already succeeded.
    Idle,
    /// The client has chosen SCRAM with `hash`, or PLAIN if that is `None`. `bare` means that its
    /// SASL messages have no Kafka header.
    Chosen { hash: Option<Hash>, bare: bool },
    /// The SCRAM challenge has been sent, and the client's proof is expected.
    Challenged {
        challenge: Box<Challenge>,
        bare: bool,
    },
    /// The connection ends after the answer, for this reason.
    Failed(String),
}

const NEEDS_LOGIN: &str = "this gateway has users, so it has to log in by SASL, as a user of \
                           edge-broker user add; or set \
                           kafka.listener.allow_anonymous = \"loopback\"";

impl Client {
    /// Whether the client has completed SASL or does not need it.
    pub fn needs_no_sasl(&self) -> bool {
        self.access.is_some()
            || self.certificate.is_some()
            || self
                .door
                .accounts
                .in_effect(self.listener.anonymous_for(self.peer))
                != door::Anonymous::No
    }

    /// Whether the next frame is a SASL message without a Kafka header, as after SaslHandshake v0.
    pub fn expects_bare_sasl(&self) -> bool {
        matches!(
            self.sasl,
            Sasl::Chosen { bare: true, .. } | Sasl::Challenged { bare: true, .. }
        )
    }

    /// Ensures that the client is logged in, and that its account is still valid.
    pub async fn admit(&mut self) -> Result<(), Closed> {
        self.refresh_listener()?;
        if let Some(access) = &mut self.access {
            let what = if access.is_guest() {
                NEEDS_LOGIN
            } else {
                "its user is gone, locked, or has another password"
            };
            return (access.renew().then_some(())).ok_or(Closed::ByGateway(what, String::new()));
        }
        if !matches!(self.sasl, Sasl::Idle) {
            return Err(Closed::ByGateway(
                "it has not finished its login",
                String::new(),
            ));
        }
        let login = Login {
            certificate: self.certificate.as_ref(),
            ..self.login()
        };
        let access = Access::log_in(&self.door.accounts, login).await;
        let access = access.map_err(|denied| match denied.why {
            Why::NoName => {
                let what = "it has to log in by SASL, as a user of edge-broker user add; or see \
                            kafka.listener.allow_anonymous";
                Closed::ByGateway(what, String::new())
            }
            Why::NeedsLogin => Closed::ByGateway(NEEDS_LOGIN, String::new()),
            _ => Closed::ByGateway("its login failed", denied.to_string()),
        })?;
        let what = "its user has too many connections, see edge-broker user list";
        (self.complete_login(access))
            .map_err(|too_many| Closed::ByGateway(what, too_many.to_string()))
    }

    /// Records the SASL mechanism that the client has chosen.
    pub fn choose(&mut self, mechanism: &str, bare: bool) -> Result<(), ErrorCode> {
        if self.access.is_some() || !matches!(self.sasl, Sasl::Idle) {
            return Err(ErrorCode::ILLEGAL_SASL_STATE);
        }
        let Some(&(_, hash)) = MECHANISMS.iter().find(|(name, _)| *name == mechanism) else {
            self.sasl = Sasl::Failed("use PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512".to_owned());
            return Err(ErrorCode::UNSUPPORTED_SASL_MECHANISM);
        };
        self.sasl = Sasl::Chosen { hash, bare };
        Ok(())
    }

    /// Processes the client's next SASL message, and returns the reply.
    pub async fn authenticate(&mut self, message: &[u8]) -> Result<Bytes, ApiError> {
        let (accounts, text) = (self.door.accounts.clone(), String::from_utf8_lossy(message));
        let outcome = match std::mem::replace(&mut self.sasl, Sasl::Idle) {
            Sasl::Chosen { hash: None, .. } => self
                .plain(message)
                .await
                .map(|access| (Some(access), String::new())),
            Sasl::Chosen {
                hash: Some(hash),
                bare,
            } => Challenge::new(&accounts, hash, &text).map(|(challenge, reply)| {
                let challenge = Box::new(challenge);
                self.sasl = Sasl::Challenged { challenge, bare };
                (None, reply)
            }),
            Sasl::Challenged { challenge, .. } => {
                let proven = challenge.finish(&accounts, &self.login(), &text);
                proven.map(|(access, reply)| (Some(access), reply))
            }
            Sasl::Idle | Sasl::Failed(_) => {
                return Err(ApiError::new(ErrorCode::ILLEGAL_SASL_STATE, FAILED));
            }
        };
        let code = ErrorCode::SASL_AUTHENTICATION_FAILED;
        let (access, reply) = outcome.map_err(|denied| {
            self.sasl = Sasl::Failed(denied.to_string());
            self.denied_user = denied.user;
            ApiError::new(code, FAILED)
        })?;
        if let Some(Err(too_many)) = access.map(|access| self.complete_login(access)) {
            self.sasl = Sasl::Failed(too_many.to_string());
            return Err(ApiError::new(code, too_many));
        }
        Ok(reply.into())
    }

    /// Authenticates a PLAIN message (RFC 4616), which has the authorisation id, user name and
    /// password, separated by zero bytes.
    async fn plain(&self, message: &[u8]) -> Result<Access, door::accounts::Denied> {
        let mut parts = message.splitn(3, |byte| *byte == 0).skip(1);
        let user = String::from_utf8_lossy(parts.next().unwrap_or_default());
        let login = Login {
            user: Some(&user),
            password: parts.next(),
            ..self.login()
        };
        Access::log_in(&self.door.accounts, login).await
    }

    /// A login without a name.
    fn login(&self) -> Login<'_> {
        Login {
            user: None,
            password: None,
            client_id: &self.id,
            certificate: None,
            anonymous: self.listener.anonymous_for(self.peer),
            address: Some(self.peer.ip()).filter(|ip| !ip.is_loopback()),
        }
    }
}
