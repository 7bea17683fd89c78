//! The path of a webhook, which is all that many servers ask for as a login. Pure.

/// The part of a URL after its host and the slash, with the query.
pub fn webhook_path(url: &str) -> &str {
    let address = url.split_once("://").map_or(url, |it| it.1);
    address.split_once(['/', '?', '#']).map_or("", |it| it.1)
}

/// The URL of a webhook as others may see it.
pub fn without_webhook_path(url: &str) -> String {
    match webhook_path(url) {
        "" => url.to_owned(),
        path => format!("{}[left out]", &url[..url.len() - path.len()]),
    }
}

/// A path and its segments, because a server may repeat only the id, or escape the slashes.
pub(super) fn parts_of_path(path: &str) -> impl Iterator<Item = &str> {
    let segments = path.split(['/', ':', '@']);
    let segments = segments.filter(|it| !["webhook", "webhooks"].contains(it));
    std::iter::once(path).chain(segments)
}
