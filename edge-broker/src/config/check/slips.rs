//! Recognises common errors in a TOML file or a password, and suggests fixes. They come from
//! editors, from copying off web pages and from habits of other formats. This module does no I/O.

/// Decodes a file as UTF-8. The error names the likely encoding.
pub fn decode(bytes: Vec<u8>) -> Result<String, String> {
    if bytes.contains(&0) {
        return Err("it is not text, or is UTF-16 without a byte order mark".to_owned());
    }
    String::from_utf8(bytes).map_err(|error| {
        let good = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = good.split(|byte| *byte == b'\n').count();
        format!("line {line} is in another encoding than UTF-8, such as Latin-1")
    })
}

/// Suggests a fix for a line of invalid TOML, if the cause is a common one.
pub fn remedy(line: &str) -> Option<String> {
    let line = line.trim_ascii();
    let code = line.split('#').next().unwrap_or_default();
    if let Some(letter) = code.chars().find(|letter| is_invisible(*letter)) {
        let number = u32::from(letter);
        return Some(format!(
            "the line has the invisible character U+{number:04X}: retype it"
        ));
    }
    let is_comment = |word: &str| word.starts_with(';') || word.starts_with("//");
    let value = code.split_once('=').map_or("", |it| it.1.trim());
    if ["bytes", "ms"]
        .iter()
        .any(|unit| settings::in_unit_of(unit, value).is_some())
    {
        return Some(format!("put a value with a unit in quotes: \"{value}\""));
    }
    let remedy = match () {
        () if line.contains('\r') => "save the file with line feeds",
        () if line.starts_with("```") => "remove this fence of Markdown, and the one at the end",
        () if code.contains(['“', '”', '„', '‘', '’']) => {
            "write straight quotation marks: \""
        }
        () if code.split(' ').any(is_comment) => "a comment begins with #",
        () if code.contains('\\') => "write a text with backslashes in single quotes: '…'",
        () if code.contains(' ') && !code.contains(['=', '[', ']', '"']) => {
            "write KEY = VALUE; for a mosquitto.conf there is: edge-broker import mosquitto FILE"
        }
        () => return None,
    };
    Some(remedy.to_owned())
}

/// Describes the first character of a password that its owner cannot see in the file, if any.
pub fn invisible_in_password(password: &str) -> Option<String> {
    let is_hidden = |letter: &char| letter.is_control() || is_invisible(*letter);
    let what = match password.chars().find(is_hidden) {
        Some('\n' | '\r') => "has more than one line".to_owned(),
        Some(letter) => format!("has the invisible character U+{:04X}", u32::from(letter)),
        None if password.starts_with(' ') => "begins with a space".to_owned(),
        None if password.ends_with(' ') => "ends with a space".to_owned(),
        None => return None,
    };
    Some(format!("the password {what}, and is used like that"))
}

fn is_invisible(letter: char) -> bool {
    let has_no_width = matches!(
        letter,
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}'
    );
    has_no_width || letter.is_whitespace() && !letter.is_ascii()
}

#[cfg(test)]
mod tests {
    use crate::config::check::check;

    use super::decode;

    const CLEAN: &str = "# Süd\n[mqtt]\nconnections_max = 5\nacl_file = \"/a\"\n";

    #[test]
    fn a_file_from_another_editor_parses_the_same() {
        for text in [
            format!("\u{feff}{CLEAN}"),
            CLEAN.replace('\n', "\r\n"),
            CLEAN.replace('\n', " \t# remark\n"),
            CLEAN.trim_end().replace(" = ", "="),
        ] {
            let checked = check(&decode(text.into_bytes()).unwrap(), "f");
            assert_eq!(checked.problems, []);
            assert_eq!(checked.values, check(CLEAN, "f").values);
        }
    }

    #[test]
    fn a_common_mistake_is_reported_with_its_line() {
        for (clean, slip, line, words) in [
            ("\n", "\r", 1, "line feeds"),
            ("# Süd", "```toml", 1, "Markdown"),
            ("max =", "max\u{a0}=", 3, "U+00A0"),
            ("\"/a\"", "“/a”", 4, "straight quotation marks"),
            ("= 5", "= 5 ; few", 3, "begins with #"),
            ("/a", "C:\\mosquitto", 4, "single quotes"),
            ("= 5", "5", 3, "import mosquitto"),
            ("= 5", "= \"5\"", 3, "without quotation marks"),
        ] {
            let told = check(&CLEAN.replace(clean, slip), "f").problems[0].to_string();
            let is_named = told.starts_with(&format!("f:{line}: ")) && told.contains(words);
            assert!(is_named, "{slip:?}: {told}");
        }
    }

    #[test]
    fn another_encoding_is_named() {
        let latin = decode(b"[mqtt]\n# S\xfcd\n".to_vec()).unwrap_err();
        assert!(
            latin.starts_with("line 2 is in another encoding"),
            "{latin}"
        );
        let wide = CLEAN.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(decode(wide).unwrap_err().contains("UTF-16"));
    }
}
