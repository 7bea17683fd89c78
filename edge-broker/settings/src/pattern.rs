//! Wildcard patterns for client ids, filters and topics. `*` matches any text, and every other
//! character matches itself.

/// Whether `pattern` matches `text`. For example, `press-*` matches `press-7`.
pub fn stands_for(pattern: &str, text: &[u8]) -> bool {
    let mut parts = pattern.as_bytes().split(|byte| *byte == b'*');
    let prefix = parts.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(prefix) else {
        return false;
    };
    let Some(suffix) = parts.next_back() else {
        return rest.is_empty();
    };
    for part in parts.filter(|part| !part.is_empty()) {
        match rest.windows(part.len()).position(|here| here == part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    rest.ends_with(suffix)
}

#[cfg(test)]
mod tests {
    use super::stands_for;

    #[test]
    fn a_star_matches_any_text() {
        for (pattern, text) in [
            ("press-7", "press-7"),
            ("press-*", "press-7"),
            ("*", ""),
            ("*-7", "press-7"),
            ("p*s-*7", "press-77"),
            ("a*b*b", "abb"),
        ] {
            assert!(stands_for(pattern, text.as_bytes()), "{pattern} {text}");
        }
        for (pattern, text) in [
            ("press", "press-7"),
            ("a*b*b", "ab"),
            ("a*a", "a"),
            ("", "x"),
        ] {
            assert!(!stands_for(pattern, text.as_bytes()), "{pattern} {text}");
        }
    }
}
