//! The words of the gateway to systemd: it is ready, it lives, it stops.
//!
//! Says nothing where no unit of `Type=notify` started the program. Called by `serve`.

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
        // systemd then waits for its own timeout, and says so.
        let _ = socket.send_to(state.as_bytes(), Path::new(&path));
    }
}

/// Tells the watchdog every second that the gateway lives, but only while the threads of the site
/// and of the doors turn. When one hangs for longer than `WatchdogSec=`, systemd starts the gateway
/// anew.
pub async fn feed_watchdog(site: Site) {
    if env::var_os("WATCHDOG_USEC").is_none() {
        return;
    }
    loop {
        site.turned().await;
        door::spawn(async {}).await;
        notify("WATCHDOG=1");
    }
}
