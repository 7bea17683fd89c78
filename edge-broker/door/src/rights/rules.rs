//! Matches topics against one client's read or write rules, with its user name and client id
//! substituted.

use super::{Dollar, is_history_name};
use crate::access::{covers, fits};
use crate::trie::node::{Levels, first_level};
use crate::{filters_overlap, stands_for};

/// The names of Kafka's resources begin with this.
pub(super) const KAFKA: &str = "$kafka/";

/// The right to change and delete topics, and to set quotas.
pub(super) const CLUSTER: &str = "$kafka/cluster";

/// The names of consumer groups begin with this.
const GROUP: &str = "$kafka/group/";

/// The names of the dashboard's levels begin with this.
const ADMIN: &str = "$admin/";

/// The average memory that an allocation takes beyond its size.
pub(super) const ALLOCATION_BYTES: usize = 16;

/// Up to this many rules are scanned linearly, which is faster than a binary search.
const FEW_RULES: usize = 8;

/// Rules that share a longer prefix than this are also scanned linearly, which bounds the recursion
/// depth.
const SEARCHED_BYTES_MAX: usize = 512;

/// The rules about reading, or those about writing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RuleSet {
    /// Whether every topic is allowed unless it is denied. Most clients thus need no `allowed`
    /// list.
    allows_by_default: bool,
    /// Both lists are sorted by filter.
    allowed: Vec<Rule>,
    denied: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    filter: Box<str>,
    /// The filter's first level is a wildcard that does not match topics with these prefixes.
    skips: &'static [&'static str],
    /// Whether `*` in the filter matches any characters in the name of a Kafka resource.
    is_pattern: bool,
}

/// The names that stand for `%u` and `%c`.
#[derive(Clone, Copy)]
pub(super) struct Names<'a> {
    pub(super) user: Option<&'a str>,
    pub(super) client_id: &'a str,
    /// Whether a name may span several topic levels, as in Mosquitto 2.0.
    pub(super) may_have_slashes: bool,
}

/// A filter after substituting `%u` and `%c`, with the names that were inserted.
struct Expanded<'a> {
    filter: String,
    names: Vec<&'a str>,
}

impl RuleSet {
    /// The heap memory that these rules use.
    pub(super) fn held_bytes(&self) -> usize {
        let rules = self.allowed.iter().chain(&self.denied);
        let filters: usize = rules.map(|rule| rule.filter.len() + ALLOCATION_BYTES).sum();
        (self.allowed.capacity() + self.denied.capacity()) * size_of::<Rule>() + filters
    }

    /// Adds rules. Without `names`, `%` is an ordinary character.
    pub(super) fn add(
        &mut self,
        (allowed, denied): (&[String], &[String]),
        names: Option<Names<'_>>,
        dollar: Dollar,
    ) {
        let expand = |filter: &String| Expanded::new(filter, names);
        let may_have_slashes = names.is_some_and(|names| names.may_have_slashes);
        let fits = |name: &&str| is_safe_name(name) && (may_have_slashes || !name.contains('/'));
        for one in allowed.iter().filter_map(expand) {
            match one.filter.as_str() {
                _ if !one.names.iter().all(fits) => {}
                "#" if dollar == Dollar::Included => self.allows_by_default = true,
                _ => self.allowed.push(one.into_allowance(dollar)),
            }
        }
        let denied = denied.iter().filter_map(expand);
        self.denied
            .extend(denied.map(|one| one.into_denial(dollar)));
        for rules in [&mut self.allowed, &mut self.denied] {
            rules.sort_unstable_by(|one, other| one.filter.cmp(&other.filter));
        }
    }

    /// Whether the rules allow everything.
    #[inline]
    pub(super) fn allows_all(&self) -> bool {
        self.allows_by_default && self.denied.is_empty()
    }

    /// Whether the rules allow everything except some consumer groups, or history.
    pub(super) fn allows_all_topics(&self) -> bool {
        let is_no_topic = |rule: &Rule| rule.has_prefix(GROUP) || rule.is_of_history();
        self.allows_by_default && self.denied.iter().all(is_no_topic)
    }

    #[inline]
    pub(super) fn allows_topic(&self, topic: &[u8]) -> bool {
        self.allows_by(topic, |rule| rule.matches(topic))
    }

    /// Whether one rule allows all that a filter can match, and none denies all of that.
    pub(super) fn allows_filter(&self, filter: &[u8]) -> bool {
        self.allows_by(filter, |rule| rule.covers(filter))
    }

    /// Whether one rule allows a part of what a filter can match, and none denies all of it.
    pub(super) fn allows_part_of(&self, filter: &[u8]) -> bool {
        let is_allowed =
            self.allows_by_default || self.allowed.iter().any(|rule| rule.overlaps(filter));
        is_allowed && !self.denies_filter(filter)
    }

