//! Reads the names, expiry date and public key from a DER-encoded X.509 certificate.
//!
//! ```text
//!  certificate ─ body ─┬─ version ──▶ is_version_1, with_version
//!                      ├─ issuer ───▶ is_issued_by, issuer_name
//!                      ├─ validity ─▶ not_after
//!                      ├─ subject ──▶ common_name, unit_name
//!                      ├─ key ──────▶ public_key
//!                      └─ extensions ─ alternative names ─▶ alternative_name, host_names
//! ```
//! This module verifies nothing, and treats the bytes as untrusted. The crate `der` decodes the
//! elements and the date. Other fields are not interpreted, so an oddity in them, such as an
//! overlong serial number, locks nobody out.

use core::net::IpAddr;

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode, Encode, Tag, TagNumber, Tagged};

/// The subject's common name (CN), or `None` unless there is exactly one and it is text.
///
/// Two names would let a client choose the one that it is known by.
pub fn common_name(certificate: &[u8]) -> Option<String> {
    attribute(field(certificate, SUBJECT)?, COMMON_NAME)
}

/// The subject's organizational unit (OU), or `None` unless there is exactly one and it is text.
pub fn unit_name(certificate: &[u8]) -> Option<String> {
    attribute(field(certificate, SUBJECT)?, UNIT_NAME)
}

/// The issuer's common name, or `None` unless there is exactly one and it is text.
pub fn issuer_name(certificate: &[u8]) -> Option<String> {
    attribute(field(certificate, ISSUER)?, COMMON_NAME)
}

/// The only attribute with this object identifier in a subject or an issuer.
fn attribute(holder: AnyRef<'_>, identifier: &[u8]) -> Option<String> {
    let mut names = Vec::new();
    for set in elements(holder.value())? {
        names.extend(values_of(identifier, set)?);
    }
    let [name] = names[..] else { return None };
    let name = AnyRef::from_der(name).ok()?;
    let texts = [Tag::Utf8String, Tag::PrintableString, Tag::Ia5String];
    text(name).filter(|_| texts.contains(&name.tag()))
}

/// The first DNS name, e-mail address or URI among the subject alternative names (SAN).
pub fn alternative_name(certificate: &[u8]) -> Option<String> {
    let mut names = alternative_names(certificate)?.into_iter();
    text(names.find(|name| matches!(name.tag(), EMAIL | DNS | URI))?)
}

/// The DNS names and IP addresses that a server may be reached by.
pub fn host_names(certificate: &[u8]) -> Vec<String> {
    let names = alternative_names(certificate).into_iter().flatten();
    let host = |name: AnyRef<'_>| match name.tag() {
        DNS => text(name),
        ADDRESS => {
            let v4 = <[u8; 4]>::try_from(name.value()).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(name.value()).map(IpAddr::from);
            Some(v4.or(v6).ok()?.to_string())
        }
        _ => None,
    };
    names.filter_map(host).collect()
}

/// The certificate's expiry time, in seconds since 1970.
pub fn not_after(certificate: &[u8]) -> Option<u64> {
    validity_s(certificate, 1)
}

/// The longest time before its expiry at which a certificate raises an alarm.
pub const NOTICE_MS_MAX: i64 = 30 * 86_400_000;

/// When a certificate expires, and how long before that it is overdue for renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    /// The expiry time, in milliseconds since 1970.
    pub end_ms: i64,
    /// How long before `end_ms` the alarm is raised.
    pub notice_ms: i64,
}

/// Reads a certificate's expiry. The notice is at most a quarter of the certificate's life, because
/// ACME clients renew when a third is left, and a renewal on time must cause no alarm.
pub fn expiry(certificate: &[u8]) -> Option<Expiry> {
    let to_ms = |seconds: u64| seconds.cast_signed().saturating_mul(1000);
    let end_ms = to_ms(not_after(certificate)?);
    let start_ms = validity_s(certificate, 0).map_or(0, to_ms);
    let notice_ms = ((end_ms - start_ms) / 4).clamp(0, NOTICE_MS_MAX);
    Some(Expiry { end_ms, notice_ms })
}

