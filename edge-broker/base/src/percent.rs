//! Percent-encoding for URLs (RFC 3986 §2.1).
//!
//! It does not suit MQTT topics, which keep their letters outside ASCII.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};

const ALL_BUT_UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Encodes every byte but the unreserved characters.
pub fn percent_encode(text: &[u8]) -> String {
    percent_encoding::percent_encode(text, ALL_BUT_UNRESERVED).to_string()
}

/// Reverses [`percent_encode`]. Invalid UTF-8 is replaced.
pub fn percent_decode(text: &[u8]) -> String {
    let decoded = percent_encoding::percent_decode(text);
    decoded.decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names of archived objects and the signatures for S3 depend on this set.
    #[test]
    fn only_the_unreserved_characters_stay() {
        let text = "Az09-._~ /+%*küche";
        let encoded = percent_encode(text.as_bytes());
        assert_eq!(encoded, "Az09-._~%20%2F%2B%25%2Ak%C3%BCche");
        assert_eq!(percent_decode(encoded.as_bytes()), text);
    }

    #[test]
    fn a_percent_sign_without_two_digits_is_text() {
        for text in ["100%", "%4", "%zz", "50%+5"] {
            assert_eq!(percent_decode(text.as_bytes()), text);
        }
    }
}
