//! The token by which a gateway joins a site, short enough to be typed.
//!
//! ```text
//! aebag-bafay…   level │ secret of 128 bits │ addresses of the gateway that gave it out │ checksum
//! ```
//! Both sides prove that they know the secret without sending it. A stranger who answers at that
//! address learns nothing, and cannot pose as the site. The proofs include the gateways' keys, so a
//! third party cannot replay them as its own. This module does no I/O.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use data_encoding::BASE32_NOPAD;
use peers::Key;
use ring::hmac;

/// The port that gateways of a site listen on, unless `site.listen` names another one.
pub const PORT: u16 = 4883;
/// The maximum number of addresses in a token, which keeps it short.
const ADDRESSES_MAX: usize = 2;
/// The number of characters between two hyphens.
const GROUP: usize = 5;
/// The version of the token format.
const LEVEL: u8 = 1;

/// The secret of an invitation.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub [u8; 16]);

/// The side that is proving its knowledge of the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The gateway that wants to join.
    Joiner,
    /// The gateway of the site that answers it.
    Member,
}

impl Secret {
    /// A proof for a message between the two gateways with these keys.
    ///
    /// The joiner does not know the other key yet, so it leaves that one out.
    pub fn prove(&self, side: Side, joiner: Key, member: Option<Key>, message: &[u8]) -> Vec<u8> {
        let tag = hmac::sign(&self.key(), &signed_bytes(side, joiner, member, message));
        tag.as_ref().to_vec()
    }

    /// Verifies a proof made by `prove`.
    pub fn is_proven(
        &self,
        (side, joiner, member): (Side, Key, Option<Key>),
        message: &[u8],
        proof: &[u8],
    ) -> bool {
        hmac::verify(
            &self.key(),
            &signed_bytes(side, joiner, member, message),
            proof,
        )
        .is_ok()
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.0)
    }
}

/// Returns the bytes that a proof signs.
fn signed_bytes(side: Side, joiner: Key, member: Option<Key>, message: &[u8]) -> Vec<u8> {
    let side = [side as u8, u8::from(member.is_some())];
    let member = member.map_or([0; 32], |key| key.0);
    [&side[..], &joiner.0, &member, message].concat()
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// An invitation token. `site invite` prints its text form, and `site join` parses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The secret that the inviting and the joining gateway share.
    pub secret: Secret,
    /// The `HOST:PORT` addresses of the inviting gateway.
    pub addresses: Vec<String>,
}

impl Token {
    /// Creates a token with at most the first `ADDRESSES_MAX` of `addresses`.
    pub fn new(secret: Secret, mut addresses: Vec<String>) -> Token {
        addresses.truncate(ADDRESSES_MAX);
        Token { secret, addresses }
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = vec![LEVEL];
        bytes.extend(self.secret.0);
        self.addresses
            .iter()
            .for_each(|address| put_address(&mut bytes, address));
        bytes.extend(checksum(&bytes));
        let letters = BASE32_NOPAD.encode(&bytes).to_ascii_lowercase();
        let groups: Vec<&str> = (0..letters.len())
            .step_by(GROUP)
            .map(|at| &letters[at..letters.len().min(at + GROUP)])
            .collect();
        f.write_str(&groups.join("-"))
    }
}

impl FromStr for Token {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Token, Self::Err> {
        const WRONG: &str = "this is no whole token; copy it again, all of the last word that \
                             edge-broker site invite printed";
        let letters = text.chars().filter(|letter| !letter.is_whitespace());
        let letters: String = letters.filter(|letter| *letter != '-').collect();
        let bytes = from_base32(&letters).ok_or(WRONG)?;
        let (content, sum) = bytes.split_last_chunk::<2>().ok_or(WRONG)?;
        let (level, content) = content
            .split_first()
            .filter(|_| checksum(content) == *sum)
            .ok_or(WRONG)?;
        if *level != LEVEL {
            return Err("a later version made this token: update edge-broker on this gateway");
        }
        let (secret, mut rest) = content.split_first_chunk::<16>().ok_or(WRONG)?;
        let mut addresses = Vec::new();
        while !rest.is_empty() {
            addresses.push(take_address(&mut rest).ok_or(WRONG)?);
        }
        let secret = Secret(*secret);
        Ok(Token { secret, addresses })
    }
}

/// A two-byte checksum. It misses one typing error in 65,536, and the proof then fails instead.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    let digest = digest.as_ref();
    [digest[0], digest[1]]
}

/// Kinds of addresses: the first byte of each.
const V4: u8 = 4;
const V6: u8 = 6;
const NAME: u8 = 0;
/// A flag in the kind byte, set if a non-default port follows.
const WITH_PORT: u8 = 8;