/// The start (index 0) or the end (index 1) of the validity, in seconds since 1970.
fn validity_s(certificate: &[u8], index: usize) -> Option<u64> {
    let time = *elements(field(certificate, VALIDITY)?.value())?.get(index)?;
    let since_1970 = match time.tag() {
        Tag::UtcTime => time.decode_as::<UtcTime>().ok()?.to_unix_duration(),
        _ => time.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    Some(since_1970.as_secs())
}

/// A server's alternative names or, if it has none and `by_common_name` is set, its common name.
pub fn server_names(certificate: &[u8], by_common_name: bool) -> Vec<String> {
    let names = host_names(certificate);
    match names.is_empty() && by_common_name {
        true => common_name(certificate).into_iter().collect(),
        false => names,
    }
}

/// Whether one of these names matches a host. The `*` in `*.a.b` matches exactly one label.
pub fn is_for_host(names: &[String], host: &str) -> bool {
    let host = host.trim_end_matches('.');
    let domain = host.split_once('.').map(|(_, domain)| domain);
    let domain = domain.filter(|it| it.contains('.') && host.parse::<IpAddr>().is_err());
    names.iter().any(|name| match name.strip_prefix("*.") {
        Some(rest) => domain.is_some_and(|domain| domain.eq_ignore_ascii_case(rest)),
        None => name.eq_ignore_ascii_case(host),
    })
}

/// Whether the certificate of an authority limits the names that it may sign, or cannot be read.
pub fn has_name_constraints(certificate: &[u8]) -> bool {
    extensions(certificate, NAME_CONSTRAINTS).is_none_or(|found| !found.is_empty())
}

/// Whether a certificate names the subject of another one as its issuer. No signature is checked.
pub fn is_issued_by(certificate: &[u8], issuer: &[u8]) -> bool {
    let named = field(certificate, ISSUER);
    named.is_some() && named == field(issuer, SUBJECT)
}

/// The public key with its algorithm (`SubjectPublicKeyInfo`).
pub fn public_key(certificate: &[u8]) -> Option<Vec<u8>> {
    encode_sequence(field(certificate, PUBLIC_KEY)?.value())
}

/// Returns the inputs for verifying a signature: the issuer's raw public key, and the certificate's
/// body and signature.
pub fn signed_parts<'c>(
    certificate: &'c [u8],
    issuer: &'c [u8],
) -> Option<(&'c [u8], Vec<u8>, &'c [u8])> {
    let bits = |list: AnyRef<'c>| elements(list.value())?.pop()?.value().get(1..);
    let whole = sequence(certificate)?;
    let body = encode_sequence(sequence(whole.value())?.value())?;
    Some((bits(field(issuer, PUBLIC_KEY)?)?, body, bits(whole)?))
}

/// Whether a certificate is of X.509 version 1, which has no extensions.
pub fn is_version_1(certificate: &[u8]) -> bool {
    with_version(certificate).is_some()
}

/// Rewrites a version 1 certificate so that it declares version 3. Returns `None` for any other
/// certificate.
pub fn with_version(certificate: &[u8]) -> Option<Vec<u8>> {
    let (body, signature) = AnyRef::from_der_partial(sole_sequence(certificate)?).ok()?;
    if body.tag() != Tag::Sequence || !is_body_of_version_1(body.value()) {
        return None;
    }
    let body = encode_sequence(&[VERSION_3, body.value()].concat())?;
    encode_sequence(&[&body[..], signature].concat())
}

/// Reverses [`with_version`] on a certificate's body. Returns `None` if that function cannot have
/// produced the body.
pub fn body_without_version(body: &[u8]) -> Option<Vec<u8>> {
    let fields = sole_sequence(body)?.strip_prefix(VERSION_3)?;
    is_body_of_version_1(fields).then(|| encode_sequence(fields))?
}

/// Whether this is the body of a version 1 certificate, which begins with the serial number, and
/// ends with the key.
fn is_body_of_version_1(fields: &[u8]) -> bool {
    elements(fields).is_some_and(|all| all.len() == PUBLIC_KEY + 1 && all[0].tag() == Tag::Integer)
}

