//! Rights of one client: topics that it may publish to, subscribe to and read.
//!
//! ```text
//!  rules of its user, groups and files ──▶ Rights ──▶ may_publish, may_subscribe, may_read
//!        dev/%u/#                       dev/press-7/#
//! ```
//! A topic is allowed if one rule allows it and none denies it, in whatever order they stand. Pure.
//! The rules of a client, and how it proved its name, are the business of [`crate::accounts`].

use serde::{Deserialize, Serialize};

use crate::access::{covers, fits};
use crate::{filter_matches, filters_overlap, stands_for};

/// Filters that somebody may use, and filters that he may not.
///
/// `%u` stands for the name of the user, `%c` for the client id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rules {
    /// Topics to publish to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub publish: Vec<String>,
    /// Topics to subscribe to; their messages may be read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subscribe: Vec<String>,
    /// Topics that may not be published to, whatever else is allowed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny_publish: Vec<String>,
    /// Topics whose messages may not be read, whatever else is allowed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny_subscribe: Vec<String>,
}

impl Rules {
    /// Every topic.
    pub fn everything() -> Rules {
        let all = vec!["#".to_owned()];
        Rules {
            publish: all.clone(),
            subscribe: all,
            ..Rules::default()
        }
    }
}

/// Whether `#`, or `+` at the first level, also stands for topics that begin with `$`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dollar {
    /// It does, as in routes.
    Included,
    /// Such topics are named, as in Mosquitto's files: `$SYS/#`.
    Named,
}

/// Rights of one client, made once from its rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    user: Option<Box<str>>,
    client_id: Box<str>,
    publish: Side,
    subscribe: Side,
    are_silent: bool,
    /// The proof of its name, for [`crate::accounts`].
    pub(crate) proof: Proof,
}

/// How a client proved its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Proof {
    /// It has none.
    #[default]
    Nothing,
    /// By a password; the hash of its stored form.
    Password(u64),
    /// By a certificate.
    Certificate,
}

/// Rules about one action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Side {
    /// Every topic is allowed: most clients need no list.
    is_open: bool,
    allowed: Vec<Filter>,
    denied: Vec<Filter>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Filter {
    text: Box<[u8]>,
    /// Topics that begin with `$` do not match its first level.
    skips_dollar: bool,
}

impl Rights {
    /// A client that may do nothing yet. With `are_silent` it is told nothing of that: what it has
    /// no right to is acknowledged, and nothing comes of it.
    pub fn new(user: Option<&str>, client_id: &str, are_silent: bool) -> Rights {
        Rights {
            user: user.map(Into::into),
            client_id: client_id.into(),
            are_silent,
            ..Rights::default()
        }
    }

    /// Adds rules, with the names of this client in them.
    pub fn add(&mut self, rules: &Rules, dollar: Dollar) {
        let names = Names {
            user: self.user.as_deref(),
            client_id: &self.client_id,
        };
        let (publish, subscribe) = (&mut self.publish, &mut self.subscribe);
        publish.add(&rules.publish, &rules.deny_publish, names, dollar);
        subscribe.add(&rules.subscribe, &rules.deny_subscribe, names, dollar);
    }

    /// Name of the user; none for a client that gave none.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// The client id that it connected with.
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    /// Whether the client is told nothing of what it has no right to.
    pub fn are_silent(&self) -> bool {
        self.are_silent
    }

    /// Whether it may publish to a topic, also by a will.
    #[inline]
    pub fn may_publish(&self, topic: &[u8]) -> bool {
        match topic.first() {
            Some(b'$' | b'_') if !is_written_by_clients(topic) => false,
            _ => self.publish.allows(topic),
        }
    }

    /// Whether it may get the messages of a topic.
    #[inline]
    pub fn may_read(&self, topic: &[u8]) -> bool {
        !is_own(topic) && self.subscribe.allows(topic)
    }

    /// Whether it may subscribe to a filter: one rule has to allow all that it can match.
    ///
    /// A rule that denies a part of it does not forbid it; the messages of that part are not for
    /// this client ([`Rights::may_read`]).
    pub fn may_subscribe(&self, filter: &[u8]) -> bool {
        self.are_silent || !is_own(filter) && self.subscribe.allows_filter(filter)
    }

    /// Whether it may write to something that has a name and is no MQTT topic, such as
    /// `$kafka/topic/orders`. In the rules for that, `*` stands for any letters, too.
    pub fn may_write_name(&self, name: &str) -> bool {
        self.publish.allows_name(name.as_bytes())
    }

    /// The same for reading.
    pub fn may_read_name(&self, name: &str) -> bool {
        self.subscribe.allows_name(name.as_bytes())
    }