/// An IP address takes 5 or 17 bytes with the usual port, 7 or 19 with another one.
fn put_address(to: &mut Vec<u8>, address: &str) {
    let Ok(socket) = address.parse::<SocketAddr>() else {
        let name = address.as_bytes();
        let name = &name[..name.len().min(u8::MAX.into())];
        to.extend([NAME, name.len() as u8]);
        return to.extend(name);
    };
    let (kind, ip) = match socket.ip() {
        IpAddr::V4(ip) => (V4, ip.octets().to_vec()),
        IpAddr::V6(ip) => (V6, ip.octets().to_vec()),
    };
    match socket.port() {
        PORT => to.push(kind),
        port => {
            to.push(kind | WITH_PORT);
            to.extend(port.to_be_bytes());
        }
    }
    to.extend(ip);
}

fn take_address(from: &mut &[u8]) -> Option<String> {
    let kind = take::<1>(from)?[0];
    if kind == NAME {
        let len = usize::from(take::<1>(from)?[0]);
        let (name, rest) = from.split_at_checked(len)?;
        *from = rest;
        return String::from_utf8(name.to_vec()).ok();
    }
    let port = match kind & WITH_PORT {
        0 => PORT,
        _ => u16::from_be_bytes(take(from)?),
    };
    let ip: IpAddr = match kind & !WITH_PORT {
        V4 => Ipv4Addr::from(take::<4>(from)?).into(),
        V6 => Ipv6Addr::from(take::<16>(from)?).into(),
        _ => return None,
    };
    Some(SocketAddr::new(ip, port).to_string())
}

fn take<const LEN: usize>(from: &mut &[u8]) -> Option<[u8; LEN]> {
    let (taken, rest) = from.split_first_chunk::<LEN>()?;
    *from = rest;
    Some(*taken)
}

/// Decodes base32, ignoring leftover bits. Returns `None` if a character is invalid.
fn from_base32(text: &str) -> Option<Vec<u8>> {
    let mut letters = text.to_ascii_uppercase().into_bytes();
    letters.resize(text.len().next_multiple_of(8), b'A');
    let mut bytes = BASE32_NOPAD.decode(&letters).ok()?;
    bytes.truncate(text.len() * 5 / 8);
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(addresses: &[&str]) -> Token {
        let addresses = addresses.iter().map(|one| (*one).to_owned());
        Token::new(Secret(*b"0123456789abcdef"), addresses.collect())
    }

    #[test]
    fn a_token_round_trips_regardless_of_formatting() {
        let all = [
            &["10.0.0.1:4883"][..],
            &["10.0.0.1:5000", "[fd00::7]:4883"],
            &["gw1.plant.example:4883", "[fd00::7]:1"],
            &[],
        ];
        for addresses in all {
            let token = token(addresses);
            let text = token.to_string();
            assert_eq!(text.parse(), Ok(token.clone()), "{text}");
            let typed = text.to_uppercase().replace('-', " ") + "\n";
            assert_eq!(typed.parse(), Ok(token), "{typed}");
        }
    }

    #[test]
    fn a_token_can_be_typed_from_a_screen() {
        let text = token(&["192.168.7.2:4883"]).to_string();
        assert_eq!(text.len(), 39 + 7, "{text}");
        assert!(!text.starts_with('-'));
    }

    #[test]
    fn a_mistyped_token_fails_to_parse() {
        let text = token(&["10.0.0.1:4883"]).to_string();
        let letters: Vec<char> = text.chars().collect();
        let is_letter = |at: &usize| letters[*at] != '-';
        for at in (0..letters.len()).filter(is_letter) {
            let mut wrong = letters.clone();
            wrong[at] = if wrong[at] == 'q' { 'r' } else { 'q' };
            let wrong: String = wrong.into_iter().collect();
            // The last letter has bits that mean nothing.
            let same = wrong.parse() == Ok(token(&["10.0.0.1:4883"]));
            assert!(wrong.parse::<Token>().is_err() || same, "{wrong}");
            assert!(text[..at].parse::<Token>().is_err());
        }
        assert!("not a token!".parse::<Token>().is_err());
    }

    #[test]
    fn a_proof_holds_for_this_pair_of_gateways_and_this_message_only() {
        let (secret, other) = (Secret([7; 16]), Secret([8; 16]));
        let [joiner, member, stranger] = [1, 2, 3].map(|number| Key([number; 32]));
        let proof = secret.prove(Side::Member, joiner, Some(member), b"welcome");
        let holds =
            |secret: &Secret, between, message: &[u8]| secret.is_proven(between, message, &proof);
        let between = (Side::Member, joiner, Some(member));
        assert!(holds(&secret, between, b"welcome"));
        assert!(!holds(&other, between, b"welcome"));
        assert!(!holds(&secret, between, b"welcomf"));
        for wrong in [
            (Side::Joiner, joiner, Some(member)),
            (Side::Member, stranger, Some(member)),
            (Side::Member, joiner, Some(stranger)),
            (Side::Member, joiner, None),
        ] {
            assert!(!holds(&secret, wrong, b"welcome"), "{wrong:?}");
        }
    }
}
