//! Sends readiness, watchdog and shutdown notifications to systemd.
//!
//! `serve` calls these functions. They do nothing unless a unit with `Type=notify` started the
//! program.

use std::env;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use edge_site::Site;

/// Sends a state as `sd_notify(3)` does.
pub fn notify(state: &str) {
    let Some(path) = env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    if let Ok(socket) = UnixDatagram::unbound() {
        // If this fails, systemd times out and reports that itself.
        let _ = socket.send_to(state.as_bytes(), Path::new(&path));
    }
}

/// Pings the watchdog every second, as long as the site thread and the door thread are responsive.
/// If one hangs for longer than `WatchdogSec=`, systemd restarts the gateway.
pub async fn feed_watchdog(site: Site) {
    if env::var_os("WATCHDOG_USEC").is_none() {
        return;
    }
    loop {
        site.await_progress().await;
        base::spawn(async {}).await;
        notify("WATCHDOG=1");
    }
}
