//! Checks a SAS token as Azure IoT Hub describes it, with no code of the gateway.

use std::collections::BTreeMap;

use ring::hmac;

/// The key of the device.
const KEY: &[u8] = b"the key of the device north.....";

/// The connection string that the portal would show for the device.
pub fn connection_string() -> String {
    let key = base64(KEY);
    format!("HostName=localhost;DeviceId=north;SharedAccessKey={key}\n")
}

/// Whether the token is signed with the key, is for this resource, and has not expired.
pub fn is_valid(token: &str, resource: &str, now_s: u64) -> bool {
    let fields = token.strip_prefix("SharedAccessSignature ").unwrap_or("");
    let fields = BTreeMap::from_iter(fields.split('&').filter_map(|it| it.split_once('=')));
    let [Some(sr), Some(sig), Some(se)] = ["sr", "sig", "se"].map(|name| fields.get(name)) else {
        return false;
    };
    let key = hmac::Key::new(hmac::HMAC_SHA256, KEY);
    let signature = hmac::sign(&key, format!("{sr}\n{se}").as_bytes());
    url_decoded(sig) == base64(signature.as_ref())
        && url_decoded(sr) == resource
        && se.parse().is_ok_and(|expires_s: u64| expires_s > now_s)
}

/// A value of a query, in which `+` stands for a space.
pub fn url_decoded(text: &str) -> String {
    let text = text.replace('+', " ");
    let mut pieces = text.split('%');
    let mut bytes = pieces.next().unwrap().as_bytes().to_vec();
    for piece in pieces {
        bytes.push(u8::from_str_radix(&piece[..2], 16).unwrap());
        bytes.extend(piece[2..].bytes());
    }
    String::from_utf8(bytes).unwrap()
}

fn base64(bytes: &[u8]) -> String {
    let letters = ('A'..='Z').chain('a'..='z').chain('0'..='9');
    let letters: Vec<char> = letters.chain(['+', '/']).collect();
    let mut text = String::new();
    for group in bytes.chunks(3) {
        let byte = |at: usize| usize::from(group.get(at).copied().unwrap_or(0));
        let bits = byte(0) << 16 | byte(1) << 8 | byte(2);
        text.extend((0..=group.len()).map(|at| letters[bits >> (18 - 6 * at) & 63]));
        text.push_str(&"=".repeat(3 - group.len()));
    }
    text
}

#[test]
fn the_check_accepts_only_a_token_that_openssl_would_make() {
    let resource = "hub.example/devices/north";
    let token = "SharedAccessSignature sr=hub.example%2Fdevices%2Fnorth&se=2000000000&\
                 sig=7pHg9yuYGDb2P68r4eDBtibCCk0lFdTWgVy62hB20v8%3D";
    assert!(is_valid(token, resource, 1_999_999_999));
    assert!(!is_valid(token, resource, 2_000_000_000));
    assert!(!is_valid(token, "hub.example/devices/south", 0));
    assert!(!is_valid(&token.replace("se=2", "se=3"), resource, 0));
}
