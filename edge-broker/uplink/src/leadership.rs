//! Waits for a change of leader. In a site of several gateways, only the leader runs the uplinks.

use edge_site::Site;

/// Resolves when this gateway becomes the leader, or immediately if it already is. Cancel-safe.
pub async fn gained(site: &Site) {
    until(site, true).await;
}

/// Resolves as soon as this gateway is not the leader. Cancel-safe.
pub async fn lost(site: &Site) {
    until(site, false).await;
}

async fn until(site: &Site, is_here: bool) {
    // Create the watch first, so that a change between the check and the wait is not missed.
    let mut watch = site.watch_lead();
    while site.lead().is_here != is_here {
        watch.changed().await;
    }
}