    /// Whether a rule denies all that a filter can match.
    pub(super) fn denies_filter(&self, filter: &[u8]) -> bool {
        self.denied.iter().any(|rule| rule.covers(filter))
    }

    /// Whether the rules allow a name such as `$last/plant/#`. No wildcard matches its first level.
    pub(super) fn allows_history(&self, name: &[u8]) -> bool {
        let allows = |rule: &Rule| rule.is_of_history() && rule.covers(name);
        self.allowed.iter().any(allows) && !self.denies_filter(name)
    }

    /// Whether a rule denies some of the MQTT topics that a filter matches.
    pub(super) fn denies_part_of(&self, filter: &[u8]) -> bool {
        let denied = self.denied.iter();
        let mut mqtt_rules = denied.filter(|rule| {
            !rule.has_prefix(KAFKA) && !rule.has_prefix(ADMIN) && !rule.is_of_history()
        });
        mqtt_rules.any(|rule| rule.overlaps(filter))
    }

    /// Whether the rules allow a name such as `$kafka/topic/orders`.
    pub(super) fn allows_name(&self, name: &str) -> bool {
        let is_allowed = self.allows_by_default || self.allowed.iter().any(|rule| rule.names(name));
        is_allowed && !self.denies_name(name)
    }

    /// Whether the rules allow a name such as `$admin/view`. No wildcard matches the level
    /// `$admin`.
    pub(super) fn allows_admin(&self, name: &str) -> bool {
        let allows = |rule: &Rule| rule.has_prefix(ADMIN) && rule.names(name);
        self.allowed.iter().any(allows) && !self.denies_name(name)
    }

    /// Whether the rules deny a name. A client chooses its own group ids, so a slash in one must
    /// not evade a denial of `$kafka/group/+`.
    pub(super) fn denies_name(&self, name: &str) -> bool {
        let denies = |name: &str| self.denied.iter().any(|rule| rule.names(name));
        let id = name.splitn(3, '/').nth(2).filter(|id| id.contains('/'));
        let as_one_level = |id: &str| name[..name.len() - id.len()].to_owned() + "\0";
        denies(name) || id.is_some_and(|id| denies(&as_one_level(id)))
    }

    #[inline]
    fn allows_by(&self, topic: &[u8], applies: impl Fn(&Rule) -> bool) -> bool {
        // As a filter, `#` is the same as `+/#`.
        let levels = Some(if topic == b"#" { b"+/#" } else { topic });
        let any = |rules| any_applies(rules, 0, levels, &applies);
        (self.allows_by_default || any(&self.allowed)) && !any(&self.denied)
    }
}

/// Whether any of the sorted rules applies, given that their filters share the first `at` bytes.
/// Only rules that continue with `levels` or with wildcards are tested, so the cost depends on the
/// topic's depth rather than on the number of rules.
fn any_applies(
    rules: &[Rule],
    at: usize,
    levels: Levels,
    applies: &impl Fn(&Rule) -> bool,
) -> bool {
    if rules.len() <= FEW_RULES || at > SEARCHED_BYTES_MAX {
        return rules.iter().any(applies);
    }
    if continuing_with(rules, at, b"#").iter().any(applies) {
        return true;
    }
    let Some((level, rest)) = levels.map(first_level) else {
        return false;
    };
    let any_with = |filter_level: &[u8]| {
        let (rules, end) = (
            continuing_with(rules, at, filter_level),
            at + filter_level.len(),
        );
        let mut ending = rules.iter().take_while(|rule| rule.filter.len() == end);
        ending.any(applies)
            || any_applies(continuing_with(rules, end, b"/"), end + 1, rest, applies)
    };
    any_with(level) || level != b"+" && any_with(b"+")
}

/// The rules whose filter continues with `text` after the `at` bytes that they all share.
fn continuing_with<'a>(rules: &'a [Rule], at: usize, text: &[u8]) -> &'a [Rule] {
    let rules = &rules[rules.partition_point(|rule| rule.filter.as_bytes()[at..] < *text)..];
    &rules[..rules.partition_point(|rule| rule.filter.as_bytes()[at..].starts_with(text))]
}

impl Rule {
    fn has_prefix(&self, prefix: &str) -> bool {
        self.filter.starts_with(prefix)
    }

    fn is_of_history(&self) -> bool {
        is_history_name(self.filter.as_bytes())
    }

    fn may_match(&self, topic: &[u8]) -> bool {
        let skips = |prefix: &&str| topic.starts_with(prefix.as_bytes());
        !self.skips.iter().any(skips)
    }

    fn matches(&self, topic: &[u8]) -> bool {
        self.may_match(topic) && fits(self.filter.as_bytes(), topic, |_| ())
    }

