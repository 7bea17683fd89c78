//! Slow passwords: one is checked at a time, and not again while the gateway runs.
//!
//! Each takes a part of a second and megabytes of memory by design. Passwords that were right are
//! remembered by a hash with a key that only this process has, together with their stored form. So
//! clients that come back are in at once, and one whose password was changed is checked anew. A
//! reader of the log or of a file learns nothing from it: it is never written.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use ring::hmac;
use smol::lock::Semaphore;

use super::Why;
use crate::limits::Allowance;
use crate::passwords::Stored;
use crate::{background, random};

/// The way of slow passwords.
pub(super) struct Slow {
    turn: Arc<Semaphore>,
    memory: Arc<Memory>,
    begun: Instant,
}

struct Memory {
    /// `None` means that the system gives no random numbers: nothing is remembered.
    key: Option<hmac::Key>,
    notes: Mutex<Notes>,
}

struct Notes {
    right: HashSet<Mark>,
    guesses: Allowance,
}

/// Stored form and password in one.
type Mark = [u8; 16];

/// Passwords that are remembered, 16 bytes each; one more begins anew.
const RIGHT_MAX: usize = 10_000;

impl Default for Slow {
    fn default() -> Slow {
        let key = random::<32>().ok();
        let key = key.map(|key| hmac::Key::new(hmac::HMAC_SHA256, &key));
        let notes = Mutex::new(Notes {
            right: HashSet::new(),
            guesses: Allowance::guesses(),
        });
        Slow {
            turn: Arc::new(Semaphore::new(1)),
            memory: Arc::new(Memory { key, notes }),
            begun: Instant::now(),
        }
    }
}

impl Slow {
    /// Whether the password is right. One of an unknown user, who has the stored form of another,
    /// is neither remembered nor found.
    pub(super) async fn check(
        &self,
        stored: &Stored,
        password: &[u8],
        is_known: bool,
        address: Option<IpAddr>,
    ) -> Result<bool, Why> {
        let mark = self.memory.mark(stored, password).filter(|_| is_known);
        if self.memory.has(mark) {
            return Ok(true);
        }
        let turn = self.turn.acquire_arc().await;
        // The same password may have been checked for another connection meanwhile.
        if self.memory.has(mark) {
            return Ok(true);
        }
        if !self.may_guess(address) {
            return Err(Why::TooManyGuesses);
        }
        let memory = self.memory.clone();
        let (stored, password) = (stored.clone(), password.to_vec());
        let is_right = background::unblock(move || {
            let is_right = stored.check(&password);
            if is_right && is_known {
                memory.notes().was_right(mark, address);
            }
            // Not before: the next one needs the memory that this one took.
            drop(turn);
            is_right
        });
        Ok(is_right.await)
    }

    /// Keeps every slow check from beginning, for as long as the result lives.
    #[cfg(test)]
    pub(super) fn occupy(&self) -> impl Drop {
        self.turn.acquire_arc_blocking()
    }

    /// Gives an address its try back.
    pub(super) fn was_no_guess(&self, address: Option<IpAddr>) {
        if let Some(address) = address {
            self.memory.notes().guesses.give_back(address);
        }
    }

    /// Takes one of the tries that an address has.
    pub(super) fn may_guess(&self, address: Option<IpAddr>) -> bool {
        let now_ms = self.begun.elapsed().as_millis() as u64;
        address.is_none_or(|address| self.memory.notes().guesses.take(now_ms, address))
    }
}

impl Memory {
    fn mark(&self, stored: &Stored, password: &[u8]) -> Option<Mark> {
        let mut context = hmac::Context::with_key(self.key.as_ref()?);
        // The stored form has no NUL, so its end is known.
        context.update(stored.to_string().as_bytes());
        context.update(b"\0");
        context.update(password);
        context.sign().as_ref()[..16].try_into().ok()
    }

    /// Whether this was right before.
    fn has(&self, mark: Option<Mark>) -> bool {
        mark.is_some_and(|mark| self.notes().right.contains(&mark))
    }

    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Notes {
    fn was_right(&mut self, mark: Option<Mark>, address: Option<IpAddr>) {
        if self.right.len() >= RIGHT_MAX {
            self.right.clear();
        }
        self.right.extend(mark);
        address
            .into_iter()
            .for_each(|address| self.guesses.give_back(address));
    }
}
