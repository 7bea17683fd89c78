//! Random bytes from the system.

use std::io;

use ring::rand::{SecureRandom, SystemRandom};

/// Returns secure random bytes for keys and nonces.
pub fn random<const LEN: usize>() -> io::Result<[u8; LEN]> {
    let mut bytes = [0; LEN];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| io::Error::other("the system gives no random numbers"))?;
    Ok(bytes)
}
