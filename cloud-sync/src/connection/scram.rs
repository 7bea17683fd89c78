//! The client side of SCRAM, in which client and server each prove that they know the password
//! without sending it.
//!
//! This module does no I/O, and the caller supplies the nonce. Each step has its own type, which
//! enforces their order.

use std::num::NonZeroU32;

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use door::scram::{Hash, Keys, field};

/// The accepted iteration counts. Fewer give too little protection (RFC 7677 §4), and more would
/// stall a small CPU.
const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=1_000_000;

/// The state after the client's first message.
pub(super) struct Started {
    hash: Hash,
    password: String,
    nonce: String,
    first_bare: String,
}

/// The state after the client has sent its proof.
pub(super) struct Proven {
    server_signature: String,
}

/// Starts the exchange. Returns the new state and the first message for the server.
pub(super) fn start(hash: Hash, user: &str, password: &str, nonce: &[u8]) -> (Started, String) {
    let nonce = BASE64.encode(nonce);
    let user = user.replace('=', "=3D").replace(',', "=2C");
    let first_bare = format!("n={user},r={nonce}");
    let first = format!("n,,{first_bare}");
    (
        Started {
            hash,
            password: password.to_owned(),
            nonce,
            first_bare,
        },
        first,
    )
}

impl Started {
    /// Answers the server's challenge with the proof.
    pub fn prove(self, server_first: &str) -> Result<(Proven, String), String> {
        let malformed = || format!("server's challenge is not SCRAM: {server_first}");
        if let Some(error) = field(server_first, 'e') {
            return Err(format!("server says: {error}"));
        }
        let nonce = field(server_first, 'r').ok_or_else(malformed)?;
        let salt = field(server_first, 's')
            .and_then(|salt| BASE64.decode(salt).ok())
            .ok_or_else(malformed)?;
        let iterations: NonZeroU32 = field(server_first, 'i')
            .and_then(|i| i.parse().ok())
            .ok_or_else(malformed)?;
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err("server's nonce does not continue ours".into());
        }
        if !ITERATIONS.contains(&iterations.get()) {
            return Err(format!(
                "iterations from 4096 to 1000000 are accepted: {iterations}"
            ));
        }
        let final_bare = format!("c=biws,r={nonce}");
        let message = format!("{},{server_first},{final_bare}", self.first_bare);
        let keys = Keys::derive(self.hash, &self.password, &salt, iterations);
        let proof = BASE64.encode(keys.proof(message.as_bytes()));
        let server_signature = BASE64.encode(keys.signature(message.as_bytes()));
        Ok((
            Proven { server_signature },
            format!("{final_bare},p={proof}"),
        ))
    }
}

impl Proven {
    /// Checks that the server knows the password too.
    pub fn check(self, server_final: &str) -> Result<(), String> {
        if let Some(error) = field(server_final, 'e') {
            return Err(format!("server says: {error}"));
        }
        if field(server_final, 'v') == Some(self.server_signature.as_str()) {
            return Ok(());
        }
        Err(
            "server could not prove that it knows the password: this may not be your cluster"
                .into(),
        )
    }
}

#[cfg(test)]
mod tests;
