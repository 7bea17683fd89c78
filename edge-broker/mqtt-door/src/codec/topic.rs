//! The grammar of topic names and filters (MQTT 5 §4.7).

use super::packet::{Version, Violation};

/// Checks that a topic name is not empty and has no wildcards or NUL. The caller has validated its
/// UTF-8.
pub fn check_name(name: &[u8]) -> Result<(), Violation> {
    if name.is_empty() {
        return Err(Violation::protocol("topic is empty"));
    }
    // Without an early exit, the compiler can vectorise this loop.
    let bad = name
        .iter()
        .fold(false, |bad, b| bad | matches!(b, b'+' | b'#' | 0));
    (!bad).ok_or(Violation::malformed("topic contains + or # or NUL"))
}

/// Validates a client's filter. Before MQTT 5, an incomplete shared filter such as `$share/x` is
/// valid syntax, although the subscription is not granted.
pub(crate) fn check_filter_for(version: Version, filter: &str) -> Result<(), Violation> {
    match version {
        Version::V3 | Version::V4 if !filter.is_empty() => check_levels(filter),
        _ => check_filter(filter),
    }
}

/// Checks that each wildcard fills a whole level, that `#` comes last, and that a shared filter has
/// the form `$share/NAME/FILTER`.
pub(crate) fn check_filter(filter: &str) -> Result<(), Violation> {
    if filter.is_empty() {
        return Err(Violation::malformed("filter is empty"));
    }
    let Some((name, rest)) = shared(filter) else {
        return check_levels(filter);
    };
    if name.is_empty() || name.contains(['+', '#']) || rest.is_empty() {
        return Err(Violation::malformed(
            "shared filter is not $share/NAME/FILTER",
        ));
    }
    check_levels(rest)
}

/// Splits a shared subscription into its name and its filter, which is empty if missing.
pub fn shared(filter: &str) -> Option<(&str, &str)> {
    let rest = filter.strip_prefix("$share/")?;
    Some(rest.split_once('/').unwrap_or((rest, "")))
}

fn check_levels(filter: &str) -> Result<(), Violation> {
    let mut levels = filter.split('/').peekable();
    while let Some(level) = levels.next() {
        let has_wildcard = level.bytes().any(|b| b == b'+' || b == b'#');
        if has_wildcard && level.len() > 1 {
            return Err(Violation::malformed(
                "a wildcard shares its level with other characters",
            ));
        }
        if level == "#" && levels.peek().is_some() {
            return Err(Violation::malformed(
                "# is not the last level of its filter",
            ));
        }
    }
    Ok(())
}

/// The number of levels in a topic or filter, which is at least 1.
pub fn level_count(text: &[u8]) -> usize {
    1 + text.iter().map(|b| usize::from(*b == b'/')).sum::<usize>()
}
