//! SaslHandshake and SaslAuthenticate: the requests that carry a SASL login, which `client::login`
//! implements.

use kafka_wire::protocol::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

use super::{Client, code, text};
use crate::client::login::MECHANISMS;
use crate::error::ApiError;

pub async fn handshake(
    client: &mut Client,
    version: i16,
    request: SaslHandshakeRequest,
) -> SaslHandshakeResponse {
    SaslHandshakeResponse {
        error_code: code(&client.choose(request.mechanism.as_str(), version == 0)),
        mechanisms: MECHANISMS.iter().map(|(name, _)| text(name)).collect(),
        ..Default::default()
    }
}

pub async fn authenticate(
    client: &mut Client,
    _: i16,
    request: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    let reply = client.authenticate(&request.auth_bytes).await;
    let auth_bytes = reply.as_ref().cloned().unwrap_or_default();
    let (error_code, error_message) = ApiError::of(reply);
    SaslAuthenticateResponse {
        error_code,
        error_message,
        auth_bytes,
        ..Default::default()
    }
}
