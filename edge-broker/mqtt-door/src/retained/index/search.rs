//! Searches a sorted map for the topics that match a filter.
//!
//! For `+/press7/#`, the search jumps from each first level to that level's `press7`, and from
//! there to the next first level. Its cost therefore depends on what the wildcards match, and not
//! on the total number of retained topics.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use door::filter_matches;

/// A jump costs about as much as checking this many topics.
const MISSES_BEFORE_JUMP: usize = 8;

/// Yields each examined topic after `after` in order, with whether it matches. No matching topic is
/// skipped.
pub(super) fn candidates<'a, V>(
    topics: &'a BTreeMap<Box<[u8]>, V>,
    filter: &'a [u8],
    after: Option<&[u8]>,
) -> impl Iterator<Item = (&'a [u8], &'a V, bool)> + use<'a, V> {
    let prefix = literal_prefix(filter);
    let from = after.map_or(Included(prefix), Excluded);
    let (mut rest, mut misses) = (topics.range::<[u8], _>((from, Unbounded)), 0);
    std::iter::from_fn(move || {
        let (topic, value) = rest.next().filter(|(topic, _)| topic.starts_with(prefix))?;
        let matches = filter_matches(filter, topic);
        misses = if matches { 0 } else { misses + 1 };
        if misses >= MISSES_BEFORE_JUMP
            && let Some(next) = next_possible(filter, topic)
        {
            (rest, misses) = (topics.range::<[u8], _>((Included(&*next), Unbounded)), 0);
        }
        Some((&**topic, value, matches))
    })
}

/// Given a topic that does not match, returns a later key to jump to without skipping a match.
/// Returns `None` if the very next topic may match.
fn next_possible(filter: &[u8], topic: &[u8]) -> Option<Vec<u8>> {
    if topic.starts_with(b"$") && matches!(filter.first(), Some(b'+' | b'#')) {
        return Some(vec![b'$' + 1]);
    }
    let (mut wanted, mut at) = (filter.split(|byte| *byte == b'/'), 0);
    for level in topic.split(|byte| *byte == b'/') {
        let parent = &topic[..at];
        match wanted.next() {
            Some(expected) if expected == level || expected == b"+" => at += level.len() + 1,
            Some(expected) => {
                // Other levels with the same prefix, such as `a-1`, sort between `a` and `a/…`.
                let jump_keys = [
                    [parent, expected].concat(),
                    [parent, expected, b"/"].concat(),
                ];
                let next = jump_keys.into_iter().find(|key| **key > *topic);
                return next.or_else(|| Some(after_children(parent)));
            }
            None => return Some(after_children(parent)),
        }
    }
    None
}

/// The first key after all keys that begin with `parent`, which is empty or ends with a slash.
fn after_children(parent: &[u8]) -> Vec<u8> {
    match parent.split_last() {
        Some((slash, levels)) => [levels, &[slash + 1]].concat(),
        // UTF-8 has no such byte.
        None => vec![u8::MAX],
    }
}

/// The prefix shared by all topics that match the filter.
fn literal_prefix(filter: &[u8]) -> &[u8] {
    match filter.iter().position(|b| matches!(b, b'+' | b'#')) {
        // `a/#` also matches `a`.
        Some(at) if filter[at] == b'#' => filter[..at].strip_suffix(b"/").unwrap_or(&filter[..at]),
        Some(at) => &filter[..at],
        None => filter,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(names: impl Iterator<Item = String>) -> BTreeMap<Box<[u8]>, ()> {
        names.map(|name| (name.into_bytes().into(), ())).collect()
    }

    /// All texts of one to `depth` of these levels.
    fn all_of(levels: &[&str], depth: usize) -> Vec<String> {
        let mut all: Vec<_> = levels.iter().map(ToString::to_string).collect();
        for shorter in (depth > 1)
            .then(|| all_of(levels, depth - 1))
            .into_iter()
            .flatten()
        {
            all.extend(levels.iter().map(|level| format!("{shorter}/{level}")));
        }
        all
    }

    #[test]
    fn a_jump_never_skips_a_matching_topic() {
        let topics = topics(all_of(&["", "$s", "a", "a-", "a0", "b", "ä"], 4).into_iter());
        let plain = all_of(&["", "$s", "a", "a-", "c", "+"], 3).into_iter();
        for filter in plain
            .flat_map(|it| [format!("{it}/#"), it])
            .chain(["#".into()])
        {
            let found = candidates(&topics, filter.as_bytes(), None).filter(|one| one.2);
            let all = topics.keys().map(|topic| &**topic);
            let expected = all.filter(|topic| filter_matches(filter.as_bytes(), topic));
            assert!(found.map(|one| one.0).eq(expected), "{filter}");
        }
    }

    #[test]
    fn a_search_skips_the_topics_of_other_devices() {
        let name = |n: usize| format!("hall{}/dev{}/value{}", n % 2, n / 20, n % 20);
        let topics = topics((0..20_000).map(name));
        let scanned: Vec<_> = candidates(&topics, b"+/dev50/#", None).collect();
        assert_eq!(scanned.iter().filter(|one| one.2).count(), 20);
        assert!(scanned.len() < 100, "{}", scanned.len());
    }
}
