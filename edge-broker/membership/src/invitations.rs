//! The open invitations of this gateway. Each is valid for 15 minutes and admits one gateway.
//!
//! They are held only in memory, so a restart cancels them. This module does no I/O.

use std::time::Duration;

use peers::Key;

use super::token::Secret;

/// How long an invitation is valid, unless the gateway restarts.
pub const VALIDITY: Duration = Duration::from_secs(15 * 60);
/// An invitation is cancelled after this many attempts with a wrong token.
const TRIES_MAX: u8 = 5;
/// The maximum number of open invitations. Adding another cancels the oldest.
const OPEN_MAX: usize = 8;

/// The invitations of this gateway.
#[derive(Debug, Default)]
pub struct Invitations {
    open: Vec<Invitation>,
}

#[derive(Debug)]
struct Invitation {
    secret: Secret,
    until_ms: u64,
    tries_left: u8,
    /// The key of the gateway that used the invitation. That gateway may retry, because the
    /// response may have been lost.
    used_by: Option<Key>,
}

impl Invitations {
    /// Opens an invitation.
    pub fn add(&mut self, now_ms: u64, secret: Secret) {
        if self.open.len() == OPEN_MAX {
            self.open.remove(0);
        }
        self.open.push(Invitation {
            secret,
            until_ms: now_ms + VALIDITY.as_millis() as u64,
            tries_left: TRIES_MAX,
            used_by: None,
        });
    }

    /// Whether this gateway gave out that secret.
    pub fn has(&self, secret: &Secret) -> bool {
        self.open.iter().any(|one| one.secret == *secret)
    }

    /// Makes an invitation free again, for a gateway that has to come back with another key.
    pub fn release(&mut self, secret: &Secret) {
        let used = self.open.iter_mut().filter(|one| one.secret == *secret);
        used.for_each(|one| one.used_by = None);
    }

    /// Admits the gateway with `key` if it `knows` the secret of an open invitation. Returns that
    /// secret, or the reason for the refusal.
    pub fn admit(
        &mut self,
        now_ms: u64,
        key: Key,
        knows: impl Fn(&Secret) -> bool,
    ) -> Result<Secret, &'static str> {
        self.open.retain(|one| now_ms < one.until_ms);
        if let Some(one) = self.open.iter_mut().find(|one| knows(&one.secret)) {
            return match *one.used_by.get_or_insert(key) == key {
                true => Ok(one.secret.clone()),
                false => Err("another gateway has used this token: each takes one"),
            };
        }
        for one in &mut self.open {
            one.tries_left -= 1;
        }
        self.open.retain(|one| one.tries_left > 0);
        Err("this gateway knows no such token: one is good for 15 minutes, until a restart")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GW2: Key = Key([2; 32]);
    const GW3: Key = Key([3; 32]);

    fn with(secret: u8) -> Invitations {
        let mut invitations = Invitations::default();
        invitations.add(1000, Secret([secret; 16]));
        invitations
    }

    fn admits(invitations: &mut Invitations, now_ms: u64, key: Key, secret: u8) -> bool {
        let knows = |known: &Secret| known.0 == [secret; 16];
        invitations.admit(now_ms, key, knows).is_ok()
    }

    #[test]
    fn a_token_admits_one_gateway_which_may_retry() {
        let mut invitations = with(7);
        assert!(admits(&mut invitations, 2000, GW2, 7));
        assert!(admits(&mut invitations, 3000, GW2, 7));
        assert!(!admits(&mut invitations, 4000, GW3, 7));
    }

    #[test]
    fn a_token_ends_after_a_quarter_of_an_hour() {
        assert!(admits(&mut with(7), 900_999, GW2, 7));
        assert!(!admits(&mut with(7), 901_000, GW2, 7));
    }

    #[test]
    fn five_wrong_tokens_end_an_invitation() {
        let mut invitations = with(7);
        assert!((0..4).all(|_| !admits(&mut invitations, 2000, GW3, 8)));
        invitations.add(2000, Secret([9; 16]));
        assert!(!admits(&mut invitations, 2000, GW3, 8));
        assert!(!admits(&mut invitations, 2000, GW2, 7), "it has ended");
        assert!(
            admits(&mut invitations, 2000, GW2, 9),
            "a later one goes on"
        );
    }
}
