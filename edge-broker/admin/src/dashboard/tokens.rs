//! A table of expiring secrets, used for session tokens and for tickets.

use std::collections::VecDeque;

/// A random token.
pub type Secret = [u8; 24];

/// Maps secrets to values. Entries are ordered from oldest to newest.
pub struct Tokens<T> {
    lifetime_ms: u64,
    count_max: usize,
    entries: VecDeque<Entry<T>>,
}

struct Entry<T> {
    secret: Secret,
    expires_ms: u64,
    value: T,
}

impl<T> Entry<T> {
    /// Whether `secret` matches and the entry has not expired. The comparison takes constant time.
    fn accepts(&self, now_ms: u64, secret: &Secret) -> bool {
        bool::from(subtle::ConstantTimeEq::ct_eq(&self.secret[..], secret))
            && now_ms < self.expires_ms
    }
}

impl<T> Tokens<T> {
    pub fn new(lifetime_ms: u64, count_max: usize) -> Tokens<T> {
        Tokens {
            lifetime_ms,
            count_max,
            entries: VecDeque::new(),
        }
    }

    /// Adds an entry. In a full table it replaces the oldest.
    pub fn insert(&mut self, now_ms: u64, secret: Secret, value: T) {
        self.evict_if_full(self.count_max, |_| true);
        let expires_ms = now_ms + self.lifetime_ms;
        self.entries.push_back(Entry {
            secret,
            expires_ms,
            value,
        });
    }

    /// Removes the oldest entry that matches `predicate`, if at least `count_max` entries match.
    pub fn evict_if_full(&mut self, count_max: usize, predicate: impl Fn(&T) -> bool) {
        let entries = self.entries.iter().enumerate();
        let mut matching = entries.filter(|(_, entry)| predicate(&entry.value));
        if let Some((oldest, _)) = matching.next()
            && 1 + matching.count() >= count_max
        {
            self.entries.remove(oldest);
        }
    }

    pub fn get(&self, now_ms: u64, secret: &Secret) -> Option<&T> {
        let mut entries = self.entries.iter();
        let found = entries.find(|entry| entry.accepts(now_ms, secret))?;
        Some(&found.value)
    }

    pub fn take(&mut self, now_ms: u64, secret: &Secret) -> Option<T> {
        let mut entries = self.entries.iter();
        let position = entries.position(|entry| entry.accepts(now_ms, secret))?;
        Some(self.entries.remove(position)?.value)
    }

    /// Removes the entries that have expired, and those that `keep` refuses.
    pub fn retain(&mut self, now_ms: u64, mut keep: impl FnMut(&mut T) -> bool) {
        self.entries
            .retain_mut(|entry| now_ms < entry.expires_ms && keep(&mut entry.value));
    }
}

#[cfg(test)]
mod tests {
    use super::Tokens;

    #[test]
    fn a_token_is_valid_until_it_expires_or_is_taken() {
        let mut tokens = Tokens::new(60_000, 4);
        tokens.insert(1000, [1; 24], "anna");
        assert_eq!(tokens.get(60_999, &[1; 24]), Some(&"anna"));
        assert_eq!(tokens.get(1000, &[2; 24]), None);
        assert_eq!(tokens.take(61_000, &[1; 24]), None);
        assert_eq!(tokens.take(2000, &[1; 24]), Some("anna"));
        assert_eq!(tokens.take(2000, &[1; 24]), None);
    }

    #[test]
    fn the_oldest_token_is_evicted_at_the_user_limit_and_at_the_table_limit() {
        let mut tokens = Tokens::new(60_000, 4);
        let held = |tokens: &Tokens<_>| {
            Vec::from_iter((0..20).filter(|number| tokens.get(0, &[*number; 24]).is_some()))
        };
        tokens.insert(0, [0; 24], "anna");
        for number in 1..10 {
            tokens.evict_if_full(2, |user| *user == "ben");
            tokens.insert(0, [number; 24], "ben");
        }
        assert_eq!(held(&tokens), [0, 8, 9]);
        (10..12).for_each(|number| tokens.insert(0, [number; 24], "carl"));
        assert_eq!(held(&tokens), [8, 9, 10, 11]);
    }
}
