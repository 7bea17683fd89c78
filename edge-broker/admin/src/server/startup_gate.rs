//! Briefly holds the requests that arrive after the admin socket has opened but before the gateway
//! is running.
//!
//! ```text
//! folder locked ─▶ admin doors listen ─▶ log opened ─▶ MQTT port listens ─▶ the gateway enters
//!                  └──────── requests wait here, WAIT_MAX at most ────────┘
//! ```
//! A script can therefore run `status` as soon as the MQTT port is open. If opening the log takes
//! longer, for example because it has to be salvaged, the response says so.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::within;
use host::units::show_age;
use smol::lock::OnceCell;

use crate::App;
use crate::report::{Degree, Doors, Report, Verdict};

/// How long a request waits for the gateway to run.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Gives requests access to the gateway once it has started.
pub struct StartupGate {
    begun: Instant,
    doors: Doors,
    app: OnceCell<Arc<App>>,
}

impl StartupGate {
    /// Creates the gate for a gateway that is still starting.
    pub fn new(doors: Doors) -> StartupGate {
        StartupGate {
            begun: Instant::now(),
            doors,
            app: OnceCell::new(),
        }
    }

    /// Marks the gateway as running, which releases the waiting requests.
    pub(crate) fn enter(&self, app: Arc<App>) {
        // This cannot fail, because it is called only once.
        let _ = self.app.set_blocking(app);
    }

    /// Returns the gateway if it is already running.
    pub(crate) fn app(&self) -> Option<&Arc<App>> {
        self.app.get()
    }

    /// Waits up to `WAIT_MAX` for the gateway to start.
    pub(crate) async fn wait(&self) -> Option<&Arc<App>> {
        within(WAIT_MAX, self.app.wait()).await
    }

    /// Explains why requests cannot be served yet.
    pub(crate) fn why(&self) -> String {
        let since = show_age(self.begun.elapsed().as_millis() as u64);
        format!("the log is being opened, for {since} so far")
    }

    /// A minimal status report for the time before the log is open.
    pub fn report(&self) -> Report {
        Report {
            verdict: Verdict {
                degree: Degree::NotStoring,
                text: format!("Messages are not stored yet: {}.", self.why()),
            },
            version: env!("CARGO_PKG_VERSION").into(),
            pid: std::process::id(),
            up_s: self.begun.elapsed().as_secs(),
            time_ms: base::wall_ms(),
            doors: self.doors.clone(),
            ..Report::default()
        }
    }
}
