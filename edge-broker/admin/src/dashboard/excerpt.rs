//! The beginning of a payload, as a list shows it. Sparkplug B is shown as JSON.

use std::borrow::Cow;

use serde::Serialize;

use crate::record::Blob;

/// The length at which a payload is truncated in a list.
const LISTED_BYTES_MAX: usize = 1000;

#[derive(Serialize)]
pub struct Excerpt {
    /// This is `None` for a record without a value.
    pub value: Option<Blob>,
    /// The size of all that `value` is the beginning of.
    pub value_bytes: usize,
    /// The size of the payload itself, if `value` is decoded from it.
    pub encoded_bytes: Option<usize>,
}

impl Excerpt {
    pub fn of(topic: &[u8], payload: Option<&[u8]>) -> Excerpt {
        let shown = payload.map(|payload| decoded(topic, payload));
        let is_decoded = matches!(shown, Some(Cow::Owned(_)));
        Excerpt {
            value: shown.as_ref().map(|it| truncated(it, LISTED_BYTES_MAX)),
            value_bytes: shown.map_or(0, |it| it.len()),
            encoded_bytes: payload.filter(|_| is_decoded).map(<[u8]>::len),
        }
    }
}

/// A payload as people can read it.
pub fn decoded<'p>(topic: &[u8], payload: &'p [u8]) -> Cow<'p, [u8]> {
    match rules::sparkplug_as_json(topic, payload) {
        Some(json) => json.into_bytes().into(),
        None => payload.into(),
    }
}

/// Truncates a payload to `bytes_max`. An incomplete UTF-8 character at the end is dropped, so that
/// text is still shown as text.
pub fn truncated(bytes: &[u8], bytes_max: usize) -> Blob {
    let Some(cut) = bytes.get(..bytes_max).filter(|it| it.len() < bytes.len()) else {
        return Blob::new(bytes);
    };
    match std::str::from_utf8(cut) {
        Err(error) if error.error_len().is_none() => Blob::new(&cut[..error.valid_up_to()]),
        _ => Blob::new(cut),
    }
}
