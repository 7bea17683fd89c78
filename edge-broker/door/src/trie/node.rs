//! One node of the tree of filters. Levels at which no filter ends or branches off share a node.
//!
//! Every change adds its effect on memory to `bytes`, which is the sum over all nodes.

use std::collections::HashMap;

/// Levels joined by slashes. `None` is no level at all, an empty text is one empty level.
pub(crate) type Levels<'l> = Option<&'l [u8]>;

pub(super) struct Node<V> {
    /// The node's further levels, after the one that is its key in its parent.
    pub(super) tail: Option<Box<[u8]>>,
    named: Option<Box<Named<V>>>,
    pub(super) plus: Option<Box<Node<V>>>,
    /// Subscriptions whose filter ends here, in the order of their ids.
    pub(super) here: Vec<(u64, V)>,
    /// Subscriptions whose filter continues with `#` from here, in the same order.
    pub(super) below: Vec<(u64, V)>,
}

/// The children other than `+`.
struct Named<V> {
    by_level: HashMap<Box<[u8]>, Box<Node<V>>>,
    /// Memory of the keys.
    level_bytes: usize,
}

impl<V> Node<V> {
    pub(super) fn new(tail: Levels) -> Node<V> {
        Node {
            tail: tail.map(Box::from),
            named: None,
            plus: None,
            here: Vec::new(),
            below: Vec::new(),
        }
    }

    /// Memory of this node, without that of its children.
    pub(super) fn bytes(&self) -> usize {
        let list = |list: &Vec<(u64, V)>| allocated(list.capacity() * size_of::<(u64, V)>());
        let named = self.named.as_ref().map_or(0, |named| {
            let buckets = (named.by_level.capacity() + 1).next_power_of_two();
            let table = buckets * (size_of::<(Box<[u8]>, Box<Self>)>() + 1) + 16;
            allocated(size_of::<Named<V>>()) + allocated(table) + named.level_bytes
        });
        let tail = allocated(self.tail.as_deref().map_or(0, <[u8]>::len));
        allocated(size_of::<Self>()) + tail + named + list(&self.here) + list(&self.below)
    }

    /// The child for a level that is not `+`.
    pub(super) fn named(&self, level: &[u8]) -> Option<&Node<V>> {
        self.named.as_ref()?.by_level.get(level).map(Box::as_ref)
    }

    /// All children, each with the level that leads to it.
    pub(super) fn children(&self) -> impl Iterator<Item = (&[u8], &Node<V>)> {
        let named = self.named.iter().flat_map(|named| &named.by_level);
        let named = named.map(|(level, child)| (&**level, &**child));
        named.chain(self.plus.as_deref().map(|child| (&b"+"[..], child)))
    }

    /// Adds a subscription at these levels below this node, and returns the one that it replaces.
    pub(super) fn insert(
        &mut self,
        (levels, is_below): (Levels, bool),
        (id, value): (u64, V),
        bytes: &mut usize,
    ) -> Option<V> {
        let Some(levels) = levels else {
            return self.change(bytes, |node| put(node.list(is_below), id, value));
        };
        let (level, rest) = first_level(levels);
        if self.child_mut(level).is_none() {
            let child = Node::new(rest);
            *bytes += child.bytes();
            self.change(bytes, |node| node.add_child(level, child));
        }
        let child = self.child_mut(level)?;
        let rest = child.split_for(rest, bytes);
        child.insert((rest, is_below), (id, value), bytes)
    }

    /// Removes a subscription, along with any nodes that are no longer needed.
    pub(super) fn remove(
        &mut self,
        (levels, is_below): (Levels, bool),
        id: u64,
        bytes: &mut usize,
    ) -> Option<V> {
        let Some(levels) = levels else {
            return self.change(bytes, |node| take(node.list(is_below), id));
        };
        let (level, rest) = first_level(levels);
        let child = self.child_mut(level)?;
        let rest = strip_levels(child.tail.as_deref(), rest, |one, other| one == other)?;
        let value = child.remove((rest, is_below), id, bytes)?;
        if child.here.is_empty() && child.below.is_empty() {
            match child.child_count() {
                0 => {
                    *bytes -= child.bytes();
                    self.change(bytes, |node| node.take_child(level));
                }
                1 => child.merge(bytes),
                _ => {}
            }
        }
        Some(value)
    }

    fn change<T>(&mut self, bytes: &mut usize, change: impl FnOnce(&mut Self) -> T) -> T {
        *bytes -= self.bytes();
        let outcome = change(self);
        *bytes += self.bytes();
        outcome
    }

    fn list(&mut self, is_below: bool) -> &mut Vec<(u64, V)> {
        match is_below {
            true => &mut self.below,
            false => &mut self.here,
        }
    }

    fn child_count(&self) -> usize {
        let named = self.named.as_ref().map_or(0, |named| named.by_level.len());
        named + usize::from(self.plus.is_some())
    }

