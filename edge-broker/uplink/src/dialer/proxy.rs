//! Asks a proxy for a tunnel, by HTTP CONNECT (RFC 9110) or by SOCKS5 (RFC 1928 and RFC 1929).
//!
//! The proxy resolves the name of the server, because a site behind one often has no DNS.

use std::io;
use std::net::IpAddr;

use data_encoding::BASE64;
use smol::io::{AsyncReadExt, AsyncWriteExt};

use super::Stream;
use crate::url::{Server, Url};
use crate::{Cause, plain_message, quote};

const SCHEMES: [(&str, u16); 3] = [("http", 80), ("socks5", 1080), ("socks5h", 1080)];
const EXAMPLE: &str = "http://proxy.example.com:3128";

/// The maximum size of the status line and headers of a response to CONNECT.
const HEAD_BYTES_MAX: usize = 16 << 10;

const SOCKS_VERSION: u8 = 5;
const SOCKS_NO_LOGIN: u8 = 0;
const SOCKS_PASSWORD: u8 = 2;
/// The messages for the SOCKS5 reply codes 1 to 8.
const SOCKS_REFUSALS: [&str; 8] = [
    "it has failed",
    "its rules do not allow it",
    "network unreachable",
    "no route to host",
    "connection refused",
    "connection timed out",
    "it does not offer CONNECT",
    "it does not take this kind of address",
];

/// The proxy of an uplink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proxy {
    url: Url,
    pub(super) password_file: String,
}

/// The reason why a tunnel could not be opened.
pub(super) struct Refusal {
    pub cause: Cause,
    /// The message, phrased to follow "the proxy HOST:PORT".
    pub message: String,
}

impl Refusal {
    pub fn unreachable(message: String) -> Self {
        let cause = Cause::ProxyUnreachable;
        Self { cause, message }
    }

    pub fn login(why: &str) -> Self {
        Self {
            cause: Cause::ProxyLogin,
            message: format!("refuses the login: {why}"),
        }
    }

    fn denied(why: &str) -> Self {
        Self {
            cause: Cause::ProxyDenies,
            message: format!("does not connect to this server: {why}"),
        }
    }
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        let cause = plain_message(&error);
        Refusal::unreachable(format!("does not answer as this kind of proxy: {cause}"))
    }
}

impl Proxy {
    /// The key of the proxy's password file within the uplink's table.
    pub const PASSWORD_FILE: &str = "proxy_password_file";

    /// Parses the keys `proxy` and `proxy_password_file`. An error consists of the invalid key and
    /// a message that is phrased to follow its name.
    pub fn of(url: &str, password_file: &str) -> Result<Option<Proxy>, (&'static str, String)> {
        let parsed = (!url.is_empty()).then(|| Url::parse(url, &SCHEMES, EXAMPLE));
        let url = parsed.transpose().map_err(|why| ("proxy", why))?;
        if !password_file.is_empty() && url.as_ref().is_none_or(|url| url.user.is_empty()) {
            let why = "needs a user: write proxy = \"http://USER@proxy.example.com:3128\"";
            return Err((Self::PASSWORD_FILE, why.into()));
        }
        if url.as_ref().is_some_and(|url| url.path != "/") {
            let why = format!("has a path: name the proxy itself, as in {EXAMPLE:?}");
            return Err(("proxy", why));
        }
        let password_file = password_file.to_owned();
        Ok(url.map(|url| Proxy { url, password_file }))
    }

    pub(crate) fn server(&self) -> &Server {
        &self.url.server
    }

    /// Turns a connection to the proxy into one to `target`.
    pub(super) async fn tunnel(
        &self,
        stream: &mut dyn Stream,
        target: &Server,
        password: &str,
    ) -> Result<(), Refusal> {
        // The host name may come from a cluster's metadata, so validate it before it goes into the
        // request.
        if !target.host.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Refusal::denied("the name is not a host name"));
        }
        let login = (!self.url.user.is_empty()).then_some((self.url.user.as_str(), password));
        match self.url.scheme.as_str() {
            "http" => http_connect(stream, target, login).await,
            _ => {
                socks_log_in(stream, login).await?;
                socks_connect(stream, target).await
            }
        }
    }
}

