//! Parses the URLs of servers and proxies.

use std::fmt;

use base::percent_decode;

/// The URL of a server or of a proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    /// The scheme, in lower case.
    pub scheme: String,
    /// The percent-decoded user name, or empty if there is none.
    pub user: String,
    /// The host and the port.
    pub server: Server,
    /// The path and query. It always starts with `/`.
    pub path: String,
}

/// A host and a port. `Display` formats them as in a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// A host name or an IP address.
    pub host: String,
    /// The port, or the scheme's default if the URL omits it.
    pub port: u16,
}

impl Url {
    /// Parses a URL. `schemes` lists the allowed schemes with their default ports. An error message
    /// is phrased to follow the key's name, and never quotes the URL, which may contain a password.
    pub fn parse(text: &str, schemes: &[(&str, u16)], example: &str) -> Result<Url, String> {
        let wrong = |what: &str| format!("{what}: write it as in {example:?}");
        let split = text.trim().split_once("://");
        let (scheme, rest) = split.ok_or_else(|| wrong("has no scheme"))?;
        let scheme = scheme.to_ascii_lowercase();
        let known = schemes.iter().find(|(name, _)| *name == scheme);
        let (_, default_port) = known.ok_or_else(|| wrong("has a scheme that is not supported"))?;
        if !rest.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(wrong("has a space or a letter that no URL may have"));
        }
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (user, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        if user.contains(':') {
            return Err("has a password in it, which belongs into a file of its own".into());
        }
        let after_ipv6 = address.rsplit(']').next().unwrap_or_default();
        let parsed = match after_ipv6.contains(':') {
            true => base::parse_address(address),
            false => base::parse_address(&format!("{address}:{default_port}")),
        };
        let parsed = parsed.ok().filter(|it| !it.0.is_empty() && it.1 > 0);
        let (host, port) = parsed.ok_or_else(|| wrong("needs a host, and a port up to 65535"))?;
        let path = path.split('#').next().unwrap_or_default();
        Ok(Url {
            scheme,
            user: percent_decode(user.as_bytes()),
            server: Server { host, port },
            path: format!("/{}", path.strip_prefix('/').unwrap_or(path)),
        })
    }

    /// Reads a URL with `https` or `http`.
    pub fn of_http(text: &str, example: &str) -> Result<Url, String> {
        Url::parse(text, &[("https", 443), ("http", 80)], example)
    }

    /// Whether the scheme is `https`.
    pub fn is_https(&self) -> bool {
        self.scheme == "https"
    }

    /// The value of the `Host` header, which omits the default port.
    pub fn host_header(&self) -> String {
        let default_port = if self.is_https() { ":443" } else { ":80" };
        let server = self.server.to_string();
        server.strip_suffix(default_port).unwrap_or(&server).into()
    }

    /// The URL without its query, which may have a secret.
    pub fn shown(&self) -> String {
        let path = self.path.split('?').next().unwrap_or_default();
        format!("{}://{}{path}", self.scheme, self.host_header())
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, String> {
        let url = Url::parse(text, &[("http", 80)], "http://host")?;
        Ok(format!("{}|{}|{}", url.user, url.server, url.path))
    }

    #[test]
    fn a_url_is_read_as_people_write_it() {
        for (text, parts) in [
            ("http://proxy", "|proxy:80|/"),
            (" HTTP://proxy:3128/ ", "|proxy:3128|/"),
            ("http://[::1]", "|[::1]:80|/"),
            ("http://PLANT%5Cgw@[::1]:8", "PLANT\\gw|[::1]:8|/"),
            (
                "http://gw@plant.example@proxy",
                "gw@plant.example|proxy:80|/",
            ),
            ("http://id/a/token?p=b#c", "|id:80|/a/token?p=b"),
            ("http://id?p=b", "|id:80|/?p=b"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(parts));
        }
    }

    #[test]
    fn a_wrong_url_is_never_quoted() {
        for text in [
            "gw:hunter@proxy:3128",
            "ftp://hunter",
            "http://gw:hunter@proxy",
            "http://gw:hunter/2@proxy",
            "http://hunter:99999",
            "http://hunter\r\n",
            "http://hunter two",
        ] {
            let why = parse(&format!("{text}x")).unwrap_err();
            assert!(!why.contains("hunter"), "{why}");
        }
    }
}
