//! Glob patterns for client ids and filters. `*` matches any text, and all other characters are
//! literal.

/// Whether a pattern matches a text. For example, `press-*` matches `press-7`.
#[inline]
pub fn stands_for(pattern: &str, text: &[u8]) -> bool {
    settings::stands_for(pattern, text)
}

/// The pattern of a list, which may ignore case.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: String,
    ignores_case: bool,
}

impl Pattern {
    /// A pattern that tells upper from lower case.
    pub fn exact(text: &str) -> Pattern {
        Pattern {
            text: text.to_owned(),
            ignores_case: false,
        }
    }

    /// A pattern that takes upper and lower case alike.
    pub fn ignoring_case(text: &str) -> Pattern {
        Pattern {
            text: text.to_lowercase(),
            ignores_case: true,
        }
    }

    /// Whether it matches a text.
    pub fn matches(&self, text: &[u8]) -> bool {
        if !self.ignores_case || self.text == "*" {
            return stands_for(&self.text, text);
        }
        let text = String::from_utf8_lossy(text).to_lowercase();
        stands_for(&self.text, text.as_bytes())
    }
}