/// The encoded values of the extensions with this object identifier.
fn extensions<'c>(certificate: &'c [u8], identifier: &[u8]) -> Option<Vec<&'c [u8]>> {
    let mut fields = fields(certificate)?.into_iter();
    match fields.find(|field| field.tag() == EXTENSIONS) {
        Some(all) => values_of(identifier, sequence(all.value())?),
        None => Some(Vec::new()),
    }
}

fn alternative_names(certificate: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    let extension = *extensions(certificate, ALTERNATIVE_NAMES)?.first()?;
    // The `critical` flag may precede the names.
    let names = elements(extension)?.pop()?;
    elements(sequence(names.value())?.value())
}

fn field(certificate: &[u8], position: usize) -> Option<AnyRef<'_>> {
    fields(certificate)?.get(position).copied()
}

/// The fields of the signed part from the serial number on (RFC 5280 §4.1).
fn fields(certificate: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    let fields = elements(sequence(sequence(certificate)?.value())?.value())?;
    let fields = fields
        .into_iter()
        .skip_while(|field| field.tag() == VERSION);
    Some(fields.collect())
}

/// The encoded values of those entries of a list that begin with this object identifier.
fn values_of<'c>(identifier: &[u8], list: AnyRef<'c>) -> Option<Vec<&'c [u8]>> {
    let mut values = Vec::new();
    for entry in elements(list.value())? {
        let (found, value) = AnyRef::from_der_partial(entry.value()).ok()?;
        values.extend((found.value() == identifier).then_some(value));
    }
    Some(values)
}

/// Decodes all elements. Returns `None` if any is malformed, because it could conceal a second
/// name.
fn elements(mut bytes: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    let mut elements = Vec::new();
    while !bytes.is_empty() {
        let (element, rest) = AnyRef::from_der_partial(bytes).ok()?;
        elements.push(element);
        bytes = rest;
    }
    Some(elements)
}

fn sequence(bytes: &[u8]) -> Option<AnyRef<'_>> {
    let (first, _) = AnyRef::from_der_partial(bytes).ok()?;
    (first.tag() == Tag::Sequence).then_some(first)
}

/// The content of a sequence, provided that no bytes follow it.
fn sole_sequence(bytes: &[u8]) -> Option<&[u8]> {
    let only = AnyRef::from_der(bytes).ok()?;
    (only.tag() == Tag::Sequence).then(|| only.value())
}

fn encode_sequence(content: &[u8]) -> Option<Vec<u8>> {
    // The tag and the length take six bytes at most.
    let mut buffer = vec![0; content.len() + 6];
    let sequence = AnyRef::new(Tag::Sequence, content).ok()?;
    Some(sequence.encode_to_slice(&mut buffer).ok()?.to_vec())
}

/// Decodes a name that is safe to display and log: non-empty UTF-8 without control characters.
fn text(name: AnyRef<'_>) -> Option<String> {
    let text = str::from_utf8(name.value()).ok()?;
    let is_name = !text.is_empty() && !text.contains(char::is_control);
    is_name.then(|| text.to_owned())
}

const fn tag(number: u32, constructed: bool) -> Tag {
    let number = TagNumber(number);
    Tag::ContextSpecific {
        constructed,
        number,
    }
}

const VERSION: Tag = tag(0, true);
const EXTENSIONS: Tag = tag(3, true);
const EMAIL: Tag = tag(1, false);
const DNS: Tag = tag(2, false);
const URI: Tag = tag(6, false);
const ADDRESS: Tag = tag(7, false);

/// The field `version` with the value 2, which stands for version 3.
const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];

/// Positions among the fields. The serial number and the algorithm come first.
const ISSUER: usize = 2;
const VALIDITY: usize = 3;
const SUBJECT: usize = 4;
const PUBLIC_KEY: usize = 5;

/// Object identifiers: 2.5.4.3, 2.5.4.11, 2.5.29.17 and 2.5.29.30.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
const UNIT_NAME: &[u8] = &[0x55, 0x04, 0x0b];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x1e];

#[cfg(test)]
mod tests;
