//! Quotes the names and paths in the commands that hints print.

use std::fmt::Display;

/// Formats a value as one word for a shell, in quotes if it needs them. A control character cannot
/// be pasted, and is written as an escape sequence.
pub fn shell_word(word: impl Display) -> String {
    let mut shown = String::new();
    for letter in word.to_string().chars() {
        if letter.is_control() {
            shown.extend(letter.escape_default());
        } else {
            shown.push(letter);
        }
    }
    // Only a NUL is refused, and none is left.
    shlex::try_quote(&shown).unwrap_or_default().into_owned()
}
