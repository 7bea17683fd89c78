//! Names and the last day of an X.509 certificate, read from its bytes (DER).
//!
//! ```text
//!  certificate ─ body ─┬─ validity ─▶ not_after
//!                      ├─ subject ──▶ common_name
//!                      └─ extensions ─ alternative names ─▶ alternative_name, host_names
//! ```
//! Pure. rustls has checked who issued a certificate before it is read here, but an authority may
//! sign whatever it was given. The crate `der` decodes the elements and the date. Other fields are
//! not interpreted, so an oddity in them, such as an overlong serial number, locks nobody out.

use core::net::IpAddr;

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode, Tag, TagNumber, Tagged};

/// The common name (CN) of the subject; none if there is no text, or if there are several.
///
/// Two names would let a client choose the one that it is known by.
pub fn common_name(certificate: &[u8]) -> Option<String> {
    let mut names = Vec::new();
    for set in elements(fields(certificate)?.get(SUBJECT)?.value())? {
        names.extend(values_of(COMMON_NAME, set)?);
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

/// The end of its validity, in seconds since 1970.
pub fn not_after(certificate: &[u8]) -> Option<u64> {
    let end = *elements(fields(certificate)?.get(VALIDITY)?.value())?.get(1)?;
    let since_1970 = match end.tag() {
        Tag::UtcTime => end.decode_as::<UtcTime>().ok()?.to_unix_duration(),
        _ => end.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    Some(since_1970.as_secs())
}

fn alternative_names(certificate: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    let mut fields = fields(certificate)?.into_iter();
    let extensions = fields.find(|field| field.tag() == EXTENSIONS)?;
    let extension = *values_of(ALTERNATIVE_NAMES, sequence(extensions.value())?)?.first()?;
    // The flag "critical" may stand before the names.
    let names = elements(extension)?.pop()?;
    elements(sequence(names.value())?.value())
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

/// All elements, or none if one is damaged: a second name could hide behind it.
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

/// A name as people and logs can bear it.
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

/// Positions among the fields. The serial number, the algorithm and the issuer come first.
const VALIDITY: usize = 3;
const SUBJECT: usize = 4;

/// Object identifiers: 2.5.4.3 and 2.5.29.17.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];

#[cfg(test)]
mod tests;
