//! Compares an OpenSSL cipher list with the suites that the gateway supports. This module does no
//! I/O.

use super::source::Line;

/// The supported TLS 1.2 suites. Each entry is a suite's name, followed by the OpenSSL keywords
/// that select it.
const SUITES: [&str; 6] = [
    "ECDHE-ECDSA-AES128-GCM-SHA256 ECDSA aECDSA AES AESGCM AES128",
    "ECDHE-ECDSA-AES256-GCM-SHA384 ECDSA aECDSA AES AESGCM AES256",
    "ECDHE-ECDSA-CHACHA20-POLY1305 ECDSA aECDSA CHACHA20",
    "ECDHE-RSA-AES128-GCM-SHA256 aRSA AES AESGCM AES128",
    "ECDHE-RSA-AES256-GCM-SHA384 aRSA AES AESGCM AES256",
    "ECDHE-RSA-CHACHA20-POLY1305 aRSA CHACHA20",
];

/// The OpenSSL keywords that select all of `SUITES`.
const ALL: &str = "ALL DEFAULT HIGH TLSv1.2 ECDH ECDHE EECDH kECDHE kEECDH";

const SUITES_1_3: [&str; 3] = [
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
];

/// Returns advice if a cipher list excludes all of the gateway's suites, or includes unsupported
/// ones.
pub fn remedy(line: &Line) -> Option<String> {
    let (option, peer) = match line.key.strip_prefix("bridge_") {
        Some(option) => (option, "A broker that has no others cannot be reached"),
        None => (&*line.key, "A client that has no others is locked out"),
    };
    let suites: &[&str] = match option {
        "ciphers" => &SUITES,
        "ciphers_tls1.3" => &SUITES_1_3,
        _ => return None,
    };
    let list = line.value.split('#').next().unwrap_or_default();
    let terms = list.split([':', ',', ' ', '\t', '"']);
    // A term such as @SECLEVEL=1 selects nothing, and needs no separator before it.
    let terms = terms.filter_map(|term| term.split('@').next());
    let terms: Vec<&str> = terms.filter(|term| !term.is_empty()).collect();
    let is_lacking = |term: &&str| {
        let mut all = suites.iter().chain(&SUITES_1_3);
        !term.starts_with(['!', '-', '+']) && !all.any(|suite| selects(term, suite))
    };
    let lacking: Vec<&str> = terms.iter().copied().filter(is_lacking).collect();
    let finding = match suites.iter().any(|suite| allows(&terms, suite)) {
        false if !terms.is_empty() => "none of these suites".to_owned(),
        _ if lacking.is_empty() => return None,
        _ => format!("some of these suites, but not {}", lacking.join(", ")),
    };
    Some(format!(
        "The gateway has {finding}.\n{peer}. It needs ECDHE with AES-GCM or ChaCha20, and\n\
         not CBC or CCM. Try it before you move. If it fails, update it or use a TLS proxy."
    ))
}

/// Whether a term such as `ECDHE+AESGCM` selects `suite`.
fn selects(term: &str, suite: &str) -> bool {
    let has_keyword = |word| suite.split(' ').chain(ALL.split(' ')).any(|it| it == word);
    term.split('+').all(has_keyword)
}

/// Whether a cipher list enables `suite`. `-` removes a suite until it is added again, and `!`
/// removes it permanently.
fn allows(terms: &[&str], suite: &str) -> bool {
    let mut is_allowed = false;
    for term in terms {
        match term.split_at_checked(1) {
            Some(("!", rest)) if selects(rest, suite) => return false,
            Some(("-", rest)) if selects(rest, suite) => is_allowed = false,
            _ => is_allowed |= selects(term, suite),
        }
    }
    is_allowed
}
