//! Parses the few elements of S3's XML responses that the archive needs.
//!
//! These elements have no attributes, and text never contains a bare `<`, so a substring search is
//! enough.

use crate::archive::name::FileName;
use crate::archive::target::Listing;

/// Whether a page is the last one of a listing.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Page {
    Last,
    /// Another page follows, with this continuation token.
    More(String),
}

/// Returns the contents of all elements called `name`.
fn elements<'x>(mut xml: &'x str, name: &str) -> impl Iterator<Item = &'x str> + use<'x> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    std::iter::from_fn(move || {
        let inner;
        (inner, xml) = xml.split_once(&open)?.1.split_once(&close)?;
        Some(inner)
    })
}

/// Returns the unescaped text of the first element called `name`.
pub(super) fn text_of(xml: &str, name: &str) -> Option<String> {
    let mut pieces = elements(xml, name).next()?.split('&');
    let mut text = pieces.next()?.to_owned();
    for piece in pieces {
        let (entity, rest) = piece.split_once(';')?;
        text.push(match entity {
            "amp" => '&',
            "lt" => '<',
            "gt" => '>',
            "quot" => '"',
            "apos" => '\'',
            _ => char::from_u32(match entity.strip_prefix("#x") {
                Some(digits) => u32::from_str_radix(digits, 16).ok()?,
                None => entity.strip_prefix('#')?.parse().ok()?,
            })?,
        });
        text.push_str(rest);
    }
    Some(text)
}

/// Adds a page's entries to `listing`. Returns `None` unless `xml` is a complete ListObjectsV2
/// response for `folder`.
pub(super) fn read_page(xml: &str, folder: &str, listing: &mut Listing) -> Option<Page> {
    xml.trim_end().strip_suffix("</ListBucketResult>")?;
    for entry in elements(xml, "Contents") {
        let key = text_of(entry, "Key")?;
        let bytes = text_of(entry, "Size")?.parse().ok()?;
        let file = FileName::parse(key.strip_prefix(folder)?);
        listing.files.extend(file.map(|file| (file, bytes)));
    }
    for entry in elements(xml, "CommonPrefixes") {
        let prefix = text_of(entry, "Prefix")?;
        let name = prefix.strip_prefix(folder)?.trim_end_matches('/');
        listing.folders.push(name.to_owned());
    }
    match &*text_of(xml, "IsTruncated")? {
        "false" => Some(Page::Last),
        _ => text_of(xml, "NextContinuationToken").map(Page::More),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_page_is_rejected() {
        let page = "<ListBucketResult xmlns=\"x\"><Prefix>a&amp;b/</Prefix>\
                    <IsTruncated>true</IsTruncated>\
                    <NextContinuationToken>x&#43;&#x3D;</NextContinuationToken>\
                    <Contents><Key>a&amp;b/notes.txt</Key><Size>5</Size></Contents>\
                    <CommonPrefixes><Prefix>a&amp;b/mqtt/</Prefix></CommonPrefixes>\
                    </ListBucketResult>\n";
        let mut listing = Listing::default();
        let end = read_page(page, "a&b/", &mut listing);
        assert_eq!(end, Some(Page::More("x+=".into())));
        assert_eq!((listing.len(), &*listing.folders[0]), (1, "mqtt"));
        for other in [
            &page[..page.len() - 5],
            &page.replace("NextContinuationToken", "NextMarker"),
            &page.replace("<Key>a", "<Key>other"),
            "<html>Log in</html>",
        ] {
            assert_eq!(read_page(other, "a&b/", &mut listing), None, "{other}");
        }
    }
}
