//! The nearest of some known names: what somebody probably meant.
//!
//! Pure. Called by the configuration check and by commands that look something up by name.

/// The known name with the fewest edits, if it is near enough to be worth saying.
pub fn nearest<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let folded = fold(given);
    // A third of the letters may be wrong; one always may.
    let edits_max = (folded.chars().count() / 3).max(1);
    known
        .into_iter()
        .map(|name| (strsim::osa_distance(&folded, &fold(name)), name))
        .filter(|(edits, _)| *edits <= edits_max)
        .min_by_key(|(edits, _)| *edits)
        .map(|(_, name)| name)
}

/// The question that suggests the nearest name, or else another remedy.
pub fn suggest<'a>(given: &str, known: impl Iterator<Item = &'a str>, otherwise: &str) -> String {
    nearest(given, known).map_or(otherwise.into(), |near| format!("did you mean {near}?"))
}

/// `maxBytes`, `max-bytes` and `max_bytes` are the same mistake.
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
    fn something_else_finds_nothing() {
        assert_eq!(nearest("persistence", KEYS), None);
        assert_eq!(nearest("", KEYS), None);
    }
}
