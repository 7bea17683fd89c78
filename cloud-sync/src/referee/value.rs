//! Encodes the referee's `Line` as a record value. The format is text, so that an operator can read
//! it with any Kafka tool, and write it if necessary.
//!
//! ```text
//! v1 8 alone 5832117        v1 9 both
//! ```

use edge_site::referee::Line;

/// Formats a line as a record value.
pub(super) fn write(line: Line) -> String {
    match line.alone {
        Some(gateway) => format!("v1 {} alone {gateway}", line.generation),
        None => format!("v1 {} both", line.generation),
    }
}

/// Parses a record value. Returns `None` for an unknown format, such as that of a newer version.
pub(super) fn read(value: &[u8]) -> Option<Line> {
    let text = std::str::from_utf8(value).ok()?;
    let words: Vec<&str> = text.split_whitespace().collect();
    let (generation, alone) = match words[..] {
        ["v1", generation, "both"] => (generation, None),
        ["v1", generation, "alone", gateway] => (generation, Some(gateway.parse().ok()?)),
        _ => return None,
    };
    Some(Line {
        generation: generation.parse().ok()?,
        alone,
    })
}
