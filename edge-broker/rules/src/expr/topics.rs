//! Finds out what a condition says about MQTT topics, without a message.

use std::hash::BuildHasher;

use rustc_hash::FxBuildHasher;

use super::{Column, Expr, Function, Row};

/// A text that a condition compares `topic` with.
pub struct TopicPattern<'e> {
    pub text: &'e str,
    /// Whether it follows `LIKE`, so that `%` is a wildcard.
    pub is_like: bool,
}

impl TopicPattern<'_> {
    fn fixed_part(&self) -> (Box<[u8]>, Match) {
        match self.text.split_once(['%', '_']).filter(|_| self.is_like) {
            Some((prefix, _)) => (prefix.as_bytes().into(), Match::Prefix),
            None => {
                let topic = self.text.as_bytes();
                (topic.into(), Match::Whole(Topics::hash(topic)))
            }
        }
    }
}

/// The only MQTT topics for which a condition can be true. Testing them needs no evaluation.
#[derive(Debug, Clone)]
pub struct Topics(Vec<(Box<[u8]>, Match)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Match {
    /// With the hash of the topic.
    Whole(u32),
    Prefix,
}

impl Topics {
    pub fn with_prefix(prefix: &str) -> Topics {
        Topics(vec![(prefix.as_bytes().into(), Match::Prefix)])
    }

    pub fn hash(topic: &[u8]) -> u32 {
        FxBuildHasher.hash_one(topic) as u32
    }

    pub fn contains(&self, topic: &[u8]) -> bool {
        self.contains_hashed(Topics::hash(topic), || topic)
    }

    /// The same for a topic whose hash is known, which rules out most topics without their text.
    #[inline]
    pub fn contains_hashed<'t>(&self, hash: u32, topic: impl Fn() -> &'t [u8]) -> bool {
        self.0.iter().any(|(text, how)| match how {
            Match::Whole(own) => *own == hash && topic() == &text[..],
            Match::Prefix => topic().starts_with(text),
        })
    }

    /// Whether there is exactly one topic.
    pub fn is_single(&self) -> bool {
        matches!(self.0[..], [(_, Match::Whole(_))])
    }
}

impl Expr {
    /// The topics that a condition requires, or `None` if it can be true for others, too.
    pub fn required_topics(&self) -> Option<Topics> {
        let Expr::Call(function, parts) = self else {
            return None;
        };
        let mut of_parts = parts.iter().map(Expr::required_topics);
        match function {
            Function::And => of_parts.flatten().min_by_key(|it| !it.is_single()),
            Function::Or => Some(Topics([of_parts.next()??.0, of_parts.next()??.0].concat())),
            _ => {
                let patterns = self.topic_patterns();
                let are_all = !patterns.is_empty() && patterns.len() == parts.len() - 1;
                are_all.then(|| Topics(patterns.iter().map(TopicPattern::fixed_part).collect()))
            }
        }
    }

    /// The value of a condition if the row's topic and `silent` decide it, and otherwise `None`.
    pub fn truth_by_topic(&self, row: &Row<'_>) -> Option<bool> {
        match self {
            Expr::Call(Function::Not, parts) => parts[0].truth_by_topic(row).map(|it| !it),
            Expr::Call(function @ (Function::And | Function::Or), parts) => {
                // One true operand decides an OR, and one false operand an AND.
                let deciding = matches!(function, Function::Or);
                match (parts[0].truth_by_topic(row), parts[1].truth_by_topic(row)) {
                    (left, right) if left == right => left,
                    (Some(one), _) if one == deciding => Some(deciding),
                    (_, Some(one)) if one == deciding => Some(deciding),
                    _ => None,
                }
            }
            _ if self.parts().into_iter().any(Expr::needs_message) => None,
            _ => Some(self.truth(row) == Some(true)),
        }
    }

    fn needs_message(&self) -> bool {
        match self {
            Expr::Column(column) => !matches!(column, Column::Topic | Column::Silent),
            Expr::Field(..) | Expr::Aggregate(_) | Expr::Latest(..) => true,
            Expr::Literal(_) | Expr::Zone(_) | Expr::Call(..) => false,
        }
    }

    /// The patterns by which a condition selects topics. Those below a `NOT` are left out.
    pub fn topic_patterns(&self) -> Vec<TopicPattern<'_>> {
        let Expr::Call(function, parts) = self else {
            return Vec::new();
        };
        if matches!(function, Function::And | Function::Or) {
            return parts.iter().flat_map(Expr::topic_patterns).collect();
        }
        let is_like = matches!(function, Function::Like);
        let selects = is_like || matches!(function, Function::In) || self.as_equation().is_some();
        if !selects || !matches!(parts[0], Expr::Column(Column::Topic)) {
            return Vec::new();
        }
        let texts = parts[1..].iter().filter_map(|it| match it {
            Expr::Literal(value) => value.text(),
            _ => None,
        });
        texts.map(|text| TopicPattern { text, is_like }).collect()
    }
}