async fn http_connect(
    stream: &mut dyn Stream,
    target: &Server,
    login: Option<(&str, &str)>,
) -> Result<(), Refusal> {
    let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n");
    if let Some((user, password)) = login {
        let encoded = BASE64.encode(format!("{user}:{password}").as_bytes());
        request += &format!("Proxy-Authorization: Basic {encoded}\r\n");
    }
    stream.write_all((request + "\r\n").as_bytes()).await?;
    // Read one byte at a time, because anything after the headers comes from the target server.
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        head.extend(read::<1>(stream).await?);
        if head.len() > HEAD_BYTES_MAX || !b"HTTP/".starts_with(&head[..head.len().min(5)]) {
            return Err(io::Error::other("the response is not HTTP").into());
        }
    }
    check_response(&String::from_utf8_lossy(&head))
}

fn check_response(head: &str) -> Result<(), Refusal> {
    let first = head.lines().next().unwrap_or_default();
    let status = first.split_once(' ').map_or("", |(_, status)| status);
    let offer = |line: &str| {
        let (name, value) = line.split_once(':')?;
        let scheme = value.split_whitespace().next()?.to_owned();
        (name.eq_ignore_ascii_case("proxy-authenticate")).then_some(scheme)
    };
    let offered: Vec<String> = head.lines().filter_map(offer).collect();
    let has_basic = offered.iter().any(|it| it.eq_ignore_ascii_case("basic"));
    let shown = quote(status);
    Err(match status.get(..3).unwrap_or_default() {
        success if success.starts_with('2') => return Ok(()),
        "401" | "407" if has_basic || offered.is_empty() => Refusal::login(&shown),
        "401" | "407" => {
            let offered = quote(&offered.join(", "));
            Refusal::login(&format!("it offers {offered}, and only Basic is supported"))
        }
        _ => Refusal::denied(&shown),
    })
}

async fn socks_log_in(stream: &mut dyn Stream, login: Option<(&str, &str)>) -> Result<(), Refusal> {
    let offer: &[u8] = match login {
        Some(_) => &[SOCKS_VERSION, 2, SOCKS_NO_LOGIN, SOCKS_PASSWORD],
        None => &[SOCKS_VERSION, 1, SOCKS_NO_LOGIN],
    };
    stream.write_all(offer).await?;
    let refused = Refusal::login;
    let (user, password) = match (read(stream).await?, login) {
        ([SOCKS_VERSION, SOCKS_NO_LOGIN], _) => return Ok(()),
        ([SOCKS_VERSION, SOCKS_PASSWORD], Some(login)) => login,
        ([SOCKS_VERSION, _], None) => return Err(refused("it asks for one")),
        ([SOCKS_VERSION, _], Some(_)) => return Err(refused("it takes no passwords")),
        _ => return Err(io::Error::other("the response is not SOCKS5").into()),
    };
    let fields = length_prefixed(user).zip(length_prefixed(password));
    let (user, password) = fields.ok_or_else(|| refused("SOCKS5 takes 255 bytes at most"))?;
    stream
        .write_all(&[vec![1], user, password].concat())
        .await?;
    match read(stream).await? {
        [_, 0] => Ok(()),
        _ => Err(refused("the user or the password is wrong")),
    }
}

async fn socks_connect(stream: &mut dyn Stream, target: &Server) -> Result<(), Refusal> {
    let denied = Refusal::denied;
    let (kind, address) = match target.host.parse() {
        Ok(IpAddr::V4(address)) => (1, Some(address.octets().to_vec())),
        Ok(IpAddr::V6(address)) => (4, Some(address.octets().to_vec())),
        Err(_) => (3, length_prefixed(&target.host)),
    };
    let address = address.ok_or_else(|| denied("the name has more than 255 bytes"))?;
    let (head, port) = ([SOCKS_VERSION, 1, 0, kind], target.port.to_be_bytes());
    let request = [&head[..], &address, &port].concat();
    stream.write_all(&request).await?;
    let [_, reply, _, kind] = read(stream).await?;
    if let Some(at) = usize::from(reply).checked_sub(1) {
        return Err(denied(
            SOCKS_REFUSALS.get(at).unwrap_or(&"it gives no reason"),
        ));
    }
    // Skip the proxy's bound address and port.
    let length = match kind {
        1 => 4,
        4 => 16,
        _ => usize::from(read::<1>(stream).await?[0]),
    };
    Ok(stream.read_exact(&mut vec![0; length + 2]).await?)
}

/// Prefixes `text` with its length as one byte. Returns `None` if it is too long.
fn length_prefixed(text: &str) -> Option<Vec<u8>> {
    Some([&[u8::try_from(text.len()).ok()?], text.as_bytes()].concat())
}

async fn read<const N: usize>(stream: &mut dyn Stream) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests;
