//! Parses text with placeholders, such as `plant.{1}`. The caller interprets the placeholder names.

/// A part of a template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece<'a> {
    /// Literal text, which is never empty.
    Text(&'a str),
    /// The name between `{` and `}`.
    Name(&'a str),
}

/// Splits a template into its parts. Returns `None` if a `{` has no matching `}`.
pub fn pieces(template: &str) -> Option<Vec<Piece<'_>>> {
    let mut pieces = Vec::new();
    let mut rest = template;
    while let Some((text, after_brace)) = rest.split_once('{') {
        let (name, after) = after_brace.split_once('}')?;
        pieces.extend([Piece::Text(text), Piece::Name(name)]);
        rest = after;
    }
    pieces.push(Piece::Text(rest));
    pieces.retain(|piece| *piece != Piece::Text(""));
    Some(pieces)
}

#[cfg(test)]
mod tests {
    use super::{Piece::*, pieces};

    #[test]
    fn a_template_is_text_and_names() {
        let parts = vec![Text("a."), Name("1"), Name("site"), Text("}")];
        assert_eq!(pieces("a.{1}{site}}"), Some(parts));
        assert_eq!(pieces(""), Some(vec![]));
        assert_eq!(pieces("a{b"), None);
    }
}
