//! The token of Amazon MSK: a URL that is signed with Signature Version 4, in base64url. Pure.

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use ring::{digest, hmac};
use serde_json::Value;
use time::OffsetDateTime;

use crate::url::percent_encode;

const SERVICE: &str = "kafka-cluster";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const LIFE_S: u32 = 900;

/// Signs with the access keys in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signer {
    /// The file.
    pub credentials_file: String,
    /// The section of that file.
    pub profile: String,
    /// The region of the cluster.
    pub region: String,
}

#[derive(Default)]
struct Keys {
    id: String,
    secret: String,
    session_token: String,
}

/// The region in the name of a broker, as in `boot-x.c1.kafka-serverless.eu-west-1.amazonaws.com`.
pub fn region_of(host: &str) -> Option<&str> {
    let (start, _) = host.rsplit_once(".amazonaws.com")?;
    let (start, region) = start.rsplit_once('.')?;
    (start.ends_with(".kafka") || start.ends_with(".kafka-serverless")).then_some(region)
}

impl Signer {
    /// The token at `now_s` for the keys in `credentials`, which is the text of the file.
    pub fn sign(&self, credentials: &str, now_s: i64) -> Result<String, String> {
        let keys = Keys::parse(credentials, &self.profile)?;
        let time = stamp(now_s).ok_or("the clock shows no date")?;
        let scope = [&time[..8], &self.region, SERVICE, "aws4_request"];
        let (host, whole_scope) = (
            format!("kafka.{}.amazonaws.com", self.region),
            scope.join("/"),
        );
        let query = keys.query(&time, &whole_scope);
        let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", sha256(""));
        let text = format!("{ALGORITHM}\n{time}\n{whole_scope}\n{}", sha256(&request));
        let key = format!("AWS4{}", keys.secret).into_bytes();
        let key = scope.into_iter().fold(key, |key, part| mac(&key, part));
        let signature = HEXLOWER.encode(&mac(&key, &text));
        let url = format!("https://{host}/?{query}&X-Amz-Signature={signature}");
        Ok(BASE64URL_NOPAD.encode(format!("{url}&User-Agent=edge-broker").as_bytes()))
    }
}

impl Keys {
    /// Reads a shared credentials file, the CSV that the console offers for download, or the JSON
    /// of `aws sts`, `aws sso`, `aws configure export-credentials` or AWS IoT.
    fn parse(text: &str, profile: &str) -> Result<Keys, String> {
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

    /// Each service has another name for the object around the keys, so all objects are read.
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
                // No key has a space, so whatever follows one is a comment.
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

    /// The parameters that are signed, in the order of their names.
    fn query(&self, time: &str, scope: &str) -> String {
        let parameters = [
            ("Action", format!("{SERVICE}:Connect")),
            ("X-Amz-Algorithm", ALGORITHM.into()),
            ("X-Amz-Credential", format!("{}/{scope}", self.id)),
            ("X-Amz-Date", time.into()),
            ("X-Amz-Expires", LIFE_S.to_string()),
            ("X-Amz-Security-Token", self.session_token.clone()),
            ("X-Amz-SignedHeaders", "host".into()),
        ];
        let given = parameters.iter().filter(|(_, value)| !value.is_empty());
        let pairs =
            given.map(|(name, value)| format!("{name}={}", percent_encode(value.as_bytes())));
        pairs.collect::<Vec<_>>().join("&")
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

fn sha256(text: &str) -> String {
    HEXLOWER.encode(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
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

    #[test]
    fn the_region_is_read_from_the_names_of_msk_only() {
        let serverless = "boot-x.c1.kafka-serverless.eu-west-1.amazonaws.com";
        assert_eq!(region_of(serverless), Some("eu-west-1"));
        let china = "b-1.plant.x.c2.kafka.cn-north-1.amazonaws.com.cn";
        assert_eq!(region_of(china), Some("cn-north-1"));
        assert_eq!(region_of("lb-1.elb.eu-west-1.amazonaws.com"), None);
    }
}
