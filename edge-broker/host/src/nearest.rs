//! Finds the known name closest to a misspelt one, for "did you mean" suggestions.
//!
//! It is used by the configuration check and by commands that look something up by name.

/// The known name with the smallest edit distance, if it is close enough to suggest.
pub fn nearest<'a>(input: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let folded = fold(input);
    // Up to a third of the characters may differ, and always at least one.
    let edits_max = (folded.chars().count() / 3).max(1);
    known
        .into_iter()
        .map(|name| (strsim::osa_distance(&folded, &fold(name)), name))
        .filter(|(edits, _)| *edits <= edits_max)
        .min_by_key(|(edits, _)| *edits)
        .map(|(_, name)| name)
}

/// Returns "did you mean …?" with the nearest name, or `otherwise` if none is close.
pub fn suggest<'a>(input: &str, known: impl Iterator<Item = &'a str>, otherwise: &str) -> String {
    nearest(input, known).map_or(otherwise.into(), |near| format!("did you mean {near}?"))
}

/// Normalises a name, so that `maxBytes`, `max-bytes` and `max_bytes` compare equal.
fn fold(name: &str) -> String {
    name.chars()
        .filter(|letter| letter.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::nearest;

    const KEYS: [&str; 5] = [
        "bytes_max",
        "slice_bytes",
        "slices_open_max",
        "dir",
        "compression",
    ];

    #[test]
    fn a_typo_finds_its_key() {
        assert_eq!(nearest("slize_bytes", KEYS), Some("slice_bytes"));
        assert_eq!(nearest("sliceBytes", KEYS), Some("slice_bytes"));
        assert_eq!(nearest("dri", KEYS), Some("dir"));
        assert_eq!(nearest("compresion", KEYS), Some("compression"));
    }

    #[test]
    fn an_unrelated_name_gets_no_suggestion() {
        assert_eq!(nearest("persistence", KEYS), None);
        assert_eq!(nearest("", KEYS), None);
    }
}
