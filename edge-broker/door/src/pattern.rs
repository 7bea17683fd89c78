//! Patterns for client ids and filters: `*` stands for any text, all else for itself.

/// Whether a pattern stands for a text: `press-*` does for `press-7`.
#[inline]
pub fn stands_for(pattern: &str, text: &[u8]) -> bool {
    settings::stands_for(pattern, text)
}
