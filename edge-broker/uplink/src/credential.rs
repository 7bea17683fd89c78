//! Reads the expiry times of the certificates and tokens in an uplink's files, without connecting.
//!
//! An open connection outlives its certificate, so an expiry would otherwise go unnoticed until the
//! next reconnect.

use std::time::UNIX_EPOCH;

use base::Expiry;
use serde_json::Value;
use time::{Date, Month};

use crate::token;

/// The longest time before its expiry at which a certificate or a token raises an alarm.
pub const CERTIFICATE_NOTICE_MS: i64 = base::NOTICE_MS_MAX;
/// A token raises an alarm in the last tenth of its lifetime. A fixed period would not suit tokens
/// that are renewed every few hours.
const TOKEN_NOTICE_DIVISOR: i64 = 10;

/// A credential file with a known expiry time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credential {
    /// The key that names the file, within the uplink's table.
    pub key: &'static str,
    /// The file.
    pub path: String,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub end_ms: i64,
    /// How long before `end_ms` the alarm is raised.
    pub notice_ms: i64,
}

/// These constructors block while they read the file, and return `None` if it is unusable.
impl Credential {
    /// Reads a certificate chain, which expires as soon as any of its certificates does.
    pub fn of_chain(key: &'static str, path: &str) -> Option<Credential> {
        Some(Self::of_certificate(key, path, expiries(key, path)?.min()?))
    }

    /// Reads a CA bundle, which expires once all of its certificates have.
    pub fn of_authorities(key: &'static str, path: &str) -> Option<Credential> {
        Some(Self::of_certificate(key, path, expiries(key, path)?.max()?))
    }

    fn of_certificate(key: &'static str, path: &str, expiry: Expiry) -> Credential {
        Credential {
            key,
            path: path.to_owned(),
            end_ms: expiry.end_ms,
            notice_ms: expiry.notice_ms,
        }
    }

    /// Reads a secret that contains its own expiry time. Its lifetime is counted from the file's
    /// modification time.
    pub fn of_secret(key: &'static str, path: &str) -> Option<Credential> {
        let text = (!path.is_empty()).then(|| base::read_secret(path))?.ok()?;
        let end_ms = secret_expiry_s(&text)?.saturating_mul(1000);
        let written = std::fs::metadata(path).and_then(|it| it.modified()).ok()?;
        let written_ms = written.duration_since(UNIX_EPOCH).unwrap_or_default();
        let life_ms = end_ms.saturating_sub(written_ms.as_millis() as i64);
        Some(Credential {
            key,
            path: path.to_owned(),
            end_ms,
            notice_ms: (life_ms / TOKEN_NOTICE_DIVISOR).clamp(0, CERTIFICATE_NOTICE_MS),
        })
    }
}

fn expiries(key: &str, path: &str) -> Option<impl Iterator<Item = Expiry>> {
    let all = (!path.is_empty()).then(|| base::certificates(path, key))?;
    Some(all.ok()?.into_iter().filter_map(|it| base::expiry(&it)))
}

/// Extracts the expiry time of a JSON Web Token, a shared access signature or temporary AWS
/// credentials.
fn secret_expiry_s(text: &str) -> Option<i64> {
    let from_signature = || {
        let (_, fields) = text.split_once("SharedAccessSignature ")?;
        let mut fields = fields.trim().split(['&', ';']);
        fields.find_map(|it| it.strip_prefix("se=")?.parse().ok())
    };
    let from_aws = || {
        let json: Value = serde_json::from_str(text).ok()?;
        let keys = json.get("Credentials").unwrap_or(&json);
        utc_s(keys["Expiration"].as_str()?)
    };
    let end_s = token::end_s(text).or_else(from_signature).or_else(from_aws);
    end_s.filter(|end_s| (0..=YEAR_9999_S).contains(end_s))
}

const YEAR_9999_S: i64 = 253_370_764_800;

/// Reads `2026-12-28T18:00:00Z`, or the same with `+00:00`.
fn utc_s(text: &str) -> Option<i64> {
    let text = text.strip_suffix('Z').or(text.strip_suffix("+00:00"))?;
    let (year, rest) = text.split_once('-')?;
    let mut fields = rest.split(['-', 'T', ':', '.']).map(str::parse::<u8>);
    let mut next = || fields.next()?.ok();
    let month = Month::try_from(next()?).ok()?;
    let day = Date::from_calendar_date(year.parse().ok()?, month, next()?).ok()?;
    let moment = day.with_hms(next()?, next()?, next()?).ok()?;
    Some(moment.assume_utc().unix_timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_is_read_from_each_kind_of_secret() {
        let claims = data_encoding::BASE64URL_NOPAD.encode(br#"{"exp": 86461}"#);
        for text in [
            &format!("e30.{claims}.c2ln\n"),
            &format!(r#"{{"access_token": "e30.{claims}.c2ln", "expires_in": 5}}"#),
            "SharedAccessSignature sr=hub%2Fdevices%2Fa&sig=c2ln&se=86461",
            r#"{"Credentials": {"Expiration": "1970-01-02T00:01:01+00:00"}}"#,
            r#"{"Version": 1, "Expiration": "1970-01-02T00:01:01.500Z"}"#,
        ] {
            assert_eq!(secret_expiry_s(text), Some(86_461), "{text}");
        }
        for text in ["", "hunter.2.se=5", r#"{"Expiration": "soon"}"#] {
            assert_eq!(secret_expiry_s(text), None, "{text}");
        }
    }
}
