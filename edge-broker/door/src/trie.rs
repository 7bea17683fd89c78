//! An index of subscriptions that finds those whose filters match a topic.
//!
//! It is a radix tree of topic levels, so a filter adds at most two nodes however many levels it
//! has. Matching visits each node at most once, and its cost depends on the matches rather than on
//! the number of subscriptions. Unused nodes are freed. The caller defines the subscription type
//! `V`.

pub(crate) mod node;

use self::node::{Levels, Node, first_level, strip_levels};
use crate::fits;

/// All subscriptions, each named by its filter and an id.
pub struct Trie<V> {
    root: Node<V>,
    len: usize,
    bytes: usize,
}

impl<V> Default for Trie<V> {
    fn default() -> Self {
        let root = Node::new(None);
        let bytes = root.bytes();
        Trie {
            root,
            len: 0,
            bytes,
        }
    }
}

impl<V> Trie<V> {
    /// Whether there is no subscription.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// How many subscriptions there are.
    pub fn len(&self) -> usize {
        self.len
    }

    /// The memory that the tree takes, without anything that the subscriptions point to.
    pub fn held_bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a subscription, and returns the one that it replaces.
    pub fn insert(&mut self, filter: &[u8], id: u64, value: V) -> Option<V> {
        let replaced = self
            .root
            .insert(split(filter), (id, value), &mut self.bytes);
        self.len += usize::from(replaced.is_none());
        replaced
    }

    /// Removes a subscription, and returns it if it existed.
    pub fn remove(&mut self, filter: &[u8], id: u64) -> Option<V> {
        let value = self.root.remove(split(filter), id, &mut self.bytes)?;
        self.len -= 1;
        Some(value)
    }

    /// Calls `on_match` for each subscription that matches the topic.
    pub fn matches<'a>(&'a self, topic: &[u8], mut on_match: impl FnMut(u64, &'a V)) {
        self.lists(topic, |list| {
            list.iter().for_each(|(id, value)| on_match(*id, value));
        });
    }

    /// Like `matches`, but only for the subscriptions with this id. It stays fast however many
    /// others share their filters.
    pub fn matches_of<'a>(&'a self, id: u64, topic: &[u8], mut on_match: impl FnMut(u64, &'a V)) {
        self.lists(topic, |list| {
            if let Ok(at) = list.binary_search_by_key(&id, |(id, _)| *id) {
                on_match(id, &list[at].1);
            }
        });
    }

    /// Calls `on_match` with the subscriptions of each filter that matches the topic.
    fn lists<'a>(&'a self, topic: &[u8], mut on_match: impl FnMut(&'a [(u64, V)])) {
        if self.len == 0 {
            return;
        }
        // §4.7.2: a wildcard at the first level does not match topics that start with $.
        let wildcards = !topic.starts_with(b"$");
        visit(&self.root, Some(topic), wildcards, &mut on_match);
    }

    /// Whether `predicate` returns true for any filter. This walks the whole tree, so use it
    /// sparingly.
    pub fn any_filter(&self, mut predicate: impl FnMut(&[u8]) -> bool) -> bool {
        self.any(|filter, _| predicate(filter))
    }

    /// Like `any_filter`, but with the ids and subscriptions of each filter.
    pub fn any(&self, mut predicate: impl FnMut(&[u8], &[(u64, V)]) -> bool) -> bool {
        any_below(&self.root, &mut Vec::new(), &mut predicate)
    }
}

/// `path` has the levels that lead to the node, each followed by a slash.
fn any_below<V>(
    node: &Node<V>,
    path: &mut Vec<u8>,
    predicate: &mut impl FnMut(&[u8], &[(u64, V)]) -> bool,
) -> bool {
    if let Some(tail) = &node.tail {
        path.extend_from_slice(tail);
        path.push(b'/');
    }
    let length = path.len();
    if !node.here.is_empty() && predicate(&path[..length - 1], &node.here) {
        return true;
    }
    path.push(b'#');
    if !node.below.is_empty() && predicate(path, &node.below) {
        return true;
    }
    node.children().any(|(level, child)| {
        path.truncate(length);
        path.extend_from_slice(level);
        path.push(b'/');
        any_below(child, path, predicate)
    })
}

fn visit<'a, V>(
    node: &'a Node<V>,
    levels: Levels,
    wildcards: bool,
    on_match: &mut impl FnMut(&'a [(u64, V)]),
) {
    let is_match =
        |filter_level: &[u8], level: &[u8]| filter_level == level || filter_level == b"+";
    let Some(levels) = strip_levels(node.tail.as_deref(), levels, is_match) else {
        return;
    };
    if wildcards {
        on_match(&node.below);
    }
    let Some((level, rest)) = levels.map(first_level) else {
        return on_match(&node.here);
    };
    if let Some(child) = node.named(level) {
        visit(child, rest, true, on_match);
    }
    if let (Some(plus), true) = (&node.plus, wildcards) {
        visit(plus, rest, true, on_match);
    }
}

/// Splits a filter into the levels before a trailing `#`, and whether it has one. `#` alone has no
/// levels.
fn split(filter: &[u8]) -> (Option<&[u8]>, bool) {
    match filter {
        b"#" => (None, true),
        _ => match filter.strip_suffix(b"/#") {
            Some(levels) => (Some(levels), true),
            None => (Some(filter), false),
        },
    }
}

/// Whether a filter matches a topic. A leading wildcard does not match a topic that starts with
/// `$`.
pub fn filter_matches(filter: &[u8], topic: &[u8]) -> bool {
    if topic.starts_with(b"$") && matches!(filter.first(), Some(b'+' | b'#')) {
        return false;
    }
    fits(filter, topic, |_| ())
}

/// Whether some topic could match both filters; errs on the side of yes for `$` topics.
pub fn filters_overlap(one: &[u8], other: &[u8]) -> bool {
    let mut ones = one.split(|b| *b == b'/');
    let mut others = other.split(|b| *b == b'/');
    loop {
        match (ones.next(), others.next()) {
            (Some(b"#"), _) | (_, Some(b"#")) => return true,
            (Some(a), Some(b)) if a == b || a == b"+" || b == b"+" => {}
            (None, None) => return true,
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests;
