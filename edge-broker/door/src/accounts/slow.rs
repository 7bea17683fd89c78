//! Checks passwords that have a slow hash, one at a time, and caches the correct ones.
//!
//! By design, each check takes a fraction of a second and megabytes of memory. The cache holds an
//! HMAC of each correct password and its stored form, under a key that only this process has.
//! Reconnecting clients are therefore admitted at once, while a changed password is checked again.
//! The cache is never written to the log or to a file.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use base::{background, random};
use ring::hmac;
use smol::lock::Semaphore;

use super::Why;
use crate::limits::Allowance;
use crate::passwords::Stored;

/// The checker for passwords with a slow hash.
pub(super) struct SlowChecker {
    /// Allows one check at a time.
    turn: Arc<Semaphore>,
    cache: Arc<Cache>,
    begun: Instant,
}

struct Cache {
    /// The cache's HMAC key. If the system provides no random numbers, this is `None` and nothing
    /// is cached.
    key: Option<hmac::Key>,
    state: Mutex<State>,
}

struct State {
    /// The cache of correct passwords.
    verified: HashSet<Fingerprint>,
    /// The login attempts that each address has left.
    guesses: Allowance,
}

/// A truncated HMAC of a password and its stored form.
type Fingerprint = [u8; 16];

/// The most passwords in the cache, at 16 bytes each. One more clears the cache.
const VERIFIED_MAX: usize = 10_000;

impl Default for SlowChecker {
    fn default() -> SlowChecker {
        let key = random::<32>().ok();
        let key = key.map(|key| hmac::Key::new(hmac::HMAC_SHA256, &key));
        let state = Mutex::new(State {
            verified: HashSet::new(),
            guesses: Allowance::guesses(),
        });
        SlowChecker {
            turn: Arc::new(Semaphore::new(1)),
            cache: Arc::new(Cache { key, state }),
            begun: Instant::now(),
        }
    }
}

impl SlowChecker {
    /// Returns whether the password is correct. For an unknown user, `stored` is a decoy and the
    /// cache is not used.
    pub(super) async fn check(
        &self,
        stored: &Stored,
        password: &[u8],
        is_known: bool,
        address: Option<IpAddr>,
    ) -> Result<bool, Why> {
        let fingerprint = self
            .cache
            .fingerprint(stored, password)
            .filter(|_| is_known);
        if self.cache.has(fingerprint) {
            return Ok(true);
        }
        let turn = self.turn.acquire_arc().await;
        // The same password may have been checked for another connection meanwhile.
        if self.cache.has(fingerprint) {
            return Ok(true);
        }
        if !self.take_guess(address) {
            return Err(Why::TooManyGuesses);
        }
        let cache = self.cache.clone();
        let (stored, password) = (stored.clone(), password.to_vec());
        let is_correct = background::unblock(move || {
            let is_correct = stored.check(&password);
            if is_correct && is_known {
                cache.state().record_success(fingerprint, address);
            }
            // Release the permit only now, so that two checks never hold their memory at once.
            drop(turn);
            is_correct
        });
        Ok(is_correct.await)
    }

    /// Blocks all slow checks until the returned guard is dropped.
    #[cfg(test)]
    pub(super) fn occupy(&self) -> impl Drop {
        self.turn.acquire_arc_blocking()
    }

    /// Refunds a login attempt to an address, because its password was correct.
    pub(super) fn refund_guess(&self, address: Option<IpAddr>) {
        if let Some(address) = address {
            self.cache.state().guesses.give_back(address);
        }
    }

    /// Uses up one of an address's login attempts. Returns false if it has none left.
    pub(super) fn take_guess(&self, address: Option<IpAddr>) -> bool {
        let now_ms = self.begun.elapsed().as_millis() as u64;
        address.is_none_or(|address| self.cache.state().guesses.take(now_ms, address))
    }
}

impl Cache {
    fn fingerprint(&self, stored: &Stored, password: &[u8]) -> Option<Fingerprint> {
        let mut context = hmac::Context::with_key(self.key.as_ref()?);
        // The stored form contains no NUL, so the separator is unambiguous.
        context.update(stored.to_string().as_bytes());
        context.update(b"\0");
        context.update(password);
        context.sign().as_ref()[..16].try_into().ok()
    }

    /// Whether this password is cached as correct.
    fn has(&self, fingerprint: Option<Fingerprint>) -> bool {
        fingerprint.is_some_and(|fingerprint| self.state().verified.contains(&fingerprint))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn record_success(&mut self, fingerprint: Option<Fingerprint>, address: Option<IpAddr>) {
        if self.verified.len() >= VERIFIED_MAX {
            self.verified.clear();
        }
        self.verified.extend(fingerprint);
        address
            .into_iter()
            .for_each(|address| self.guesses.give_back(address));
    }
}
