//! Parses AWS access keys and signs requests with Signature Version 4. This module does no I/O.

use data_encoding::HEXLOWER;
use ring::{digest, hmac};
use serde_json::Value;
use time::OffsetDateTime;

/// The name of the signing algorithm.
pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// One set of access keys.
#[derive(Default)]
pub struct Keys {
    /// The access key id, which is not secret.
    pub id: String,
    secret: String,
    /// The session token of temporary credentials, or empty for permanent ones.
    pub session_token: String,
}

/// Signs requests to one service at one moment.
pub struct Signature {
    /// The signing time, such as `20260102T030405Z`.
    pub time: String,
    /// The credential scope, which consists of the date, the region and the service.
    pub scope: String,
    key: Vec<u8>,
}

impl Signature {
    /// Derives the signing key for the day of `now_s`, the region and the service.
    pub fn new(keys: &Keys, region: &str, service: &str, now_s: i64) -> Result<Signature, String> {
        let time = stamp(now_s).ok_or("the clock shows no date")?;
        let scope = [&time[..8], region, service, "aws4_request"];
        let key = format!("AWS4{}", keys.secret).into_bytes();
        Ok(Signature {
            key: scope.into_iter().fold(key, |key, part| mac(&key, part)),
            scope: scope.join("/"),
            time,
        })
    }

    /// Signs a canonical request, and returns the signature in hex.
    pub fn of(&self, request: &str) -> String {
        let digest = HEXLOWER.encode(&sha256(request.as_bytes()));
        let text = format!("{ALGORITHM}\n{}\n{}\n{digest}", self.time, self.scope);
        HEXLOWER.encode(&mac(&self.key, &text))
    }
}

impl Keys {
    /// Reads a shared credentials file, the CSV that the console offers for download, or the JSON
    /// of `aws sts`, `aws sso`, `aws configure export-credentials` or AWS IoT.
    pub fn parse(text: &str, profile: &str) -> Result<Keys, String> {
        let mut keys = Keys::default();
        let json: Value = serde_json::from_str(text).unwrap_or_default();
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        if json.is_object() {
            keys.read_object(&json);
        } else if let Some(names) = lines.next().filter(|line| line.contains("key ID,")) {
            for (name, value) in names.split(',').zip(lines.next().unwrap_or("").split(',')) {
                keys.set(name, value);
            }
        } else {
            keys.read_section(text, profile);
        }
        if keys.id.is_empty() || keys.secret.is_empty() {
            return Err(format!(
                "it lacks aws_access_key_id and aws_secret_access_key under [{profile}]"
            ));
        }
        Ok(keys)
    }

    /// Searches all nested objects for the keys, because each AWS service wraps them in a
    /// differently named object.
    fn read_object(&mut self, json: &Value) {
        for (name, value) in json.as_object().into_iter().flatten() {
            match value.as_str() {
                Some(text) => self.set(name, text),
                None => self.read_object(value),
            }
        }
    }

    fn read_section(&mut self, text: &str, profile: &str) {
        let mut section = "default";
        for line in text.lines().map(str::trim) {
            if let Some((name, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
                section = name.strip_prefix("profile ").unwrap_or(name).trim();
            } else if let Some((name, value)) = line.split_once('=').filter(|_| section == profile)
            {
                // Keys contain no spaces, so anything after a space is a comment.
                let value = value.split_whitespace().next().unwrap_or_default();
                self.set(name.trim_start_matches("export "), value);
            }
        }
    }

    fn set(&mut self, name: &str, value: &str) {
        let name = name.to_ascii_lowercase().replace(['_', ' ', '\t'], "");
        let field = match name.strip_prefix("aws").unwrap_or(&name) {
            "accesskeyid" => &mut self.id,
            "secretaccesskey" => &mut self.secret,
            "sessiontoken" => &mut self.session_token,
            _ => return,
        };
        *field = value.trim().trim_matches(['"', '\'']).to_owned();
    }
}

/// The time as `20260102T030405Z`.
fn stamp(now_s: i64) -> Option<String> {
    let now = OffsetDateTime::from_unix_timestamp(now_s.max(0)).ok()?;
    let ((year, month, day), (hour, minute, second)) = (now.to_calendar_date(), now.to_hms());
    let month = u8::from(month);
    Some(format!(
        "{year:04}{month:02}{day:02}T{hour:02}{minute:02}{second:02}Z"
    ))
}

/// The SHA-256 of some bytes.
pub fn sha256(bytes: &[u8]) -> Vec<u8> {
    digest::digest(&digest::SHA256, bytes).as_ref().to_vec()
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_in_every_form_that_aws_hands_out() {
        for text in [
            "[other]\naws_access_key_id=X\n[edge] # ours\r\n#aws_session_token=old\r\n\
             aws_access_key_id = ID\r\naws_secret_access_key\t= a/b= ; new\r\n[last]\n",
            "[profile edge]\nAWS_ACCESS_KEY_ID=ID\nexport AWS_SECRET_ACCESS_KEY=\"a/b=\"",
            r#"{"Version": 1, "AccessKeyId": "ID", "SecretAccessKey": "a/b="}"#,
            r#"{"Credentials": {"AccessKeyId": "ID", "SecretAccessKey": "a/b="}}"#,
            r#"{"credentials": {"accessKeyId": "ID", "secretAccessKey": "a/b="}}"#,
            r#"{"roleCredentials": {"accessKeyId": "ID", "secretAccessKey": "a/b="}}"#,
            "Access key ID,Secret access key\r\nID,a/b=\r\n",
        ] {
            let keys = Keys::parse(text, "edge").unwrap();
            assert_eq!(
                [keys.id, keys.secret, keys.session_token],
                ["ID", "a/b=", ""]
            );
        }
        let why = Keys::parse("aws_access_key_id=ID\naws_secret_access_key=a", "edge").err();
        assert!(why.unwrap().ends_with("under [edge]"));
    }
}
