//! Creates Amazon MSK tokens. A token is a URL signed with Signature Version 4 and encoded as
//! base64url. This module does no I/O.

use base::percent_encode;
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};

use crate::aws::{ALGORITHM, Keys, Signature, sha256};

const SERVICE: &str = "kafka-cluster";
const LIFETIME_S: u32 = 900;

/// Signs with the access keys in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signer {
    /// The path of the AWS credentials file.
    pub credentials_file: String,
    /// The profile to use from that file.
    pub profile: String,
    /// The region of the cluster.
    pub region: String,
}

/// The region in the name of a broker, as in `boot-x.c1.kafka-serverless.eu-west-1.amazonaws.com`.
pub fn region_of(host: &str) -> Option<&str> {
    let (start, _) = host.rsplit_once(".amazonaws.com")?;
    let (start, region) = start.rsplit_once('.')?;
    (start.ends_with(".kafka") || start.ends_with(".kafka-serverless")).then_some(region)
}

impl Signer {
    /// Creates a token that is valid from `now_s`. `credentials` is the content of the credentials
    /// file.
    pub fn sign(&self, credentials: &str, now_s: i64) -> Result<String, String> {
        let keys = Keys::parse(credentials, &self.profile)?;
        let signature = Signature::new(&keys, &self.region, SERVICE, now_s)?;
        let host = format!("kafka.{}.amazonaws.com", self.region);
        let query = query(&keys, &signature);
        let no_body = HEXLOWER.encode(&sha256(b""));
        let signed = signature.of(&format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{no_body}"));
        let url = format!("https://{host}/?{query}&X-Amz-Signature={signed}");
        Ok(BASE64URL_NOPAD.encode(format!("{url}&User-Agent=edge-broker").as_bytes()))
    }
}

/// The parameters that are signed, in the order of their names.
fn query(keys: &Keys, Signature { time, scope, .. }: &Signature) -> String {
    let parameters = [
        ("Action", format!("{SERVICE}:Connect")),
        ("X-Amz-Algorithm", ALGORITHM.into()),
        ("X-Amz-Credential", format!("{}/{scope}", keys.id)),
        ("X-Amz-Date", time.into()),
        ("X-Amz-Expires", LIFETIME_S.to_string()),
        ("X-Amz-Security-Token", keys.session_token.clone()),
        ("X-Amz-SignedHeaders", "host".into()),
    ];
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    let pairs = given.map(|(name, value)| format!("{name}={}", percent_encode(value.as_bytes())));
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_region_is_read_from_the_names_of_msk_only() {
        let serverless = "boot-x.c1.kafka-serverless.eu-west-1.amazonaws.com";
        assert_eq!(region_of(serverless), Some("eu-west-1"));
        let china = "b-1.plant.x.c2.kafka.cn-north-1.amazonaws.com.cn";
        assert_eq!(region_of(china), Some("cn-north-1"));
        assert_eq!(region_of("lb-1.elb.eu-west-1.amazonaws.com"), None);
    }
}