    /// Whether a rule denies it some of the MQTT topics that a filter matches.
    pub fn hides_some_of(&self, filter: &[u8]) -> bool {
        let denied = self.subscribe.denied.iter();
        let mut of_topics = denied.filter(|one| !one.text.starts_with(b"$kafka/"));
        of_topics.any(|one| filters_overlap(&one.text, filter))
    }

    /// Whether it may read every topic that has messages for clients.
    pub fn reads_all(&self) -> bool {
        self.subscribe.is_all()
    }

    /// Whether it may publish to every topic that takes messages of clients.
    pub fn writes_all(&self) -> bool {
        self.publish.is_all()
    }
}

/// Names of the gateway's own topics, as `_users`. Nobody reads or writes them.
pub fn is_own(topic: &[u8]) -> bool {
    topic.first() == Some(&b'_') && !topic.contains(&b'/')
}

/// Whether a client may write there at all. Of `$SYS` these are the states of Mosquitto's bridges.
fn is_written_by_clients(topic: &[u8]) -> bool {
    const BRIDGES: &[u8] = b"$SYS/broker/connection/+/state";
    !is_own(topic) && (!topic.starts_with(b"$SYS") || filter_matches(BRIDGES, topic))
}

impl Side {
    fn add(&mut self, allowed: &[String], denied: &[String], names: Names<'_>, dollar: Dollar) {
        let filter = |text: String| Filter {
            skips_dollar: dollar == Dollar::Named && text.starts_with(['+', '#']),
            text: text.into_bytes().into(),
        };
        let allowed = allowed.iter().filter_map(|text| names.put_into(text));
        for (text, _) in allowed.filter(|(_, is_safe)| *is_safe) {
            match text.as_str() {
                "#" if dollar == Dollar::Included => self.is_open = true,
                _ => self.allowed.push(filter(text)),
            }
        }
        // A name that would be a wildcard denies more here, never less.
        let denied = denied.iter().filter_map(|text| names.put_into(text));
        self.denied.extend(denied.map(|(text, _)| filter(text)));
    }

    fn is_all(&self) -> bool {
        self.is_open && self.denied.is_empty()
    }

    #[inline]
    fn allows(&self, topic: &[u8]) -> bool {
        let matches = |filter: &Filter| filter.matches(topic);
        let is_allowed = self.is_open || self.allowed.iter().any(matches);
        is_allowed && !self.denied.iter().any(matches)
    }

    fn allows_name(&self, name: &[u8]) -> bool {
        let names = |filter: &Filter| {
            let pattern = str::from_utf8(&filter.text).ok();
            let pattern = pattern.filter(|text| text.starts_with('$'));
            filter.matches(name) || pattern.is_some_and(|pattern| stands_for(pattern, name))
        };
        (self.is_open || self.allowed.iter().any(names)) && !self.denied.iter().any(names)
    }

    /// Whether one rule allows all that a filter can match, and none denies all of that.
    fn allows_filter(&self, filter: &[u8]) -> bool {
        let covers = |wide: &Filter| wide.covers(filter);
        let is_allowed = self.is_open || self.allowed.iter().any(covers);
        is_allowed && !self.denied.iter().any(covers)
    }
}

impl Filter {
    fn matches(&self, topic: &[u8]) -> bool {
        !(self.skips_dollar && topic.starts_with(b"$")) && fits(&self.text, topic, |_| ())
    }

    fn covers(&self, filter: &[u8]) -> bool {
        !(self.skips_dollar && filter.starts_with(b"$")) && covers(&self.text, filter)
    }
}

/// The names that stand in a client's rules.
#[derive(Clone, Copy)]
struct Names<'a> {
    user: Option<&'a str>,
    client_id: &'a str,
}

impl Names<'_> {
    /// The filter with the names in it, and whether it means what its writer meant: the client id
    /// `+` would make `dev/%c/#` the topics of all. `None` = a client without a name has no such
    /// topics.
    fn put_into(self, filter: &str) -> Option<(String, bool)> {
        let mut parts = filter.split('%');
        let mut text = parts.next().unwrap_or_default().to_owned();
        let mut is_safe = true;
        for part in parts {
            let (name, rest) = match part.as_bytes().first() {
                Some(b'u') => (self.user?, &part[1..]),
                Some(b'c') => (self.client_id, &part[1..]),
                _ => ("%", part),
            };
            is_safe &=
                !name.is_empty() && !name.starts_with('$') && !name.contains(['+', '#', '/']);
            text += name;
            text += rest;
        }
        Some((text, is_safe))
    }
}

#[cfg(test)]
mod tests;
