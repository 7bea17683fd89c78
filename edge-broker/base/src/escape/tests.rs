//! Escaped text is harmless, and ordinary text stays as it is.

use super::*;

#[test]
fn characters_that_act_or_hide_are_written_as_sequences() {
    let text = "a\n\r\t\u{1b}[8m\u{9b}\u{202e}\u{200b}\u{2028}\u{feff}\u{e0041}\u{ffff}";
    assert_eq!(
        escape(text),
        r"a\n\r\t\u{1b}[8m\u{9b}\u{202e}\u{200b}\u{2028}\u{feff}\u{e0041}\u{ffff}"
    );
    assert_eq!(escape(&escape(text)), escape(text));
    assert_eq!(escape_as("a\r\nb\n", Syntax::Page), "a\\r\nb\n");
}

#[test]
fn ordinary_text_of_any_script_stays() {
    let text = "größe 温度 درجة e\u{301} 🌡\u{fe0f} \u{a0} {\"a\":\"b\\\\c\"}";
    assert!(matches!(escape(text), Cow::Borrowed(same) if same == text));
}

#[test]
fn json_and_toml_get_their_own_sequences() {
    let json = escape_as("\"\u{7f}\u{202e}\u{e0041}\"", Syntax::Json);
    assert_eq!(json, r#""\u007f\u202e\udb40\udc41""#);
    let toml = toml_string("\"\\\n\u{202e}\u{e0041}");
    assert_eq!(toml, r#""\"\\\u000a\u202e\U000e0041""#);
}
