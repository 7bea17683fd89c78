//! The line as it stands in the topic: text, so that a person can read it with any Kafka tool, and
//! write it if need be.
//!
//! ```text
//! v1 8 alone 5832117        v1 9 both
//! ```

use edge_site::referee::Line;

/// The value of a line.
pub(super) fn write(line: Line) -> String {
    match line.alone {
        Some(who) => format!("v1 {} alone {who}", line.generation),
        None => format!("v1 {} both", line.generation),
    }
}

/// The line of a value; none if a newer version of the program wrote it.
pub(super) fn read(value: &[u8]) -> Option<Line> {
    let text = std::str::from_utf8(value).ok()?;
    let words: Vec<&str> = text.split_whitespace().collect();
    let (generation, alone) = match words[..] {
        ["v1", generation, "both"] => (generation, None),
        ["v1", generation, "alone", who] => (generation, Some(who.parse().ok()?)),
        _ => return None,
    };
    Some(Line {
        generation: generation.parse().ok()?,
        alone,
    })
}
