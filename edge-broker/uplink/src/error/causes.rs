//! Causes that have a remedy of their own, known by their words.
//!
//! [`Stage`](super::Stage) is released and cannot get a variant. So a proxy fails at the stage
//! `Tcp` and a token at the stage `Sasl`, and the reason tells them from other failures there.

/// Every reason that concerns a proxy begins so.
pub const PROXY: &str = "the proxy ";
/// The proxy wants another user or password.
pub const PROXY_LOGIN: &str = "refuses the login";
/// The proxy cannot reach the server, or may not.
pub const PROXY_DENIES: &str = "does not connect to this server";

/// Every reason for a token that cannot be had begins so.
pub const NO_TOKEN: &str = "no token ";
/// The reason for a token that the cluster does not take begins so.
pub const TOKEN_REFUSED: &str = "the token is refused";

/// The beginning of a reason, more words of it, and the remedy with the keys of `[central]`.
const HINTS: [(&str, &str, &str); 7] = [
    (
        PROXY,
        PROXY_LOGIN,
        "check the user in central.proxy, as in http://USER@HOST:PORT, and \
         central.proxy_password_file",
    ),
    (
        PROXY,
        PROXY_DENIES,
        "allow this host and port at the proxy (Squid: SSL_ports; tinyproxy: ConnectPort), and \
         check that the server runs",
    ),
    (
        PROXY,
        "",
        "check the address and the scheme of central.proxy, and that the proxy runs; it is tried \
         again by itself",
    ),
    (
        NO_TOKEN,
        "from http",
        "check central.sasl.token_url, client_id, secret_file and scope against the token server",
    ),
    (
        NO_TOKEN,
        "from the command",
        "run central.sasl.token_command as the gateway's user: it must print a token and end",
    ),
    (
        NO_TOKEN,
        "",
        "repair the named file; it is read again at the next try",
    ),
    (
        TOKEN_REFUSED,
        "",
        "check the token's issuer, audience and scope, and central.sasl.extensions, against the \
         cluster, whose log says more; for Amazon MSK, check the keys and their IAM policy",
    ),
];

pub(super) fn hint(reason: &str) -> Option<&'static str> {
    let fits =
        |(start, words, _): &(&str, &str, _)| reason.starts_with(start) && reason.contains(words);
    HINTS.into_iter().find(fits).map(|(.., hint)| hint)
}