    fn child_mut(&mut self, level: &[u8]) -> Option<&mut Node<V>> {
        match level {
            b"+" => self.plus.as_deref_mut(),
            _ => self
                .named
                .as_mut()?
                .by_level
                .get_mut(level)
                .map(Box::as_mut),
        }
    }

    fn add_child(&mut self, level: &[u8], child: Node<V>) {
        if level == b"+" {
            self.plus = Some(Box::new(child));
            return;
        }
        let named = self.named.get_or_insert_with(|| {
            Box::new(Named {
                by_level: HashMap::new(),
                level_bytes: 0,
            })
        });
        named.level_bytes += allocated(level.len());
        named.by_level.insert(level.into(), Box::new(child));
    }

    fn take_child(&mut self, level: &[u8]) -> Option<Box<Node<V>>> {
        if level == b"+" {
            return self.plus.take();
        }
        let named = self.named.as_mut()?;
        let child = named.by_level.remove(level)?;
        named.level_bytes -= allocated(level.len());
        match named.by_level.len() {
            0 => self.named = None,
            len if len < named.by_level.capacity() / 4 => named.by_level.shrink_to_fit(),
            _ => {}
        }
        Some(child)
    }

    /// Splits this node where its tail and `levels` diverge, and returns the levels after that
    /// point.
    fn split_for<'l>(&mut self, mut levels: Levels<'l>, bytes: &mut usize) -> Levels<'l> {
        let Some(tail) = self.tail.clone() else {
            return levels;
        };
        let mut unmatched = Some(&*tail);
        while let Some((own, own_rest)) = unmatched.map(first_level) {
            match levels.map(first_level) {
                Some((level, rest)) if level == own => (unmatched, levels) = (own_rest, rest),
                _ => break,
            }
        }
        if let Some(unmatched) = unmatched {
            let shared = (tail.len() - unmatched.len()).checked_sub(1);
            let (level, rest) = first_level(unmatched);
            *bytes -= self.bytes();
            let mut lower = std::mem::replace(self, Node::new(shared.map(|len| &tail[..len])));
            lower.tail = rest.map(Box::from);
            *bytes += lower.bytes();
            self.add_child(level, lower);
            *bytes += self.bytes();
        }
        levels
    }

    /// Merges this node with its only child.
    fn merge(&mut self, bytes: &mut usize) {
        let level = self.children().next().map(|(level, _)| level.to_vec());
        let level = level.unwrap_or_default();
        let Some(mut child) = self.change(bytes, |node| node.take_child(&level)) else {
            return;
        };
        *bytes -= child.bytes();
        let parts = [self.tail.as_deref(), Some(&level), child.tail.as_deref()];
        let parts: Vec<&[u8]> = parts.into_iter().flatten().collect();
        child.tail = Some(parts.join(&b'/').into());
        self.change(bytes, |node| *node = *child);
    }
}

/// The first level, and those after it.
pub(crate) fn first_level(levels: &[u8]) -> (&[u8], Levels<'_>) {
    match levels.iter().position(|byte| *byte == b'/') {
        Some(slash) => (&levels[..slash], Some(&levels[slash + 1..])),
        None => (levels, None),
    }
}

/// Strips the prefix `tail` from `levels`, comparing each level with `fits`. Returns `None` if they
/// do not match.
pub(super) fn strip_levels<'l>(
    mut tail: Levels,
    mut levels: Levels<'l>,
    fits: impl Fn(&[u8], &[u8]) -> bool,
) -> Option<Levels<'l>> {
    while let Some((tail_level, tail_rest)) = tail.map(first_level) {
        let (level, rest) = first_level(levels?);
        if !fits(tail_level, level) {
            return None;
        }
        (tail, levels) = (tail_rest, rest);
    }
    Some(levels)
}

fn put<V>(list: &mut Vec<(u64, V)>, id: u64, value: V) -> Option<V> {
    match list.binary_search_by_key(&id, |(id, _)| *id) {
        Ok(at) => Some(std::mem::replace(&mut list[at].1, value)),
        Err(at) => {
            if list.is_empty() {
                // Most filters have one subscriber, but a `Vec` would start with capacity for four.
                list.reserve_exact(1);
            }
            list.insert(at, (id, value));
            None
        }
    }
}

fn take<V>(list: &mut Vec<(u64, V)>, id: u64) -> Option<V> {
    let at = list.binary_search_by_key(&id, |(id, _)| *id).ok()?;
    let (_, value) = list.remove(at);
    if list.len() <= list.capacity() / 4 {
        list.shrink_to_fit();
    }
    Some(value)
}

/// Memory of an allocation of this size, with the allocator's header and rounding.
fn allocated(size: usize) -> usize {
    let word = size_of::<usize>();
    usize::from(size > 0) * (size + word).next_multiple_of(2 * word).max(4 * word)
}
