//! Redacts the path of a webhook URL, because for many servers the path is the only credential.

/// Returns the part of a URL after the host and the first slash, including the query.
pub fn webhook_path(url: &str) -> &str {
    let address = url.split_once("://").map_or(url, |it| it.1);
    address.split_once(['/', '?', '#']).map_or("", |it| it.1)
}

/// Returns a webhook URL with its path redacted, so that it is safe to show.
pub fn without_webhook_path(url: &str) -> String {
    match webhook_path(url) {
        "" => url.to_owned(),
        path => format!("{}[left out]", &url[..url.len() - path.len()]),
    }
}

/// Returns the strings to redact for a path: the whole path and its segments, because a server may
/// echo only the id, or escape the slashes.
pub(super) fn parts_of_path(path: &str) -> impl Iterator<Item = &str> {
    let segments = path.split(['/', ':', '@']);
    let segments = segments.filter(|it| !["webhook", "webhooks"].contains(it));
    std::iter::once(path).chain(segments)
}
