//! Derives a topic's name at central from the template `central.topic`.
//!
//! This is used when a topic is first forwarded, and when the configuration is validated.

use settings::{Piece, pieces};
use uplink::WrongKey;

/// The supported placeholders.
const PLACEHOLDERS: [&str; 2] = ["topic", "site"];

/// Kafka's limit for topic names.
const NAME_BYTES_MAX: usize = 249;

/// A validated `central.topic` template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TopicTemplate(String);

impl TopicTemplate {
    /// Parses a template made of `{topic}`, `{site}` and literal text.
    pub(crate) fn parse(text: &str) -> Result<Self, WrongKey> {
        let bad = |why: &str| WrongKey::new("topic", format!("{why}: {text}"));
        let pieces = pieces(text).ok_or_else(|| bad("`{` without `}`"))?;
        let allowed =
            |piece: &Piece| !matches!(piece, Piece::Name(name) if !PLACEHOLDERS.contains(name));
        if !pieces.iter().all(allowed) {
            return Err(bad("only {topic} and {site} are allowed"));
        }
        let template = Self(text.to_owned());
        match template.fill("t", "s") {
            _ if !pieces.contains(&Piece::Name("topic")) => {
                Err(bad("{topic} must occur, or all topics would become one"))
            }
            Err(why) => Err(bad(&why)),
            Ok(_) => Ok(template),
        }
    }

    /// Returns the name of a local topic at central, or why that name would be invalid.
    pub(crate) fn fill(&self, topic: &str, site: &str) -> Result<String, String> {
        let value = |piece: &Piece| match piece {
            Piece::Name("topic") => topic.to_owned(),
            Piece::Name(_) => site.to_owned(),
            Piece::Text(text) => (*text).to_owned(),
        };
        let name: String = pieces(&self.0).iter().flatten().map(value).collect();
        let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        if let Some(c) = name.chars().find(|c| !legal(*c)) {
            return Err(format!(
                "Kafka allows letters, digits, `.`, `_` and `-`, not `{c}`"
            ));
        }
        match name.len() {
            0 => Err("a topic name cannot be empty".into()),
            n if n > NAME_BYTES_MAX => Err(format!("Kafka allows 249 bytes in a name, not {n}")),
            _ if name == "." || name == ".." => Err("Kafka refuses the names . and ..".into()),
            _ => Ok(name),
        }
    }
}

#[cfg(test)]
mod tests;
