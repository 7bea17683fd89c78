//! Parses the few elements of S3's XML responses that the archive needs.

use roxmltree::{Document, Node};

use crate::archive::name::FileName;
use crate::archive::target::Listing;

/// Whether a page is the last one of a listing.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Page {
    Last,
    /// Another page follows, with this continuation token.
    More(String),
}

/// Returns the text of the first element called `name` within `node`.
fn text_in<'x>(node: Node<'x, '_>, name: &str) -> Option<&'x str> {
    node.descendants().find(|it| it.has_tag_name(name))?.text()
}

/// Returns the text of the first element called `name` in a response.
pub(super) fn text_of(xml: &str, name: &str) -> Option<String> {
    let document = Document::parse(xml.trim_start()).ok()?;
    text_in(document.root(), name).map(str::to_owned)
}

/// Adds a page's entries to `listing`. Returns `None` unless `xml` is a complete ListObjectsV2
/// response for `folder`.
pub(super) fn read_page(xml: &str, folder: &str, listing: &mut Listing) -> Option<Page> {
    let document = Document::parse(xml.trim_start()).ok()?;
    let page = Some(document.root_element()).filter(|it| it.has_tag_name("ListBucketResult"))?;
    for entry in page.children() {
        if entry.has_tag_name("Contents") {
            let bytes = text_in(entry, "Size")?.parse().ok()?;
            let file = FileName::parse(text_in(entry, "Key")?.strip_prefix(folder)?);
            listing.files.extend(file.map(|file| (file, bytes)));
        } else if entry.has_tag_name("CommonPrefixes") {
            let name = text_in(entry, "Prefix")?.strip_prefix(folder)?;
            listing.folders.push(name.trim_end_matches('/').to_owned());
        }
    }
    match text_in(page, "IsTruncated")? {
        "false" => Some(Page::Last),
        _ => Some(Page::More(
            text_in(page, "NextContinuationToken")?.to_owned(),
        )),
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
