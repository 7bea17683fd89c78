//! Reads `headers_file`, which consists of `Name: value` lines. Errors never quote a line, because
//! it may contain a secret.

use uplink::Label;
use uplink::http::is_valid_header;

pub(super) const HEADERS_FILE: &str = "headers_file";

/// These headers describe the request itself, so the uplink sets them.
const RESERVED: [&str; 6] = [
    "connection",
    "content-encoding",
    "content-length",
    "expect",
    "transfer-encoding",
    "upgrade",
];
/// The headers known to be harmless. Any other header may contain a secret.
const PUBLIC: [&str; 4] = ["accept", "content-type", "host", "user-agent"];
const BYTES_MAX: usize = 16 << 10;

/// Lower-case header names and their values.
pub(super) type Headers = Vec<(String, String)>;

/// Reads the file, blocking on I/O. An error is a complete message for the user.
pub(super) fn read(label: &Label, path: &str, may_send_secrets: bool) -> Result<Headers, String> {
    if path.is_empty() {
        return Ok(Vec::new());
    }
    let key = label.key(HEADERS_FILE);
    let text = base::read_secret(path).map_err(|why| format!("{key}: {why}"))?;
    let headers = parse(&text).map_err(|why| format!("{key}: {why}: {path}"))?;
    if !may_send_secrets && secrets(&headers).next().is_some() {
        let (url, allow) = (label.address_key(), label.key("allow_plaintext"));
        return Err(format!(
            "{key}: its headers would cross the network readable; write https:// in {url}, or set \
             {allow} = true"
        ));
    }
    Ok(headers)
}

/// The values that must not be shown.
pub(super) fn secrets(headers: &Headers) -> impl Iterator<Item = &str> {
    let secret = headers
        .iter()
        .filter(|(name, _)| !PUBLIC.contains(&&**name));
    secret.map(|(_, value)| &**value)
}

fn parse(text: &str) -> Result<Headers, String> {
    if text.len() > BYTES_MAX {
        return Err("it has more than 16 KiB".into());
    }
    let mut headers = Headers::new();
    for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\n', '\r'])) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = line.split_once(':').unwrap_or_default();
        let (name, value) = (name.trim_end().to_ascii_lowercase(), value.trim_start());
        if !is_valid_header(&name, value) || !value.is_ascii() {
            let example = "Authorization: Token abc";
            return Err(format!("line {number} is not a header such as {example:?}"));
        } else if RESERVED.contains(&&*name) {
            return Err(format!("line {number} has {name}, which the uplink sets"));
        } else if headers.iter().any(|(earlier, _)| *earlier == name) {
            return Err(format!("line {number} repeats the name of an earlier line"));
        }
        headers.push((name, value.to_owned()));
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_is_lenient_and_errors_show_no_secret() {
        for text in [
            "Authorization: Token a:b\nX-Org: 7",
            "# InfluxDB\r\n\r\n authorization :\tToken a:b \r\nx-org:7\r\n",
            "Authorization:\u{a0}Token a:b\rX-Org: 7\r",
        ] {
            let pairs = [("authorization", "Token a:b"), ("x-org", "7")];
            let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
            assert_eq!(parse(text).as_deref(), Ok(&pairs[..]), "{text:?}");
        }
        for text in [
            "hunter2",
            "Token hunter2: x",
            "A: “hunter2”",
            "hunter2: 1\nhunter2: 2",
        ] {
            let why = parse(text).unwrap_err();
            assert!(why.starts_with("line") && !why.contains("hunter2"), "{why}");
        }
    }
}
