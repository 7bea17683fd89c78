//! Glob patterns for client ids and filters. `*` matches any text, and all other characters are
//! literal.

/// Whether a pattern matches a text. For example, `press-*` matches `press-7`.
#[inline]
pub fn stands_for(pattern: &str, text: &[u8]) -> bool {
    settings::stands_for(pattern, text)
}
