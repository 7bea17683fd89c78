//! Extracts a token and its lifetime from a server's response, a command's output or a file. This
//! module does no I/O.

use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use serde_json::Value;

/// The maximum number of bytes read from a token server or a command.
pub(super) const BYTES_MAX: usize = 64 << 10;

/// The lifetime assumed for a token that does not state one.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(60);
const LIFETIME_MAX_S: f64 = 86_400.0;

pub(super) struct Token {
    pub text: String,
    /// The token's remaining lifetime.
    pub lifetime: Duration,
}

impl Token {
    /// Creates a token that is used for only one connection.
    pub fn single_use(text: String) -> Token {
        let lifetime = Duration::ZERO;
        Token { text, lifetime }
    }

    /// The token's `exp` claim, in Unix seconds.
    pub fn end_s(&self) -> Option<i64> {
        number(&claims(&self.text)?["exp"]).map(|end_s| end_s as i64)
    }

    /// Reads a bare token, or a JSON object that has one. An error never quotes the text.
    pub fn parse(text: &str, now_ms: i64) -> Result<Token, String> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let json = serde_json::from_str(text).unwrap_or(Value::Null);
        let token = match &json {
            Value::Object(fields) => ["access_token", "accessToken"]
                .into_iter()
                .find_map(|name| fields.get(name)?.as_str())
                .ok_or("the JSON has no access_token")?,
            Value::String(token) => token,
            _ => text.strip_prefix("Bearer ").unwrap_or(text),
        };
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("expected is one token without spaces, or JSON with access_token".into());
        }
        let seconds = number(&json["expires_in"]).or_else(|| claimed_lifetime_s(token, now_ms));
        let lifetime = seconds.map(|it| Duration::from_secs_f64(it.clamp(0.0, LIFETIME_MAX_S)));
        Ok(Token {
            text: token.to_owned(),
            lifetime: lifetime.unwrap_or(LIFETIME_DEFAULT),
        })
    }
}

/// Returns the remaining lifetime of a JSON Web Token. It is capped at `exp - iat`, in case the
/// local clock is behind.
fn claimed_lifetime_s(token: &str, now_ms: i64) -> Option<f64> {
    let claims = claims(token)?;
    let now_s = (now_ms as f64 / 1000.0).max(number(&claims["iat"]).unwrap_or(0.0));
    Some(number(&claims["exp"])? - now_s)
}

fn claims(token: &str) -> Option<Value> {
    let claims = token.split('.').nth(1)?.trim_end_matches('=');
    serde_json::from_slice(&BASE64URL_NOPAD.decode(claims.as_bytes()).ok()?).ok()
}

/// Reads a JSON number, which some servers send as a string.
fn number(value: &Value) -> Option<f64> {
    let number = value.as_f64().or_else(|| value.as_str()?.parse().ok());
    number.filter(|number| number.is_finite())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, now_s: i64) -> (String, u64) {
        let token = Token::parse(text, now_s * 1000).unwrap();
        (token.text, token.lifetime.as_secs())
    }

    #[test]
    fn a_token_is_found_however_it_was_saved() {
        for (text, life_s) in [
            ("abc\r\n", 60),
            ("\u{feff}Bearer abc", 60),
            ("\"abc\"\n", 60),
            (r#"{"access_token": "abc", "expires_in": 300}"#, 300),
            (r#"{"access_token": "abc", "expires_in": "3599"}"#, 3599),
            (r#"{"access_token": "abc", "expires_in": "NaN"}"#, 60),
            (r#"{"access_token": "abc", "expires_in": 1e300}"#, 86_400),
            (r#"{"accessToken": "abc", "expires_in": -1}"#, 0),
        ] {
            assert_eq!(parse(text, 0), ("abc".into(), life_s), "{text}");
        }
    }

    #[test]
    fn a_wrong_clock_never_prolongs_a_token() {
        let claims = BASE64URL_NOPAD.encode(br#"{"iat": 1000, "exp": 1300}"#);
        let lives = [0, 1100, 2000].map(|now_s| parse(&format!("e30.{claims}.c2ln"), now_s).1);
        assert_eq!(lives, [300, 200, 0]);
    }

    #[test]
    fn an_invalid_token_is_not_quoted_in_the_error() {
        for text in [
            "",
            "hunter two",
            "hunter\u{1}a=b",
            r#"{"id_token": "hunter"}"#,
        ] {
            let why = Token::parse(text, 0).err().unwrap();
            assert!(!why.contains("hunter"), "{why}");
        }
    }
}