    fn covers(&self, filter: &[u8]) -> bool {
        self.may_match(filter) && covers(self.filter.as_bytes(), filter)
    }

    fn overlaps(&self, filter: &[u8]) -> bool {
        filters_overlap(self.filter.as_bytes(), filter)
    }

    fn names(&self, name: &str) -> bool {
        let name = name.as_bytes();
        self.matches(name) || self.is_pattern && stands_for(&self.filter, name)
    }
}

/// Whether a name is safe to substitute into a filter. With the client id `+`, `dev/%c/#` would
/// match the topics of all clients.
fn is_safe_name(name: &str) -> bool {
    !name.is_empty() && !name.starts_with('$') && !name.contains(['+', '#'])
}

impl<'a> Expanded<'a> {
    /// Substitutes the names into a filter. Returns `None` if the filter has `%u` and the client
    /// has no user name.
    fn new(filter: &str, names: Option<Names<'a>>) -> Option<Expanded<'a>> {
        let Some(names) = names else {
            let (filter, names) = (filter.to_owned(), Vec::new());
            return Some(Expanded { filter, names });
        };
        let (user, client_id) = (names.user, names.client_id);
        let mut parts = filter.split('%');
        let (mut filter, mut names) = (parts.next().unwrap_or_default().to_owned(), Vec::new());
        for part in parts {
            let name = match part.as_bytes().first() {
                Some(b'u') => user?,
                Some(b'c') => client_id,
                _ => {
                    filter.extend(["%", part]);
                    continue;
                }
            };
            filter.extend([name, &part[1..]]);
            names.push(name);
        }
        Some(Expanded { filter, names })
    }

    /// Builds an allowing rule. A `+` at the first level never matches a Kafka resource. If names
    /// were substituted, it does not match `$SYS` either, because a client could call itself
    /// `broker`. A `*` in a substituted name is literal.
    fn into_allowance(self, dollar: Dollar) -> Rule {
        let has_star_in_name = self.names.iter().any(|name| name.contains('*'));
        let has_names = !self.names.is_empty();
        let mut rule = self.into_denial(dollar);
        rule.is_pattern &= !has_star_in_name;
        if dollar == Dollar::Included && rule.filter.starts_with('+') {
            rule.skips = if has_names {
                &[KAFKA, "$SYS/"]
            } else {
                &[KAFKA]
            };
        }
        rule
    }

    /// Builds a denying rule. A substituted name that looks like a wildcard can only widen the
    /// denial.
    fn into_denial(self, dollar: Dollar) -> Rule {
        let skips_dollar = dollar == Dollar::Named && self.filter.starts_with(['+', '#']);
        Rule {
            skips: if skips_dollar { &["$"] } else { &[] },
            is_pattern: self.filter.starts_with('$'),
            filter: self.filter.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn side(allowed: &[String], denied: &[String]) -> RuleSet {
        let mut side = RuleSet::default();
        side.add((allowed, denied), None, Dollar::Named);
        side
    }

    #[test]
    fn a_search_decides_as_a_walk_over_all_rules_does() {
        const LEVELS: [&str; 9] = ["a", "a-", "ab", "b", "", "$s", "+", "+", "#"];
        let mut rng = fastrand::Rng::with_seed(7);
        let mut draw = || {
            let levels = (0..rng.usize(1..6)).map(|_| LEVELS[rng.usize(..LEVELS.len())]);
            levels.collect::<Vec<_>>().join("/")
        };
        for _ in 0..200 {
            // Wide rules would allow everything.
            let narrow = |rule: &String| !rule.get(..4).unwrap_or(rule).contains('#');
            let rules: Vec<_> = (0..120).map(|_| draw()).filter(narrow).collect();
            let side = side(&rules[20..], &rules[..20]);
            let walk = |applies: &dyn Fn(&Rule) -> bool| {
                side.allowed.iter().any(applies) && !side.denied.iter().any(applies)
            };
            for text in (0..100).map(|_| draw()) {
                let asked = text.as_bytes();
                let found = (side.allows_topic(asked), side.allows_filter(asked));
                let expected = (walk(&|it| it.matches(asked)), walk(&|it| it.covers(asked)));
                assert_eq!(found, expected, "{text} with {rules:?}");
            }
        }
    }

    #[test]
    fn a_search_tests_only_a_few_of_many_rules() {
        let both = |n| [format!("plant/dev{n}/#"), format!("+/dev{n}/+/state")];
        let rules: Vec<_> = (0..10_000).flat_map(both).collect();
        let (side, asked) = (side(&rules, &[]), Cell::new(0));
        let allows = side.allows_by(b"hall/dev9999/door/state", |rule| {
            asked.set(asked.get() + 1);
            rule.matches(b"hall/dev9999/door/state")
        });
        assert!(allows && asked.get() <= FEW_RULES, "{asked:?}");
    }
}
